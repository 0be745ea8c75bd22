//! Conformance test for external log stores and their models.
//!
//! [`check_conformance`] tests every guarantee of the request types and panics with a description
//! of the first one that is violated.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;

use bytes::Bytes;

use crate::{Failure, Head, Reply, Request, Seen, VALUE_BYTES_MAX};

/// Runs the conformance test against the store that `send` sends requests to.
///
/// Each guarantee is tested on a separate log whose name starts with `prefix`. These logs must not
/// have been used before, and `send` must open them.
///
/// # Panics
///
/// Panics if the store violates a guarantee or is unreachable.
pub async fn check_conformance<A, R>(prefix: &str, send: A)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = Result<Reply, Failure>>,
{
    let log = |name: &str| TestLog {
        name: format!("{prefix}-{name}"),
        send: &send,
    };

    check_new_log(&log("new")).await;
    check_append(&log("append"), &log("other")).await;
    check_take(&log("take")).await;
    check_concurrent_takes(&log("meet")).await;
    check_beat(&log("beat")).await;
    check_resign(&log("resign")).await;
    check_stale_owner_is_fenced(&log("stale")).await;
    check_read(&log("read")).await;
    check_largest_values(&log("large")).await;
    check_snapshot_chunks(&log("pieces"), &log("others-pieces")).await;
    check_seal(&log("seal")).await;
    check_clean(&log("clean")).await;
    check_extreme_numbers(&log("extremes")).await;
}

/// One log in the store under test.
struct TestLog<'a, A> {
    name: String,
    send: &'a A,
}

impl<A, R> TestLog<'_, A>
where
    A: Fn(String, Request) -> R,
    R: Future<Output = Result<Reply, Failure>>,
{
    async fn request(&self, request: Request) -> Reply {
        let request_text = format!("{request:?}");
        let request_text: String = request_text.chars().take(200).collect();
        match (self.send)(self.name.clone(), request).await {
            Ok(reply) => reply,
            Err(failure) => panic!("{}: {request_text}: {failure}", self.name),
        }
    }

    async fn read_head(&self) -> Head {
        match self.request(Request::Look).await {
            Reply::Head(head) => head,
            other => panic!("unexpected response to Look: {other:?}"),
        }
    }

    async fn try_take(&self, seen: Seen, owner: &str) -> Option<u64> {
        let owner = owner.to_owned();
        match self.request(Request::Take { seen, owner }).await {
            Reply::Taken { term } => Some(term),
            Reply::Refused => None,
            other => panic!("unexpected response to Take: {other:?}"),
        }
    }

    /// Takes ownership of the log in its current state. Returns the new term.
    async fn take_ownership(&self, owner: &str) -> u64 {
        let seen = self.read_head().await.seen;
        let term = self.try_take(seen, owner).await;
        term.unwrap_or_else(|| panic!("{}: an uncontended Take must succeed", self.name))
    }

    /// Sends a request and returns whether the store executed it.
    async fn is_executed(&self, request: Request) -> bool {
        match self.request(request).await {
            Reply::Done => true,
            Reply::Refused => false,
            other => panic!("expected Done or Refused, got {other:?}"),
        }
    }

    async fn append(&self, term: u64, number: u64, block: &[u8]) -> bool {
        self.is_executed(append_request(term, number, block)).await
    }

    async fn read(&self, from: u64, bytes_max: usize) -> Vec<Bytes> {
        match self.request(Request::Read { from, bytes_max }).await {
            Reply::Blocks(blocks) => blocks,
            other => panic!("unexpected response to Read: {other:?}"),
        }
    }

    async fn get_chunk(&self, snapshot: u64, piece: u32) -> Option<Bytes> {
        match self.request(Request::GetPiece { snapshot, piece }).await {
            Reply::Piece(piece) => piece,
            other => panic!("unexpected response to GetPiece: {other:?}"),
        }
    }

    /// Repeats `Clean` until nothing is left. Returns the number of requests, or `None` if one is
    /// rejected.
    async fn clean_completely(&self, term: u64, keep: u64, below: u64) -> Option<usize> {
        for requests in 1..1000 {
            match self.request(Request::Clean { term, keep, below }).await {
                Reply::Cleaned { more: false } => return Some(requests),
                Reply::Cleaned { more: true } => {}
                Reply::Refused => return None,
                other => panic!("unexpected response to Clean: {other:?}"),
            }
        }
        panic!("Clean never finished");
    }
}

fn append_request(term: u64, number: u64, block: &[u8]) -> Request {
    let block = Bytes::copy_from_slice(block);
    Request::Append {
        term,
        number,
        block,
    }
}

fn put_chunk_request(term: u64, snapshot: u64, piece: u32, data: &[u8]) -> Request {
    let data = Bytes::copy_from_slice(data);
    Request::PutPiece {
        term,
        snapshot,
        piece,
        data,
    }
}

fn seal_request(term: u64, over: Option<&str>, snapshot: &str) -> Request {
    let over = over.map(str::to_owned);
    let snapshot = snapshot.to_owned();
    Request::Seal {
        term,
        over,
        snapshot,
    }
}

/// Runs two futures concurrently and returns both outputs.
async fn run_concurrently<T>(
    left: impl Future<Output = T>,
    right: impl Future<Output = T>,
) -> (T, T) {
    let mut left = pin!(left);
    let mut right = pin!(right);
    let mut first = None;
    let mut second = None;

    poll_fn(|context| {
        if first.is_none()
            && let Poll::Ready(value) = left.as_mut().poll(context)
        {
            first = Some(value);
        }
        if second.is_none()
            && let Poll::Ready(value) = right.as_mut().poll(context)
        {
            second = Some(value);
        }

        match (first.take(), second.take()) {
            (Some(left), Some(right)) => Poll::Ready((left, right)),
            (left, right) => {
                (first, second) = (left, right);
                Poll::Pending
            }
        }
    })
    .await
}

type StoreResult<R> = Result<R, Failure>;

async fn check_new_log<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let head = log.read_head().await;
    assert_eq!(head.owner, None, "a new log has no owner");
    assert_eq!(head.snapshot, None, "a new log has no snapshot");
    assert_eq!(head.seen.next, 0, "a new log's first block is 0");
    assert_eq!(head, log.read_head().await, "Look must not change the log");

    assert!(
        log.read(0, 1 << 20).await.is_empty(),
        "a new log has no blocks"
    );
    assert_eq!(
        log.get_chunk(0, 0).await,
        None,
        "a new log has no snapshot chunks"
    );

    assert!(
        !log.append(head.seen.term, 0, b"x").await,
        "only the owner may append"
    );
    assert_eq!(
        head,
        log.read_head().await,
        "a rejected request must not change the log"
    );
}

/// Checks that `Append` accepts only the next block number in the current term, stores any bytes,
/// and affects only its own log.
async fn check_append<A, R>(log: &TestLog<'_, A>, other_log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let term = log.take_ownership("a").await;
    let head_before = log.read_head().await;

    assert!(
        !log.append(term, 1, b"one").await,
        "Append must reject a block number other than the next"
    );
    assert!(
        !log.append(term + 1, 0, b"zero").await,
        "Append must reject a future term"
    );
    assert!(
        !log.append(term - 1, 0, b"zero").await,
        "Append must reject a past term"
    );
    assert_eq!(
        head_before,
        log.read_head().await,
        "a rejected request must not change the log"
    );

    assert!(log.append(term, 0, b"zero").await);
    assert_eq!(log.read_head().await.seen.next, 1);
    assert!(
        !log.append(term, 0, b"zero").await,
        "Append must reject a duplicate block"
    );
    assert!(
        !log.append(term, 0, b"another").await,
        "Append must not overwrite a block"
    );
    assert!(
        !log.append(term, 2, b"two").await,
        "Append must not leave a gap"
    );

    assert!(log.append(term, 1, b"").await, "a block may be empty");
    assert!(
        log.append(term, 2, &[0, 255, b'\'', b'\\']).await,
        "a block may contain arbitrary bytes"
    );
    assert_eq!(
        log.read(0, 1 << 20).await,
        [&b"zero"[..], b"", &[0, 255, b'\'', b'\\']]
    );

    let head = log.read_head().await;
    assert_eq!((head.seen.next, head.owner.as_deref()), (3, Some("a")));
    assert_eq!(head.seen.term, term, "Look must return the owner's term");

    let (first, second) = run_concurrently(
        log.append(term, 3, b"first"),
        log.append(term, 3, b"second"),
    )
    .await;
    assert!(
        first != second,
        "exactly one of two concurrent appends with the same number must succeed"
    );
    let block: &[u8] = if first { b"first" } else { b"second" };
    assert_eq!(log.read(3, 1 << 20).await, [block]);

    assert_eq!(
        other_log.read_head().await.seen.next,
        0,
        "Append must not affect another log"
    );
    assert!(
        !other_log.append(term, 0, b"zero").await,
        "a term is valid only for its own log"
    );
    assert!(other_log.read(0, 1 << 20).await.is_empty());
}

/// Checks that `Take` succeeds only if the term, the beat and the next block number are still those
/// that the caller has seen, and that it starts a new term.
async fn check_take<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let initial = log.read_head().await.seen;

    for mismatching in [
        Seen {
            term: initial.term + 1,
            ..initial
        },
        Seen {
            beat: initial.beat + 1,
            ..initial
        },
        Seen {
            next: initial.next + 1,
            ..initial
        },
        Seen {
            term: u64::MAX,
            ..initial
        },
        Seen {
            beat: u64::MAX,
            ..initial
        },
        Seen {
            next: u64::MAX,
            ..initial
        },
    ] {
        assert_eq!(
            log.try_take(mismatching, "x").await,
            None,
            "Take must reject the mismatching state {mismatching:?}"
        );
    }

    assert_eq!(log.read_head().await.owner, None);

    let first_term = log
        .try_take(initial, "a")
        .await
        .expect("Take must succeed if the log is unchanged");
    let head = log.read_head().await;
    assert_eq!(
        (head.seen.term, head.owner.as_deref()),
        (first_term, Some("a"))
    );
    assert_ne!(head.seen.beat, initial.beat, "Take must change the beat");
    assert_eq!(
        log.try_take(initial, "b").await,
        None,
        "Take must fail after another Take"
    );
    assert_eq!(
        log.try_take(initial, "a").await,
        None,
        "a stale Take must fail even for the same owner"
    );

    // An append shows that the owner is active. Once that has been seen, the log can be taken.
    assert!(log.append(first_term, 0, b"zero").await);
    assert_eq!(
        log.try_take(head.seen, "b").await,
        None,
        "Take must fail after an Append"
    );
    let seen = log.read_head().await.seen;
    let second_term = log
        .try_take(seen, "b")
        .await
        .expect("Take must replace an inactive owner");
    assert!(second_term > first_term, "terms must increase");
    assert!(
        !log.append(first_term, 1, b"one").await,
        "a former owner must not append"
    );
    assert!(log.append(second_term, 1, b"one").await);

    let seen = log.read_head().await.seen;
    let third_term = log
        .try_take(seen, "b")
        .await
        .expect("the owner may take the log again");
    assert!(
        third_term > second_term,
        "a repeated Take must start a new term"
    );
    assert!(!log.append(second_term, 2, b"two").await);
    assert_eq!(
        log.read_head().await.seen.next,
        2,
        "Take must keep the blocks"
    );
}

/// Checks that a `Take` is atomic with respect to another `Take` and to an `Append`.
async fn check_concurrent_takes<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    for _ in 0..10 {
        let seen = log.read_head().await.seen;
        let terms = run_concurrently(log.try_take(seen, "a"), log.try_take(seen, "b")).await;
        let (term, owner) = match terms {
            (Some(term), None) => (term, "a"),
            (None, Some(term)) => (term, "b"),
            other => panic!("exactly one of two concurrent takes must succeed: {other:?}"),
        };

        let head = log.read_head().await;
        assert_eq!((head.seen.term, head.owner.as_deref()), (term, Some(owner)));
    }

    // Race an append against a take. In either order, no block is lost and the old owner cannot
    // append after the take.
    for _ in 0..10 {
        let head = log.read_head().await;
        let term = head.seen.term;
        let next = head.seen.next;
        let new_term = RefCell::new(None);
        let take = async {
            *new_term.borrow_mut() = log.try_take(head.seen, "c").await;
            true
        };

        let (appended, _) = run_concurrently(log.append(term, next, b"x"), take).await;
        let head_after = log.read_head().await;
        assert_eq!(head_after.seen.next, next + u64::from(appended));
        assert_eq!(
            appended,
            new_term.borrow().is_none(),
            "exactly one of a concurrent Append and Take must succeed"
        );
    }
}

/// Checks that the owner's `Beat` changes only the beat, which makes an earlier view of the log too
/// old for a `Take`.
async fn check_beat<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let seen = log.read_head().await.seen;
    assert!(
        !log.is_executed(Request::Beat { term: seen.term }).await,
        "Beat must fail without an owner"
    );

    let term = log.take_ownership("a").await;
    let mut beats = BTreeSet::new();
    let seen = log.read_head().await.seen;
    beats.insert(seen.beat);

    for _ in 0..3 {
        assert!(log.is_executed(Request::Beat { term }).await);
        let current = log.read_head().await.seen;
        assert!(
            beats.insert(current.beat),
            "each Beat must produce a new beat value"
        );
        assert_eq!(
            (current.term, current.next),
            (seen.term, seen.next),
            "Beat must not change the term or the next block number"
        );
    }

    // A beat with the wrong term changes nothing.
    assert!(!log.is_executed(Request::Beat { term: term + 1 }).await);
    assert!(beats.contains(&log.read_head().await.seen.beat));

    assert_eq!(
        log.try_take(seen, "b").await,
        None,
        "Take must fail after a Beat"
    );
    assert!(
        log.append(term, 0, b"zero").await,
        "a failed Take must not change the owner"
    );
}

/// Checks that `Resign` leaves the log without an owner, so that it accepts no write until the next
/// `Take`.
async fn check_resign<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let first_term = log.take_ownership("a").await;
    assert!(log.append(first_term, 0, b"zero").await);
    let seen_while_owned = log.read_head().await.seen;

    // Only the current term can resign.
    assert!(
        !log.is_executed(Request::Resign {
            term: first_term + 1
        })
        .await
    );
    assert_eq!(log.read_head().await.owner.as_deref(), Some("a"));

    assert!(log.is_executed(Request::Resign { term: first_term }).await);
    let head = log.read_head().await;
    assert_eq!(
        (head.owner, head.seen.next),
        (None, 1),
        "Resign must clear the owner and keep the blocks"
    );

    for term in [first_term, head.seen.term] {
        assert!(
            !log.is_executed(Request::Resign { term }).await,
            "Resign must fail without an owner"
        );
        assert!(
            !log.is_executed(Request::Beat { term }).await,
            "Beat must fail without an owner"
        );
        assert!(
            !log.append(term, 1, b"one").await,
            "Append must fail without an owner"
        );
        assert!(
            !log.is_executed(put_chunk_request(term, 1, 0, b"x")).await,
            "PutPiece must fail without an owner"
        );
        assert!(
            !log.is_executed(seal_request(term, None, "1")).await,
            "Seal must fail without an owner"
        );
        assert_eq!(
            log.clean_completely(term, 1, 1).await,
            None,
            "Clean must fail without an owner"
        );
    }

    assert_eq!(
        log.try_take(seen_while_owned, "b").await,
        None,
        "Take must fail after a Resign"
    );

    let second_term = log
        .try_take(head.seen, "b")
        .await
        .expect("Take must succeed if the log is unchanged");
    assert!(
        second_term > first_term && second_term > head.seen.term,
        "terms must increase across a resignation"
    );

    assert!(!log.append(first_term, 1, b"one").await);
    assert!(log.append(second_term, 1, b"one").await);
    assert_eq!(log.read(0, 1 << 20).await, [&b"zero"[..], b"one"]);
}

/// Checks that every write of a former owner is rejected and changes nothing.
async fn check_stale_owner_is_fenced<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let stale_term = log.take_ownership("a").await;
    assert!(log.append(stale_term, 0, b"zero").await);
    assert!(
        log.is_executed(put_chunk_request(stale_term, 1, 0, b"piece"))
            .await
    );
    assert!(log.is_executed(seal_request(stale_term, None, "one")).await);

    let term = log.take_ownership("b").await;
    let head = log.read_head().await;

    assert!(!log.append(stale_term, 1, b"one").await);
    assert!(!log.is_executed(Request::Beat { term: stale_term }).await);
    assert!(!log.is_executed(Request::Resign { term: stale_term }).await);
    assert!(
        !log.is_executed(put_chunk_request(stale_term, 1, 0, b"other"))
            .await
    );
    assert!(
        !log.is_executed(put_chunk_request(stale_term, 1, 1, b"other"))
            .await
    );
    assert!(
        !log.is_executed(seal_request(stale_term, Some("one"), "two"))
            .await
    );
    assert_eq!(log.clean_completely(stale_term, 2, 1).await, None);

    assert_eq!(
        head,
        log.read_head().await,
        "a rejected request must not change the log"
    );
    assert_eq!(log.read(0, 1 << 20).await, [&b"zero"[..]]);
    assert_eq!(log.get_chunk(1, 0).await.as_deref(), Some(&b"piece"[..]));
    assert_eq!(log.get_chunk(1, 1).await, None);
    assert!(log.append(term, 1, b"one").await);
}

/// Checks that `Read` returns consecutive blocks, at least one, and exceeds its size limit by at
/// most the last block.
async fn check_read<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let term = log.take_ownership("a").await;
    // Each block has a distinct content and at least 100 bytes.
    let block = |number: u64| vec![number as u8; 100 + number as usize];
    for number in 0..40 {
        assert!(log.append(term, number, &block(number)).await);
    }

    // The limits range from less than one block to more than the whole log.
    for (from, bytes_max) in [
        (0, 1),
        (0, 0),
        (5, 99),
        (0, 350),
        (0, 3000),
        (7, 1 << 30),
        (39, 5),
    ] {
        let blocks = log.read(from, bytes_max).await;

        assert!(!blocks.is_empty(), "Read must return at least one block");
        for (number, read) in (from..).zip(&blocks) {
            assert_eq!(
                read[..],
                block(number)[..],
                "Read must return consecutive blocks"
            );
        }

        let bytes: usize = blocks.iter().map(Bytes::len).sum();
        let last = blocks.last().map_or(0, Bytes::len);
        assert!(
            bytes <= bytes_max + last,
            "Read returned {bytes} bytes for a limit of {bytes_max}"
        );
    }

    let mut next = 0;
    while next < 40 {
        next += log.read(next, 1000).await.len() as u64;
    }
    assert_eq!(next, 40, "repeated reads must return all blocks");

    // There is nothing to read at or beyond the end.
    assert!(log.read(40, 1 << 20).await.is_empty());
    assert!(log.read(1000, 1 << 20).await.is_empty());
}

async fn check_largest_values<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let term = log.take_ownership("a").await;
    let large_value: Vec<u8> = (0..VALUE_BYTES_MAX)
        .map(|offset| ((offset * offset) >> 7) as u8)
        .collect();
    for number in 0..5 {
        assert!(log.append(term, number, &large_value).await);
    }

    let blocks = log.read(0, 2 * VALUE_BYTES_MAX).await;
    assert!(
        (2..=3).contains(&blocks.len()),
        "Read returned {} blocks, expected 2 or 3",
        blocks.len()
    );
    assert!(blocks.iter().all(|block| block[..] == large_value[..]));

    assert_eq!(
        log.read(0, 1).await.len(),
        1,
        "Read must return one block even if it exceeds the limit"
    );

    assert!(
        log.is_executed(put_chunk_request(term, 1, 0, &large_value))
            .await
    );
    assert_eq!(log.get_chunk(1, 0).await.as_deref(), Some(&large_value[..]));
}

/// Checks that chunks are stored by log, snapshot and chunk number, and only in the current term.
async fn check_snapshot_chunks<A, R>(log: &TestLog<'_, A>, other_log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let term = log.take_ownership("a").await;
    // Numbers such as 1, 10 and 12 would be confused by a store that matches key prefixes.
    for (snapshot, piece, data) in [
        (1, 0, "a"),
        (1, 1, "b"),
        (2, 0, "c"),
        (12, 0, "d"),
        (1, 10, ""),
    ] {
        assert!(
            log.is_executed(put_chunk_request(term, snapshot, piece, data.as_bytes()))
                .await
        );
    }

    assert!(
        log.is_executed(put_chunk_request(term, 1, 1, b"e")).await,
        "PutPiece must overwrite a chunk with the same number"
    );

    for (snapshot, piece, data) in [
        (1, 0, "a"),
        (1, 1, "e"),
        (2, 0, "c"),
        (12, 0, "d"),
        (1, 10, ""),
    ] {
        let read = log.get_chunk(snapshot, piece).await;
        assert_eq!(read.as_deref(), Some(data.as_bytes()), "{snapshot} {piece}");
    }

    // Chunks that were never stored must not be found.
    for (snapshot, piece) in [(1, 2), (3, 0), (2, 1), (10, 0)] {
        assert_eq!(
            log.get_chunk(snapshot, piece).await,
            None,
            "{snapshot} {piece}"
        );
    }

    assert!(
        !log.is_executed(put_chunk_request(term + 1, 1, 0, b"x"))
            .await
    );
    assert_eq!(log.get_chunk(1, 0).await.as_deref(), Some(&b"a"[..]));

    assert_eq!(
        log.read_head().await.snapshot,
        None,
        "chunks must not form a snapshot before Seal"
    );
    assert_eq!(
        other_log.get_chunk(1, 0).await,
        None,
        "PutPiece must not affect another log"
    );
}

/// Checks that `Seal` replaces the snapshot record only in the current term, and only if the
/// previous record is the expected one.
async fn check_seal<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let term = log.take_ownership("a").await;
    assert!(
        !log.is_executed(seal_request(term, Some("zero"), "one"))
            .await,
        "Seal must fail if the expected snapshot does not exist"
    );
    assert!(!log.is_executed(seal_request(term + 1, None, "one")).await);
    assert_eq!(log.read_head().await.snapshot, None);

    assert!(log.is_executed(seal_request(term, None, "one")).await);
    assert_eq!(log.read_head().await.snapshot.as_deref(), Some("one"));

    assert!(
        !log.is_executed(seal_request(term, None, "zero")).await,
        "a delayed Seal must fail"
    );
    assert!(
        !log.is_executed(seal_request(term, Some("zero"), "two"))
            .await,
        "Seal must fail if another snapshot is current"
    );
    assert_eq!(log.read_head().await.snapshot.as_deref(), Some("one"));

    assert!(
        log.is_executed(seal_request(term, Some("one"), "two"))
            .await
    );
    let head = log.read_head().await;
    assert_eq!(head.snapshot.as_deref(), Some("two"));
    assert_eq!(
        (head.seen.term, head.owner.as_deref()),
        (term, Some("a")),
        "Seal must not change the term or the owner"
    );

    log.take_ownership("b").await;
    assert_eq!(
        log.read_head().await.snapshot.as_deref(),
        Some("two"),
        "Take must keep the snapshot"
    );
}

/// Checks that `Clean` deletes old blocks and the chunks of earlier snapshots, in bounded steps,
/// and keeps everything else.
async fn check_clean<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    // Store 30 blocks, a large old snapshot (1), the current one (2) and an unfinished one (3).
    let term = log.take_ownership("a").await;
    for number in 0..30 {
        assert!(log.append(term, number, &[number as u8]).await);
    }
    for piece in 0..150 {
        assert!(
            log.is_executed(put_chunk_request(term, 1, piece, b"old"))
                .await
        );
    }
    for (snapshot, piece) in [(2, 0), (2, 1), (3, 0)] {
        assert!(
            log.is_executed(put_chunk_request(term, snapshot, piece, b"new"))
                .await
        );
    }

    assert!(log.is_executed(seal_request(term, None, "two")).await);

    assert_eq!(
        log.clean_completely(term + 1, 2, 20).await,
        None,
        "Clean must reject a wrong term"
    );
    assert_eq!(
        log.read(0, 1 << 20).await.len(),
        30,
        "a rejected Clean must not delete anything"
    );
    assert!(log.get_chunk(1, 149).await.is_some());

    // Keep snapshot 2 and the blocks from number 20 on.
    let requests = log.clean_completely(term, 2, 20).await;
    assert!(
        requests > Some(1),
        "each Clean must delete a bounded number of items"
    );
    assert!(
        log.read(0, 1 << 20).await.is_empty(),
        "Read from a deleted block must return nothing"
    );
    assert!(log.read(19, 1 << 20).await.is_empty());

    let remaining: Vec<u8> = log
        .read(20, 1 << 20)
        .await
        .iter()
        .map(|block| block[0])
        .collect();
    assert_eq!(
        remaining,
        (20..30).collect::<Vec<u8>>(),
        "Clean must keep the blocks from `below` on"
    );

    for piece in [0, 1, 63, 64, 149] {
        assert_eq!(log.get_chunk(1, piece).await, None);
    }
    for (snapshot, piece) in [(2, 0), (2, 1)] {
        assert!(
            log.get_chunk(snapshot, piece).await.is_some(),
            "Clean must keep the current snapshot"
        );
    }
    assert!(
        log.get_chunk(3, 0).await.is_some(),
        "Clean must keep a later snapshot that is being written"
    );

    assert_eq!(log.read_head().await.seen.next, 30);
    assert!(
        !log.append(term, 0, b"x").await,
        "Append must reject the number of a deleted block"
    );
    assert!(log.append(term, 30, b"x").await);

    assert_eq!(
        log.clean_completely(term, 2, 20).await,
        Some(1),
        "a repeated Clean must finish in one request"
    );

    assert!(log.clean_completely(term, 2, u64::MAX).await.is_some());
    assert_eq!(
        log.read_head().await.seen.next,
        31,
        "the next block number must survive the deletion of all blocks"
    );
    assert!(log.append(term, 31, b"y").await);
    assert_eq!(log.read(31, 1 << 20).await, [&b"y"[..]]);
}

async fn check_extreme_numbers<A, R>(log: &TestLog<'_, A>)
where
    A: Fn(String, Request) -> R,
    R: Future<Output = StoreResult<Reply>>,
{
    let term = log.take_ownership("a").await;
    for number in [1 << 63, u64::MAX] {
        assert!(!log.append(term, number, b"x").await);
        assert!(!log.append(number, 0, b"x").await);
        assert!(!log.is_executed(Request::Beat { term: number }).await);
        assert!(!log.is_executed(Request::Resign { term: number }).await);
        assert!(log.read(number, usize::MAX).await.is_empty());
        assert_eq!(log.get_chunk(number, u32::MAX).await, None);
    }

    let largest = (i64::MAX as u64, u32::MAX);
    assert!(
        log.is_executed(put_chunk_request(term, largest.0, largest.1, b"last"))
            .await
    );
    assert_eq!(
        log.get_chunk(largest.0, largest.1).await.as_deref(),
        Some(&b"last"[..])
    );
}
