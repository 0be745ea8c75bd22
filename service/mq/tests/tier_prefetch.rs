//! The number and the size of the requests with which consumers read an object.

use diwan_service_mq::segment::{Access, SegmentError};
use diwan_service_mq::state::Segment;

use crate::log::{TestLog, TestMessage, test_message};

const BODY_BYTES: usize = 2 << 10;
const MESSAGE_COUNT: u64 = 12_000;
const MIB: u64 = 1 << 20;

fn numbered_body(number: u64) -> String {
    format!("{number:08}").repeat(BODY_BYTES / 8)
}

/// Returns a log whose messages alternate between `queues` queues, and exist only in one object.
fn tiered_log(queues: u64) -> (TestLog, Segment) {
    let mut log = TestLog::default();
    for first in (0..MESSAGE_COUNT).step_by(500) {
        let puts = (first..first + 500).map(|number| TestMessage {
            queue: (number % queues) as u32,
            ..test_message(&numbered_body(number))
        });
        log.apply_all(&puts.map(|put| put.command()).collect::<Vec<_>>());
    }

    let local = log.seal_and_write();
    let segment = log.upload_segment(&local).unwrap();
    log.segments.store.delete_copy(&segment).unwrap();
    take_reads(&log);
    (log, segment)
}

/// Returns the number and the total size of the requests since the last call.
fn take_reads(log: &TestLog) -> (usize, u64) {
    let reads = std::mem::take(&mut *log.segments.tier.reads.lock());
    (reads.len(), reads.iter().sum())
}

/// Reads a message of queue 0 as a consumer does.
fn read_body(log: &TestLog, segment: &Segment, offset: u64) -> Result<Vec<u8>, SegmentError> {
    let state = log.state.lock().frozen_view();
    let (_, record) = log.segments.reader(&state).records("t", 0, offset, 1)?[0];
    let message = log
        .segments
        .store
        .read_message(segment, record.place, Access::Blocking)?;
    Ok(message.unwrap().1.body.to_vec())
}

#[test]
fn a_sequential_consumer_needs_few_requests_and_skips_other_queues() {
    for queues in [1, 2] {
        let (log, segment) = tiered_log(queues);
        for offset in 0..MESSAGE_COUNT / queues {
            assert!(
                read_body(&log, &segment, offset).unwrap()
                    == numbered_body(offset * queues).as_bytes()
            );
        }

        // Reading block by block takes about 200 requests for the whole object.
        let (requests, bytes) = take_reads(&log);
        assert!(requests <= 30, "{queues} queues: {requests} requests");
        let bytes_max = segment.object.unwrap().bytes / queues + MIB;
        assert!(bytes <= bytes_max, "{queues} queues: {bytes} bytes");
    }
}

#[test]
fn single_lookups_read_nothing_ahead() {
    let (log, segment) = tiered_log(1);

    for offset in [3_000, 9_000, 10, 6_000, 11_000] {
        assert!(read_body(&log, &segment, offset).unwrap() == numbered_body(offset).as_bytes());

        let (requests, bytes) = take_reads(&log);
        assert!(
            requests <= 4 && bytes < MIB / 4,
            "{requests} requests, {bytes} bytes"
        );
    }
}

#[test]
fn a_corrupt_block_in_the_window_fails_only_its_own_messages() {
    let (log, segment) = tiered_log(1);
    for object in log.segments.tier.objects.lock().values_mut() {
        object[2 * MIB as usize] ^= 1;
    }

    let is_unreadable = |offset: &u64| read_body(&log, &segment, *offset).is_err();
    let unreadable: Vec<u64> = (0..3_000).filter(is_unreadable).collect();

    let span = unreadable.last().unwrap() - unreadable[0];
    assert!(span < 64, "{unreadable:?}");
}
