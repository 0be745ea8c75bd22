//! A small executor that implements XXL-JOB's protocol, for the tests of scheduled jobs.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use diwan_testkit::{eventually_value, raw_http_request};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::job::{SchedulerNode, TOKEN};

/// Sends an executor's request to the node, and returns the `code` field of the response.
pub fn call_executor_api(admin: &str, route: &str, token: &str, body: &Value) -> Option<i64> {
    let headers = format!("Host: {admin}\r\nXXL-JOB-ACCESS-TOKEN: {token}\r\n");
    let request = format!("POST /xxl-job-admin/api/{route}");
    let (status, body) = raw_http_request(admin, &request, &headers, &body.to_string())?;
    let response: Value = serde_json::from_str(&body).ok()?;
    response["code"].as_i64().filter(|_| status == 200)
}

/// Registers an executor, retrying until the node accepts it.
pub fn register_executor(admin: &str, app: &str, address: &str) {
    let registration =
        json!({ "registryGroup": "EXECUTOR", "registryKey": app, "registryValue": address });
    eventually_value(
        || call_executor_api(admin, "registry", TOKEN, &registration),
        |code| *code == Some(200),
    );
}

/// Reads an HTTP request and returns its head and its body.
pub fn read_request(stream: &TcpStream) -> Option<(String, Value)> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    let mut length = 0;

    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        if line.trim().is_empty() {
            break;
        }
        head += &line;
    }

    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    Some((head, serde_json::from_slice(&body).unwrap_or_default()))
}

/// The due time, the parameters and the number of deliveries of each run, by run ID.
pub type ReceivedRuns = BTreeMap<u64, (u64, String, u32)>;

/// An executor of the application `bank`.
///
/// The handler `fail` fails, and `mute` never reports a result. The handler `busy` rejects the
/// first attempt, as the Go executor does while a job is running. The handler `hang` does not
/// respond to the first attempt. All other handlers succeed. A run with the parameter `refuse` is
/// rejected, and one with the parameter `no-log` has an empty log.
#[derive(Clone)]
pub struct Executor {
    pub address: String,
    pub runs: Arc<Mutex<ReceivedRuns>>,
    /// Due times of the runs, in order of arrival.
    pub order: Arc<Mutex<Vec<u64>>>,
    /// The `traceparent` header of each run.
    pub parents: Arc<Mutex<Vec<String>>>,
    /// The block strategy of each delivery.
    pub strategies: Arc<Mutex<Vec<Value>>>,
}

impl Executor {
    pub fn start(admins: &[&SchedulerNode]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let executor = Self {
            address: format!("http://{}/", listener.local_addr().unwrap()),
            runs: Arc::default(),
            order: Arc::default(),
            parents: Arc::default(),
            strategies: Arc::default(),
        };

        let admins: Vec<String> = admins.iter().map(|server| server.admin.clone()).collect();
        register_executor(&admins[0], "bank", &executor.address);
        let serving = executor.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let executor = serving.clone();
                let admins = admins.clone();
                std::thread::spawn(move || executor.handle_request(stream.unwrap(), &admins));
            }
        });
        executor
    }

    /// Responds to one request of the scheduler. After accepting a run, it reports the result to
    /// the first of `admins` that accepts it.
    fn handle_request(&self, mut stream: TcpStream, admins: &[String]) -> Option<()> {
        let (head, body) = read_request(&stream)?;
        assert!(head.contains(TOKEN), "{head}");
        let is_run = head.starts_with("POST /run ");
        let run = body["logId"].as_u64();
        let is_rejected = match run {
            Some(run) if is_run => {
                let deliveries = self.record_run(run, &head, &body);
                if body["executorHandler"] == "hang" && deliveries == 1 {
                    // Keep the connection open until the node closes it.
                    stream.read_to_end(&mut Vec::new()).ok()?;
                    return None;
                }

                (body["executorHandler"] == "busy" && deliveries == 1)
                    || body["executorParams"] == "refuse"
            }
            _ => false,
        };

        // The content responds to a request for the run's log.
        let received = run.and_then(|run| self.runs.lock().get(&run).cloned());
        let has_log = received.is_some_and(|(_, params, _)| params != "no-log");
        let text = if has_log { "begun" } else { "" };
        let content =
            json!({ "fromLineNum": 1, "toLineNum": 1, "logContent": text, "isEnd": true });

        let response = if is_rejected {
            json!([{ "logId": run, "handleCode": 500, "handleMsg": "There are tasks running" }])
        } else if head.starts_with("POST /idleBeat ") {
            json!({ "code": 500, "msg": "busy" })
        } else {
            json!({ "code": 200, "content": content })
        };
        let response = response.to_string();
        let length = response.len();
        write!(
            stream,
            "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{response}"
        )
        .ok()?;

        if is_run && !is_rejected && body["executorHandler"] != "mute" {
            let code = if body["executorHandler"] == "fail" {
                500
            } else {
                200
            };
            let result = json!([{ "logId": run, "logDateTim": 1, "handleCode": code, "handleMsg": "as told" }]);
            let reports_result =
                |admin: &String| call_executor_api(admin, "callback", TOKEN, &result) == Some(200);
            while !admins.iter().any(reports_result) {
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        Some(())
    }

    /// Checks and records a delivery of `run`. Returns how many times the run has been delivered.
    fn record_run(&self, run: u64, head: &str, body: &Value) -> u32 {
        let due = body["logDateTime"].as_u64().unwrap();
        let params = body["executorParams"].as_str().unwrap().to_owned();
        // Delay the runs by different times, so that concurrent runs are recorded out of order.
        std::thread::sleep(Duration::from_millis(run % 4 * 2));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        assert!(now.as_millis() >= u128::from(due), "it is early");

        let mut runs = self.runs.lock();
        let parent = head
            .lines()
            .find_map(|line| line.strip_prefix("traceparent: "));
        let parent = parent.unwrap_or_default().trim().to_owned();
        // The node also sends B3 headers, for executors that support only Zipkin.
        let mut ids = parent.split('-').skip(1);
        for name in ["x-b3-traceid", "x-b3-spanid"] {
            let header = format!("{name}: {}", ids.next().unwrap());
            assert!(head.lines().any(|line| line == header), "{head}");
        }

        self.parents.lock().push(parent);
        let strategy = body["executorBlockStrategy"].clone();
        self.strategies.lock().push(strategy);

        let deliveries = &mut runs.entry(run).or_insert((due, params, 0)).2;
        *deliveries += 1;
        if *deliveries == 1 {
            self.order.lock().push(due);
        }
        *deliveries
    }
}

/// Serves requests with `respond`, which gets the head and the body, and returns the status and the
/// body of the response. Returns the URL.
pub fn serve_requests(
    mut respond: impl FnMut(&str, &Value) -> (u16, String) + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}/", listener.local_addr().unwrap());

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            if let Some((head, body)) = read_request(&stream) {
                let (status, body) = respond(&head, &body);
                let length = body.len();
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{body}"
                );
            }
        }
    });
    address
}
