//! Tests of corrupt or unexpected content in the external log store. The log must stop, report the
//! problem and append nothing.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future as _;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use diwan_sim_cluster::engine::LogStoreModel;
use diwan_storage_external_protocol::{Block, Config, Leadership, Log, Rejection, Step, contract};

/// Runs a log against a store that responds immediately, until it is idle. Returns the steps that
/// the log produced.
fn run_until_idle(log: &mut Log, model: &mut LogStoreModel, now: &mut Duration) -> Vec<Step> {
    let mut steps = Vec::new();
    log.advance(*now);
    loop {
        let requests = log.take_requests();
        let mut new_steps = log.take_steps();
        if requests.is_empty() && new_steps.is_empty() {
            return steps;
        }

        for step in &new_steps {
            if let Step::Snapshot(position) = step {
                let chunks = vec![Bytes::from("state"), Bytes::from("more state")];
                log.snapshot_written(*position, Ok(chunks));
            }
        }
        steps.append(&mut new_steps);

        for (id, request) in requests {
            *now += Duration::from_micros(100);
            let reply = model.execute(request);
            log.reply(id, reply, *now);
        }
    }
}

fn log_config(node: &str) -> Config {
    let mut config = Config::new("log", node, 7);
    config.keep_blocks = 0;
    config
}

/// Returns a store with a log of ten blocks whose owner has resigned.
fn store_with_ten_blocks(snapshot_log_bytes: u64) -> LogStoreModel {
    let mut model = LogStoreModel::default();
    let mut now = Duration::ZERO;
    let mut config = log_config("writer");
    config.snapshot_log_bytes = snapshot_log_bytes;
    let mut log = Log::new(config, now);

    let steps = run_until_idle(&mut log, &mut model, &mut now);
    let is_leadership_start =
        |step: &Step| matches!(step, Step::Leadership(Leadership::Start { .. }));
    assert!(steps.iter().any(is_leadership_start), "{steps:?}");

    for number in 0..10_u64 {
        log.propose(number, Bytes::from(format!("command {number}")))
            .unwrap();
        run_until_idle(&mut log, &mut model, &mut now);
    }

    log.retire(now);
    run_until_idle(&mut log, &mut model, &mut now);
    assert!(log.has_no_ownership());
    model
}

/// Starts a reader and returns the error with which it stops.
fn reader_error(model: &mut LogStoreModel, config: Config) -> String {
    let mut now = Duration::from_secs(100);
    let mut log = Log::new(config, now);

    for _ in 0..5 {
        let steps = run_until_idle(&mut log, model, &mut now);
        if let Some(Step::Failed(error)) = steps.last() {
            let result = log.propose(1, Bytes::from("more"));
            assert_eq!(result, Err(Rejection::NotLeader { leader: None }));
            assert_eq!(log.next_deadline(), Duration::MAX);
            return error.to_string();
        }
        now += Duration::from_secs(1);
    }
    "no error".to_owned()
}

/// The in-memory model satisfies the same contract as the real stores.
#[test]
fn model_satisfies_the_log_store_contract() {
    let logs = RefCell::new(BTreeMap::<String, LogStoreModel>::new());
    let check = contract::check_conformance("log", |log, request| {
        let reply = logs.borrow_mut().entry(log).or_default().execute(request);
        std::future::ready(reply)
    });
    let mut context = Context::from_waker(Waker::noop());
    assert!(pin!(check).poll(&mut context).is_ready());
}

#[test]
fn intact_log_is_read_with_and_without_a_snapshot() {
    let mut model = store_with_ten_blocks(1 << 20);
    assert_eq!(reader_error(&mut model, log_config("reader")), "no error");
    let mut model = store_with_ten_blocks(300);
    assert!(model.block(0).is_none(), "a snapshot was taken");
    assert_eq!(reader_error(&mut model, log_config("reader")), "no error");
}

#[test]
fn corrupt_block_is_reported_with_its_number() {
    let mut model = store_with_ten_blocks(1 << 20);
    let mut bytes = model.block(4).unwrap().to_vec();
    bytes[60] ^= 1;
    model.corrupt_block(4, Some(bytes.into()));
    let message = reader_error(&mut model, log_config("reader"));
    assert!(
        message.starts_with("block 4: corrupt block: stored checksum"),
        "{message}"
    );
}

#[test]
fn missing_block_is_reported_with_its_number() {
    let mut model = store_with_ten_blocks(1 << 20);
    model.corrupt_block(4, None);
    let message = reader_error(&mut model, log_config("reader"));
    assert!(
        message.starts_with("block 4 is missing, but the log continues to block 10"),
        "{message}"
    );
}

#[test]
fn unsupported_block_version_is_reported() {
    let mut model = store_with_ten_blocks(1 << 20);
    let mut bytes = model.block(0).unwrap().to_vec();
    bytes[4] = 9;
    model.corrupt_block(0, Some(bytes.into()));
    let message = reader_error(&mut model, log_config("reader"));
    assert!(
        message.contains("unsupported block format version 9"),
        "{message}"
    );
}

#[test]
fn block_from_another_log_history_is_reported() {
    let mut model = store_with_ten_blocks(1 << 20);
    let (mut block, _) = Block::read(&model.block(4).unwrap()).unwrap();
    block.commands = vec!["another command".into()];
    model.corrupt_block(4, Some(block.write().0));

    // The replaced block is valid by itself, but the next block no longer chains to it.
    let message = reader_error(&mut model, log_config("reader"));
    assert!(
        message.starts_with("block 5 does not continue the log"),
        "{message}"
    );

    let mut model = store_with_ten_blocks(1 << 20);
    let mut other_config = log_config("reader");
    other_config.log = "another log".to_owned();
    let message = reader_error(&mut model, other_config);
    assert!(
        message.starts_with("block 0 does not continue the log"),
        "{message}"
    );
}

#[test]
fn store_that_lost_acknowledged_blocks_is_detected() {
    let mut model = store_with_ten_blocks(1 << 20);
    let mut now = Duration::from_secs(100);
    let mut log = Log::new(log_config("reader"), now);
    run_until_idle(&mut log, &mut model, &mut now);
    assert_eq!(log.status().position.next, 10);

    model.rewind(8);
    now += Duration::from_secs(1);
    let steps = run_until_idle(&mut log, &mut model, &mut now);

    let Some(Step::Failed(error)) = steps.last() else {
        panic!("{steps:?}");
    };
    let message = error.to_string();
    assert!(
        message.starts_with("the stored log ends before block 8"),
        "{message}"
    );
}

#[test]
fn corrupt_or_oversized_snapshot_is_reported() {
    let mut model = store_with_ten_blocks(300);
    model.corrupt_first_chunk("other".into());
    let message = reader_error(&mut model, log_config("reader"));
    assert!(message.contains("stored checksum"), "{message}");

    let mut model = store_with_ten_blocks(300);
    let mut small_config = log_config("reader");
    small_config.snapshot_bytes_max = 3;
    let message = reader_error(&mut model, small_config);
    assert!(message.contains("this node's limit of 3"), "{message}");
}

#[test]
fn command_larger_than_a_block_is_rejected() {
    let mut model = LogStoreModel::default();
    let mut now = Duration::ZERO;
    let mut log = Log::new(log_config("writer"), now);
    run_until_idle(&mut log, &mut model, &mut now);

    let limit = log.command_bytes_max();
    log.propose(1, Bytes::from(vec![0; limit])).unwrap();
    let result = log.propose(2, Bytes::from(vec![0; limit + 1]));
    let bytes = limit + 1;
    assert_eq!(result, Err(Rejection::TooLarge { bytes, limit }));

    run_until_idle(&mut log, &mut model, &mut now);
    assert_eq!(
        model.block(0).unwrap().len(),
        diwan_storage_external_protocol::VALUE_BYTES_MAX
    );
}
