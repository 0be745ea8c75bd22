//! The requests of Nacos' `LockService`.
//!
//! Nacos lets any client release any lock. A client whose lease has ended, or that never got the
//! lock, would then free it for a second holder. Here only the holder can release it.
//!
//! Source: alibaba/nacos:lock/src/main/java/com/alibaba/nacos/lock/service/impl/LockOperationServiceImpl.java

use bytes::Bytes;
use diwan_core_auth::Principal;
use diwan_storage_service_host::CallError;
use diwan_wire_nacos::{Code, Failure, LockRequest, Payload, response_payload};
use futures_util::future::join_all;
use serde_json::json;

use super::grpc::Session;
use super::nodes::NodeQuery;
use super::{ChangeError, Configuration, UnconfirmedRead};
use crate::state::{LockChange, LockHolder, Rejection};

const LEASE_MS_DEFAULT: u64 = 30_000;
const LEASE_MS_MAX: u64 = 1_800_000;
const NAME_BYTES_MAX: usize = 512;

impl Configuration {
    pub(super) fn has_local_session(&self, id: u64) -> bool {
        let connections = self.connections.all();
        connections
            .iter()
            .filter_map(|it| it.session.get())
            .any(|session| session.id == id)
    }

    /// A node that accepts no request has no clients, but a slow one may have the session.
    async fn has_remote_session(&self, id: u64) -> Result<bool, Failure> {
        let Some(nodes) = &self.nodes else {
            return Ok(false);
        };
        let query = Bytes::from(serde_json::to_vec(&NodeQuery::HasSession(id)).unwrap_or_default());
        let mut others = nodes.names.borrow().clone();
        others.retain(|name| *name != nodes.name);

        let calls = others
            .iter()
            .map(|name| nodes.node_caller.request(name, query.clone()));
        let responses = join_all(calls).await;
        if responses
            .iter()
            .flatten()
            .any(|response| response == "true")
        {
            return Ok(true);
        }
        if responses
            .iter()
            .any(|it| matches!(it, Err(CallError::NoResponse(_))))
        {
            let message = "a node that may have the lock's holder does not respond";
            return Err(Failure::new(Code::Unavailable, message));
        }
        Ok(false)
    }

    /// Returns the session for which `requester` may release a lock.
    ///
    /// A client has no ID that survives a reconnect. It therefore takes over the locks of a session
    /// with its own user, address and application, once no node has that session.
    async fn releasing_session(&self, name: &str, requester: &LockHolder) -> Result<u64, Failure> {
        if self.lock_holder(name).as_ref() == Some(requester) {
            return Ok(requester.session);
        }
        if !self.is_ready().await {
            return Err(UnconfirmedRead.into());
        }

        let holder = self
            .lock_holder(name)
            .filter(|it| it.client == requester.client);
        let Some(LockHolder { session, .. }) = holder else {
            return Ok(requester.session);
        };
        let is_connected =
            self.has_local_session(session) || self.has_remote_session(session).await?;
        Ok(if is_connected {
            requester.session
        } else {
            session
        })
    }

    pub(super) async fn handle_lock_request(
        &self,
        caller: &Principal,
        session: &Session,
        request: LockRequest,
    ) -> Result<Payload, Failure> {
        if !caller.has_any_right() {
            return Err(Failure::new(
                Code::Forbidden,
                "authorization failed: locks need a role or a grant",
            ));
        }
        let lock = request.lock_instance;
        if lock.lock_type != "NACOS_LOCK" || !(1..=NAME_BYTES_MAX).contains(&lock.key.len()) {
            let message = format!(
                "a lock needs the type NACOS_LOCK and a key of 1 to {NAME_BYTES_MAX} bytes"
            );
            return Err(Failure::new(Code::BadParameter, message));
        }

        let client = &session.client;
        let user = caller.name().unwrap_or_default();
        let holder = LockHolder {
            session: session.id,
            client: format!("{user} {:.64} {:.128}", client.ip, client.application),
        };
        let change = match &*request.lock_operation_enum {
            "ACQUIRE" => {
                let requested_ms = lock.expired_time.and_then(|ms| u64::try_from(ms).ok());
                let lease_ms = requested_ms.unwrap_or(LEASE_MS_DEFAULT).min(LEASE_MS_MAX);
                LockChange::Acquire { holder, lease_ms }
            }
            "RELEASE" => LockChange::Release {
                session: self.releasing_session(&lock.key, &holder).await?,
            },
            _ => {
                return Err(Failure::new(
                    Code::BadParameter,
                    "the operation must be ACQUIRE or RELEASE",
                ));
            }
        };

        let result = match self.change_lock(lock.key, change).await {
            Ok(_) | Err(ChangeError::Behind) => true,
            Err(ChangeError::Refused(Rejection::LockedByOther)) => false,
            Err(error) => return Err(error.into()),
        };
        Ok(response_payload(
            "LockOperationResponse",
            Ok(json!({ "result": result })),
        ))
    }
}
