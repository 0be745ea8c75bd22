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

use crate::tx::{SeataClient, xid_request};
use diwan_wire_seata::frame::Kind;
use diwan_wire_seata::{BranchType, Message};

use super::{
    Participant, ParticipantServer, RunningParticipant, TxCluster, WorkError, participant_client,
    run_tx_list, start_cluster, start_participant, start_single_node,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinator_killed_between_the_phases_completes_the_transaction() {
    let mut cluster = start_single_node();
    let client = cluster.client("shop");
    let first_participant = start_participant(&cluster, "one");

    // Kill the coordinator before the decision.
    let xid = client.begin("a", Duration::from_secs(60)).await.unwrap();
    diwan::tx::in_transaction(&*xid, first_participant.change("a", 1))
        .await
        .unwrap();
    cluster.node.kill();
    cluster.node.restart();
    let status = client.commit(&xid).await.unwrap();
    // The resource manager may connect again after the decision.
    let decided = [GlobalStatus::Committed, GlobalStatus::CommitRetrying];
    assert!(decided.contains(&status), "{status}");
    cluster.wait_for_no_transactions().await;
    assert_eq!(first_participant.account.steps(), ["try a 1", "commit a 1"]);

    // Kill the coordinator between the decision and the branch's response.
    let xid = client.begin("b", Duration::from_secs(60)).await.unwrap();
    diwan::tx::in_transaction(&*xid, first_participant.change("b", 2))
        .await
        .unwrap();
    first_participant.account.waits.store(true, SeqCst);
    let commit = tokio::spawn({
        let client = client.clone();
        let xid = xid.clone();
        async move { client.commit(&xid).await }
    });
    eventually_value_async(
        async || cluster.list_transactions(),
        |list| list.contains("Committing"),
    )
    .await;

    cluster.node.kill();
    cluster.node.restart();
    let status = commit.await.unwrap().unwrap();
    let decided = [GlobalStatus::Committing, GlobalStatus::CommitRetrying];
    assert!(decided.contains(&status), "{status}");
    first_participant.account.waits.store(false, SeqCst);
    cluster.wait_for_no_transactions().await;

    // The restarted coordinator sends the commit again. If the first commit is still running, it is
    // executed only once.
    let mut steps = first_participant.account.steps();
    steps.dedup();
    assert_eq!(steps[2..], ["try b 2", "commit b 2"]);

    // While the coordinator is down, the client's error reports whether the request may have been
    // applied.
    cluster.node.kill();
    let short_timeout = TxOptions {
        request_timeout: Duration::from_millis(300),
        end_attempts: 2,
        ..TxOptions::new("shop", &cluster.listen)
    };
    let short_timeout = TxClient::start(short_timeout).unwrap();
    let error = short_timeout
        .begin("c", Duration::from_secs(1))
        .await
        .unwrap_err();
    assert!(error.was_not_executed(), "{error}");
    let error = short_timeout.commit(&xid).await.unwrap_err();
    assert!(matches!(error, TxError::NotConnected(_)), "{error}");
}

#[tokio::test]
async fn every_node_lists_current_transactions_or_warns_of_stale_data() {
    let mut cluster = start_cluster(3);
    let client = cluster.client("shop");
    let mut xids = Vec::new();

    // Each node lists a transaction as soon as it has begun.
    for _ in 0..20 {
        let xid = client.begin("a", Duration::from_secs(60)).await;
        xids.push(xid.unwrap());
        for node in cluster.others.iter().chain([&cluster.node]) {
            let (_, listed, note) = run_tx_list(node);
            assert!(listed.contains(&*xids[xids.len() - 1]), "{listed}{note}");
            assert_eq!(note, "");
        }
    }

    // The first successful listing of a restarted node must also be complete.
    cluster.node.kill();
    cluster.node.restart();
    let mut first = run_tx_list(&cluster.node);
    while first.0 != 0 {
        first = run_tx_list(&cluster.node);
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
    // Without a majority, the node still lists what it has, with a warning.
    for other in &mut cluster.others {
        other.kill();
    }

    eventually_value_async(
        async || run_tx_list(&cluster.node).2,
        |stderr| stderr.contains("may be older"),
    )
    .await;
    let (code, listed, _) = run_tx_list(&cluster.node);
    assert_eq!(code, 0);
    assert!(xids.iter().all(|xid| listed.contains(&**xid)), "{listed}");
}

/// A follower keeps forwarding to a dead leader until the election. Such a request was not sent, so
/// the follower must retry it.
#[tokio::test]
async fn a_begin_on_a_follower_waits_for_the_next_leader() {
    let mut cluster = start_cluster(3);

    let leader = cluster.leader().admin.clone();
    let nodes = std::iter::once(&cluster.node).chain(&cluster.others);
    let follower = nodes
        .zip(&cluster.listen)
        .find(|(node, _)| node.admin != leader);
    let mut client = SeataClient::connect(follower.unwrap().1);
    client.begin("before");

    cluster.leader().kill();
    tokio::time::sleep(Duration::from_millis(200)).await;
    let response = client.call(&Message::GlobalBegin {
        timeout_ms: 60_000,
        name: "after".into(),
    });
    // On a slow host the connection may still be closing. The outcome is then rightly unknown.
    assert!(
        !format!("{response:?}").contains("not connected"),
        "{response:?}"
    );
}

/// Seata's clients check only the status in the response, and would treat an error response as a
/// success.
#[tokio::test]
async fn commit_without_a_majority_gets_no_response_until_it_is_decided() {
    let mut cluster = start_cluster(3);
    let mut client = SeataClient::connect(&cluster.listen[0]);
    let committed = client.begin("a");
    client.register_branch(&committed, BranchType::At, "db", "t:1");

    for other in &mut cluster.others {
        other.kill();
    }
    let commit = Message::GlobalCommit(xid_request(&committed));
    client.send(Kind::Request, 1, &commit);

    // The node sends its clients away only after the retry period of other requests has passed.
    let response = client.receive();
    assert!(response.is_none(), "{response:?}");

    for other in &mut cluster.others {
        other.restart();
    }
    cluster.node.wait_for_ready();
    let mut client = SeataClient::connect(&cluster.listen[0]);
    client.send(Kind::Request, 1, &commit);
    let response = client.receive();
    let Some((Kind::Response, 1, Message::GlobalCommitResult(outcome, status))) = response else {
        panic!("{response:?}");
    };
    assert_eq!((outcome.failure, status), (None, GlobalStatus::Committed));
}

/// Repeatedly kills the leader of three nodes during transfers. Each transfer must be applied to
/// both accounts or to neither, and must match the result that its caller received.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_stay_atomic_while_the_leader_is_repeatedly_killed() {
    let mut cluster = start_cluster(3);
    let first_participant = start_participant(&cluster, "one");
    let second_participant = start_participant(&cluster, "other");
    let first_participant = Arc::new(first_participant);
    let second_participant = Arc::new(second_participant);
    let should_stop = Arc::new(AtomicBool::new(false));

    let callers: Vec<_> = (0..4)
        .map(|caller| {
            let client = cluster.client("shop");
            let first_participant = first_participant.clone();
            let second_participant = second_participant.clone();
            let should_stop = should_stop.clone();
            tokio::spawn(async move {
                let participants = [&*first_participant, &*second_participant];
                transfer_until_stopped(&client, participants, caller, &should_stop).await
            })
        })
        .collect();

    for _ in 0..4 {
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let leader = cluster.leader();
        leader.kill();
        tokio::time::sleep(Duration::from_millis(500)).await;
        leader.restart();
    }

    tokio::time::sleep(Duration::from_secs(1)).await;
    should_stop.store(true, SeqCst);
    let mut results = Vec::new();
    for caller in callers {
        results.extend(caller.await.unwrap());
    }
    cluster.wait_for_no_transactions().await;

    check_transfer_results([&first_participant, &second_participant], results);
}

/// The key of a transfer, the amount for the second account, and what the caller received.
type TransferResult = (String, i64, Result<(), WorkError>);

async fn transfer_until_stopped(
    client: &TxClient,
    participants: [&RunningParticipant; 2],
    caller: u32,
    should_stop: &AtomicBool,
) -> Vec<TransferResult> {
    let mut results: Vec<TransferResult> = Vec::new();
    for number in 0.. {
        // A slow host needs longer to complete enough transfers for the checks below.
        let done = results.iter().filter(|(.., result)| result.is_ok());
        if should_stop.load(SeqCst) && (done.count() >= 15 || number >= 5_000) {
            break;
        }
        let key = format!("{caller}-{number}");
        // Every fifth transfer fails at the second account.
        let cents = if number % 5 == 4 { -1 } else { 1 };
        let result = transfer_of(client, participants, &key, cents).await;
        results.push((key, cents, result));
    }
    results
}

/// Compares the result of each transfer with the steps that the participants have executed.
fn check_transfer_results(participants: [&RunningParticipant; 2], results: Vec<TransferResult>) {
    let mut done = 0;
    let mut undone = 0;
    let mut unknown = 0;
    let [first, second] =
        participants.map(|participant| HashSet::<String>::from_iter(participant.account.steps()));
    for (key, cents, result) in results {
        let has = |step: &str| {
            let second_step = format!("{step} {key} {cents}");
            [
                first.contains(&format!("{step} {key} 1")),
                second.contains(&second_step),
            ]
        };
        let tried = has("try");
        let committed = has("commit");
        let rolled_back = has("rollback");
        let context = format!("{key}: {result:?} {tried:?} {committed:?} {rolled_back:?}");

        // Either both commit, or every try is rolled back.
        match committed {
            [true, true] => assert!(rolled_back == [false, false] && cents > 0, "{context}"),
            [false, false] => assert!(
                (0..2).all(|index| rolled_back[index] || !tried[index]),
                "{context}"
            ),
            _ => panic!("half done: {context}"),
        }

        // The outcome must match the reported one, unless it was reported as unknown.
        match result {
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
    [one, other]: [&RunningParticipant; 2],
    key: &str,
    cents: i64,
) -> Result<(), WorkError> {
    one.change(key, 1).await?;
    other.change(key, cents).await
}

/// Environment variable that names the file in which the participant process records its steps.
const STEPS_FILE_VARIABLE: &str = "DIWAN_TEST_STEPS";
const COORDINATOR_VARIABLE: &str = "DIWAN_TEST_COORDINATOR";

struct FileRecordingAction(PathBuf);

impl FileRecordingAction {
    fn record_step(&self, step: &str, branch: &Branch) {
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.0)
            .unwrap();
        writeln!(file, "{step} {}", branch.xid).unwrap();
    }
}

impl TccAction for FileRecordingAction {
    type Arguments = ();
    type Prepared = ();
    type Error = String;

    fn name(&self) -> &str {
        "in-file"
    }

    async fn prepare(&self, branch: &Branch, (): &()) -> Result<(), String> {
        self.record_step("try", branch);
        Ok(())
    }

    async fn commit(&self, branch: &Branch, (): ()) -> Result<(), String> {
        self.record_step("commit", branch);
        Ok(())
    }

    async fn rollback(&self, branch: &Branch, (): ()) -> Result<(), String> {
        self.record_step("rollback", branch);
        Ok(())
    }
}

struct KillableParticipant(Tcc<FileRecordingAction>);

impl Participant for KillableParticipant {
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
    let steps =
        std::env::var_os(STEPS_FILE_VARIABLE).expect("the parent test sets the file of steps");
    let coordinator =
        std::env::var(COORDINATOR_VARIABLE).expect("the parent test sets the coordinator");
    // The client must work without a Tokio runtime.
    let client = TxClient::start(TxOptions::new("killed", [coordinator])).unwrap();
    let tcc = client.tcc(FileRecordingAction(steps.into())).unwrap();
    let server = Server::builder("127.0.0.1:0")
        .publish(ParticipantServer::new(KillableParticipant(tcc)))
        .start()
        .unwrap();
    println!("\nlistening on {}", server.local_addr());
    std::thread::sleep(Duration::from_secs(120));
}

struct ParticipantProcess {
    child: KillOnDrop,
    url: String,
}

impl ParticipantProcess {
    fn start(cluster: &TxCluster, steps: &Path) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "tx_client::killed::participant_process",
                "--ignored",
                "--nocapture",
            ])
            .env(STEPS_FILE_VARIABLE, steps)
            .env(COORDINATOR_VARIABLE, &cluster.listen[0])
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
async fn killed_participant_receives_the_decision_after_its_restart() {
    let cluster = start_single_node();
    let client = cluster.client("shop");
    let directory = tempfile::tempdir().unwrap();
    let steps = directory.path().join("steps");
    let read = || fs::read_to_string(&steps).unwrap_or_default();
    let mut expected = String::new();

    for commits in [true, false] {
        let mut process = ParticipantProcess::start(&cluster, &steps);
        let xid = client.begin("k", Duration::from_secs(60)).await.unwrap();
        let call = participant_client(&process.url).with(CallOptions::default());
        let tried = diwan::tx::in_transaction(&*xid, call.change(String::new(), 0)).await;
        assert_eq!(tried.unwrap(), "");

        process.child.kill();
        let (status, done) = if commits {
            (client.commit(&xid).await, GlobalStatus::CommitRetrying)
        } else {
            (client.rollback(&xid).await, GlobalStatus::RollbackRetrying)
        };
        assert_eq!(status, Ok(done));

        let _again = ParticipantProcess::start(&cluster, &steps);
        cluster.wait_for_no_transactions().await;
        let word = if commits { "commit" } else { "rollback" };
        expected += &format!("try {xid}\n{word} {xid}\n");
        assert_eq!(read(), expected);
    }
}
