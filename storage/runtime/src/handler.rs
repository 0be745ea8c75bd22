//! Dispatch of incoming requests: Raft messages, JRaft CLI requests, snapshot downloads and
//! application requests.

use std::cell::{Cell, RefCell};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use diwan_core_net::bolt::{Handler, Incoming, Responder};
use diwan_core_net::{CloseReason, Connection};
use diwan_storage_raft::ErrorCode;
use diwan_storage_replica::wire::{self, RequestKind};
use diwan_storage_replica::{batch, hello};
use diwan_wire_bolt::Status;
use diwan_wire_jraft::{
    DecodeError, ErrorResponse, GetFileRequest, GetFileResponse, Message, SNAPSHOT_META_FILE,
};
use tokio::sync::oneshot;

use crate::address_filter::{NAME_CLASS, NOT_A_MEMBER, NOT_AN_OPERATOR, Trust};
use crate::admission::{self, Caller, UNAUTHENTICATED_CODE, UNPROVED_TEXT};
use crate::clock;
use crate::companion::Companion;
use crate::node::{Node, ReplyTarget, ResponseCallback, increment as count_one, send_response};
use crate::watch::COMPANION_PING;
use crate::{attachments, cli, cli_client, dial, peers, service, snapshot, traffic};

/// Handler for requests that belong to neither JRaft nor Diwan's node services. Called on the
/// node's thread.
pub type AppHandler = Arc<dyn Fn(&Rc<Node>, Incoming<'_>) + Send + Sync>;

const JRAFT_PREFIX: &[u8] = b"com.alipay.sofa.jraft.rpc.";
/// Maximum number of bytes read from a snapshot file per request.
const CHUNK_BYTES_MAX: i64 = 4 << 20;

/// Request handler for one connection.
pub(crate) struct NodeHandler {
    node: Option<Rc<Node>>,
    app: Option<AppHandler>,
    handshake: RefCell<hello::Listener>,
    /// Whether a request on this connection has been rejected, so that later rejections are not
    /// logged.
    has_rejected: Cell<bool>,
}

impl NodeHandler {
    pub(crate) fn new(node: Rc<Node>, app: Option<AppHandler>) -> Self {
        Self {
            node: Some(node),
            app,
            handshake: RefCell::default(),
            has_rejected: Cell::new(false),
        }
    }

    /// Returns a handler that ignores all requests, for a node that failed to start.
    pub(crate) fn ignoring_requests() -> Self {
        Self {
            node: None,
            app: None,
            handshake: RefCell::default(),
            has_rejected: Cell::new(false),
        }
    }

    /// Processes one step of an inbound token handshake.
    fn handle_handshake(&self, node: &Rc<Node>, mut incoming: Incoming<'_>) {
        let Some(nonce) = dial::generate_nonce() else {
            return incoming.responder.send_status(Status::Error);
        };

        let response = self.handshake.borrow_mut().handle_request(
            node.admission.token.as_ref(),
            &peers::node_of(&node.id).to_string(),
            nonce,
            incoming.frame.content,
        );

        let class = hello::CLASS.as_bytes();
        let sent = incoming.responder.send(Status::Success, class, |writer| {
            writer.content().extend_from_slice(&response.encode());
        });
        if let Err(error) = sent {
            tracing::warn!(%error, "the handshake response does not fit in a frame");
        }

        if let hello::Message::Refused(reason) = response {
            let connection = incoming.responder.connection();
            node.admission
                .record_rejected_handshake(connection.remote(), &reason);
            connection.close(CloseReason::Requested);
        }
    }

    /// Returns the authentication status of this connection.
    fn caller_status(&self, node: &Node, connection: &Connection) -> Caller {
        if node.admission.token.is_none() || self.handshake.borrow().is_authenticated() {
            Caller::Member
        } else {
            Caller::Unauthenticated(connection.remote().ip())
        }
    }

    fn reject_unauthenticated(&self, node: &Node, responder: &mut Responder) {
        let from = responder.connection().remote();
        node.admission
            .record_unauthenticated_request(from, !self.has_rejected.replace(true));
        respond_with_error(responder, UNAUTHENTICATED_CODE, UNPROVED_TEXT.into());
    }

    fn reject_address(&self, node: &Node, mut incoming: Incoming<'_>, reason: &str) {
        let from = incoming.responder.connection().remote();
        let is_first = !self.has_rejected.replace(true);
        node.admission.reject_address(from, reason, is_first);
        if incoming.frame.class.starts_with(JRAFT_PREFIX) {
            respond_with_error(
                &mut incoming.responder,
                UNAUTHENTICATED_CODE,
                reason.to_owned(),
            );
        } else {
            // The caller of a service would decode JRaft's error as that service's response.
            incoming.responder.send_status(Status::Error);
        }
    }
}

impl Handler for NodeHandler {
    /// Checks that the sender may make a request, and routes it by its class: a handshake, a batch
    /// of Raft messages, a Diwan service, the application, or a single JRaft message.
    fn request(&self, mut incoming: Incoming<'_>) {
        let Some(node) = &self.node else { return };

        let class = incoming.frame.class;
        if class == hello::CLASS.as_bytes() {
            return self.handle_handshake(node, incoming);
        }

        let caller = self.caller_status(node, incoming.responder.connection());
        if class == NAME_CLASS.as_bytes() && matches!(caller, Caller::Member) {
            return service::respond_text(incoming.responder, &node.id.to_string());
        }

        let ip = incoming.responder.connection().remote().ip();
        let trust = node.trust_of_address(ip);
        if !is_request_allowed(node, trust, ip, class) {
            return self.reject_address(node, incoming, NOT_A_MEMBER);
        }

        if class == batch::CLASS.as_bytes() {
            if !node.admission.admits(caller, None) {
                return self.reject_unauthenticated(node, &mut incoming.responder);
            }
            // Raft retries lost messages, so a stopping node need not wait for this connection.
            incoming.responder.connection().set_may_end_any_time();
            let peer = incoming.peer();
            return node.handle_request_batch(
                &peer,
                caller,
                traffic::decode_batch(incoming.frame.content),
            );
        }

        if class.starts_with(b"diwan.") {
            return match caller {
                Caller::Member => {
                    node.dispatch_service_request(class, incoming.frame.content, incoming.responder)
                }
                Caller::Unauthenticated(_) => {
                    self.reject_unauthenticated(node, &mut incoming.responder)
                }
            };
        }

        if !class.starts_with(JRAFT_PREFIX) {
            match &self.app {
                Some(app) => app(node, incoming),
                None => incoming.responder.send_status(Status::NoProcessor),
            }
            return;
        }

        self.handle_jraft_message(node, incoming, caller, trust);
    }

    /// Keeps a host without permission from holding the memory budget that replication needs.
    fn accepts_large_frame(&self, connection: &Connection) -> bool {
        let Some(node) = &self.node else { return false };
        // The application authenticates its own requests, so any connection may be its client's.
        if self.app.is_some() {
            return true;
        }

        let from = connection.remote();
        let is_first = || !self.has_rejected.replace(true);
        if !node
            .admission
            .admits(self.caller_status(node, connection), None)
        {
            node.admission
                .record_unauthenticated_request(from, is_first());
            false
        } else if node.trust_of_address(from.ip()) == Trust::None {
            node.admission
                .reject_address(from, NOT_A_MEMBER, is_first());
            false
        } else {
            true
        }
    }

    fn for_connection(&self) -> Option<Rc<dyn Handler>> {
        let node = self.node.clone()?;
        Some(Rc::new(Self::new(node, self.app.clone())))
    }
}

impl NodeHandler {
    /// Decodes a single JRaft request, and serves it on the thread of its group. Only an operator's
    /// address may change a group.
    fn handle_jraft_message(
        &self,
        node: &Rc<Node>,
        mut incoming: Incoming<'_>,
        caller: Caller,
        trust: Trust,
    ) {
        // Do not decode messages from unauthenticated senders.
        if !node.admission.admits(caller, None) {
            return self.reject_unauthenticated(node, &mut incoming.responder);
        }

        let class = incoming.frame.class;
        match Message::decode(class, Bytes::copy_from_slice(incoming.frame.content)) {
            Ok(message) if trust != Trust::Operator && cli::describe_change(&message).is_some() => {
                self.reject_address(node, incoming, NOT_AN_OPERATOR);
            }
            Ok(message) => {
                // A message for a group on the second thread is relayed to that thread. Otherwise,
                // admission is checked again now that the group is known.
                if let Some(companion) = companion_for(node, &message) {
                    let from = incoming.responder.connection().remote();
                    let respond = deferred_responder(node, &message, incoming.responder);
                    relay_to_companion(companion, caller, from, message, respond);
                } else if node
                    .admission
                    .admits(caller, admission::request_group_index(node, &message))
                {
                    let respond = deferred_responder(node, &message, incoming.responder);
                    serve_jraft_request(node, message, respond);
                } else {
                    self.reject_unauthenticated(node, &mut incoming.responder)
                }
            }
            Err(error) => {
                node.count_malformed_message(&error.to_string());
                match error {
                    DecodeError::UnknownClass(_) => {
                        incoming.responder.send_status(Status::NoProcessor)
                    }
                    DecodeError::Damaged { .. } => respond_with_error(
                        &mut incoming.responder,
                        ErrorCode::Invalid,
                        error.to_string(),
                    ),
                }
            }
        }
    }
}

/// Returns true if an address with this trust may send a request of this class.
fn is_request_allowed(node: &Node, trust: Trust, ip: IpAddr, class: &[u8]) -> bool {
    if matches!(trust, Trust::Operator | Trust::Member) {
        return true;
    }

    if !class.starts_with(b"diwan.") && !class.starts_with(JRAFT_PREFIX) {
        // The application authenticates its own requests.
        return true;
    }

    if trust == Trust::None {
        return false;
    }

    let is_replication = class == batch::CLASS.as_bytes()
        || class.ends_with(b"$AppendEntriesRequest")
        || class.ends_with(b"$InstallSnapshotRequest");
    if is_replication && let Some(filter) = &node.admission.filter {
        filter.record_first_leader(ip);
    }

    is_replication || class.ends_with(b"$PingRequest")
}

/// Returns the callback that sends the response to a JRaft request, and audits a change.
fn deferred_responder(
    node: &Rc<Node>,
    request: &Message,
    mut responder: Responder,
) -> ResponseCallback {
    responder.defer();
    if RequestKind::from_message(request).is_some() {
        // The connection need not be drained on shutdown, because members resend lost requests.
        responder.connection().set_may_end_any_time();
    }

    let change = cli::describe_change(request).map(|change| (node.clone(), change));
    Box::new(move |response| {
        if let Some((node, change)) = change
            && let Some(audit) = &*node.audit_callback.borrow()
        {
            let is_done = cli_client::error_in_response(&response).is_none();
            audit(responder.connection().remote(), &change, is_done);
        }
        send_response(&mut responder, &response);
    })
}

/// Returns the companion if a request is meant for it.
fn companion_for<'a>(node: &'a Node, request: &Message) -> Option<&'a Companion> {
    node.companion.as_ref().filter(|companion| match request {
        Message::PingRequest(ping) => ping.send_timestamp == COMPANION_PING,
        Message::GetFileRequest(request) => !node
            .snapshot_readers
            .borrow()
            .contains_key(&request.reader_id),
        _ => {
            admission::request_group_name(request).is_some_and(|group| companion.hosts_group(group))
        }
    })
}

/// Passes a request to the companion, which checks the caller's access to the group.
fn relay_to_companion(
    companion: &Companion,
    caller: Caller,
    from: SocketAddr,
    request: Message,
    respond: ResponseCallback,
) {
    let (sender, response) = oneshot::channel();
    companion.run(move |node| {
        let respond: ResponseCallback = Box::new(move |response| drop(sender.send(response)));
        if node
            .admission
            .admits(caller, admission::request_group_index(node, &request))
        {
            serve_jraft_request(node, request, respond);
        } else {
            node.admission.record_unauthenticated_request(from, false);
            respond(error_response(UNAUTHENTICATED_CODE, UNPROVED_TEXT.into()));
        }
    });

    tokio::task::spawn_local(async { response.await.map(respond) });
}

fn serve_jraft_request(node: &Rc<Node>, message: Message, respond: ResponseCallback) {
    let Some(kind) = RequestKind::from_message(&message) else {
        return match message {
            Message::PingRequest(_) => respond(node.watch.borrow().ping_response()),
            Message::GetFileRequest(request) => {
                let node = node.clone();
                tokio::task::spawn_local(async move {
                    respond(serve_snapshot_chunk(&node, request).await)
                });
            }
            other => node.operate(other, respond),
        };
    };

    match wire::decode_request(message) {
        Ok(request) => node.handle_raft_request(request, ReplyTarget::Frame(respond, kind)),
        Err(error) => {
            node.count_unreadable_request(&error);
            respond(error_response(ErrorCode::Invalid, error.to_string()));
        }
    }
}

fn error_response(code: ErrorCode, reason: String) -> Message {
    Message::ErrorResponse(ErrorResponse {
        error_code: code.number(),
        error_message: Some(reason),
    })
}

pub(crate) fn respond_with_error(responder: &mut Responder, code: ErrorCode, reason: String) {
    send_response(responder, &error_response(code, reason));
}

/// JRaft's error codes `EREQUEST`, `ENOENT` and `EIO`.
const BAD_REQUEST_CODE: i32 = 1000;
const NOT_FOUND_CODE: i32 = 1012;
const IO_ERROR_CODE: i32 = 1014;

/// Serves a snapshot chunk to a follower. Each request keeps the snapshot from being deleted for a
/// while.
async fn serve_snapshot_chunk(node: &Rc<Node>, request: GetFileRequest) -> Message {
    let reader = node
        .snapshot_readers
        .borrow_mut()
        .get_mut(&request.reader_id)
        .map(|reader| {
            reader.last_used_at = Instant::now();
            (reader.group, reader.index, reader.path.clone())
        });

    let Some((group_index, index, path)) = reader else {
        return file_error(
            NOT_FOUND_CODE,
            format!("unknown snapshot reader {}", request.reader_id),
        );
    };
    if request.count <= 0 || request.offset < 0 {
        return file_error(BAD_REQUEST_CODE, "invalid count or offset".into());
    }

    let requested_count = request.count.min(CHUNK_BYTES_MAX);
    let lists_attachments = request.filename.starts_with(attachments::LIST_PREFIX);
    // Only file contents count against the bandwidth limit, not the lists.
    let count = if request.filename == SNAPSHOT_META_FILE || lists_attachments {
        requested_count
    } else {
        let granted = node
            .serve_throttle
            .borrow_mut()
            .try_acquire(requested_count.unsigned_abs(), clock::now());
        match granted {
            Ok(granted) => i64::try_from(granted).unwrap_or(requested_count),
            Err(delay) => {
                // JRaft signals throttling with EAGAIN, and its followers retry without counting a
                // failure: sofa-jraft:jraft-core/.../storage/snapshot/remote/CopySession.java.
                count_one(&node.counts.pieces_delayed);
                let reason = format!("snapshot transfer throttled; retry in {delay:?}");
                return file_error(ErrorCode::Again.number(), reason);
            }
        }
    };

    if request.filename == SNAPSHOT_META_FILE && request.offset == 0 && node.repairs_snapshots {
        // The receiver rejects a corrupt snapshot, so this node must not offer it forever.
        tokio::task::spawn_local(node.clone().verify_snapshot(group_index, index));
    }

    let required_files = if lists_attachments {
        node.with_group(group_index, |hosted| hosted.required_files())
    } else {
        Vec::new()
    };

    let work = move || read_snapshot_chunk(&path, &request, count, required_files);
    match node.run_file_io(work).await.and_then(|read| read) {
        Ok(response) => Message::GetFileResponse(response),
        // The follower treats an I/O error code as a sender that has no attachments.
        Err(error) if lists_attachments => {
            file_error(ErrorCode::Internal.number(), error.to_string())
        }
        Err(error) => file_error(IO_ERROR_CODE, error.to_string()),
    }
}

/// Reads up to `count` bytes of what the request's file name stands for: the file list of the
/// snapshot at `path`, a page of the list of attachments, an attachment, or a snapshot file.
fn read_snapshot_chunk(
    path: &std::path::Path,
    request: &GetFileRequest,
    count: i64,
    required_files: Vec<String>,
) -> std::io::Result<GetFileResponse> {
    if request.filename == SNAPSHOT_META_FILE {
        let list = snapshot::encoded_file_list(path)?;
        let start = usize::try_from(request.offset)
            .unwrap_or(usize::MAX)
            .min(list.len());
        let end_offset = start
            .saturating_add(usize::try_from(count).unwrap_or(0))
            .min(list.len());
        return Ok(chunk_response(
            list.slice(start..end_offset),
            end_offset == list.len(),
        ));
    }

    let group_directory = path.parent().unwrap_or(path);
    if let Some(after) = request.filename.strip_prefix(attachments::LIST_PREFIX) {
        return Ok(chunk_response(
            attachments::encode_list_page(group_directory, after, required_files)?,
            true,
        ));
    }

    let mut file =
        // The name comes from the peer, so a snapshot file is opened only if it is listed.
        if let Some(size_and_name) = request.filename.strip_prefix(attachments::FILE_PREFIX) {
            attachments::open_by_size_and_name(group_directory, size_and_name)?
        } else if snapshot::listed_file_names(path)?.contains(&request.filename) {
            std::fs::File::open(snapshot::file_path(path, &request.filename))?
        } else {
            return Err(std::io::Error::new(
                std::io::ErrorKind::NotFound,
                "no such file in the snapshot",
            ));
        };

    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(request.offset.unsigned_abs()))?;
    let mut data = Vec::new();
    file.take(count.unsigned_abs()).read_to_end(&mut data)?;
    let is_eof = request.offset.unsigned_abs() + data.len() as u64 >= length;
    Ok(chunk_response(data.into(), is_eof))
}

fn file_error(code: i32, reason: String) -> Message {
    let error = ErrorResponse {
        error_code: code,
        error_message: Some(reason),
    };
    Message::GetFileResponse(GetFileResponse {
        error_response: Some(error),
        ..GetFileResponse::default()
    })
}

fn chunk_response(data: Bytes, eof: bool) -> GetFileResponse {
    let read_size = if eof {
        -1
    } else {
        i64::try_from(data.len()).unwrap_or(i64::MAX)
    };
    GetFileResponse {
        eof,
        data,
        read_size: Some(read_size),
        error_response: None,
    }
}
