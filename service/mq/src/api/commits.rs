//! The offset commits in flight. Clients do not wait for them, so a queue's next consumer could
//! otherwise read the offset from before its predecessor's last commit.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::{ChangeError, MessageLog};
use crate::state::{Command, Name};

/// Maximum wait for earlier commits. Without a leader, a consumer continues with the local offset.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct CommitsInFlight(watch::Sender<Tickets>);

#[derive(Default)]
struct Tickets {
    next: u64,
    open: BTreeSet<u64>,
}

/// Closes a ticket when it is dropped.
struct TicketGuard(MessageLog, u64);

impl Drop for TicketGuard {
    fn drop(&mut self) {
        let Self(messages, ticket) = self;
        let tickets = &messages.0.commits.0;
        tickets.send_if_modified(|tickets| tickets.open.remove(ticket));
    }
}

impl MessageLog {
    /// Commits a pull consumer's offset. It counts as in flight from this call on.
    pub(super) fn commit_offset(
        &self,
        group: Name,
        offset: (Name, u32, u64),
    ) -> impl Future<Output = Result<(), ChangeError>> + use<> {
        let mut ticket = 0;
        self.0.commits.0.send_if_modified(|tickets| {
            ticket = tickets.next;
            tickets.next += 1;
            tickets.open.insert(ticket);
            false
        });

        let guard = TicketGuard(self.clone(), ticket);
        async move {
            let offsets = vec![offset];
            let result = guard.0.submit(Command::Consumed { group, offsets }).await;
            drop(guard);
            result.map(drop)
        }
    }

    /// Waits briefly until this node has applied the commits that it has received so far, and all
    /// that other nodes have finished.
    pub(super) async fn wait_for_commits(&self) {
        let mut tickets = self.0.commits.0.subscribe();
        let end = tickets.borrow().next;

        let wait = async {
            let is_done =
                |tickets: &Tickets| tickets.open.first().is_none_or(|first| *first >= end);
            drop(tickets.wait_for(is_done).await);
            self.catch_up().await
        };
        let _ = timeout(WAIT_MAX, wait).await;
    }
}
