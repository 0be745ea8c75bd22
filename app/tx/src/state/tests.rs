//! Tests of the client state machine against simulated coordinators, in virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_wire_seata::frame::Kind;
use diwan_wire_seata::{
    BranchEndRequest, BranchEndResponse, BranchStatus, BranchType, ExceptionCode, GlobalStatus,
    IdentifyRequest, IdentifyResponse, Message, Outcome, Xid,
};
use proptest::prelude::*;

use super::{
    ClientStateMachine, Config, Connection, Event, Failure, OrderId, Output, Role, Ticket,
};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

struct Harness {
    state: ClientStateMachine,
    now: Duration,
    dialed: Vec<Connection>,
    sent: Vec<(Connection, Kind, i32, Option<Message>)>,
    closed: Vec<Connection>,
    results: BTreeMap<Ticket, Result<Message, Failure>>,
    orders: Vec<(OrderId, bool, BranchEndRequest)>,
    events: Vec<Event>,
}

fn test_config(role: Role, servers: usize) -> Config {
    Config {
        role,
        identify: IdentifyRequest {
            application_id: "app".into(),
            ..IdentifyRequest::default()
        },
        servers: (0..servers).map(|n| format!("tc{n}:8091")).collect(),
        request_timeout: 30 * SECOND,
        connect_timeout: 10 * SECOND,
        ping_after: 5 * SECOND,
        silent_max: 15 * SECOND,
        requests_max: 4,
        orders_max: 2,
    }
}

impl Harness {
    fn new(role: Role, servers: usize) -> Self {
        let mut harness = Self {
            state: ClientStateMachine::new(test_config(role, servers), 7),
            now: Duration::ZERO,
            dialed: Vec::new(),
            sent: Vec::new(),
            closed: Vec::new(),
            results: BTreeMap::new(),
            orders: Vec::new(),
            events: Vec::new(),
        };
        harness.advance_time(Duration::ZERO);
        harness
    }

    /// Advances time from deadline to deadline, as the driver does.
    fn advance_time(&mut self, time: Duration) {
        let until = self.now + time;
        loop {
            self.state.advance(self.now);
            self.collect_outputs();
            match self.state.next_deadline() {
                Some(next) if next <= until && self.now < until => {
                    // Always advance a little, so that an overdue deadline cannot stall the loop.
                    self.now = next.max(self.now + MS / 1000).min(until);
                }
                _ if self.now < until => self.now = until,
                _ => return,
            }
        }
    }

    fn collect_outputs(&mut self) {
        for output in self.state.take_outputs() {
            match output {
                Output::Dial(connection) => self.dialed.push(connection),
                Output::Send {
                    connection,
                    kind,
                    id,
                    message,
                } => self.sent.push((connection, kind, id, message)),
                Output::Close(connection) => self.closed.push(connection),
                Output::Respond(ticket, result) => {
                    let before = self.results.insert(ticket, result);
                    assert_eq!(before, None, "request {ticket} got two responses");
                }
                Output::Order { order, commit, end } => self.orders.push((order, commit, end)),
                Output::Event(event) => self.events.push(event),
            }
        }
    }

    fn request(&mut self, message: Message, repeatable: bool) -> Ticket {
        let ticket = self.state.request(message, repeatable, self.now);
        self.collect_outputs();
        ticket
    }

    /// Completes the newest connection to `server` and accepts its registration.
    fn accept(&mut self, server: usize) -> Connection {
        let connection = self.newest_connection(server);
        self.state.on_connected(connection, self.now);
        self.collect_outputs();
        let id = self.last_sent(connection).0;
        self.respond(connection, id, registration_result(true));
        connection
    }

    fn newest_connection(&self, server: usize) -> Connection {
        let mut dialed = self.dialed.iter().rev();
        *dialed
            .find(|connection| connection.server == server)
            .unwrap()
    }

    fn last_sent(&self, connection: Connection) -> (i32, Message) {
        let mut sent = self.sent.iter().rev();
        let last = sent.find_map(|(to, _, id, message)| {
            (*to == connection).then(|| Some((*id, message.clone()?)))?
        });
        last.unwrap()
    }

    fn respond(&mut self, connection: Connection, id: i32, message: Message) {
        self.receive_frame(connection, Kind::Response, id, Some(message));
    }

    fn receive_frame(
        &mut self,
        connection: Connection,
        kind: Kind,
        id: i32,
        message: Option<Message>,
    ) {
        self.state.on_frame(connection, kind, id, message, self.now);
        self.collect_outputs();
    }

    fn lose_connection(&mut self, connection: Connection) {
        self.state
            .on_connection_ended(connection, "reset", self.now);
        self.collect_outputs();
    }
}

fn registration_result(accepted: bool) -> Message {
    Message::RegisterTmResult(IdentifyResponse {
        accepted,
        version: "2".into(),
    })
}

fn xid_field(xid: &str) -> Xid {
    Xid {
        xid: xid.into(),
        extra_data: String::new(),
    }
}

fn begin_message() -> Message {
    Message::GlobalBegin {
        timeout_ms: 1,
        name: "t".into(),
    }
}

fn commit_message(transaction: &str) -> Message {
    Message::GlobalCommit(xid_field(transaction))
}

fn committed_result() -> Message {
    Message::GlobalCommitResult(Outcome::SUCCESS, GlobalStatus::Committed)
}

#[test]
fn requests_wait_until_the_registration_is_accepted() {
    let mut harness = Harness::new(Role::Tm, 1);

    let ticket = harness.request(begin_message(), false);
    let connection = harness.newest_connection(0);
    assert_eq!(harness.sent, []);

    harness.state.on_connected(connection, harness.now);
    harness.collect_outputs();
    let (id, message) = harness.last_sent(connection);
    assert!(matches!(message, Message::RegisterTm(_)), "{message:?}");
    assert_eq!(harness.sent.len(), 1);

    harness.respond(connection, id, registration_result(true));
    let (id, message) = harness.last_sent(connection);
    assert_eq!(message, begin_message());

    harness.respond(connection, id, committed_result());
    assert_eq!(harness.results[&ticket], Ok(committed_result()));
}

#[test]
fn rejected_registration_is_retried_with_backoff() {
    let mut harness = Harness::new(Role::Tm, 1);
    let mut waits = Vec::new();
    for _ in 0..8 {
        let connection = harness.newest_connection(0);
        harness.state.on_connected(connection, harness.now);
        harness.collect_outputs();
        let id = harness.last_sent(connection).0;
        harness.respond(connection, id, registration_result(false));
        assert_eq!(harness.closed.last(), Some(&connection));

        let before = harness.now;
        let count = harness.dialed.len();
        while harness.dialed.len() == count {
            harness.advance_time(MS);
        }
        waits.push(harness.now - before);
    }

    assert!(waits[0] >= 50 * MS && waits[0] <= 101 * MS, "{waits:?}");
    assert!(waits[7] >= 2500 * MS && waits[7] <= 5001 * MS, "{waits:?}");
}

#[test]
fn connecting_and_registering_time_out() {
    let mut harness = Harness::new(Role::Tm, 1);
    harness.advance_time(10 * SECOND);
    let first = Connection {
        server: 0,
        number: 1,
    };
    assert_eq!(harness.closed, [first]);

    harness.advance_time(SECOND);
    let second = harness.newest_connection(0);
    assert_ne!(second, first);

    // Late events of the first connection are ignored.
    harness.state.on_connected(first, harness.now);
    harness.lose_connection(first);
    assert_eq!(harness.sent, []);

    harness.state.on_connected(second, harness.now);
    harness.advance_time(10 * SECOND);
    assert_eq!(harness.closed, [first, second]);
}

#[test]
fn idle_connection_is_pinged_and_closed_if_unresponsive() {
    let mut harness = Harness::new(Role::Tm, 1);
    let connection = harness.accept(0);
    harness.sent.clear();

    harness.advance_time(5 * SECOND);
    let [(_, Kind::Ping, id, None)] = harness.sent[..] else {
        panic!("{:?}", harness.sent);
    };
    harness.receive_frame(connection, Kind::Pong, id, None);

    harness.receive_frame(connection, Kind::Ping, 9, None);
    assert_eq!(
        harness.sent.last(),
        Some(&(connection, Kind::Pong, 9, None))
    );

    harness.advance_time(15 * SECOND - MS);
    assert_eq!(harness.closed, []);
    harness.advance_time(MS);
    assert_eq!(harness.closed, [connection]);
}

#[test]
fn request_without_a_coordinator_fails_as_not_connected() {
    let mut harness = Harness::new(Role::Tm, 1);
    let ticket = harness.request(begin_message(), false);
    harness.advance_time(30 * SECOND - MS);
    assert!(harness.results.is_empty());
    harness.advance_time(MS);
    assert_eq!(
        harness.results[&ticket],
        Err(Failure::NotConnected(30 * SECOND))
    );
}

#[test]
fn late_duplicate_and_unknown_responses_are_ignored() {
    let mut harness = Harness::new(Role::Tm, 1);
    let connection = harness.accept(0);
    let ticket = harness.request(commit_message("a"), true);
    let id = harness.last_sent(connection).0;

    // Send pongs only to prevent the idle timeout.
    for _ in 0..3 {
        harness.advance_time(10 * SECOND);
        harness.receive_frame(connection, Kind::Pong, 1, None);
    }
    assert_eq!(
        harness.results[&ticket],
        Err(Failure::TimedOut(30 * SECOND))
    );

    harness.respond(connection, id, committed_result());
    harness.respond(connection, id, committed_result());
    harness.respond(connection, 4711, committed_result());
    let late = |event: &&Event| matches!(event, Event::Late { .. });
    assert_eq!(harness.events.iter().filter(late).count(), 3);
    assert_eq!(harness.results.len(), 1);
}

#[test]
fn only_repeatable_requests_are_resent_after_a_connection_loss() {
    let mut harness = Harness::new(Role::Tm, 2);
    let first = harness.accept(0);
    let begun = harness.request(begin_message(), false);
    let ended = harness.request(commit_message("elsewhere:1:7"), true);

    harness.lose_connection(first);
    assert!(
        matches!(&harness.results[&begun], Err(Failure::Lost(reason)) if reason.contains("tc0"))
    );
    assert!(!harness.results.contains_key(&ended));

    let second = harness.accept(1);
    let (id, message) = harness.last_sent(second);
    assert_eq!(message, commit_message("elsewhere:1:7"));

    // A response on the closed first connection is ignored.
    harness.respond(first, 2, committed_result());
    assert!(!harness.results.contains_key(&ended));
    harness.respond(second, id, committed_result());
    assert_eq!(harness.results[&ended], Ok(committed_result()));
}

#[test]
fn request_rejected_by_a_follower_is_resent_to_another_server() {
    let rejection = |reason: &str| {
        let outcome = Outcome::failure(ExceptionCode::NotRaftLeader, reason);
        Message::GlobalCommitResult(outcome, GlobalStatus::UnKnown)
    };
    // This rejection proves that the request was not executed.
    let not_leader = rejection(" The current TC is not a leader node, interrupt processing !");

    let mut harness = Harness::new(Role::Tm, 3);
    let connections = [harness.accept(0), harness.accept(1), harness.accept(2)];

    // Even a non-repeatable request is resent.
    let ticket = harness.request(begin_message(), false);
    let last_target = |harness: &Harness| harness.sent.last().unwrap().0;
    let mut followers = Vec::new();
    for _ in 0..2 {
        let follower = last_target(&harness);
        let id = harness.last_sent(follower).0;
        harness.respond(follower, id, not_leader.clone());
        followers.push(follower);
    }
    let leader = last_target(&harness);
    assert!(!followers.contains(&leader));

    // Later requests go directly to the leader, regardless of the server in their xid.
    harness.request(
        commit_message(&format!("tc{}:8091:5", followers[0].server)),
        true,
    );
    assert_eq!(last_target(&harness), leader);

    // There is no leader for a while.
    let id = harness.last_sent(leader).0;
    harness.respond(leader, id, not_leader.clone());
    harness.respond(leader, id - 1, not_leader);
    assert!(harness.results.is_empty());
    let sent_before = harness.sent.len();
    harness.advance_time(SECOND);
    assert_eq!(harness.sent.len(), sent_before + 2);

    // A request that may have been executed is not resent.
    let (connection, _, id, _) = harness.sent[sent_before..]
        .iter()
        .find(|(.., message)| *message == Some(begin_message()))
        .cloned()
        .unwrap();
    let uncertain_rejection = rejection("seata raft state machine exception: Is not leader");
    harness.respond(connection, id, uncertain_rejection.clone());
    assert_eq!(harness.results[&ticket], Ok(uncertain_rejection));
    assert_eq!(connections.len(), 3);
}

#[test]
fn sent_request_times_out_if_no_coordinator_remains() {
    let mut harness = Harness::new(Role::Tm, 1);
    let connection = harness.accept(0);
    let ticket = harness.request(commit_message("a"), true);
    harness.lose_connection(connection);
    harness.advance_time(30 * SECOND);
    assert_eq!(
        harness.results[&ticket],
        Err(Failure::TimedOut(30 * SECOND))
    );
}

#[test]
fn lost_connection_is_redialed_within_100_ms() {
    let mut harness = Harness::new(Role::Tm, 1);
    let first = harness.accept(0);
    harness.lose_connection(first);
    harness.advance_time(100 * MS);
    assert_ne!(harness.newest_connection(0), first);
}

#[test]
fn requests_prefer_the_coordinator_named_in_the_xid() {
    let mut harness = Harness::new(Role::Tm, 3);
    let connections = [harness.accept(0), harness.accept(1), harness.accept(2)];
    for _ in 0..3 {
        harness.request(commit_message("tc1:8091:5"), true);
    }

    let home = connections[1];
    let commits = |to: Connection| {
        let is_commit =
            |message: &Option<Message>| matches!(message, Some(Message::GlobalCommit(_)));
        let sent = harness.sent.iter();
        sent.filter(|(target, _, _, message)| *target == to && is_commit(message))
            .count()
    };
    assert_eq!(connections.map(commits), [0, 3, 0]);

    harness.lose_connection(home);
    assert_eq!(
        harness.last_sent(connections[0]).1,
        commit_message("tc1:8091:5")
    );
}

#[test]
fn pending_requests_are_limited() {
    let mut harness = Harness::new(Role::Tm, 1);
    for _ in 0..4 {
        harness.request(begin_message(), false);
    }
    let fifth = harness.request(begin_message(), false);
    assert_eq!(harness.results[&fifth], Err(Failure::TooMany(4)));
}

fn branch_end(branch_id: i64) -> BranchEndRequest {
    BranchEndRequest {
        xid: "a".into(),
        branch_id,
        branch_type: BranchType::Tcc,
        resource_id: "debit".into(),
        application_data: String::new(),
    }
}

fn branch_ended(branch_id: i64) -> BranchEndResponse {
    BranchEndResponse {
        outcome: Outcome::SUCCESS,
        xid: "a".into(),
        branch_id,
        status: BranchStatus::PhaseTwoCommitted,
    }
}

fn resource_manager(servers: usize) -> Harness {
    let mut harness = Harness::new(Role::Rm, servers);
    assert_eq!(
        harness.dialed,
        [],
        "an RM without resources does not connect"
    );
    harness.state.add_resource("debit".into(), harness.now);
    harness.collect_outputs();
    harness
}

#[test]
fn resources_are_registered_on_connect_and_when_added() {
    let mut harness = resource_manager(1);
    let connection = harness.newest_connection(0);
    harness.state.on_connected(connection, harness.now);
    harness.collect_outputs();

    let registered_resources = |harness: &Harness| match harness.last_sent(connection).1 {
        Message::RegisterRm { resource_ids, .. } => resource_ids,
        other => panic!("{other:?}"),
    };
    assert_eq!(registered_resources(&harness), "debit");

    // Add a resource while the registration is in flight.
    let id = harness.last_sent(connection).0;
    harness.state.add_resource("credit".into(), harness.now);
    harness.respond(connection, id, registration_result(true));
    assert_eq!(registered_resources(&harness), "debit,credit");

    harness.state.add_resource("hold".into(), harness.now);
    harness.collect_outputs();
    assert_eq!(registered_resources(&harness), "debit,credit,hold");
    let id = harness.last_sent(connection).0;
    harness.respond(connection, id, registration_result(true));
    assert_eq!(harness.closed, []);
}

#[test]
fn duplicate_order_runs_once_and_every_requester_gets_the_result() {
    let mut harness = resource_manager(2);
    let first = harness.accept(0);
    let second = harness.accept(1);
    let receive_order = |id, harness: &mut Harness, connection| {
        harness.receive_frame(
            connection,
            Kind::Request,
            id,
            Some(Message::BranchCommit(branch_end(1))),
        );
    };

    // The same commit arrives three times, over two connections, and runs once.
    receive_order(5, &mut harness, first);
    receive_order(6, &mut harness, first);
    receive_order(9, &mut harness, second);
    assert_eq!(harness.orders.len(), 1);

    // Each connection gets one response, for its latest request, even if completion is reported
    // twice.
    harness.sent.clear();
    let (number, commit, _) = harness.orders[0].clone();
    assert!(commit);
    harness
        .state
        .on_order_finished(number, &branch_ended(1), harness.now);
    harness
        .state
        .on_order_finished(number, &branch_ended(1), harness.now);
    harness.collect_outputs();

    let response = Some(Message::BranchCommitResult(branch_ended(1)));
    let sent = [
        (first, Kind::Response, 6, response.clone()),
        (second, Kind::Response, 9, response),
    ];
    assert_eq!(harness.sent, sent);

    // After completion, the same order is treated as a new one.
    receive_order(7, &mut harness, first);
    assert_eq!(harness.orders.len(), 2);
}

#[test]
fn order_result_is_not_sent_on_a_closed_connection() {
    let mut harness = resource_manager(1);
    let first = harness.accept(0);
    harness.receive_frame(
        first,
        Kind::Request,
        5,
        Some(Message::BranchRollback(branch_end(1))),
    );

    harness.lose_connection(first);
    harness.advance_time(SECOND);
    let second = harness.accept(0);

    // The coordinator resends the order while it is still in progress.
    harness.receive_frame(
        second,
        Kind::Request,
        1,
        Some(Message::BranchRollback(branch_end(1))),
    );
    assert_eq!(harness.orders.len(), 1);

    harness.sent.clear();
    harness
        .state
        .on_order_finished(harness.orders[0].0, &branch_ended(1), harness.now);
    harness.collect_outputs();
    let response = Some(Message::BranchRollbackResult(branch_ended(1)));
    assert_eq!(harness.sent, [(second, Kind::Response, 1, response)]);
}

#[test]
fn orders_beyond_the_limit_fail_as_retryable() {
    let mut harness = resource_manager(1);
    let connection = harness.accept(0);
    for branch in 1..4 {
        let branch_message = Message::BranchCommit(branch_end(branch));
        harness.receive_frame(
            connection,
            Kind::Request,
            10 + branch as i32,
            Some(branch_message),
        );
    }

    assert_eq!(harness.orders.len(), 2);
    let (id, message) = harness.last_sent(connection);
    let Message::BranchCommitResult(branch_message) = message else {
        panic!("{message:?}");
    };
    assert_eq!((id, branch_message.branch_id), (13, 3));
    assert_eq!(
        branch_message.status,
        BranchStatus::PhaseTwoCommitFailedRetryable
    );
    assert!(branch_message.outcome.failure.is_some());
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Request {
        repeatable: bool,
    },
    Wait(u64),
    Connect(usize),
    Lose(usize),
    /// Responds to a server's newest request, or to an earlier ID.
    Respond {
        server: usize,
        back: i32,
    },
    Order(usize, i64),
    FinishOrder,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        any::<bool>().prop_map(|repeatable| Step::Request { repeatable }),
        (0_u64..20_000).prop_map(Step::Wait),
        (0_usize..2).prop_map(Step::Connect),
        (0_usize..2).prop_map(Step::Lose),
        (0_usize..2, 0_i32..3).prop_map(|(server, back)| Step::Respond { server, back }),
        (0_usize..2, 0_i64..3).prop_map(|(server, branch)| Step::Order(server, branch)),
        Just(Step::FinishOrder),
    ]
}

proptest! {
    /// For any sequence of events: each request completes exactly once and on time, the pending
    /// limit holds, no order runs twice concurrently, and "not sent" is reported only for unsent
    /// requests.
    #[test]
    fn every_request_ends_once_and_in_time(steps in prop::collection::vec(any_step(), 1..60)) {
        let mut harness = resource_manager(2);
        let mut requests = Vec::new();
        let mut running: Vec<(OrderId, i64)> = Vec::new();
        let latest_connection = |harness: &Harness, server| {
            harness.dialed.iter().rev().find(|connection| connection.server == server).copied()
        };

        for step in steps {
            match step {
                Step::Request { repeatable } => {
                    // Embed the request's number, so that sent frames can be identified.
                    let message = commit_message(&format!("{}", requests.len()));
                    let ticket = harness.request(message.clone(), repeatable);
                    requests.push((ticket, message, harness.now));
                }
                Step::Wait(ms) => harness.advance_time(Duration::from_millis(ms)),
                Step::Connect(server) => {
                    if let Some(connection) = latest_connection(&harness, server) {
                        harness.state.on_connected(connection, harness.now);
                        harness.collect_outputs();
                        for id in 1..4 {
                            harness.respond(connection, id, registration_result(true));
                        }
                    }
                }
                Step::Lose(server) => {
                    if let Some(connection) = latest_connection(&harness, server) {
                        harness.lose_connection(connection);
                    }
                }
                Step::Respond { server, back } => {
                    let last = harness.sent.iter().rev().find(|(to, ..)| to.server == server);
                    if let Some((connection, _, id, _)) = last.cloned() {
                        harness.respond(connection, id - back, committed_result());
                    }
                }
                Step::Order(server, branch) => {
                    if let Some(connection) = latest_connection(&harness, server) {
                        let before = harness.orders.len();
                        let commit = Message::BranchCommit(branch_end(branch));
                        harness.receive_frame(connection, Kind::Request, 1, Some(commit));
                        for (order, _, end) in &harness.orders[before..] {
                            prop_assert!(running.iter().all(|(_, branch)| *branch != end.branch_id));
                            running.push((*order, end.branch_id));
                        }
                    }
                }
                Step::FinishOrder => {
                    if let Some((order, branch)) = running.pop() {
                        harness.state.on_order_finished(order, &branch_ended(branch), harness.now);
                        harness.collect_outputs();
                    }
                }
            }

            // At most four requests are pending, and none for longer than the timeout.
            let pending = requests.iter().filter(|(ticket, ..)| !harness.results.contains_key(ticket));
            prop_assert!(pending.count() <= 4);
            for (ticket, _, started_at) in &requests {
                prop_assert!(harness.results.contains_key(ticket) || harness.now < *started_at + 30 * SECOND);
            }
        }

        // After the timeout, every request has a result that shows whether it was sent.
        harness.advance_time(30 * SECOND);
        for (ticket, message, _) in &requests {
            let was_sent = harness.sent.iter().any(|(_, _, _, sent)| sent.as_ref() == Some(message));
            match &harness.results[ticket] {
                Ok(_) | Err(Failure::TimedOut(_) | Failure::Lost(_)) => prop_assert!(was_sent),
                Err(Failure::NotConnected(_) | Failure::TooMany(_)) => prop_assert!(!was_sent),
            }
        }
    }
}
