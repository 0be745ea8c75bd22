//! A no-op XXL-JOB executor. It accepts and records every run, and reports the results in batches.

use std::io::{self, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::{Mutex, MutexGuard};

use crate::http::{self, Connection};

/// Interval between result callbacks.
const CALLBACK_INTERVAL: Duration = Duration::from_millis(10);
/// Interval between registrations. It is shorter than XXL-JOB's 30 s, so that a restarted node
/// finds the executor sooner.
const REGISTRATION_INTERVAL: Duration = Duration::from_secs(5);

/// A run that the executor received.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedRun {
    /// Job ID.
    pub job: u64,
    /// Run ID (XXL-JOB's `logId`).
    pub id: u64,
    /// Due time (XXL-JOB's `logDateTime`), in milliseconds since the Unix epoch.
    pub due_ms: u64,
    /// Delay between the due time and the arrival of the run, in microseconds.
    pub late_us: u64,
}

#[derive(Default)]
struct RunLog {
    received: Vec<ReceivedRun>,
    unreported_ids: Vec<u64>,
}

/// Addresses and access token of the scheduler nodes.
pub struct SchedulerNodes {
    /// Address of each node's port for executors, as `HOST:PORT`.
    pub addresses: Vec<String>,
    /// Value of the nodes' `job.access_token` setting.
    pub token: String,
}

/// A running executor. Its threads run until the process exits.
pub struct Executor(Arc<Mutex<RunLog>>);

impl Executor {
    /// Listens on the loopback interface and registers as an executor of `app`.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound or a thread cannot be started.
    pub fn start(app: &str, admins: Arc<SchedulerNodes>) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let runs = Arc::<Mutex<RunLog>>::default();

        // Accept the scheduler's requests to run jobs.
        let server_runs = runs.clone();
        thread::Builder::new().spawn(move || {
            for stream in listener.incoming().flatten() {
                let runs = server_runs.clone();
                thread::spawn(move || serve_connection(&stream, &runs));
            }
        })?;

        // Renew the registration periodically, as an XXL-JOB executor does.
        let registration = format!(
            "{{\"registryGroup\":\"EXECUTOR\",\"registryKey\":\"{app}\",\"registryValue\":\"http://{address}/\"}}"
        );
        let registration_nodes = admins.clone();
        thread::Builder::new().spawn(move || {
            let mut client = SchedulerClient::new(registration_nodes);
            loop {
                client.post("registry", &registration);
                thread::sleep(REGISTRATION_INTERVAL);
            }
        })?;

        // Report every received run as successful.
        let reporter_runs = runs.clone();
        thread::Builder::new().spawn(move || {
            let mut client = SchedulerClient::new(admins);
            loop {
                thread::sleep(CALLBACK_INTERVAL);
                let unreported_ids =
                    std::mem::take(&mut lock_ignoring_poison(&reporter_runs).unreported_ids);
                let result = |id: &u64| {
                    format!(
                        "{{\"logId\":{id},\"logDateTim\":1,\"handleCode\":200,\"handleMsg\":\"\"}}"
                    )
                };
                // A node accepts at most 1,000 results per request.
                for batch in unreported_ids.chunks(1_000) {
                    let body: Vec<String> = batch.iter().map(result).collect();
                    client.post("callback", &format!("[{}]", body.join(",")));
                }
            }
        })?;

        Ok(Self(runs))
    }

    /// Returns the runs received since the previous call.
    #[must_use]
    pub fn take_runs(&self) -> Vec<ReceivedRun> {
        std::mem::take(&mut lock_ignoring_poison(&self.0).received)
    }
}

fn lock_ignoring_poison(runs: &Mutex<RunLog>) -> MutexGuard<'_, RunLog> {
    runs.lock()
}

fn serve_connection(stream: &TcpStream, runs: &Mutex<RunLog>) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let mut reader = BufReader::new(stream);
    loop {
        let (head, body) = http::read_message(&mut reader).ok()?;
        if head.starts_with("POST /run ") {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
            let due_ms = json_number_after(&body, "\"logDateTime\":")?;
            let run = ReceivedRun {
                job: json_number_after(&body, "\"jobId\":")?,
                id: json_number_after(&body, "\"logId\":")?,
                due_ms,
                late_us: (now.as_micros() as u64).saturating_sub(due_ms * 1_000),
            };

            let mut runs = lock_ignoring_poison(runs);
            runs.received.push(run);
            runs.unreported_ids.push(run.id);
        }

        // Every request succeeds. For `idleBeat`, success means that no run is in progress.
        (&*stream)
            .write_all(b"HTTP/1.1 200 OK\r\nConnection: keep-alive\r\nContent-Type: application/json\r\nContent-Length: 23\r\n\r\n{\"code\":200,\"msg\":null}")
            .ok()?;
    }
}

fn json_number_after(json: &str, key: &str) -> Option<u64> {
    let rest = &json[json.find(key)? + key.len()..];
    let end = rest.find(|character: char| !character.is_ascii_digit())?;
    rest[..end].parse().ok()
}

/// An HTTP client that retries each request on the next node until one accepts it.
struct SchedulerClient {
    admins: Arc<SchedulerNodes>,
    node_index: usize,
    connection: Option<Connection>,
}

impl SchedulerClient {
    fn new(admins: Arc<SchedulerNodes>) -> Self {
        Self {
            admins,
            node_index: 0,
            connection: None,
        }
    }

    fn post(&mut self, endpoint: &str, body: &str) {
        while self.try_post(endpoint, body).is_none() {
            self.connection = None;
            self.node_index += 1;
            thread::sleep(CALLBACK_INTERVAL);
        }
    }

    fn try_post(&mut self, endpoint: &str, body: &str) -> Option<()> {
        let SchedulerNodes { addresses, token } = &*self.admins;
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(&addresses[self.node_index % addresses.len()]).ok()?,
        };
        let path = format!("POST /xxl-job-admin/api/{endpoint}");
        let response = connection.send_json(&path, token, body).ok()?;
        self.connection = Some(connection);
        (json_number_after(&response, "\"code\":") == Some(200)).then_some(())
    }
}
