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
use diwan_external_protocol::{Block, Config, Leadership, Log, Rejection, Step, contract};
use diwan_sim::engine::Model;

/// Runs a log against a store that responds immediately, until it is idle. Returns the steps that
/// the log produced.
fn pump(log: &mut Log, model: &mut Model, now: &mut Duration) -> Vec<Step> {
    let mut steps = Vec::new();
    log.advance(*now);
    loop {
        let requests = log.requests();
        let mut some = log.steps();
        if requests.is_empty() && some.is_empty() {
            return steps;
        }
        for step in &some {
            if let Step::Snapshot(position) = step {
                let pieces = vec![Bytes::from("state"), Bytes::from("more state")];
                log.snapshot_written(*position, Ok(pieces));
            }
        }
        steps.append(&mut some);
        for (id, request) in requests {
            *now += Duration::from_micros(100);
            let reply = model.carry_out(request);
            log.reply(id, reply, *now);
        }
    }
}

fn config(node: &str) -> Config {
    let mut config = Config::new("log", node, 7);
    config.keep_blocks = 0;
    config
}

/// Returns a store with a log of ten blocks whose owner has resigned.
fn written(snapshot_log_bytes: u64) -> Model {
    let (mut model, mut now) = (Model::default(), Duration::ZERO);
    let mut config = config("writer");
    config.snapshot_log_bytes = snapshot_log_bytes;
    let mut log = Log::new(config, now);
    let steps = pump(&mut log, &mut model, &mut now);
    let leads = |step: &Step| matches!(step, Step::Leadership(Leadership::Start { .. }));
    assert!(steps.iter().any(leads), "{steps:?}");
    for number in 0..10_u64 {
        log.propose(number, Bytes::from(format!("command {number}")))
            .unwrap();
        pump(&mut log, &mut model, &mut now);
    }
    log.retire(now);
    pump(&mut log, &mut model, &mut now);
    assert!(log.is_free());
    model
}

/// Starts a reader and returns the error with which it stops.
fn says(model: &mut Model, config: Config) -> String {
    let mut now = Duration::from_secs(100);
    let mut log = Log::new(config, now);
    for _ in 0..5 {
        let steps = pump(&mut log, model, &mut now);
        if let Some(Step::Failed(error)) = steps.last() {
            let refused = log.propose(1, Bytes::from("more"));
            assert_eq!(refused, Err(Rejection::NotLeader { leader: None }));
            assert_eq!(log.next_deadline(), Duration::MAX);
            return error.to_string();
        }
        now += Duration::from_secs(1);
    }
    "no error".to_owned()
}

/// The in-memory model satisfies the same contract as the real stores.
#[test]
fn the_model_keeps_the_contract() {
    let logs = RefCell::new(BTreeMap::<String, Model>::new());
    let check = contract::check("log", |log, request| {
        let reply = logs.borrow_mut().entry(log).or_default().carry_out(request);
        std::future::ready(reply)
    });
    let mut context = Context::from_waker(Waker::noop());
    assert!(pin!(check).poll(&mut context).is_ready());
}

#[test]
fn what_is_whole_is_read() {
    let mut model = written(1 << 20);
    assert_eq!(says(&mut model, config("reader")), "no error");
    let mut model = written(300);
    assert!(model.block(0).is_none(), "a snapshot was taken");
    assert_eq!(says(&mut model, config("reader")), "no error");
}

#[test]
fn a_block_that_was_changed_is_named() {
    let mut model = written(1 << 20);
    let mut bytes = model.block(4).unwrap().to_vec();
    bytes[60] ^= 1;
    model.damage(4, Some(bytes.into()));
    let says = says(&mut model, config("reader"));
    assert!(
        says.starts_with("block 4: corrupt block: stored checksum"),
        "{says}"
    );
}

#[test]
fn a_block_that_is_missing_is_named() {
    let mut model = written(1 << 20);
    model.damage(4, None);
    let says = says(&mut model, config("reader"));
    assert!(
        says.starts_with("block 4 is missing, but the log continues to block 10"),
        "{says}"
    );
}

#[test]
fn a_block_of_another_version_says_so() {
    let mut model = written(1 << 20);
    let mut bytes = model.block(0).unwrap().to_vec();
    bytes[4] = 9;
    model.damage(0, Some(bytes.into()));
    let says = says(&mut model, config("reader"));
    assert!(
        says.contains("unsupported block format version 9"),
        "{says}"
    );
}

#[test]
fn a_block_of_another_history_is_named() {
    let mut model = written(1 << 20);
    let (mut block, _) = Block::read(&model.block(4).unwrap()).unwrap();
    block.commands = vec!["another command".into()];
    model.damage(4, Some(block.write().0));
    // The replaced block is valid by itself, but the next block no longer chains to it.
    let said = says(&mut model, config("reader"));
    assert!(
        said.starts_with("block 5 does not continue the log"),
        "{said}"
    );

    let mut model = written(1 << 20);
    let mut other = config("reader");
    other.log = "another log".to_owned();
    let said = says(&mut model, other);
    assert!(
        said.starts_with("block 0 does not continue the log"),
        "{said}"
    );
}

#[test]
fn an_engine_that_lost_what_was_acknowledged_is_noticed() {
    let mut model = written(1 << 20);
    let mut now = Duration::from_secs(100);
    let mut log = Log::new(config("reader"), now);
    pump(&mut log, &mut model, &mut now);
    assert_eq!(log.status().position.next, 10);
    model.rewind(8);
    now += Duration::from_secs(1);
    let steps = pump(&mut log, &mut model, &mut now);
    let Some(Step::Failed(error)) = steps.last() else {
        panic!("{steps:?}");
    };
    let said = error.to_string();
    assert!(
        said.starts_with("the stored log ends before block 8"),
        "{said}"
    );
}

#[test]
fn a_damaged_snapshot_is_named() {
    let mut model = written(300);
    model.damage_piece("other".into());
    let said = says(&mut model, config("reader"));
    assert!(said.contains("stored checksum"), "{said}");

    let mut model = written(300);
    let mut small = config("reader");
    small.snapshot_bytes_max = 3;
    let said = says(&mut model, small);
    assert!(said.contains("this node's limit of 3"), "{said}");
}

#[test]
fn a_command_that_fits_into_no_block_is_refused() {
    let (mut model, mut now) = (Model::default(), Duration::ZERO);
    let mut log = Log::new(config("writer"), now);
    pump(&mut log, &mut model, &mut now);
    let limit = log.command_bytes_max();
    log.propose(1, Bytes::from(vec![0; limit])).unwrap();
    let refused = log.propose(2, Bytes::from(vec![0; limit + 1]));
    let bytes = limit + 1;
    assert_eq!(refused, Err(Rejection::TooLarge { bytes, limit }));
    pump(&mut log, &mut model, &mut now);
    assert_eq!(
        model.block(0).unwrap().len(),
        diwan_external_protocol::VALUE_BYTES_MAX
    );
}
