//! Clients of the second generation: what they say of themselves, and the way to them.

use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use diwan_auth::{QueueKey, Right};
use diwan_rocketmq::proto::{Code, PubSub, Settings, Status};
use http::HeaderMap;
use jiff::Timestamp;

use super::body::Responder;
use super::{name_of, status};
use crate::api::Messages;
use crate::api::access::AccessError;

/// What was given out over one connection, and stays hidden while its client is heard there.
///
/// The log cannot know whether an answer has arrived. Were messages renewed by a client's id, one whose answer died with a node would stay hidden
/// for as long as the client lives.
#[derive(Clone, Default)]
pub(super) struct Lease(Rc<RefCell<RandomState>>);

impl Lease {
    /// An answer may be lost: what was given out so far is renewed no more, and comes again unless it is done in time.
    pub(super) fn lapse(&self) {
        self.0.take();
    }
}

/// Who calls, as each call says.
pub(super) struct Client {
    /// Empty if it does not say.
    pub(super) id: String,
    pub(super) lease: Lease,
    pub(super) peer: SocketAddr,
    /// Who it has proved to be; None where nobody has to.
    pub(super) user: Option<Arc<QueueKey>>,
}

impl Client {
    pub(super) fn of(headers: &HeaderMap, peer: SocketAddr, lease: Lease) -> Self {
        let id = headers
            .get("x-mq-client-id")
            .and_then(|id| id.to_str().ok());
        Self {
            id: id.unwrap_or_default().to_owned(),
            lease,
            peer,
            user: None,
        }
    }

    /// By which the state knows it, for as long as its lease holds.
    pub(super) fn number(&self) -> u64 {
        self.lease.0.borrow().hash_one(&self.id)
    }

    /// Takes note of who it is.
    pub(super) fn prove(&mut self, messages: &Messages, headers: &HeaderMap) -> Result<(), Status> {
        let users = &messages.settings().users;
        if users.is_open() {
            return Ok(());
        }
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let said = header("authorization").unwrap_or_default();
        let now = Timestamp::from_millisecond(messages.now_ms().cast_signed()).unwrap_or_default();
        let user = users.of_call(said, header("x-mq-date-time").unwrap_or_default(), now);
        if let Err(AccessError::Expired(_)) = user {
            messages.0.expired_signatures.fetch_add(1, Relaxed);
        }
        self.user = Some(user.map_err(|error| status(Code::Unauthorized, error))?);
        Ok(())
    }

    /// Whether it may do this with a topic or a group of that name.
    pub(super) fn may(&self, right: Right, name: &str) -> Result<(), Status> {
        match &self.user {
            Some(user) if !user.may(right, name) => {
                let why = AccessError::Forbidden(name.to_owned());
                Err(status(Code::Forbidden, why))
            }
            _ => Ok(()),
        }
    }
}

/// A client that has its stream open.
pub(super) struct Session {
    /// Another one for each stream.
    pub(super) stream: u64,
    pub(super) settings: Settings,
    pub(super) telemetry: Responder,
}

/// Clients by their ids.
#[derive(Default)]
pub(in crate::api) struct Clients(Mutex<HashMap<String, Session>>);

impl Clients {
    pub(super) fn lock(&self) -> MutexGuard<'_, HashMap<String, Session>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// It says goodbye.
    pub(super) fn forget(&self, id: &str) {
        self.lock().remove(id);
    }

    /// A stream has ended; the client may have another one already.
    pub(super) fn ended(&self, id: &str, stream: u64) {
        let mut all = self.lock();
        if all.get(id).is_some_and(|session| session.stream == stream) {
            all.remove(id);
        }
    }

    /// Whether one of them belongs to a group of consumers.
    pub(in crate::api) fn has_group(&self, name: &str) -> bool {
        let all = self.lock();
        all.values().any(|session| match &session.settings.pub_sub {
            Some(PubSub::Subscription(one)) => *name_of(one.group.as_ref()) == *name,
            _ => false,
        })
    }

    /// How many there are.
    pub(in crate::api) fn count(&self) -> usize {
        self.lock().len()
    }
}
