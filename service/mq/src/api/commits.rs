//! The offset commits in flight. Clients do not wait for them, so a queue's next consumer could
//! otherwise read the offset from before its predecessor's last commit.
//!
//! A commit has no time. Those that have waited in the sockets of a paused node would undo what has
//! happened on the other nodes since, so they are rejected.

use std::collections::BTreeSet;
use std::time::Duration;

use diwan_storage_service_host::SubmitError;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{ChangeError, MessageLog};
use crate::state::{Command, Name};

/// Maximum wait for earlier commits. Without a leader, a consumer continues with the local offset.
const WAIT_MAX: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(500);
/// Time without a tick after which the node counts as paused. Clients commit every 5 s.
const PAUSE_MIN: Duration = Duration::from_secs(5);
/// Time after a pause in which the node reads the requests that have waited.
const DRAIN_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct CommitsInFlight {
    tickets: watch::Sender<Tickets>,
    pauses: Mutex<PauseDetector>,
}

#[derive(Default)]
struct PauseDetector {
    ticked_at: Option<Instant>,
    resumed_at: Option<Instant>,
}

impl PauseDetector {
    /// Records that the node runs, and returns whether it has just resumed.
    fn tick(&mut self, now: Instant) -> bool {
        if self
            .ticked_at
            .replace(now)
            .is_some_and(|last| now - last >= PAUSE_MIN)
        {
            self.resumed_at = Some(now);
        }
        self.resumed_at.is_some_and(|time| now - time < DRAIN_TIME)
    }
}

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
        let tickets = &messages.0.commits.tickets;
        tickets.send_if_modified(|tickets| tickets.open.remove(ticket));
    }
}

impl MessageLog {
    pub(super) async fn detect_pauses(self) {
        loop {
            self.0.commits.pauses.lock().tick(Instant::now());
            sleep(TICK).await;
        }
    }

    /// Returns whether a request may be from long ago, and other nodes may have served later ones.
    pub(super) fn may_be_outdated(&self) -> bool {
        let has_just_resumed = self.0.commits.pauses.lock().tick(Instant::now());
        has_just_resumed && self.settings().members.borrow().len() > 1
    }

    /// Commits a pull consumer's offset. It counts as in flight from this call on.
    pub(super) fn commit_offset(
        &self,
        group: Name,
        offset: (Name, u32, u64),
    ) -> impl Future<Output = Result<(), ChangeError>> + use<> {
        let mut ticket = 0;
        self.0.commits.tickets.send_if_modified(|tickets| {
            ticket = tickets.next;
            tickets.next += 1;
            tickets.open.insert(ticket);
            false
        });

        let guard = TicketGuard(self.clone(), ticket);
        let may_be_outdated = self.may_be_outdated();
        async move {
            if may_be_outdated {
                let reason = "this node has just resumed after a pause; commit again";
                return Err(SubmitError::NotDone(reason.to_owned()).into());
            }

            let offsets = vec![offset];
            let result = guard.0.submit(Command::Consumed { group, offsets }).await;
            drop(guard);
            result.map(drop)
        }
    }

    /// Waits briefly until this node has applied the commits that it has received so far, and all
    /// that other nodes have finished.
    pub(super) async fn wait_for_commits(&self) {
        let mut tickets = self.0.commits.tickets.subscribe();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_seconds_after_a_long_pause_are_suspect() {
        let started = Instant::now();
        let mut detector = PauseDetector::default();

        let seconds = [0, 4, 8, 38, 39, 40, 41];
        let suspect = seconds.map(|at| detector.tick(started + Duration::from_secs(at)));

        assert_eq!(suspect, [false, false, false, true, true, false, false]);
    }
}
