//! Tests of the network layer: the choice of connections for phase two, and waits for row locks.

mod cluster;

use diwan_wire_seata::BranchStatus::{
    PhaseTwoCommitFailedRetryable, PhaseTwoCommitFailedXaerNotaRetryable as UnknownBranch,
    PhaseTwoCommitted as Done, PhaseTwoRollbacked,
};
use diwan_wire_seata::{BranchType, ExceptionCode, GlobalStatus, Message};

use cluster::{Cluster, register_error, register_request, xid_request};

const NEW: &str = "2.6.0";

fn commit_request(xid: &str) -> Message {
    Message::GlobalCommit(xid_request(xid))
}

#[test]
fn phase_two_goes_to_the_registering_connection_on_either_node() {
    let cluster = Cluster::start();
    let mut instances = [0, 0, 1, 1].map(|node| cluster.connect(node, NEW));

    for instance in &mut instances {
        let xid = instance.begin_with_branch(BranchType::Tcc, "");
        instance.send(&commit_request(&xid));
        instance.respond_to_call(Done);
        assert_eq!(instance.receive_commit_status(), GlobalStatus::Committed);
    }
}

#[test]
fn an_xa_branch_without_its_connection_is_offered_to_every_instance() {
    // Before 1.5, a client also reports success for a branch that another connection holds.
    for (version, responses, status) in [
        (NEW, [UnknownBranch, Done], GlobalStatus::Committed),
        (NEW, [UnknownBranch; 2], GlobalStatus::CommitRetrying),
        ("1.4.2", [Done; 2], GlobalStatus::CommitRetrying),
    ] {
        let cluster = Cluster::start();
        let mut owner = cluster.connect(1, version);
        let xid = owner.begin_with_branch(BranchType::Xa, "");
        let [mut first, mut second] = [0, 1].map(|node| cluster.connect(node, version));
        cluster.disconnect(owner);

        first.send(&commit_request(&xid));
        first.respond_to_call(responses[0]);
        second.respond_to_call(responses[1]);
        assert_eq!(first.receive_commit_status(), status, "{version}");
    }
}

#[test]
fn another_instance_finishes_an_xa_branch_on_which_its_owner_fails() {
    let cluster = Cluster::start();
    let [mut owner, mut other] = [1, 0].map(|node| cluster.connect(node, NEW));
    let xid = owner.begin_with_branch(BranchType::Xa, "");

    owner.send(&commit_request(&xid));
    owner.respond_to_call(PhaseTwoCommitFailedRetryable);
    other.respond_to_call(Done);
    assert_eq!(owner.receive_commit_status(), GlobalStatus::Committed);
}

#[test]
fn an_xa_rollback_is_repeated_for_a_client_that_may_still_prepare_the_branch() {
    let cluster = Cluster::start();
    let mut owner = cluster.connect(1, "1.4.2");
    let xid = owner.begin_with_branch(BranchType::Xa, "");

    let mut manager = cluster.connect(0, NEW);
    manager.send(&Message::GlobalRollback(xid_request(&xid)));
    owner.respond_to_call(PhaseTwoRollbacked);
    let response = manager.receive();
    assert!(matches!(
        response,
        Message::GlobalRollbackResult(_, GlobalStatus::Rollbacked)
    ));
    assert!(matches!(owner.receive(), Message::BranchRollback(end) if end.xid == xid));
}

#[test]
fn an_xa_confirmation_survives_a_failover() {
    let cluster = Cluster::start();
    let mut owner = cluster.connect(1, NEW);
    let xid = owner.begin_with_branch(BranchType::Xa, "");

    let mut manager = cluster.connect(0, NEW);
    manager.send(&commit_request(&xid));
    manager.wait_for_status(&xid, GlobalStatus::Committing);
    cluster.lose_entry(|| owner.respond_to_call(Done));

    // The owner is not called again, which would end in XAER_NOTA.
    cluster.elect(1);
    owner.wait_for_status(&xid, GlobalStatus::Finished);
}

#[test]
fn a_stopping_node_waits_for_an_xa_confirmation() {
    let cluster = Cluster::start();
    let mut owner = cluster.connect(1, NEW);
    let xid = owner.begin_with_branch(BranchType::Xa, "");

    let mut manager = cluster.connect(0, NEW);
    manager.send(&commit_request(&xid));
    owner.wait_for_data();
    cluster.stop(1, || owner.respond_to_call(Done));
    assert_eq!(manager.receive_commit_status(), GlobalStatus::Committed);
}

#[test]
fn a_registration_waits_for_its_lock_through_a_follower_and_a_failover() {
    for (has_failover, decision, version, error) in [
        (false, Message::GlobalCommit as fn(_) -> _, NEW, None),
        (true, Message::GlobalCommit, NEW, None),
        (false, Message::GlobalRollback, NEW, Some(20)),
        (false, Message::GlobalRollback, "1.6.1", Some(19)),
    ] {
        let cluster = Cluster::start();
        let mut holder = cluster.connect(0, NEW);
        let held = holder.begin_with_branch(BranchType::At, "stock:1");

        let mut waiter = cluster.connect(1, version);
        let xid = waiter.begin();
        waiter.send(&register_request(&xid, BranchType::At, "stock:1"));
        assert_eq!(waiter.status(&xid), GlobalStatus::Begin);
        if has_failover {
            cluster.elect(1);
        }

        holder.send(&decision(xid_request(&held)));
        let code = register_error(&waiter.receive());
        assert_eq!(code.map(ExceptionCode::byte), error);
    }
}

#[test]
fn a_registration_that_would_delay_other_responses_does_not_wait() {
    let cluster = Cluster::start();
    let mut client = cluster.connect(0, NEW);
    let holder = client.begin_with_branch(BranchType::At, "stock:1");
    let other = client.begin();

    let response = client.call(&Message::Merge {
        messages: vec![
            register_request(&other, BranchType::At, "stock:1"),
            register_request(&holder, BranchType::At, "stock:2"),
            register_request(&holder, BranchType::At, "order:1,2,3,4"),
        ],
        ids: vec![1, 2, 3],
    });
    let Message::MergeResult(responses) = response else {
        panic!("{response:?}");
    };
    let too_many_rows = Some(ExceptionCode::FailedToAddBranch);
    assert_eq!(
        Vec::from_iter(responses.iter().map(register_error)),
        [Some(ExceptionCode::LockKeyConflict), None, too_many_rows]
    );
}
