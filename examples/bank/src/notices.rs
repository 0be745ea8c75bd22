//! Transfer notifications, sent as transactional messages. Consumers receive a notification for
//! every completed transfer and for no other, even if processes are killed.

use std::collections::HashMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use diwan::mq::{Decision, HalfMessage, Message, MqError, MqOptions, Producer, ReceivedMessage};
use serde_json::json;

use crate::saga::{Ending, Sagas};
use crate::transfers_file::Transfer;

/// Topic of the notifications.
pub(crate) const TOPIC: &str = "transfers";
/// Timeout for storing a half message. A transfer starts only after its half message is stored.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

enum Notice {
    /// The transfer has not finished.
    Open(HalfMessage),
    /// The transfer has finished, but the node may not have received the decision yet.
    Decided(Decision),
}

#[derive(Clone, Default)]
struct OpenNotices(Arc<Mutex<HashMap<String, Notice>>>);

impl OpenNotices {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Notice>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The producer of transfer notifications.
pub(crate) struct Notices {
    producer: Producer,
    known: OpenNotices,
}

fn text(transfer: &Transfer) -> String {
    json!({"id": transfer.id, "from": transfer.from, "to": transfer.to, "cents": transfer.amount.0})
        .to_string()
}

impl Notices {
    /// Starts a producer that uses the name server at `names`. Transaction checks look up unknown
    /// transfers in the saga API at `sagas`.
    pub(crate) async fn start(
        names: SocketAddr,
        sagas: Option<SocketAddr>,
    ) -> Result<Self, MqError> {
        let known = OpenNotices::default();
        let decided = known.clone();
        let sagas = sagas.map(|addr| Arc::new(Sagas::at(addr)));
        let options = MqOptions {
            send_timeout: WAIT_TIMEOUT,
            ..MqOptions::new([names.to_string()])
        };
        let check = move |message: ReceivedMessage| {
            let (decided, sagas) = (decided.clone(), sagas.clone());
            async move { decision(&decided, sagas.as_deref(), &message).await }
        };
        let producer = Producer::with_checks("bank-gateway", options, check).await?;
        Ok(Self { producer, known })
    }

    /// Runs a transfer, and commits or rolls back its notification according to the result.
    pub(crate) async fn with(
        &self,
        transfer: &Transfer,
        made: impl Future<Output = Ending>,
    ) -> Ending {
        let text = text(transfer);
        // A transfer that is retried after an unknown outcome already has a half message.
        if !self.known.lock().contains_key(&text) {
            let message = Message::new(TOPIC, text.clone()).key(&transfer.id);
            match self.producer.begin(message).await {
                Ok(half) => drop(self.known.lock().insert(text.clone(), Notice::Open(half))),
                Err(error) => {
                    return Ending::Unknown(format!(
                        "cannot store the transfer's notification: {error}"
                    ));
                }
            }
        }
        let ending = made.await;
        let decision = match ending {
            Ending::Done => Decision::Commit,
            Ending::Rejected(_) => Decision::Rollback,
            Ending::Unknown(_) => return ending,
        };
        let known = self
            .known
            .lock()
            .insert(text.clone(), Notice::Decided(decision));
        if let Some(Notice::Open(half)) = known {
            let known = self.known.clone();
            tokio::spawn(async move {
                let told = match decision {
                    Decision::Commit => half.commit().await,
                    _ => half.rollback().await,
                };
                // After a failure, keep the decision for the node's transaction check.
                if told.is_ok() {
                    known.lock().remove(&text);
                }
            });
        }
        ending
    }
}

async fn decision(
    known: &OpenNotices,
    sagas: Option<&Sagas>,
    message: &ReceivedMessage,
) -> Decision {
    let text = String::from_utf8_lossy(&message.body);
    match known.lock().get(&*text) {
        Some(Notice::Decided(decision)) => return *decision,
        Some(Notice::Open(_)) => return Decision::Unknown,
        None => {}
    }
    // The gateway has restarted since it sent the message, so look up the saga.
    let id = message.keys().next().unwrap_or_default();
    let ended = match sagas {
        Some(sagas) => sagas.ended(id).await,
        None => None,
    };
    match ended {
        Some(Ending::Done) => Decision::Commit,
        Some(Ending::Rejected(_)) => Decision::Rollback,
        _ => Decision::Unknown,
    }
}
