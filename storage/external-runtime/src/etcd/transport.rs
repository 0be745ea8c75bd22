//! gRPC transport to etcd. It uses one member at a time and switches to the next after a failure.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan_storage_external_protocol::Failure;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codec::Streaming;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use super::messages::{
    AuthenticateRequest, AuthenticateResponse, RangeRequest, RangeResponse, TxnRequest,
    TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use crate::address::{EtcdAddress, TlsFiles, User, format_error_chain};

/// Maximum size of a response.
const REPLY_BYTES_MAX: usize = 80 << 20;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of login attempts per request. A token can expire right after it is issued,
/// because expiry has one-second resolution and any user change invalidates all tokens.
const LOGINS_MAX: u32 = 4;

pub(super) struct EtcdTransport {
    members: Vec<Channel>,
    /// Index of the member in use.
    member: AtomicUsize,
    timeout: Duration,
    user: Option<User>,
    token: Mutex<Option<MetadataValue<Ascii>>>,
}

impl EtcdTransport {
    pub(super) async fn connect(address: &EtcdAddress, timeout: Duration) -> Result<Self, Failure> {
        let tls = address.tls.as_ref().map(load_tls_config).transpose()?;

        let mut members = Vec::new();
        for (host, port) in &address.endpoints {
            let host = if host.contains(':') {
                format!("[{host}]")
            } else {
                host.clone()
            };
            let scheme = if tls.is_some() { "https" } else { "http" };
            let to_failure =
                |error: tonic::transport::Error| Failure::Denied(format_error_chain(&error));

            let mut endpoint = Endpoint::from_shared(format!("{scheme}://{host}:{port}"))
                .map_err(to_failure)?
                .connect_timeout(timeout)
                .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
                .keep_alive_timeout(timeout)
                .keep_alive_while_idle(true)
                .initial_stream_window_size(4 << 20)
                .initial_connection_window_size(16 << 20);

            if let Some(tls) = &tls {
                endpoint = endpoint.tls_config(tls.clone()).map_err(to_failure)?;
            }
            members.push(endpoint.connect_lazy());
        }

        Ok(Self {
            members,
            member: AtomicUsize::new(0),
            timeout,
            user: address.user.clone(),
            token: Mutex::new(None),
        })
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Failure> {
        self.call_with_auth("/etcdserverpb.KV/Txn", request).await
    }

    pub(super) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Failure> {
        self.call_with_auth("/etcdserverpb.KV/Range", request).await
    }

    async fn call_with_auth<A, B>(&self, path: &'static str, request: A) -> Result<B, Failure>
    where
        A: Message + Clone + Send + Sync + 'static,
        B: Message + Default + Send + Sync + 'static,
    {
        let member = self.member.load(Relaxed);

        let call = async {
            for _ in 1..LOGINS_MAX {
                let token = self.auth_token(member).await?;
                if token.is_none() {
                    break;
                }
                match self.call_unary(member, path, request.clone(), token).await {
                    // The request was not executed, so it is safe to retry with a new token.
                    Err(status) if is_token_expired(&status) => self.forget_token(),
                    outcome => return outcome,
                }
            }
            let token = self.auth_token(member).await?;
            self.call_unary(member, path, request, token).await
        };

        let result = tokio::time::timeout(self.timeout, call)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")));
        result.map_err(|status| self.record_failure(member, &status))
    }

    fn record_failure(&self, member: usize, status: &Status) -> Failure {
        let failure = classify_status(status);
        if failure.is_unknown() {
            // Send later requests to the next member. Concurrent failures advance the index only
            // once.
            let next = (member + 1) % self.members.len();
            let _ = self.member.compare_exchange(member, next, Relaxed, Relaxed);
        }
        if matches!(failure, Failure::Denied(_)) {
            self.forget_token();
        }
        failure
    }

    fn forget_token(&self) {
        *self.token.lock() = None;
    }

    async fn call_unary<A, B>(
        &self,
        member: usize,
        path: &'static str,
        request: A,
        token: Option<MetadataValue<Ascii>>,
    ) -> Result<B, Status>
    where
        A: Message + Send + Sync + 'static,
        B: Message + Default + Send + Sync + 'static,
    {
        let mut grpc = tonic::client::Grpc::new(self.members[member].clone())
            .max_decoding_message_size(REPLY_BYTES_MAX);
        grpc.ready()
            .await
            .map_err(|error| unavailable_status(&error))?;

        let request = with_token(tonic::Request::new(request), token);
        let codec: ProstCodec<A, B> = ProstCodec::default();
        let path = http::uri::PathAndQuery::from_static(path);
        Ok(grpc.unary(request, path, codec).await?.into_inner())
    }

    /// Returns the authentication token, logging in first if necessary. Returns `None` if no user
    /// is configured.
    async fn auth_token(&self, member: usize) -> Result<Option<MetadataValue<Ascii>>, Status> {
        let Some(user) = &self.user else {
            return Ok(None);
        };

        let cached_token = self.token.lock().clone();
        if cached_token.is_some() {
            return Ok(cached_token);
        }

        let request = AuthenticateRequest {
            name: user.name.clone(),
            password: user.password.clone(),
        };
        let path = "/etcdserverpb.Auth/Authenticate";
        let response: AuthenticateResponse = self.call_unary(member, path, request, None).await?;

        let token: MetadataValue<Ascii> = response.token.parse().map_err(|_| {
            Status::unauthenticated("etcd returned an invalid authentication token")
        })?;
        *self.token.lock() = Some(token.clone());
        Ok(Some(token))
    }

    /// Notifies `changes` of changes in a key range until the watch fails or all receivers are
    /// dropped.
    pub(super) async fn watch(
        &self,
        key: Vec<u8>,
        range_end: Vec<u8>,
        changes: &watch::Sender<()>,
    ) -> Result<(), Failure> {
        let member = self.member.load(Relaxed);

        let watch = async {
            let token = self.auth_token(member).await?;
            let mut grpc = tonic::client::Grpc::new(self.members[member].clone());
            grpc.ready()
                .await
                .map_err(|error| unavailable_status(&error))?;

            // Keep the sender alive, because dropping it ends the stream.
            let (request_sender, request_receiver) = mpsc::channel(1);
            let create_request = Some(WatchCreateRequest { key, range_end });
            let _ = request_sender.try_send(WatchRequest { create_request });
            let request = with_token(
                tonic::Request::new(ReceiverStream::new(request_receiver)),
                token,
            );

            let codec: ProstCodec<WatchRequest, WatchResponse> = ProstCodec::default();
            let path = http::uri::PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
            let response = grpc.streaming(request, path, codec).await?;
            let mut events: Streaming<WatchResponse> = response.into_inner();

            while let Some(event) = events.message().await? {
                if event.canceled {
                    break;
                }
                changes.send_replace(());
            }
            drop(request_sender);
            Ok::<_, Status>(())
        };

        tokio::select! {
            ended = watch => ended.map_err(|status| self.record_failure(member, &status)),
            () = changes.closed() => Ok(()),
        }
    }
}

fn with_token<T>(
    mut request: tonic::Request<T>,
    token: Option<MetadataValue<Ascii>>,
) -> tonic::Request<T> {
    if let Some(token) = token {
        // `etcd-io/etcd:api/v3rpc/rpctypes/metadatafields.go`
        request.metadata_mut().insert("token", token);
    }
    request
}

/// Returns whether the error means that the token has expired. This happens after some minutes,
/// after a change to users or roles, or when the member that issued a simple token restarts.
/// Source: `etcd-io/etcd:api/v3rpc/rpctypes/error.go` (`ErrGRPCInvalidAuthToken`,
/// `ErrGRPCAuthOldRevision`).
fn is_token_expired(status: &Status) -> bool {
    let message = status.message();
    message.contains("invalid auth token") || message.contains("revision of auth store is old")
}

fn unavailable_status(error: &tonic::transport::Error) -> Status {
    Status::unavailable(format_error_chain(error))
}

/// Classifies an etcd error. Source: `etcd-io/etcd:api/v3rpc/rpctypes/error.go`.
fn classify_status(status: &Status) -> Failure {
    let message = match std::error::Error::source(status) {
        Some(_) => format_error_chain(status),
        None => status.message().to_owned(),
    };

    match status.code() {
        Code::ResourceExhausted if message.contains("space exceeded") => Failure::NoSpace(message),
        Code::InvalidArgument if message.contains("too large") => Failure::TooLarge(message),
        // The response exceeded this client's own size limit.
        Code::OutOfRange => Failure::TooLarge(message),
        Code::Unauthenticated | Code::PermissionDenied => Failure::Denied(message),
        Code::InvalidArgument if message.contains("auth") || message.contains("user name") => {
            Failure::Denied(message)
        }
        Code::FailedPrecondition if message.contains("auth") => Failure::Denied(message),
        _ => Failure::Unknown(message),
    }
}

fn load_tls_config(files: &TlsFiles) -> Result<ClientTlsConfig, Failure> {
    let mut tls = ClientTlsConfig::new();
    if let Some(ca) = &files.ca {
        tls = tls.ca_certificate(Certificate::from_pem(read_pem_file(ca)?));
    }
    if let Some((certificate, key)) = &files.identity {
        tls = tls.identity(Identity::from_pem(
            read_pem_file(certificate)?,
            read_pem_file(key)?,
        ));
    }
    Ok(tls)
}

fn read_pem_file(path: &std::path::Path) -> Result<Vec<u8>, Failure> {
    diwan_core_net::read_pem(path)
        .map_err(|error| Failure::Denied(format!("{}: {error}", path.display())))
}
