//! Notices of transfers: messages that are sent as parts of them. Whoever reads them hears of each transfer that is done, and of no other,
//! whatever is killed meanwhile.

use std::collections::HashMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use diwan::mq::{Decision, HalfMessage, Message, MqError, MqOptions, Producer, ReceivedMessage};
use serde_json::json;

use crate::saga::{Ending, Sagas};
use crate::transfers_file::Transfer;

/// Where notices are sent.
pub(crate) const TOPIC: &str = "transfers";
/// A transfer is not begun before its notice is stored.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

enum Notice {
    /// Its transfer has not ended.
    Open(HalfMessage),
    /// The node may not know yet that its transfer is done, or is not.
    Decided(Decision),
}

#[derive(Clone, Default)]
struct OpenNotices(Arc<Mutex<HashMap<String, Notice>>>);

impl OpenNotices {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Notice>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends them.
pub(crate) struct Notices {
    producer: Producer,
    known: OpenNotices,
}

fn text(transfer: &Transfer) -> String {
    json!({"id": transfer.id, "from": transfer.from, "to": transfer.to, "cents": transfer.amount.0})
        .to_string()
}

impl Notices {
    /// Sends them to the node whose name server this is. What became of a transfer is found out where sagas run.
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

    /// Makes a transfer together with its notice.
    pub(crate) async fn with(
        &self,
        transfer: &Transfer,
        made: impl Future<Output = Ending>,
    ) -> Ending {
        let text = text(transfer);
        // One that is asked for again, for nobody knew what became of it, has its notice.
        if !self.known.lock().contains_key(&text) {
            let message = Message::new(TOPIC, text.clone()).key(&transfer.id);
            match self.producer.begin(message).await {
                Ok(half) => drop(self.known.lock().insert(text.clone(), Notice::Open(half))),
                Err(error) => return Ending::Unknown(format!("its notice is not stored: {error}")),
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
                // Else the node asks.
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
    // This process has been started since.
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
