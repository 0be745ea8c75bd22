//! Tests in which the wall clock is a year ahead for a while and is then corrected.

use diwan_service_mq::state::{
    Broker, Command, CommandResult, Delivery, DeliveryTime, Event, Pop, Receipt,
};
use diwan_storage_service_host::Service as _;

use crate::log::{TestLog, TestMessage, test_message};
use crate::retention::run_expiry;

const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 366 * 24 * HOUR_MS;

/// Sets the clock of a log of `version`. Before version 4 a command reports it.
fn set_clock(log: &mut TestLog, version: u32, offset_ms: u64) {
    log.version = version;
    log.wall_offset_ms = (version >= 4).then_some(offset_ms);
    let wall_ms = log.now_ms + offset_ms;
    log.apply(Command::Clock { epoch: 1, wall_ms });
}

fn send_with_delivery_time(log: &mut TestLog, body: &str, due: DeliveryTime) {
    log.put(TestMessage {
        due,
        ..test_message(body)
    });
}

fn try_lock_queue(log: &mut TestLog, client: &str) -> bool {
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
        let mut log = TestLog::at_version(version);
        send_with_delivery_time(&mut log, "in two years", DeliveryTime::After(2 * YEAR_MS));
        log.advance_time(HOUR_MS);
        set_clock(&mut log, version, YEAR_MS);
        send_with_delivery_time(&mut log, "now", DeliveryTime::Now);
        send_with_delivery_time(&mut log, "in ten seconds", DeliveryTime::After(10_000));
        assert!(try_lock_queue(&mut log, "first"));
        set_clock(&mut log, version, 0);
        // A log of version 3 is corrected by the first entry after the upgrade.
        set_clock(&mut log, 4, 0);
        log.restore_from_snapshot();

        log.advance_time(9_000);
        assert_eq!(log.bodies("t", 0), ["now"]);
        assert!(!try_lock_queue(&mut log, "second"));
        log.advance_time(60_000);
        assert_eq!(log.bodies("t", 0), ["now", "in ten seconds"]);
        assert!(try_lock_queue(&mut log, "second"));
        run_expiry(&mut log, HOUR_MS);
        assert_eq!(log.bodies("t", 0).len(), 2);
        log.advance_time(2 * HOUR_MS);
        run_expiry(&mut log, HOUR_MS);
        assert_eq!(log.bodies("t", 0).len(), 0);
        log.advance_time(2 * YEAR_MS - 4 * HOUR_MS);
        assert_eq!(log.state.lock().delayed_count(), 1);
    }
}

#[test]
fn a_delivery_time_that_the_producer_specified_is_not_moved() {
    let mut log = TestLog::default();
    set_clock(&mut log, 4, 5 * HOUR_MS);
    let tomorrow = DeliveryTime::At(log.now_ms + 24 * HOUR_MS);
    send_with_delivery_time(&mut log, "tomorrow", tomorrow);
    set_clock(&mut log, 4, 0);
    log.advance_time(24 * HOUR_MS - 1);
    assert_eq!(log.state.lock().delayed_count(), 1);
    log.advance_time(1);
    assert_eq!(log.bodies("t", 0), ["tomorrow"]);
}

#[test]
fn a_timer_keeps_its_delay_through_several_corrections() {
    let mut log = TestLog::default();
    set_clock(&mut log, 4, 5 * HOUR_MS);
    send_with_delivery_time(&mut log, "tomorrow", DeliveryTime::After(24 * HOUR_MS));
    for hours in [3, 1, 5, 1, 0] {
        set_clock(&mut log, 4, hours * HOUR_MS);
        log.restore_from_snapshot();
    }
    log.advance_time(24 * HOUR_MS - 1);
    assert_eq!(log.state.lock().delayed_count(), 1);
    log.advance_time(1);
    assert_eq!(log.bodies("t", 0), ["tomorrow"]);
}

/// The tests of `diwan-storage-service-host` show that a timer is at most two intervals late.
#[test]
fn delayed_messages_are_checked_every_10_ms() {
    assert_eq!(Broker::TIMER_INTERVAL.as_millis(), 10);
}

fn pop_one(log: &mut TestLog) -> Vec<Delivery> {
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

fn was_checked(log: &mut TestLog) -> bool {
    let events = log.take_events();
    events.iter().any(|event| matches!(event, Event::Check(_)))
}

#[test]
fn timeouts_keep_their_length_across_jumps_and_the_upgrade() {
    for version in [3, 4] {
        for offset_ms in [0, YEAR_MS] {
            let mut log = TestLog::at_version(version);
            set_clock(&mut log, version, HOUR_MS);
            send_with_delivery_time(&mut log, "popped", DeliveryTime::Now);
            log.put(TestMessage {
                is_half: true,
                check_after_s: 60,
                ..test_message("half")
            });
            assert!(try_lock_queue(&mut log, "first"));
            assert_eq!(pop_one(&mut log).len(), 1);

            set_clock(&mut log, 4, HOUR_MS);
            set_clock(&mut log, 4, offset_ms);
            assert!(!was_checked(&mut log));
            log.restore_from_snapshot();

            log.advance_time(59_999);
            assert!(!try_lock_queue(&mut log, "second") && !was_checked(&mut log));
            assert!(pop_one(&mut log).is_empty());
            log.advance_time(1);
            assert!(try_lock_queue(&mut log, "second") && was_checked(&mut log));
            assert_eq!(pop_one(&mut log).len(), 1);
        }
    }
}

#[test]
fn timeouts_expire_on_an_idle_log_whose_leader_keeps_changing() {
    let mut log = TestLog::default();
    set_clock(&mut log, 4, 0);
    send_with_delivery_time(&mut log, "popped", DeliveryTime::Now);
    assert!(try_lock_queue(&mut log, "first"));
    assert_eq!(pop_one(&mut log).len(), 1);

    // No leader appends a second entry, so the log's time does not advance.
    for seconds in (5..=60).step_by(5) {
        log.epoch += 1;
        log.wall_offset_ms = Some(seconds * 1_000);
        assert_eq!(
            pop_one(&mut log).len(),
            usize::from(seconds == 60),
            "{seconds}"
        );
        assert_eq!(
            try_lock_queue(&mut log, "second"),
            seconds == 60,
            "{seconds}"
        );
        log.restore_from_snapshot();
    }
}

#[test]
fn a_remoting_receipt_holds_a_wall_time_and_survives_a_jump() {
    let mut log = TestLog::default();
    set_clock(&mut log, 4, 5 * HOUR_MS);
    send_with_delivery_time(&mut log, "popped", DeliveryTime::Now);
    let delivery = pop_one(&mut log).remove(0);
    assert_eq!(delivery.until_ms, log.now_ms + 5 * HOUR_MS + 60_000);

    let receipt = |log: &TestLog, until_ms| Receipt {
        until_ms: Some(until_ms),
        ..log.receipt_for("p", &delivery)
    };

    set_clock(&mut log, 4, HOUR_MS);
    let hide = Command::Hide {
        receipt: receipt(&log, delivery.until_ms),
        ms: 9_000,
    };
    let until_ms = log.now_ms + HOUR_MS + 9_000;
    assert_eq!(log.apply(hide), CommandResult::Receipt(until_ms));

    set_clock(&mut log, 4, YEAR_MS);
    log.restore_from_snapshot();
    let ack = Command::Ack(vec![receipt(&log, until_ms)]);
    assert_eq!(log.apply(ack), CommandResult::Each(vec![Ok(())]));
}

#[test]
fn many_timers_are_corrected_in_batches() {
    const COUNT: usize = 7_000;
    let mut log = TestLog::default();
    set_clock(&mut log, 4, 5 * HOUR_MS);
    for _ in 0..COUNT {
        send_with_delivery_time(&mut log, "early", DeliveryTime::After(HOUR_MS));
    }

    let due_ms = log.now_ms + HOUR_MS;
    let corrected = |log: &TestLog| {
        let state = log.state.lock();
        state
            .delayed_messages()
            .filter(|(ms, ..)| *ms == due_ms)
            .count()
    };

    // The second step and a new timer arrive while the first correction is in progress.
    set_clock(&mut log, 4, 2 * HOUR_MS);
    set_clock(&mut log, 4, 0);
    send_with_delivery_time(&mut log, "later", DeliveryTime::After(HOUR_MS));
    assert_eq!(corrected(&log), 1);

    log.restore_from_snapshot();
    log.advance_time(1);
    assert_eq!(corrected(&log), COUNT + 1);
}
