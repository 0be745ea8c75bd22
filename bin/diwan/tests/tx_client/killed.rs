//! Tests that kill a participant or the coordinator between the two phases.

use std::collections::HashSet;
use std::fs::{self, OpenOptions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use diwan::rpc::Server;
use diwan::rpc::client::CallOptions;
use diwan::tx::{
    Branch, GlobalStatus, PrepareError, Tcc, TccAction, TransactionError, TxClient, TxError,
    TxOptions, current_xid,
};
use diwan_testkit::{KillOnDrop, eventually_value_async};

use crate::tx::{Client, xid};
use diwan_seata::frame::Kind;
use diwan_seata::{BranchType, Message};

use super::{
    Part, Participant, ParticipantServer, WorkError, World, calling, list, participant, start,
    start_many,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_that_was_killed_between_the_phases_goes_on() {
    let mut world = start();
    let client = world.client("shop");
    let one = participant(&world, "one");
    // Kill the coordinator before the decision.
    let xid = client.begin("a", Duration::from_secs(60)).await.unwrap();
    diwan::tx::in_transaction(&*xid, one.change("a", 1))
        .await
        .unwrap();
    world.node.kill();
    world.node.restart();
    let status = client.commit(&xid).await.unwrap();
    // The resource manager may connect again after the decision.
    let decided = [GlobalStatus::Committed, GlobalStatus::CommitRetrying];
    assert!(decided.contains(&status), "{status}");
    world.wait_for_no_transactions().await;
    assert_eq!(one.account.steps(), ["try a 1", "commit a 1"]);
    // Kill the coordinator between the decision and the branch's response.
    let xid = client.begin("b", Duration::from_secs(60)).await.unwrap();
    diwan::tx::in_transaction(&*xid, one.change("b", 2))
        .await
        .unwrap();
    one.account.waits.store(true, SeqCst);
    let commit = tokio::spawn({
        let (client, xid) = (client.clone(), xid.clone());
        async move { client.commit(&xid).await }
    });
    eventually_value_async(async || world.list(), |list| list.contains("Committing")).await;
    world.node.kill();
    world.node.restart();
    let status = commit.await.unwrap().unwrap();
    let decided = [GlobalStatus::Committing, GlobalStatus::CommitRetrying];
    assert!(decided.contains(&status), "{status}");
    one.account.waits.store(false, SeqCst);
    world.wait_for_no_transactions().await;
    // The restarted coordinator sends the commit again. If the first commit is still running, it is
    // executed only once.
    let mut steps = one.account.steps();
    steps.dedup();
    assert_eq!(steps[2..], ["try b 2", "commit b 2"]);
    // While the coordinator is down, the client's error reports whether the request may have been
    // applied.
    world.node.kill();
    let impatient = TxOptions {
        request_timeout: Duration::from_millis(300),
        end_attempts: 2,
        ..TxOptions::new("shop", &world.listen)
    };
    let impatient = TxClient::start(impatient).unwrap();
    let error = impatient.begin("c", Duration::from_secs(1)).await;
    let error = error.unwrap_err();
    assert!(error.was_not_executed(), "{error}");
    let error = impatient.commit(&xid).await.unwrap_err();
    assert!(matches!(error, TxError::NotConnected(_)), "{error}");
}

#[tokio::test]
async fn every_node_says_what_is_so_or_that_it_may_not_be() {
    let mut world = start_many(3);
    let client = world.client("shop");
    let mut xids = Vec::new();
    for _ in 0..20 {
        let xid = client.begin("a", Duration::from_secs(60)).await;
        xids.push(xid.unwrap());
        for node in world.others.iter().chain([&world.node]) {
            let (_, listed, note) = list(node);
            assert!(listed.contains(&*xids[xids.len() - 1]), "{listed}{note}");
            assert_eq!(note, "");
        }
    }
    // The first successful listing of a restarted node must also be complete.
    world.node.kill();
    world.node.restart();
    let mut first = list(&world.node);
    while first.0 != 0 {
        first = list(&world.node);
    }
    let (_, listed, note) = first;
    assert!(
        xids.iter().all(|xid| listed.contains(&**xid)),
        "{listed}{note}"
    );
    assert_eq!(note, "");
    if std::env::var_os("LOG_URL").is_some() {
        // With an external log store, a single remaining node keeps working.
        return;
    }
    for other in &mut world.others {
        other.kill();
    }
    eventually_value_async(
        async || list(&world.node).2,
        |stderr| stderr.contains("may be older"),
    )
    .await;
    let (code, listed, _) = list(&world.node);
    assert_eq!(code, 0);
    assert!(xids.iter().all(|xid| listed.contains(&**xid)), "{listed}");
}

/// A follower keeps forwarding to a dead leader until the election. Such a request was not sent, so
/// the follower must retry it.
#[tokio::test]
async fn a_begin_on_a_follower_waits_for_the_next_leader() {
    let mut world = start_many(3);
    let leader = world.leader().admin.clone();
    let nodes = std::iter::once(&world.node).chain(&world.others);
    let follower = nodes
        .zip(&world.listen)
        .find(|(node, _)| node.admin != leader);
    let mut client = Client::connect(follower.unwrap().1);
    client.begin("before");
    world.leader().kill();
    tokio::time::sleep(Duration::from_millis(200)).await;
    let answer = client.ask(&Message::GlobalBegin {
        timeout_ms: 60_000,
        name: "after".into(),
    });
    // On a slow host the connection may still be closing. The outcome is then rightly unknown.
    assert!(
        !format!("{answer:?}").contains("not connected"),
        "{answer:?}"
    );
}

/// Seata's clients check only the status in the response, and would treat an error response as a
/// success.
#[tokio::test]
async fn a_commit_without_a_majority_is_answered_when_it_is_decided() {
    let mut world = start_many(3);
    let mut client = Client::connect(&world.listen[0]);
    let committed = client.begin("a");
    client.register(&committed, BranchType::At, "db", "t:1");
    for other in &mut world.others {
        other.kill();
    }
    let commit = Message::GlobalCommit(xid(&committed));
    client.send(Kind::Request, 1, &commit);

    // The node sends its clients away only after the retry period of other requests has passed.
    let response = client.receive();
    assert!(response.is_none(), "{response:?}");

    for other in &mut world.others {
        other.restart();
    }
    world.node.wait_for_ready();
    let mut client = Client::connect(&world.listen[0]);
    client.send(Kind::Request, 1, &commit);
    let answer = client.receive();
    let Some((Kind::Response, 1, Message::GlobalCommitResult(outcome, status))) = answer else {
        panic!("{answer:?}");
    };
    assert_eq!((outcome.failure, status), (None, GlobalStatus::Committed));
}

/// Repeatedly kills the leader of three nodes during transfers. Each transfer must be applied to
/// both accounts or to neither, and must match the result that its caller received.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_of_three_that_is_killed_takes_nothing_with_it() {
    let mut world = start_many(3);
    let (one, other) = (participant(&world, "one"), participant(&world, "other"));
    let (one, other) = (Arc::new(one), Arc::new(other));
    let ends = Arc::new(AtomicBool::new(false));
    let callers: Vec<_> = (0..4)
        .map(|caller| {
            let client = world.client("shop");
            let (one, other, ends) = (one.clone(), other.clone(), ends.clone());
            tokio::spawn(async move {
                let mut told: Vec<(String, i64, Result<(), WorkError>)> = Vec::new();
                for number in 0.. {
                    // A slow host needs longer to complete enough transfers for the checks below.
                    let done = told.iter().filter(|(.., result)| result.is_ok());
                    if ends.load(SeqCst) && (done.count() >= 15 || number >= 5_000) {
                        break;
                    }
                    let key = format!("{caller}-{number}");
                    // Every fifth transfer fails at the second account.
                    let cents = if number % 5 == 4 { -1 } else { 1 };
                    told.push((
                        key.clone(),
                        cents,
                        transfer_of(&client, [&one, &other], &key, cents).await,
                    ));
                }
                told
            })
        })
        .collect();
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let leader = world.leader();
        leader.kill();
        tokio::time::sleep(Duration::from_millis(500)).await;
        leader.restart();
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    ends.store(true, SeqCst);
    let mut told = Vec::new();
    for caller in callers {
        told.extend(caller.await.unwrap());
    }
    world.wait_for_no_transactions().await;
    let (mut done, mut undone, mut unknown) = (0, 0, 0);
    let steps = |part: &Part| -> HashSet<String> { part.account.steps().into_iter().collect() };
    let (first, second) = (steps(&one), steps(&other));
    for (key, cents, told) in told {
        let has = |step: &str| {
            let second_step = format!("{step} {key} {cents}");
            [
                first.contains(&format!("{step} {key} 1")),
                second.contains(&second_step),
            ]
        };
        let (tried, committed, rolled_back) = (has("try"), has("commit"), has("rollback"));
        let context = format!("{key}: {told:?} {tried:?} {committed:?} {rolled_back:?}");
        match committed {
            [true, true] => assert!(rolled_back == [false, false] && cents > 0, "{context}"),
            [false, false] => assert!((0..2).all(|at| rolled_back[at] || !tried[at]), "{context}"),
            _ => panic!("half done: {context}"),
        }
        match told {
            Ok(()) => {
                done += 1;
                assert_eq!(committed, [true, true], "{context}");
            }
            Err(
                WorkError::Other(_)
                | WorkError::Transaction(
                    TransactionError::RolledBack { .. }
                    | TransactionError::TimedOut { .. }
                    | TransactionError::Begin(_),
                ),
            ) => {
                undone += 1;
                assert_eq!(committed, [false, false], "{context}");
            }
            Err(WorkError::Transaction(_)) => unknown += 1,
        }
    }
    println!("{done} done, {undone} undone, {unknown} with an unknown outcome");
    assert!(done > 50 && undone > 10, "{done} {undone}");
}

#[diwan::transactional(name = "transfer", timeout_ms = 5_000, client = client)]
async fn transfer_of(
    client: &TxClient,
    [one, other]: [&Part; 2],
    key: &str,
    cents: i64,
) -> Result<(), WorkError> {
    one.change(key, 1).await?;
    other.change(key, cents).await
}

/// Environment variable that names the file in which the participant process records its steps.
const STEPS: &str = "DIWAN_TEST_STEPS";
const COORDINATOR: &str = "DIWAN_TEST_COORDINATOR";

struct InFile(PathBuf);

impl InFile {
    fn note(&self, step: &str, branch: &Branch) {
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.0)
            .unwrap();
        writeln!(file, "{step} {}", branch.xid).unwrap();
    }
}

impl TccAction for InFile {
    type Arguments = ();
    type Prepared = ();
    type Error = String;

    fn name(&self) -> &str {
        "in-file"
    }

    async fn prepare(&self, branch: &Branch, (): &()) -> Result<(), String> {
        self.note("try", branch);
        Ok(())
    }

    async fn commit(&self, branch: &Branch, (): ()) -> Result<(), String> {
        self.note("commit", branch);
        Ok(())
    }

    async fn rollback(&self, branch: &Branch, (): ()) -> Result<(), String> {
        self.note("rollback", branch);
        Ok(())
    }
}

struct Killed(Tcc<InFile>);

impl Participant for Killed {
    async fn change(&self, _: String, _: i64) -> String {
        let tried = self.0.prepare(&()).await;
        tried.map_or_else(
            |error: PrepareError<String>| error.to_string(),
            |()| String::new(),
        )
    }

    async fn xid(&self) -> String {
        current_xid().unwrap_or_default()
    }

    fn blocking_xid(&self) -> String {
        current_xid().unwrap_or_default()
    }
}

/// The participant process that the next test starts and kills. It is not a test by itself.
#[test]
#[ignore = "child process of another test"]
fn participant_process() {
    let steps = std::env::var_os(STEPS).expect("the parent test sets the file of steps");
    let coordinator = std::env::var(COORDINATOR).expect("the parent test sets the coordinator");
    // The client must work without a Tokio runtime.
    let client = TxClient::start(TxOptions::new("killed", [coordinator])).unwrap();
    let tcc = client.tcc(InFile(steps.into())).unwrap();
    let server = Server::builder("127.0.0.1:0")
        .publish(ParticipantServer::new(Killed(tcc)))
        .start()
        .unwrap();
    println!("\nlistening on {}", server.local_addr());
    std::thread::sleep(Duration::from_secs(120));
}

struct Process {
    child: KillOnDrop,
    url: String,
}

impl Process {
    fn start(world: &World, steps: &Path) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "tx_client::killed::participant_process",
                "--ignored",
                "--nocapture",
            ])
            .env(STEPS, steps)
            .env(COORDINATOR, &world.listen[0])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let addr =
            lines.find_map(|line| Some(line.unwrap().strip_prefix("listening on ")?.to_owned()));
        let url = format!("bolt://{}", addr.unwrap());
        Self {
            child: KillOnDrop(child),
            url,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_participant_that_was_killed_between_the_phases_is_told_when_it_is_back() {
    let world = start();
    let client = world.client("shop");
    let folder = tempfile::tempdir().unwrap();
    let steps = folder.path().join("steps");
    let read = || fs::read_to_string(&steps).unwrap_or_default();
    let mut expected = String::new();
    for commits in [true, false] {
        let mut process = Process::start(&world, &steps);
        let xid = client.begin("k", Duration::from_secs(60)).await.unwrap();
        let call = calling(&process.url).with(CallOptions::default());
        let tried = diwan::tx::in_transaction(&*xid, call.change(String::new(), 0)).await;
        assert_eq!(tried.unwrap(), "");
        process.child.kill();
        let (status, done) = if commits {
            (client.commit(&xid).await, GlobalStatus::CommitRetrying)
        } else {
            (client.rollback(&xid).await, GlobalStatus::RollbackRetrying)
        };
        assert_eq!(status, Ok(done));
        let _again = Process::start(&world, &steps);
        world.wait_for_no_transactions().await;
        let word = if commits { "commit" } else { "rollback" };
        expected += &format!("try {xid}\n{word} {xid}\n");
        assert_eq!(read(), expected);
    }
}
