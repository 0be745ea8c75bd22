//! Tests that transfer money while the proxy is killed between prepare and commit, or loses its
//! databases. The total must be conserved, and each transfer must match the outcome reported to its
//! client.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use diwan_proxy_db::{Proxy, StartOptions, load_settings};
use diwan_testkit::{eventually, eventually_value, wait_timeout};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::support::{
    Relay, RunningProxy, TestClient, Trigger, bank_configuration, shared_servers, write_config,
};

const ACCOUNTS: u64 = 30;
const CLIENTS: u64 = 4;
const KILLS: usize = 12;
const CUTS: usize = 40;
/// Environment variable that makes the test binary run as a proxy. Its value is the configuration
/// path.
const PROXY_CONFIG_VARIABLE: &str = "DIWAN_TEST_PROXY";

/// The proxy process that `start` spawns.
#[test]
#[ignore = "child process of another test"]
fn be_a_proxy() {
    let path = std::env::var(PROXY_CONFIG_VARIABLE)
        .expect("the parent test sets the configuration's path");
    let path = Path::new(&path);
    let (settings, _) = load_settings(path).unwrap();
    let options = StartOptions {
        data: Some(path.with_file_name("data")),
        ..StartOptions::default()
    };

    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let proxy = Proxy::start(settings, &options).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        println!("\nlistening {}", listener.local_addr().unwrap());
        proxy.serve(&listener).await;
    });
}

fn spawn_proxy_process(configuration: &Path) -> (Child, SocketAddr) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "kills::be_a_proxy", "--ignored", "--nocapture"])
        .env(PROXY_CONFIG_VARIABLE, configuration)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    for line in lines {
        if let Some(address) = line.unwrap().strip_prefix("listening ") {
            return (child, address.parse().unwrap());
        }
    }
    panic!("the proxy has ended: {:?}", child.wait());
}

/// Transfer outcomes as reported to the clients.
#[derive(Default)]
struct ClientRecord {
    committed: BTreeSet<u64>,
    rolled_back: BTreeSet<u64>,
}

/// Clients that move money between the accounts of a bank.
struct TransferClients {
    address: Arc<Mutex<SocketAddr>>,
    next: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    clients: Vec<JoinHandle<ClientRecord>>,
}

impl TransferClients {
    /// Creates the accounts and starts the clients.
    fn start(address: SocketAddr) -> Self {
        let mut client = TestClient::connect(address, "root", "diwan", "bank").unwrap();
        client.query_ok("CREATE TABLE account (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL)");
        client.query_ok("CREATE TABLE transfer (id BIGINT PRIMARY KEY, amount BIGINT NOT NULL)");
        for id in 0..ACCOUNTS {
            client.query_ok(&format!("INSERT INTO account VALUES ({id}, 1000)"));
        }

        let address = Arc::new(Mutex::new(address));
        let next = Arc::new(AtomicU64::new(0));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let client = |seed| {
            let address = address.clone();
            let next = next.clone();
            let is_stopped = is_stopped.clone();
            thread::spawn(move || run_transfers(seed, &address, &next, &is_stopped))
        };
        let clients = (0..CLIENTS).map(client).collect();
        Self {
            address,
            next,
            is_stopped,
            clients,
        }
    }

    /// Waits until `transfers` more transfers have started.
    fn wait_for_transfers(&self, transfers: u64) {
        let started_before = self.next.load(Relaxed);
        eventually_value(
            || self.next.load(Relaxed),
            |started| *started >= started_before + transfers,
        );
    }

    /// Stops the clients. Checks that no branch stays prepared, that the total is conserved and
    /// that each transfer matches its reported outcome.
    fn stop_and_verify(self, transfers_min: usize) {
        self.is_stopped.store(true, Relaxed);

        let mut reported = ClientRecord::default();
        for client in self.clients {
            let record = client.join().unwrap();
            reported.committed.extend(record.committed);
            reported.rolled_back.extend(record.rolled_back);
        }

        println!(
            "{} transfers: {} committed, {} rolled back at the end",
            self.next.load(Relaxed),
            reported.committed.len(),
            reported.rolled_back.len()
        );

        let has_prepared_branches = || {
            let mut all_servers = shared_servers().into_iter();
            all_servers.any(|server| {
                server
                    .client("")
                    .query_text("XA RECOVER")
                    .contains("diwan-")
            })
        };
        eventually("all branches to finish", || !has_prepared_branches());

        let address = *self.address.lock();
        let mut client = TestClient::connect(address, "root", "diwan", "bank").unwrap();
        let sum = client.query_text("SELECT SUM(balance), COUNT(*) FROM account");
        assert_eq!(sum, format!("{} {ACCOUNTS}", ACCOUNTS * 1000));

        let stored_ids = client.query_ok("SELECT id FROM transfer").rows;
        let stored_ids: BTreeSet<u64> = stored_ids
            .iter()
            .map(|row| row[0].parse().unwrap())
            .collect();
        let lost: Vec<_> = reported.committed.difference(&stored_ids).collect();
        assert!(lost.is_empty(), "committed, and not there: {lost:?}");
        let wrongly_stored: Vec<_> = reported.rolled_back.intersection(&stored_ids).collect();
        assert!(
            wrongly_stored.is_empty(),
            "rolled back, and there: {wrongly_stored:?}"
        );
        assert!(reported.committed.len() >= transfers_min);
    }
}

/// Knuth's MMIX generator: the same seed gives the same numbers.
fn random_below(seed: &mut u64, below: u64) -> u64 {
    *seed = seed
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1_442_695_040_888_963_407);
    (*seed >> 33) % below
}

/// Runs random transfers until `is_stopped` is set, and returns the outcomes that the proxy has
/// reported. After a connection failure, reconnects to the current `address`.
fn run_transfers(
    mut seed: u64,
    address: &Mutex<SocketAddr>,
    next_transfer_id: &AtomicU64,
    is_stopped: &AtomicBool,
) -> ClientRecord {
    let mut reported = ClientRecord::default();
    while !is_stopped.load(Relaxed) {
        let proxy_address = *address.lock();
        let Ok(mut client) = TestClient::connect(proxy_address, "root", "diwan", "bank") else {
            thread::sleep(Duration::from_millis(20));
            continue;
        };
        while !is_stopped.load(Relaxed) {
            let [from, to] = [(); 2].map(|()| random_below(&mut seed, ACCOUNTS));
            let amount = random_below(&mut seed, 50);
            let id = next_transfer_id.fetch_add(1, Relaxed);

            let statements = [
                "BEGIN".to_owned(),
                format!("UPDATE account SET balance = balance - {amount} WHERE id = {from}"),
                format!("UPDATE account SET balance = balance + {amount} WHERE id = {to}"),
                format!("INSERT INTO transfer VALUES ({id}, {amount})"),
            ];

            // The outer error is a connection failure, and the inner one an SQL error.
            let mut outcome = Ok(Ok(()));
            for sql in &statements {
                outcome = client.try_query(sql).map(|response| response.map(|_| ()));
                if !matches!(outcome, Ok(Ok(()))) {
                    break;
                }
            }

            if matches!(outcome, Ok(Ok(()))) {
                outcome = client
                    .try_query("COMMIT")
                    .map(|response| response.map(|_| ()));
                match &outcome {
                    Ok(Ok(())) => {
                        reported.committed.insert(id);
                    }
                    // Only SQLSTATE 40001 promises a rollback. After any other error, the outcome
                    // is unknown.
                    Ok(Err(error)) if &error.state == b"40001" => {
                        reported.rolled_back.insert(id);
                    }
                    _ => {}
                }
            }

            match outcome {
                Ok(Ok(())) => {}
                // The transaction may still be open after a deadlock or lock timeout, so roll it
                // back.
                Ok(Err(_))
                    if client
                        .try_query("ROLLBACK")
                        .is_ok_and(|result| result.is_ok()) => {}
                _ => break,
            }
        }
    }
    reported
}

fn start_relays(name: &str) -> (Vec<Relay>, Vec<SocketAddr>) {
    for server in shared_servers() {
        let mut client = server.client("");
        client.recreate_database(name);
    }
    let relays: Vec<Relay> = shared_servers()
        .iter()
        .map(|server| Relay::start(server.address()))
        .collect();
    let addresses = relays.iter().map(|relay| relay.address).collect();
    (relays, addresses)
}

#[test]
#[ignore = "needs a database server"]
fn total_is_conserved_when_the_proxy_is_killed_during_commit() {
    let (relays, addresses) = start_relays("kills");
    let directory = tempfile::tempdir().unwrap();
    let path = write_config(directory.path(), &bank_configuration(&addresses, "kills"));
    let (mut proxy, first) = spawn_proxy_process(&path);
    let transfer_clients = TransferClients::start(first);

    for kill in 0..KILLS {
        // Run some transfers, then kill the proxy when it sends the chosen statement.
        transfer_clients.wait_for_transfers(20);
        let relay = &relays[kill % relays.len()];
        let word = if kill % 3 == 2 {
            "XA PREPARE"
        } else {
            "XA COMMIT"
        };
        let triggered = relay.set_trigger(Trigger {
            word: word.into(),
            cuts: kill % 2 == 0,
        });
        triggered.recv_timeout(wait_timeout()).unwrap();

        proxy.kill().unwrap();
        proxy.wait().unwrap();
        relay.restore();

        let (restarted, new_address) = spawn_proxy_process(&path);
        proxy = restarted;
        *transfer_clients.address.lock() = new_address;
    }

    transfer_clients.stop_and_verify(KILLS * 5);
    proxy.kill().unwrap();
    proxy.wait().unwrap();
}

/// A slow client applies backpressure to the databases, so the proxy's memory does not grow.
#[test]
#[ignore = "needs a database server"]
fn slow_client_does_not_grow_proxy_memory() {
    let (_relays, addresses) = start_relays("slow");
    let directory = tempfile::tempdir().unwrap();
    let path = write_config(directory.path(), &bank_configuration(&addresses, "slow"));
    let (mut proxy, address) = spawn_proxy_process(&path);

    let mut client = TestClient::connect(address, "root", "diwan", "bank").unwrap();
    client.query_ok("CREATE TABLE item (id BIGINT PRIMARY KEY)");
    let ids: Vec<String> = (0..600).map(|id| format!("({id})")).collect();
    client.query_ok(&format!("INSERT INTO item VALUES {}", ids.join(",")));

    let status = format!("/proc/{}/status", proxy.id());
    let memory_kib = || -> u64 {
        let status = std::fs::read_to_string(&status).unwrap();
        let line = status
            .lines()
            .find(|line| line.starts_with("VmRSS:"))
            .unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    };

    let before = memory_kib();
    for (condition, rows) in [("WHERE id = 3 OR id = 6", 2), ("ORDER BY id", 600)] {
        // The result has up to 600 MB, and the client does not read any of it for a while.
        let sql = format!("SELECT id, REPEAT('x', 1000000) FROM item {condition}");
        client.send_command(&[&[diwan_wire_mysql::Command::QUERY][..], sql.as_bytes()].concat());
        thread::sleep(Duration::from_millis(1500));
        let grown = memory_kib().saturating_sub(before);
        assert!(grown < 64 << 10, "{grown} KiB for {condition}");
        assert_eq!(client.next_result().unwrap().rows.len(), rows);
    }

    proxy.kill().unwrap();
    proxy.wait().unwrap();
}

#[test]
#[ignore = "needs a database server"]
fn total_is_conserved_when_connections_drop_at_any_statement() {
    let (relays, addresses) = start_relays("lines");
    let running = RunningProxy::start_with(&addresses, "lines", |text| text, None);
    let transfer_clients = TransferClients::start(running.address);

    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let mut random = seed;

    for _ in 0..CUTS {
        transfer_clients.wait_for_transfers(random_below(&mut random, 15));
        let words = [
            "XA START",
            "balance - ",
            "balance + ",
            "INSERT",
            "XA END",
            "XA PREPARE",
            "XA COMMIT",
            "ONE PHASE",
        ];

        let word = words[random_below(&mut random, words.len() as u64) as usize];
        let relay = &relays[random_below(&mut random, relays.len() as u64) as usize];
        let triggered = relay.set_trigger(Trigger {
            word: word.into(),
            cuts: true,
        });

        triggered.recv_timeout(wait_timeout()).unwrap();
        thread::sleep(Duration::from_millis(random_below(&mut random, 100)));
        relay.restore();
    }

    transfer_clients.stop_and_verify(CUTS * 2);
}
