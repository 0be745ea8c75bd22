//! A no-op XXL-JOB executor. It accepts and records every run, and reports the results in batches.

use std::io::{self, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::http::{self, Connection};

/// Interval between result callbacks.
const BATCH: Duration = Duration::from_millis(10);
/// Interval between registrations. It is shorter than XXL-JOB's 30 s, so that a restarted node
/// finds the executor sooner.
const BEAT: Duration = Duration::from_secs(5);

/// A run that the executor received.
#[derive(Clone, Copy, Debug)]
pub struct Run {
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
struct Runs {
    new: Vec<Run>,
    results: Vec<u64>,
}

/// Addresses and access token of the scheduler nodes.
pub struct Admins {
    /// Address of each node's port for executors, as `HOST:PORT`.
    pub addresses: Vec<String>,
    /// Value of the nodes' `job.access_token` setting.
    pub token: String,
}

/// A running executor. Its threads run until the process exits.
pub struct Executor(Arc<Mutex<Runs>>);

impl Executor {
    /// Listens on the loopback interface and registers as an executor of `app`.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound or a thread cannot be started.
    pub fn start(app: &str, admins: Arc<Admins>) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let runs = Arc::<Mutex<Runs>>::default();
        let serving = runs.clone();
        thread::Builder::new().spawn(move || {
            for stream in listener.incoming().flatten() {
                let runs = serving.clone();
                thread::spawn(move || serve(&stream, &runs));
            }
        })?;
        let beat = format!(
            "{{\"registryGroup\":\"EXECUTOR\",\"registryKey\":\"{app}\",\"registryValue\":\"http://{address}/\"}}"
        );
        let registering = admins.clone();
        thread::Builder::new().spawn(move || {
            let mut client = Client::new(registering);
            loop {
                client.post("registry", &beat);
                thread::sleep(BEAT);
            }
        })?;
        let reporting = runs.clone();
        thread::Builder::new().spawn(move || {
            let mut client = Client::new(admins);
            loop {
                thread::sleep(BATCH);
                let results = std::mem::take(&mut lock(&reporting).results);
                let result = |id: &u64| {
                    format!(
                        "{{\"logId\":{id},\"logDateTim\":1,\"handleCode\":200,\"handleMsg\":\"\"}}"
                    )
                };
                // A node accepts at most 1,000 results per request.
                for batch in results.chunks(1_000) {
                    let body: Vec<String> = batch.iter().map(result).collect();
                    client.post("callback", &format!("[{}]", body.join(",")));
                }
            }
        })?;
        Ok(Self(runs))
    }

    /// Returns the runs received since the previous call.
    #[must_use]
    pub fn take(&self) -> Vec<Run> {
        std::mem::take(&mut lock(&self.0).new)
    }
}

fn lock(runs: &Mutex<Runs>) -> MutexGuard<'_, Runs> {
    runs.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve(stream: &TcpStream, runs: &Mutex<Runs>) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let mut reader = BufReader::new(stream);
    loop {
        let (head, body) = http::read(&mut reader).ok()?;
        if head.starts_with("POST /run ") {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
            let due_ms = number(&body, "\"logDateTime\":")?;
            let run = Run {
                job: number(&body, "\"jobId\":")?,
                id: number(&body, "\"logId\":")?,
                due_ms,
                late_us: (now.as_micros() as u64).saturating_sub(due_ms * 1_000),
            };
            let mut runs = lock(runs);
            runs.new.push(run);
            runs.results.push(run.id);
        }
        // Every request succeeds. For `idleBeat`, success means that no run is in progress.
        (&*stream)
            .write_all(b"HTTP/1.1 200 OK\r\nConnection: keep-alive\r\nContent-Type: application/json\r\nContent-Length: 23\r\n\r\n{\"code\":200,\"msg\":null}")
            .ok()?;
    }
}

fn number(json: &str, key: &str) -> Option<u64> {
    let rest = &json[json.find(key)? + key.len()..];
    let end = rest.find(|it: char| !it.is_ascii_digit())?;
    rest[..end].parse().ok()
}

/// An HTTP client that retries each request on the next node until one accepts it.
struct Client {
    admins: Arc<Admins>,
    at: usize,
    connection: Option<Connection>,
}

impl Client {
    fn new(admins: Arc<Admins>) -> Self {
        Self {
            admins,
            at: 0,
            connection: None,
        }
    }

    fn post(&mut self, what: &str, body: &str) {
        while self.attempt(what, body).is_none() {
            self.connection = None;
            self.at += 1;
            thread::sleep(BATCH);
        }
    }

    fn attempt(&mut self, what: &str, body: &str) -> Option<()> {
        let Admins { addresses, token } = &*self.admins;
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(&addresses[self.at % addresses.len()]).ok()?,
        };
        let path = format!("POST /xxl-job-admin/api/{what}");
        let answer = connection.ask(&path, token, body).ok()?;
        self.connection = Some(connection);
        (number(&answer, "\"code\":") == Some(200)).then_some(())
    }
}
