//! Tests of the transaction client, `diwan::tx`, with real nodes. They check the calls that
//! participants receive, including when a participant or the coordinator is killed between the
//! phases.
#![allow(clippy::unwrap_used, reason = "tests")]

mod killed;

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use diwan::rpc::{ConsumerOptions, NoException, RpcError, Server, ServiceClient};
use diwan::tx::{
    Branch, GlobalStatus, Propagation, Tcc, TccAction, TransactionError, Transactional, TxClient,
    TxOptions, XidFilter, current_xid,
};
use diwan_testkit::{Node, eventually, eventually_value_async, free_address, wait_timeout};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::support::start_node;

/// An error from the body of a test transaction.
#[derive(Debug)]
enum WorkError {
    Transaction(TransactionError),
    Other(String),
}

impl From<TransactionError> for WorkError {
    fn from(error: TransactionError) -> Self {
        Self::Transaction(error)
    }
}

impl From<RpcError<NoException>> for WorkError {
    fn from(error: RpcError<NoException>) -> Self {
        Self::Other(error.to_string())
    }
}

struct TxCluster {
    node: Node,
    /// Coordinator addresses of `node` and `others`.
    listen: Vec<String>,
    others: Vec<Node>,
    _root: tempfile::TempDir,
}

fn start_single_node() -> TxCluster {
    start_cluster(1)
}

fn start_cluster(count: usize) -> TxCluster {
    let root = tempfile::tempdir().unwrap();
    let ids: Vec<String> = (0..count).map(|_| free_address()).collect();
    let peers = ids.join(",");
    let mut listens = Vec::new();

    let node = |id: &String| {
        let listen = free_address();
        let http = free_address();
        let config = root.path().join(format!("{id}.toml"));
        let text = format!("[tx]\nlisten = \"{listen}\"\nhttp = \"{http}\"\n");
        fs::write(&config, text).unwrap();
        listens.push(listen);
        let config = config.to_str().unwrap();
        let arguments = [
            "--no-registry",
            "--no-saga",
            "--peers",
            &peers,
            "--config",
            config,
        ];
        start_node(root.path(), id, &arguments)
    };

    let mut nodes: Vec<Node> = ids.iter().map(node).collect();
    nodes.iter().for_each(Node::wait_for_groups);

    TxCluster {
        node: nodes.remove(0),
        listen: listens,
        others: nodes,
        _root: root,
    }
}

impl TxCluster {
    fn client(&self, application: &str) -> TxClient {
        TxClient::start(TxOptions::new(application, &self.listen)).unwrap()
    }

    /// Returns the node that is the coordinator's leader.
    fn leader(&mut self) -> &mut Node {
        let is_leading = |node: &Node| {
            let metrics = node.wait_for_ok("GET /metrics", "");
            metrics.lines().any(|line| {
                line.contains("_leading{") && line.contains("=\"tx\"") && line.ends_with(" 1")
            })
        };

        let mut nodes = Vec::from_iter(std::iter::once(&mut self.node).chain(&mut self.others));
        let index = eventually("a leader", || {
            nodes.iter().position(|node| is_leading(node))
        });
        nodes.swap_remove(index)
    }

    /// Returns the output of `diwan tx list`.
    fn list_transactions(&self) -> String {
        let (code, out, err) = run_tx_list(&self.node);
        assert_eq!(code, 0, "{err}");
        out
    }

    #[track_caller]
    fn wait_for_no_transactions(&self) -> impl Future<Output = String> {
        eventually_value_async(
            async move || self.list_transactions(),
            |list| list == "no transactions\n",
        )
    }
}

/// Runs `diwan tx list` against `node` and returns its exit code, standard output and standard
/// error.
fn run_tx_list(node: &Node) -> (i32, String, String) {
    node.cli(&["tx", "list"])
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Amount {
    account: String,
    cents: i64,
}

/// An account that records the steps applied to it, in order.
#[derive(Default)]
struct Account {
    name: String,
    steps: Mutex<Vec<String>>,
    /// While one of these three flags is set, commits panic, fail or block.
    panics: AtomicBool,
    fails: AtomicBool,
    waits: AtomicBool,
}

impl Account {
    fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    fn record_step(&self, step: &str, amount: &Amount) {
        let text = format!("{step} {} {}", amount.account, amount.cents);
        self.steps.lock().push(text);
    }

    fn steps(&self) -> Vec<String> {
        self.steps.lock().clone()
    }
}

struct ChangeAction(Arc<Account>);

impl TccAction for ChangeAction {
    type Arguments = Amount;
    type Prepared = ();
    type Error = String;

    fn name(&self) -> &str {
        &self.0.name
    }

    async fn prepare(&self, branch: &Branch, amount: &Amount) -> Result<(), String> {
        assert_eq!(current_xid().as_deref(), Some(&*branch.xid));
        if amount.cents < 0 {
            return Err("a negative amount".into());
        }
        self.0.record_step("try", amount);
        Ok(())
    }

    async fn commit(&self, _: &Branch, amount: Amount) -> Result<(), String> {
        assert!(!self.0.panics.load(SeqCst), "deliberate failure");
        while self.0.waits.load(SeqCst) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        if self.0.fails.load(SeqCst) {
            return Err("not now".into());
        }
        self.0.record_step("commit", &amount);
        Ok(())
    }

    async fn rollback(&self, _: &Branch, amount: Amount) -> Result<(), String> {
        self.0.record_step("rollback", &amount);
        Ok(())
    }
}

/// Changes an account as part of the caller's transaction.
#[diwan::service(interface = "com.x.Participant")]
trait Participant {
    async fn change(&self, account: String, cents: i64) -> String;
    /// Returns the XID of the caller's transaction.
    async fn xid(&self) -> String;
    /// Returns the XID of the caller's transaction, from a blocking method.
    fn blocking_xid(&self) -> String;
}

struct ParticipantService(Tcc<ChangeAction>);

impl Participant for ParticipantService {
    async fn change(&self, account: String, cents: i64) -> String {
        match self.0.prepare(&Amount { account, cents }).await {
            Ok(()) => String::new(),
            Err(error) => error.to_string(),
        }
    }

    async fn xid(&self) -> String {
        current_xid().unwrap_or_default()
    }

    fn blocking_xid(&self) -> String {
        current_xid().unwrap_or_default()
    }
}

/// A participant in its own application, and an RPC client for it.
struct RunningParticipant {
    account: Arc<Account>,
    tx: TxClient,
    client: ParticipantClient,
    _server: Server,
}

fn start_participant(cluster: &TxCluster, name: &str) -> RunningParticipant {
    let account = Arc::new(Account::named(name));
    let tx = cluster.client(name);
    let tcc = tx.tcc(ChangeAction(account.clone())).unwrap();
    let server = Server::builder("127.0.0.1:0")
        .publish(ParticipantServer::new(ParticipantService(tcc)))
        .start()
        .unwrap();
    RunningParticipant {
        account,
        tx,
        client: participant_client(&format!("bolt://{}", server.local_addr())),
        _server: server,
    }
}

fn participant_client(url: &str) -> ParticipantClient {
    let options = ConsumerOptions {
        filters: vec![Arc::new(XidFilter)],
        timeout: wait_timeout(),
        ..ConsumerOptions::default()
    };
    ParticipantClient::direct(url, options).unwrap()
}

impl RunningParticipant {
    async fn change(&self, account: &str, cents: i64) -> Result<(), WorkError> {
        let problem = self.client.change(account.into(), cents).await?;
        if problem.is_empty() {
            Ok(())
        } else {
            Err(WorkError::Other(problem))
        }
    }
}

#[diwan::transactional(name = "transfer", timeout_ms = 20_000, client = client)]
async fn transfer(
    client: &TxClient,
    from: &RunningParticipant,
    to: &RunningParticipant,
    cents: [i64; 2],
) -> Result<String, WorkError> {
    from.change("a", cents[0]).await?;
    to.change("b", cents[1]).await?;
    let xid = current_xid().unwrap();
    assert_eq!(from.client.xid().await?, xid);
    assert_eq!(from.client.blocking_xid().await?, xid);
    Ok(xid)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_participants_commit_or_roll_back_together() {
    let cluster = start_single_node();
    let client = cluster.client("shop");
    let first = start_participant(&cluster, "one");
    let second = start_participant(&cluster, "other");

    let xid = transfer(&client, &first, &second, [5, 5]).await.unwrap();
    assert!(xid.starts_with(&cluster.listen[0]), "{xid}");
    assert_eq!(first.account.steps(), ["try a 5", "commit a 5"]);
    assert_eq!(second.account.steps(), ["try b 5", "commit b 5"]);
    assert_eq!(client.status(&xid).await, Ok(GlobalStatus::Finished));

    // The second participant rejects its try.
    let rejected = transfer(&client, &first, &second, [7, -7]).await;
    assert!(
        matches!(&rejected, Err(WorkError::Other(reason)) if reason == "a negative amount"),
        "{rejected:?}"
    );
    assert_eq!(first.account.steps()[2..], ["try a 7", "rollback a 7"]);
    // The second branch was registered, so it is rolled back although its try failed.
    assert_eq!(second.account.steps()[2..], ["rollback b -7"]);
    cluster.wait_for_no_transactions().await;

    // Check the counters. Outside a transaction, no try is made and no XID is sent.
    let counters = client.counters();
    assert_eq!((counters.begun, counters.ended), (2, 2));
    assert!(
        counters.connections >= 1 && counters.end_failed == 0,
        "{counters}"
    );

    let counters = first.tx.counters();
    let branches = (
        counters.branches_registered,
        counters.branches_committed,
        counters.branches_rolled_back,
    );
    assert_eq!(branches, (2, 1, 1));
    let line = "\ndiwan_tx_client_branches_committed_total 1\n";
    assert!(counters.to_string().contains(line), "{counters}");

    let alone = first.change("a", 1).await;
    assert!(
        matches!(&alone, Err(WorkError::Other(reason)) if reason == "TCC action one was called outside a transaction")
    );
    assert_eq!(first.client.xid().await.unwrap(), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timed_out_panicking_or_dropped_work_is_rolled_back() {
    let cluster = start_single_node();
    let client = cluster.client("shop");
    let first = start_participant(&cluster, "one");
    let short = Transactional {
        timeout: Duration::from_millis(700),
        ..Transactional::new("short")
    };

    // The coordinator rolls the transaction back, and the caller gets the timeout error when its
    // body finishes.
    let late = short.run(&client, async {
        first.change("a", 1).await?;
        eventually_value_async(async || first.account.steps(), |steps| steps.len() == 2).await;
        Ok::<_, WorkError>(())
    });
    let late = late.await;
    assert!(
        matches!(
            &late,
            Err(WorkError::Transaction(TransactionError::TimedOut { .. }))
        ),
        "{late:?}"
    );
    assert_eq!(first.account.steps(), ["try a 1", "rollback a 1"]);

    // Committing a timed-out or unknown transaction returns the corresponding status.
    let xid = client
        .begin("late", Duration::from_millis(1))
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_millis(5)).await;
    let status = client.commit(&xid).await.unwrap();
    let expected_statuses = [GlobalStatus::TimeoutRollbacking, GlobalStatus::Finished];
    assert!(expected_statuses.contains(&status), "{status}");
    assert_eq!(
        client.commit("1.2.3.4:5:6").await,
        Ok(GlobalStatus::Finished)
    );

    // A panic in the work rolls the transaction back.
    let long = Transactional::new("long");
    let panics = tokio::spawn({
        let client = client.clone();
        let call = first.client.clone();
        let long = long.clone();
        async move {
            long.run(&client, async {
                call.change("p".into(), 2).await?;
                assert!(call.xid().await?.is_empty(), "deliberate failure");
                Ok::<_, WorkError>(())
            })
            .await
        }
    });
    assert!(panics.await.unwrap_err().is_panic());
    assert_eq!(first.account.steps()[2..], ["try p 2", "rollback p 2"]);

    // So does dropping the future after its try.
    let has_tried = tokio::sync::Notify::new();
    let work = long.run(&client, async {
        first.change("d", 3).await?;
        has_tried.notify_one();
        std::future::pending::<Result<(), WorkError>>().await
    });
    tokio::select! {
        result = work => panic!("the work finished before it was dropped: {result:?}"),
        () = has_tried.notified() => {}
    }
    eventually_value_async(async || first.account.steps(), |steps| steps.len() == 6).await;
    assert_eq!(first.account.steps()[4..], ["try d 3", "rollback d 3"]);
    cluster.wait_for_no_transactions().await;
}

#[diwan::transactional(client = client)]
async fn outer(
    client: &TxClient,
    inner: Propagation,
    fail: bool,
) -> Result<[String; 3], WorkError> {
    let before = current_xid().unwrap_or_default();

    let nested = Transactional {
        propagation: inner,
        ..Transactional::new("inner")
    };
    let inside = nested.run(client, async {
        let inside = current_xid().unwrap_or_default();
        if fail {
            Err(WorkError::Other(inside))
        } else {
            Ok(inside)
        }
    });
    let inside = match inside.await {
        Ok(inside) | Err(WorkError::Other(inside)) => inside,
        Err(WorkError::Transaction(error)) => error.to_string(),
    };

    // The outer transaction stays open regardless of the inner result.
    assert_eq!(client.status(&before).await.unwrap(), GlobalStatus::Begin);
    Ok([before, inside, current_xid().unwrap_or_default()])
}

#[tokio::test]
async fn nested_work_follows_its_propagation_mode() {
    let cluster = start_single_node();
    let client = cluster.client("shop");

    for fail in [false, true] {
        for (propagation, joins) in [
            (Propagation::Required, true),
            (Propagation::Supports, true),
            (Propagation::Mandatory, true),
            (Propagation::RequiresNew, false),
            (Propagation::NotSupported, false),
            (Propagation::Never, false),
        ] {
            // These are the XIDs before, inside and after the nested work.
            let [before, inside, after] = outer(&client, propagation, fail).await.unwrap();
            assert_eq!(before, after);
            assert_eq!(inside == before, joins, "{propagation:?}: {inside}");
            match propagation {
                Propagation::NotSupported => assert_eq!(inside, ""),
                Propagation::Never => assert!(inside.contains("must not run in a transaction")),
                Propagation::RequiresNew => assert!(inside.starts_with(&cluster.listen[0])),
                _ => {}
            }
        }
    }

    // Check each propagation without an outer transaction.
    let alone = |propagation| Transactional {
        propagation,
        ..Transactional::new("alone")
    };
    let xid = async || Ok::<_, WorkError>(current_xid());
    for propagation in [
        Propagation::Supports,
        Propagation::NotSupported,
        Propagation::Never,
    ] {
        let none = alone(propagation).run(&client, xid()).await.unwrap();
        assert_eq!(none, None, "{propagation:?}");
    }

    let mandatory = alone(Propagation::Mandatory).run(&client, xid()).await;
    assert!(matches!(
        mandatory,
        Err(WorkError::Transaction(TransactionError::NotInTransaction(name))) if name == "alone"
    ));
    cluster.wait_for_no_transactions().await;
}

struct Shop {
    tx: TxClient,
}

impl Shop {
    #[diwan::transactional(client = self.tx)]
    async fn order(&self, mut names: Vec<String>) -> Result<(String, Vec<String>), WorkError> {
        names.push(current_xid().unwrap());
        let inner = installed(names.len()).await?;
        Ok((inner, names))
    }
}

#[diwan::transactional(propagation = "requires_new")]
async fn installed(count: usize) -> Result<String, WorkError> {
    if count > 1 {
        return Err(WorkError::Other("deliberate failure".into()));
    }
    Ok(current_xid().unwrap())
}

#[tokio::test]
async fn transactional_functions_use_their_own_or_the_installed_client() {
    let cluster = start_single_node();
    let tx = cluster.client("shop");
    let without_client = installed(0).await;
    assert!(matches!(
        without_client,
        Err(WorkError::Transaction(TransactionError::NoClient))
    ));

    tx.install().unwrap();
    assert!(tx.install().is_err());
    let shop = Shop { tx };
    let (inner, names) = shop.order(Vec::new()).await.unwrap();
    assert_ne!([inner], *names);

    let failed = shop.order(vec!["x".into()]).await;
    assert!(matches!(failed, Err(WorkError::Other(reason)) if reason == "deliberate failure"));
    cluster.wait_for_no_transactions().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_branch_commit_is_retried() {
    let cluster = start_single_node();
    let client = cluster.client("shop");
    let first = start_participant(&cluster, "one");
    let second = start_participant(&cluster, "other");

    first.account.panics.store(true, SeqCst);
    second.account.fails.store(true, SeqCst);
    // The call succeeds once the commit is decided, although the branches are still being retried.
    transfer(&client, &first, &second, [1, 2]).await.unwrap();
    assert!(
        cluster.list_transactions().contains("CommitRetrying"),
        "{}",
        cluster.list_transactions()
    );

    first.account.panics.store(false, SeqCst);
    second.account.fails.store(false, SeqCst);
    cluster.wait_for_no_transactions().await;
    assert_eq!(first.account.steps(), ["try a 1", "commit a 1"]);
    assert_eq!(second.account.steps(), ["try b 2", "commit b 2"]);
}
