//! Sends a message to the addresses of an email receiver.

use std::collections::BTreeMap;

use diwan_service_role::{DeliveryError, Email, MailService};
use diwan_wire_hash::fnv1a;
use parking_lot::Mutex;

use super::message;
use crate::rules::state::{Notification, fingerprint};

/// The recipients of a receiver. Each gets a separate email, because a mail server rejects the whole
/// message if it rejects one address.
pub(super) struct Recipients {
    addresses: Vec<String>,
    /// For each group whose message is being retried: the hash of its content, and the addresses
    /// that already have it.
    served: Mutex<BTreeMap<String, (u64, Vec<String>)>>,
}

/// Returns a hash of the alerts and their states. It ignores values, which change all the time.
fn content_hash(notifications: &[&Notification]) -> u64 {
    fnv1a(notifications.iter().flat_map(|notification| {
        let state = notification.resolved_ms.or(notification.alert.fired_ms);
        let hash = fingerprint(&notification.alert.labels) ^ state.unwrap_or(0) as u64;
        hash.to_le_bytes()
    }))
}

impl Recipients {
    pub(super) fn new(addresses: Vec<String>) -> Self {
        Self {
            addresses,
            served: Mutex::default(),
        }
    }

    /// Sends the alerts of one group to each address that does not have them yet. It fails unless
    /// all addresses have them afterwards.
    pub(super) async fn send(
        &self,
        mailer: &dyn MailService,
        notifications: &[&Notification],
    ) -> Result<(), DeliveryError> {
        let group = notifications.first().map_or("", |first| first.alert.name());
        let hash = content_hash(notifications);
        let earlier = self.served.lock().remove(group);
        let earlier = earlier.filter(|(earlier_hash, _)| *earlier_hash == hash);
        let mut served = earlier.map(|(_, addresses)| addresses).unwrap_or_default();

        let (subject, text) = message::email_content(notifications);
        let mut last_error = None;
        for to in &self.addresses {
            if served.contains(to) {
                continue;
            }
            let email = Email {
                to,
                subject: &subject,
                text: &text,
            };
            match mailer.send(email).await {
                Ok(()) => served.push(to.clone()),
                Err(error) => last_error = Some(format!("{to}: {error}")),
            }
        }

        let Some(reason) = last_error else {
            return Ok(());
        };
        if served.is_empty() {
            return Err(DeliveryError::Unavailable(reason));
        }

        // Some addresses have the firing alerts, so they also need their resolution.
        self.served.lock().insert(group.to_owned(), (hash, served));
        Err(DeliveryError::NoResponse(reason))
    }
}
