use diwan_wire_seata::ExceptionCode::{
    GlobalTransactionNotExist, LockKeyConflict, LockKeyConflictFailFast, Unknown as Granted,
};

use super::*;
use crate::state::{Begin, Config, Kind};

const WAIT_MAX: Duration = Duration::from_millis(300);

/// A leader whose log applies each batch immediately.
struct Leader {
    state: Coordinator,
    queue: LockQueue<i64>,
    contention: Contention,
    now: Instant,
}

impl Leader {
    fn with_transactions<const N: usize>() -> (Self, [i64; N]) {
        let mut leader = Self {
            state: Coordinator::new(Config::default(), 1),
            queue: LockQueue::new(WAIT_MAX),
            contention: Contention::default(),
            now: Instant::now(),
        };
        let begin = Begin {
            timeout_ms: 60_000,
            ..Begin::default()
        };
        let ids = [(); N].map(|()| leader.apply(Kind::Begin(begin.clone())).id);
        (leader, ids)
    }

    fn apply(&mut self, kind: Kind) -> CommandResult {
        self.state.apply(kind.into(), 0)
    }

    /// Adds a request, and returns the responses that follow.
    fn request(&mut self, transaction: i64, lock_key: &str) -> Vec<(i64, ExceptionCode)> {
        let register = Register {
            transaction,
            resource: "db".into(),
            lock_key: lock_key.into(),
            application_data: r#"{"autoCommit":false}"#.into(),
            ..Register::default()
        };
        let deadline = self.queue.deadline_for(transaction, self.now);
        self.queue.push(register, transaction, deadline);
        self.flush(None)
    }

    /// Applies one batch, which may start with a commit, and returns its responses.
    fn flush(&mut self, commit: Option<i64>) -> Vec<(i64, ExceptionCode)> {
        let view = LeaderView {
            state: &self.state,
            is_committing: &|id| commit == Some(id),
            batch: 0,
            now: self.now,
        };
        let departures = self.queue.advance(view, &mut self.contention);
        if let Some(id) = commit {
            self.apply(Kind::Commit(id));
        }

        let mut responses = Vec::new();
        for (client, departure) in departures {
            let result = match departure {
                Departure::Propose(register) => self.apply(Kind::Register(Box::new(register))),
                Departure::Reject(result) => result,
            };
            responses.push((client, ExceptionCode::from_byte(result.code as u8).unwrap()));
        }
        self.queue.on_batch_done(0);
        responses
    }
}

#[test]
fn each_commit_passes_the_row_to_the_oldest_waiter_in_the_same_batch() {
    let (mut leader, [a, b, c, d]) = Leader::with_transactions();
    assert_eq!(leader.request(a, "t:1"), [(a, Granted)]);
    assert_eq!(leader.request(c, "t:1"), []);
    assert_eq!(leader.request(b, "t:2,1"), []);

    // Neither the holder nor a request for another row waits.
    assert_eq!(leader.request(a, "t:1"), [(a, Granted)]);
    assert_eq!(leader.request(d, "t:3"), [(d, Granted)]);

    assert_eq!(leader.flush(Some(a)), [(c, Granted)]);
    assert_eq!(leader.flush(None), []);
    assert_eq!(leader.flush(Some(c)), [(b, Granted)]);

    let rows = leader.contention.rows(leader.now);
    let counts = rows.iter().map(|row| (&*row.row, row.counts.conflicts));
    assert_eq!(Vec::from_iter(counts), [("t:1", 2)]);
}

#[test]
fn a_rollback_of_any_holder_rejects_its_waiters_immediately() {
    let (mut leader, [a, b, c]) = Leader::with_transactions();
    leader.request(a, "t:1");
    leader.request(b, "t:2");
    assert_eq!(leader.request(c, "t:1,2"), []);

    leader.apply(Kind::Rollback(b));
    assert_eq!(leader.flush(None), [(c, LockKeyConflictFailFast)]);
}

#[test]
fn the_request_that_closes_a_cycle_is_rejected() {
    let (mut leader, [a, b, c]) = Leader::with_transactions();
    for (transaction, row) in [(a, "t:a"), (b, "t:b"), (c, "t:c")] {
        leader.request(transaction, row);
    }

    assert_eq!(leader.request(a, "t:b"), []);
    assert_eq!(leader.request(b, "t:c"), []);
    assert_eq!(leader.request(c, "t:a"), [(c, LockKeyConflictFailFast)]);
}

#[test]
fn all_waits_of_a_transaction_share_one_limit() {
    let (mut leader, [a, b, waiter]) = Leader::with_transactions();
    leader.request(a, "t:1");
    leader.request(b, "t:2");

    leader.request(waiter, "t:1");
    leader.now += WAIT_MAX * 2 / 3;
    assert_eq!(leader.flush(Some(a)), [(waiter, Granted)]);

    leader.request(waiter, "t:2");
    leader.now += WAIT_MAX / 3;
    assert_eq!(leader.queue.next_deadline(), Some(leader.now));
    assert_eq!(leader.flush(None), [(waiter, LockKeyConflict)]);
    assert_eq!(leader.request(waiter, "t:2"), [(waiter, LockKeyConflict)]);
}

#[test]
fn a_waiter_whose_transaction_has_ended_leaves_nothing_behind() {
    let (mut leader, [a, b]) = Leader::with_transactions();
    leader.request(a, "t:1");
    leader.request(b, "t:1");

    leader.apply(Kind::Rollback(b));
    leader.now += WAIT_MAX / 2;
    assert_eq!(leader.flush(None), [(b, GlobalTransactionNotExist)]);
    assert!(leader.queue.is_empty() && leader.queue.waited.is_empty());
}

#[test]
fn a_request_with_a_huge_lock_key_does_not_wait() {
    let (mut leader, [a, b]) = Leader::with_transactions();
    leader.request(a, "t:1");
    let lock_key = format!("t:1,{}", "9".repeat(LOCK_KEY_BYTES_MAX));
    assert_eq!(leader.request(b, &lock_key), [(b, LockKeyConflict)]);
}
