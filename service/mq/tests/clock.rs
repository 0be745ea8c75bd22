//! Tests in which the wall clock is a year ahead for a while and is then corrected.

use diwan_mq::state::{Command, CommandResult, Delivery, DeliveryTime, Event, Pop, Put, Receipt};

use crate::log::{Log, message};
use crate::retention::expire;

const HOUR: u64 = 3_600_000;
const YEAR: u64 = 366 * 24 * HOUR;

/// Sets the clock of a log of `version`. Before version 4 a command reports it.
fn set_clock(log: &mut Log, version: u32, offset_ms: u64) {
    log.version = version;
    log.wall_offset_ms = (version >= 4).then_some(offset_ms);
    let wall_ms = log.now_ms + offset_ms;
    log.apply(Command::Clock { epoch: 1, wall_ms });
}

fn send(log: &mut Log, body: &str, due: DeliveryTime) {
    log.put(Put {
        due,
        ..message(body)
    });
}

fn lock(log: &mut Log, client: &str) -> bool {
    let lock = Command::Lock {
        group: "g".into(),
        client: client.into(),
        queues: vec![("t".into(), 0)],
        ms: 60_000,
    };
    log.apply(lock) != CommandResult::Locked(Vec::new())
}

#[test]
fn timers_locks_and_retention_recover_from_a_future_time() {
    for version in [3, 4] {
        let mut log = Log::at_version(version);
        send(&mut log, "in two years", DeliveryTime::After(2 * YEAR));
        log.wait(HOUR);
        set_clock(&mut log, version, YEAR);
        send(&mut log, "now", DeliveryTime::Now);
        send(&mut log, "in ten seconds", DeliveryTime::After(10_000));
        assert!(lock(&mut log, "first"));
        set_clock(&mut log, version, 0);
        // A log of version 3 is corrected by the first entry after the upgrade.
        set_clock(&mut log, 4, 0);
        log.restore();

        log.wait(9_000);
        assert_eq!(log.bodies("t", 0), ["now"]);
        assert!(!lock(&mut log, "second"));
        log.wait(60_000);
        assert_eq!(log.bodies("t", 0), ["now", "in ten seconds"]);
        assert!(lock(&mut log, "second"));
        expire(&mut log, HOUR);
        assert_eq!(log.bodies("t", 0).len(), 2);
        log.wait(2 * HOUR);
        expire(&mut log, HOUR);
        assert_eq!(log.bodies("t", 0).len(), 0);
        log.wait(2 * YEAR - 4 * HOUR);
        assert_eq!(log.state.lock().timed_count(), 1);
    }
}

#[test]
fn a_delivery_time_that_the_producer_specified_is_not_moved() {
    let mut log = Log::default();
    set_clock(&mut log, 4, 5 * HOUR);
    let tomorrow = DeliveryTime::At(log.now_ms + 24 * HOUR);
    send(&mut log, "tomorrow", tomorrow);
    set_clock(&mut log, 4, 0);
    log.wait(24 * HOUR - 1);
    assert_eq!(log.state.lock().timed_count(), 1);
    log.wait(1);
    assert_eq!(log.bodies("t", 0), ["tomorrow"]);
}

#[test]
fn a_timer_keeps_its_delay_through_several_corrections() {
    let mut log = Log::default();
    set_clock(&mut log, 4, 5 * HOUR);
    send(&mut log, "tomorrow", DeliveryTime::After(24 * HOUR));
    for hours in [3, 1, 5, 1, 0] {
        set_clock(&mut log, 4, hours * HOUR);
        log.restore();
    }
    log.wait(24 * HOUR - 1);
    assert_eq!(log.state.lock().timed_count(), 1);
    log.wait(1);
    assert_eq!(log.bodies("t", 0), ["tomorrow"]);
}

fn pop(log: &mut Log) -> Vec<Delivery> {
    let pop = Pop {
        group: "p".into(),
        topic: "t".into(),
        queue: None,
        client: 1,
        count: 1,
        tags: Vec::new(),
        hide_ms: 60_000,
        from_first: true,
        renews: false,
        attempt: 0,
        is_ordered: false,
        id: 0,
    };
    match log.apply(Command::Pop(pop)) {
        CommandResult::Popped(deliveries) => deliveries,
        other => panic!("{other:?}"),
    }
}

fn was_checked(log: &mut Log) -> bool {
    let events = log.events();
    events.iter().any(|event| matches!(event, Event::Check(_)))
}

#[test]
fn timeouts_keep_their_length_across_jumps_and_the_upgrade() {
    for version in [3, 4] {
        for offset_ms in [0, YEAR] {
            let mut log = Log::at_version(version);
            set_clock(&mut log, version, HOUR);
            send(&mut log, "popped", DeliveryTime::Now);
            log.put(Put {
                is_half: true,
                check_after_s: 60,
                ..message("half")
            });
            assert!(lock(&mut log, "first"));
            assert_eq!(pop(&mut log).len(), 1);
            set_clock(&mut log, 4, HOUR);
            set_clock(&mut log, 4, offset_ms);
            assert!(!was_checked(&mut log));
            log.restore();

            log.wait(59_999);
            assert!(!lock(&mut log, "second") && !was_checked(&mut log));
            assert!(pop(&mut log).is_empty());
            log.wait(1);
            assert!(lock(&mut log, "second") && was_checked(&mut log));
            assert_eq!(pop(&mut log).len(), 1);
        }
    }
}

#[test]
fn timeouts_expire_on_an_idle_log_whose_leader_keeps_changing() {
    let mut log = Log::default();
    set_clock(&mut log, 4, 0);
    send(&mut log, "popped", DeliveryTime::Now);
    assert!(lock(&mut log, "first"));
    assert_eq!(pop(&mut log).len(), 1);
    // No leader appends a second entry, so the log's time does not advance.
    for seconds in (5..=60).step_by(5) {
        log.epoch += 1;
        log.wall_offset_ms = Some(seconds * 1_000);
        assert_eq!(pop(&mut log).len(), usize::from(seconds == 60), "{seconds}");
        assert_eq!(lock(&mut log, "second"), seconds == 60, "{seconds}");
        log.restore();
    }
}

#[test]
fn a_remoting_receipt_holds_a_wall_time_and_survives_a_jump() {
    let mut log = Log::default();
    set_clock(&mut log, 4, 5 * HOUR);
    send(&mut log, "popped", DeliveryTime::Now);
    let delivery = pop(&mut log).remove(0);
    assert_eq!(delivery.until_ms, log.now_ms + 5 * HOUR + 60_000);
    let receipt = |log: &Log, until_ms| Receipt {
        until_ms: Some(until_ms),
        ..log.receipt("p", &delivery)
    };
    set_clock(&mut log, 4, HOUR);
    let hide = Command::Hide {
        receipt: receipt(&log, delivery.until_ms),
        ms: 9_000,
    };
    let until_ms = log.now_ms + HOUR + 9_000;
    assert_eq!(log.apply(hide), CommandResult::Receipt(until_ms));
    set_clock(&mut log, 4, YEAR);
    log.restore();
    let ack = Command::Ack(vec![receipt(&log, until_ms)]);
    assert_eq!(log.apply(ack), CommandResult::Each(vec![Ok(())]));
}

#[test]
fn many_timers_are_corrected_in_batches() {
    const COUNT: usize = 7_000;
    let mut log = Log::default();
    set_clock(&mut log, 4, 5 * HOUR);
    for _ in 0..COUNT {
        send(&mut log, "early", DeliveryTime::After(HOUR));
    }
    let due_ms = log.now_ms + HOUR;
    let corrected = |log: &Log| {
        let state = log.state.lock();
        state.timed().filter(|(ms, ..)| *ms == due_ms).count()
    };
    // The second step and a new timer arrive while the first correction is in progress.
    set_clock(&mut log, 4, 2 * HOUR);
    set_clock(&mut log, 4, 0);
    send(&mut log, "later", DeliveryTime::After(HOUR));
    assert_eq!(corrected(&log), 1);
    log.restore();
    log.wait(1);
    assert_eq!(corrected(&log), COUNT + 1);
}
