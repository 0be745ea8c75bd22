//! The order of pops in a topic whose queues are priorities.

use diwan_service_mq::state::{
    Command, GroupConfig, PRIORITY, PRIORITY_FACTOR_ATTRIBUTE, Pop, TopicConfig,
};

use crate::groups::pop_request;
use crate::log::{TestLog, TestMessage, test_message};

/// Returns a log with 20 messages for each of three priorities. A body is the message's priority.
fn log_with_priorities() -> TestLog {
    let mut log = TestLog::default();
    let mut topic = TopicConfig::new("t", 3);
    topic
        .attributes
        .insert("message.type".into(), PRIORITY.into());
    log.apply(Command::Topic(topic));

    for queue in (0..3).cycle().take(60) {
        log.put(TestMessage {
            queue,
            ..test_message(&queue.to_string())
        });
    }
    log
}

fn pop_priorities(log: &mut TestLog, count: u32, id: u64) -> String {
    let deliveries = log.pop(Pop {
        id,
        ..pop_request(count)
    });
    deliveries.iter().map(|it| log.body(it.place)).collect()
}

#[test]
fn pops_return_the_highest_priority_first() {
    let mut log = log_with_priorities();

    let popped = String::from_iter((0..9).map(|_| pop_priorities(&mut log, 7, 0)));

    assert_eq!(popped, ["2", "1", "0"].map(|it| it.repeat(20)).concat());
}

#[test]
fn priority_factor_lets_some_pops_visit_the_queues_in_turn() {
    let mut log = log_with_priorities();
    let mut group = GroupConfig::new("g");
    group
        .attributes
        .insert(PRIORITY_FACTOR_ATTRIBUTE.into(), "50".into());
    log.apply(Command::Group(group));

    let prioritised = String::from_iter((47..50).map(|id| pop_priorities(&mut log, 1, id)));
    let others = String::from_iter((50..53).map(|id| pop_priorities(&mut log, 1, id)));

    assert_eq!((&*prioritised, &*others), ("222", "012"));
}
