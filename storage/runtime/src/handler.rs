//! Dispatch of incoming requests: Raft messages, JRaft CLI requests, snapshot downloads and
//! application requests.

use std::cell::{Cell, RefCell};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use diwan_bolt::Status;
use diwan_jraft::{
    DecodeError, ErrorResponse, GetFileRequest, GetFileResponse, Message, SNAPSHOT_META_FILE,
};
use diwan_net::CloseReason;
use diwan_net::bolt::{Handler, Incoming, Responder};
use diwan_raft::ErrorCode;
use diwan_replica::wire::{self, RequestKind};
use diwan_replica::{batch, hello};
use tokio::sync::oneshot;

use crate::address_filter::{NAME_CLASS, NOT_A_MEMBER, NOT_AN_OPERATOR, Trust};
use crate::admission::{self, Caller, UNPROVED, UNPROVED_TEXT};
use crate::clock;
use crate::companion::Companion;
use crate::node::{Node, Reply, Respond, count as count_one, respond};
use crate::watch::COMPANION_PING;
use crate::{attachments, cli, cli_client, dial, peers, service, snapshot, traffic};

/// Handler for requests that belong to neither JRaft nor Diwan's node services. Called on the
/// node's thread.
pub type AppHandler = Arc<dyn Fn(&Rc<Node>, Incoming<'_>) + Send + Sync>;

const JRAFT_PREFIX: &[u8] = b"com.alipay.sofa.jraft.rpc.";
/// Maximum number of bytes read from a snapshot file per request.
const PIECE_BYTES_MAX: i64 = 4 << 20;

/// Request handler for one connection.
pub(crate) struct NodeHandler {
    node: Option<Rc<Node>>,
    app: Option<AppHandler>,
    hello: RefCell<hello::Listener>,
    /// Whether a request on this connection has been rejected, so that later rejections are not
    /// logged.
    refused: Cell<bool>,
}

impl NodeHandler {
    pub(crate) fn new(node: Rc<Node>, app: Option<AppHandler>) -> Self {
        Self {
            node: Some(node),
            app,
            hello: RefCell::default(),
            refused: Cell::new(false),
        }
    }

    /// Returns a handler that ignores all requests, for a node that failed to start.
    pub(crate) fn none() -> Self {
        Self {
            node: None,
            app: None,
            hello: RefCell::default(),
            refused: Cell::new(false),
        }
    }

    /// Processes one step of an inbound token handshake.
    fn hello(&self, node: &Rc<Node>, mut incoming: Incoming<'_>) {
        let Some(nonce) = dial::nonce() else {
            return incoming.responder.send_status(Status::Error);
        };
        let answer = self.hello.borrow_mut().asked(
            node.admission.token.as_ref(),
            &peers::node_of(&node.id).to_string(),
            nonce,
            incoming.frame.content,
        );
        let class = hello::CLASS.as_bytes();
        let sent = incoming.responder.send(Status::Success, class, |writer| {
            writer.content().extend_from_slice(&answer.encode());
        });
        if let Err(error) = sent {
            tracing::warn!(%error, "the handshake response does not fit in a frame");
        }
        if let hello::Message::Refused(reason) = answer {
            let connection = incoming.responder.connection();
            node.admission.hello_refused(connection.remote(), &reason);
            connection.close(CloseReason::Requested);
        }
    }

    /// Returns the authentication status of this connection.
    fn caller(&self, node: &Node, responder: &Responder) -> Caller {
        if node.admission.token.is_none() || self.hello.borrow().is_proved() {
            Caller::Member
        } else {
            Caller::Untokened(responder.connection().remote().ip())
        }
    }

    fn refuse_untokened(&self, node: &Node, responder: &mut Responder) {
        let from = responder.connection().remote();
        node.admission.untokened(from, !self.refused.replace(true));
        refuse(responder, UNPROVED, UNPROVED_TEXT.into());
    }

    fn reject_address(&self, node: &Node, mut incoming: Incoming<'_>, reason: &str) {
        let from = incoming.responder.connection().remote();
        let is_first = !self.refused.replace(true);
        node.admission.reject_address(from, reason, is_first);
        if incoming.frame.class.starts_with(JRAFT_PREFIX) {
            refuse(&mut incoming.responder, UNPROVED, reason.to_owned());
        } else {
            // The caller of a service would decode JRaft's error as that service's response.
            incoming.responder.send_status(Status::Error);
        }
    }
}

impl Handler for NodeHandler {
    fn request(&self, mut incoming: Incoming<'_>) {
        let Some(node) = &self.node else { return };
        let class = incoming.frame.class;
        if class == hello::CLASS.as_bytes() {
            return self.hello(node, incoming);
        }
        let caller = self.caller(node, &incoming.responder);
        if class == NAME_CLASS.as_bytes() && matches!(caller, Caller::Member) {
            return service::respond_text(incoming.responder, &node.id.to_string());
        }
        let ip = incoming.responder.connection().remote().ip();
        let trust = node.trust(ip);
        if !is_allowed(node, trust, ip, class) {
            return self.reject_address(node, incoming, NOT_A_MEMBER);
        }
        if class == batch::CLASS.as_bytes() {
            if !node.admission.admits(caller, None) {
                return self.refuse_untokened(node, &mut incoming.responder);
            }
            incoming.responder.connection().set_may_end_any_time();
            let back = incoming.peer();
            return node.on_requests(&back, caller, traffic::read(incoming.frame.content));
        }
        if class.starts_with(b"diwan.") {
            return match caller {
                Caller::Member => {
                    node.serve_service(class, incoming.frame.content, incoming.responder)
                }
                Caller::Untokened(_) => self.refuse_untokened(node, &mut incoming.responder),
            };
        }
        if !class.starts_with(JRAFT_PREFIX) {
            match &self.app {
                Some(app) => app(node, incoming),
                None => incoming.responder.send_status(Status::NoProcessor),
            }
            return;
        }
        // Do not decode messages from unauthenticated senders.
        if !node.admission.admits(caller, None) {
            return self.refuse_untokened(node, &mut incoming.responder);
        }
        match Message::decode(class, Bytes::copy_from_slice(incoming.frame.content)) {
            Ok(message) if trust != Trust::Operator && cli::change_of(&message).is_some() => {
                self.reject_address(node, incoming, NOT_AN_OPERATOR);
            }
            Ok(message) => {
                if let Some(companion) = companion_for(node, &message) {
                    let from = incoming.responder.connection().remote();
                    let respond = respond_later(node, &message, incoming.responder);
                    relay(companion, caller, from, message, respond);
                } else if node
                    .admission
                    .admits(caller, admission::place_of(node, &message))
                {
                    let respond = respond_later(node, &message, incoming.responder);
                    serve(node, message, respond);
                } else {
                    self.refuse_untokened(node, &mut incoming.responder)
                }
            }
            Err(error) => {
                node.malformed(&error.to_string());
                match error {
                    DecodeError::UnknownClass(_) => {
                        incoming.responder.send_status(Status::NoProcessor)
                    }
                    DecodeError::Damaged { .. } => refuse(
                        &mut incoming.responder,
                        ErrorCode::Invalid,
                        error.to_string(),
                    ),
                }
            }
        }
    }

    fn for_connection(&self) -> Option<Rc<dyn Handler>> {
        let node = self.node.clone()?;
        Some(Rc::new(Self::new(node, self.app.clone())))
    }
}

/// Returns true if an address with this trust may send a request of this class.
fn is_allowed(node: &Node, trust: Trust, ip: IpAddr, class: &[u8]) -> bool {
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
fn respond_later(node: &Rc<Node>, request: &Message, mut responder: Responder) -> Respond {
    responder.defer();
    if RequestKind::of_message(request).is_some() {
        // The connection need not be drained on shutdown, because members resend lost requests.
        responder.connection().set_may_end_any_time();
    }
    let change = cli::change_of(request).map(|change| (node.clone(), change));
    Box::new(move |response| {
        if let Some((node, change)) = change
            && let Some(witness) = &*node.witness.borrow()
        {
            let is_done = cli_client::refusal(&response).is_none();
            witness(responder.connection().remote(), &change, is_done);
        }
        respond(&mut responder, &response);
    })
}

/// Returns the companion if a request is meant for it.
fn companion_for<'a>(node: &'a Node, request: &Message) -> Option<&'a Companion> {
    node.companion.as_ref().filter(|companion| match request {
        Message::PingRequest(ping) => ping.send_timestamp == COMPANION_PING,
        Message::GetFileRequest(it) => !node.readers.borrow().contains_key(&it.reader_id),
        _ => admission::group_of(request).is_some_and(|group| companion.hosts(group)),
    })
}

/// Passes a request to the companion, which checks the caller's access to the group.
fn relay(
    companion: &Companion,
    caller: Caller,
    from: SocketAddr,
    request: Message,
    respond: Respond,
) {
    let (sender, response) = oneshot::channel();
    companion.run(move |node| {
        let respond: Respond = Box::new(move |response| drop(sender.send(response)));
        if node
            .admission
            .admits(caller, admission::place_of(node, &request))
        {
            serve(node, request, respond);
        } else {
            node.admission.untokened(from, false);
            respond(error_response(UNPROVED, UNPROVED_TEXT.into()));
        }
    });
    tokio::task::spawn_local(async { response.await.map(respond) });
}

fn serve(node: &Rc<Node>, message: Message, respond: Respond) {
    let Some(kind) = RequestKind::of_message(&message) else {
        return match message {
            Message::PingRequest(_) => respond(node.watch.borrow().pong()),
            Message::GetFileRequest(request) => {
                let node = node.clone();
                tokio::task::spawn_local(async move { respond(get_file(&node, request).await) });
            }
            other => node.operate(other, respond),
        };
    };
    match wire::read_request(message) {
        Ok(request) => node.receive(request, Reply::Frame(respond, kind)),
        Err(error) => {
            node.unreadable(&error);
            respond(error_response(ErrorCode::Invalid, error.to_string()));
        }
    }
}

fn error_response(code: ErrorCode, why: String) -> Message {
    Message::ErrorResponse(ErrorResponse {
        error_code: code.number(),
        error_message: Some(why),
    })
}

pub(crate) fn refuse(responder: &mut Responder, code: ErrorCode, why: String) {
    respond(responder, &error_response(code, why));
}

/// Serves a snapshot chunk to a follower. Each request keeps the snapshot from being deleted for a
/// while.
async fn get_file(node: &Rc<Node>, request: GetFileRequest) -> Message {
    let pulled = node
        .readers
        .borrow_mut()
        .get_mut(&request.reader_id)
        .map(|pulled| {
            pulled.used = Instant::now();
            (pulled.group, pulled.index, pulled.path.clone())
        });
    let wrong = |code: i32, why: String| {
        let error = ErrorResponse {
            error_code: code,
            error_message: Some(why),
        };
        Message::GetFileResponse(GetFileResponse {
            error_response: Some(error),
            ..GetFileResponse::default()
        })
    };
    let Some((place, index, path)) = pulled else {
        return wrong(
            1012,
            format!("unknown snapshot reader {}", request.reader_id),
        );
    };
    if request.count <= 0 || request.offset < 0 {
        return wrong(1000, "invalid count or offset".into());
    }
    let wanted = request.count.min(PIECE_BYTES_MAX);
    let lists_attachments = request.filename.starts_with(attachments::LIST);
    let count = if request.filename == SNAPSHOT_META_FILE || lists_attachments {
        wanted
    } else {
        let granted = node
            .served
            .borrow_mut()
            .take(wanted.unsigned_abs(), clock::now());
        match granted {
            Ok(granted) => i64::try_from(granted).unwrap_or(wanted),
            Err(wait) => {
                // JRaft signals throttling with EAGAIN, and its followers retry without counting a
                // failure: sofa-jraft:jraft-core/.../storage/snapshot/remote/CopySession.java.
                count_one(&node.counts.pieces_delayed);
                let why = format!("snapshot transfer throttled; retry in {wait:?}");
                return wrong(ErrorCode::Again.number(), why);
            }
        }
    };
    if request.filename == SNAPSHOT_META_FILE && request.offset == 0 && node.repairs_snapshots {
        // The receiver rejects a corrupt snapshot, so this node must not offer it forever.
        tokio::task::spawn_local(node.clone().verify_snapshot(place, index));
    }
    let required = if lists_attachments {
        node.with_group(place, |hosted| hosted.required_files())
    } else {
        Vec::new()
    };
    let work = move || -> std::io::Result<GetFileResponse> {
        if request.filename == SNAPSHOT_META_FILE {
            let list = snapshot::list_bytes(&path)?;
            let from = usize::try_from(request.offset)
                .unwrap_or(usize::MAX)
                .min(list.len());
            let to = from
                .saturating_add(usize::try_from(count).unwrap_or(0))
                .min(list.len());
            return Ok(piece(list.slice(from..to), to == list.len()));
        }
        let group = path.parent().unwrap_or(&path);
        if let Some(after) = request.filename.strip_prefix(attachments::LIST) {
            return Ok(piece(attachments::page(group, after, required)?, true));
        }
        let mut file = if let Some(wanted) = request.filename.strip_prefix(attachments::FILE) {
            attachments::open(group, wanted)?
        } else if snapshot::list_names(&path)?.contains(&request.filename) {
            std::fs::File::open(snapshot::file_in(&path, &request.filename))?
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
        let end = request.offset.unsigned_abs() + data.len() as u64 >= length;
        Ok(piece(data.into(), end))
    };
    match node.files(work).await.and_then(|read| read) {
        Ok(response) => Message::GetFileResponse(response),
        // The follower treats code 1014 as a sender that has no attachments.
        Err(error) if lists_attachments => wrong(1004, error.to_string()),
        Err(error) => wrong(1014, error.to_string()),
    }
}

fn piece(data: Bytes, eof: bool) -> GetFileResponse {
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
