//! HTTP client for XXL-JOB executors.
//!
//! Source: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/openapi/ExecutorBiz.java

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use diwan_http::header::{HeaderName, HeaderValue};
use diwan_http::{Request, StatusCode};
use diwan_xxl::rpc;
use serde::Serialize;
use serde_json::{Value, json};

use super::http::{CallError, Client, Endpoint};
use super::xxl_admin::TOKEN;
use crate::state::{Block, Trigger};

/// XXL-JOB 3.5 rejects a request without the executor's application in this header.
const APP: HeaderName = HeaderName::from_static("xxl-job-appname");
/// The number of headers in the request for a run. Reserving them avoids two reallocations.
const HEADERS: usize = 10;
/// The cache of executors is emptied at this size.
const PEERS_MAX: usize = 10_000;
/// Maximum size of a response with a page of a run's log, which is larger than other responses.
const LOG_BYTES_MAX: usize = 4 << 20;
const ANSWER_BYTES_MAX: usize = 256 << 10;
/// Part of a Java executor's response to an unknown path. XXL-JOB 3.5 renamed `/run` to `/trigger`.
///
/// Source: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/server/EmbedServer.java
const NO_PATH: &str = "uri-mapping(";
/// Parts of the responses to `/log` for an unknown run: from Java (2.x, 3.x), Python, and Go
/// without a log handler.
const NO_LOG: [&str; 4] = ["logFile not", "No such logid", "LogHandler", "not found"];

/// Response from an executor.
pub(super) struct Reply {
    /// Result code. 200 means success.
    pub(super) code: i64,
    pub(super) message: String,
    pub(super) content: Value,
}

/// Client for executors. Cheap to clone.
#[derive(Clone)]
pub(super) struct Caller(Arc<Shared>);

struct Shared {
    token: String,
    wrong_answers: AtomicU64,
    client: Client,
    /// The executors by address.
    peers: Mutex<HashMap<String, Arc<Peer>>>,
}

/// The protocol of an executor. A registration does not reveal it, so it is learned from the
/// response to a request in the wrong protocol, which no executor acts on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    /// XXL-JOB 2.1.
    Hessian,
    /// XXL-JOB 2.2 to 3.4, and the executors for other languages.
    Run,
    /// XXL-JOB 3.5.
    Trigger,
}

struct Peer {
    endpoint: Result<Endpoint, String>,
    protocol: Mutex<Protocol>,
}

/// One executor of an application.
pub(super) struct Callee<'a> {
    caller: &'a Shared,
    app: &'a str,
    pub(super) address: &'a str,
    peer: Arc<Peer>,
}

/// Returns the W3C `traceparent` header for a run, so that all its work is in one trace.
pub fn traceparent(job: u64, run: u64) -> String {
    // `format!` writes the leading zeros one at a time, which is measurable for each run.
    let mut header = String::with_capacity(55);
    for (prefix, number) in [("00-", job), ("", run), ("-", run)] {
        let digit =
            |index: u32| char::from(b"0123456789abcdef"[(number >> (4 * index)) as usize & 15]);
        header.push_str(prefix);
        header.extend((0..16).rev().map(digit));
    }
    header + "-01"
}

/// Returns the ID of a run's trace.
pub(super) fn trace_id(job: u64, run: u64) -> String {
    format!("{job:016x}{run:016x}")
}

impl Caller {
    pub(super) fn new(token: &str, client: Client) -> Self {
        Self(Arc::new(Shared {
            token: token.to_owned(),
            wrong_answers: AtomicU64::new(0),
            client,
            peers: Mutex::default(),
        }))
    }

    /// Returns the executors' access token, or an empty string.
    pub(super) fn token(&self) -> &str {
        &self.0.token
    }

    pub(super) fn wrong_answers(&self) -> u64 {
        self.0.wrong_answers.load(Relaxed)
    }

    pub(super) fn distrusted(&self) -> u64 {
        self.0.client.distrusted.load(Relaxed)
    }

    /// Posts JSON to a URL that is not an executor, such as a webhook.
    pub(super) async fn post(&self, url: &str, body: &Value) -> Result<(), CallError> {
        let place = Endpoint::new(url).map_err(CallError::NotSent)?;
        let path = match &*place.path {
            "" => "/",
            path => path,
        };
        let (request, body) = (Request::post(path), body.to_string().into());
        let (status, _) = self
            .0
            .client
            .exchange(&place, request, body, LOG_BYTES_MAX)
            .await?;
        if status.is_success() {
            Ok(())
        } else {
            // The URL can contain a token, so it must not reach the log.
            Err(CallError::NoAnswer(format!("HTTP {status}")))
        }
    }

    pub(super) fn executor<'a>(&'a self, app: &'a str, address: &'a str) -> Callee<'a> {
        let mut peers = self.0.peers.lock().unwrap_or_else(PoisonError::into_inner);
        let peer = peers.get(address).cloned().unwrap_or_else(|| {
            if peers.len() >= PEERS_MAX {
                peers.clear();
            }
            let peer = Arc::new(Peer {
                endpoint: Endpoint::new(address),
                protocol: Mutex::new(Protocol::Run),
            });
            peers.insert(address.to_owned(), peer.clone());
            peer
        });
        Callee {
            caller: &self.0,
            app,
            address,
            peer,
        }
    }
}

impl Callee<'_> {
    /// Sends a request in the executor's protocol. `run` is the ID of the job and of the run that
    /// the request starts.
    async fn call(
        &self,
        method: &str,
        run: Option<(u64, u64)>,
        body: &impl Serialize,
    ) -> Result<Reply, CallError> {
        let known = || {
            self.peer
                .protocol
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let (mut protocol, mut changes) = (*known(), 0);
        loop {
            let (status, body) = self.exchange(protocol, method, run, body).await?;
            if run.is_some() && protocol != Protocol::Hessian && is_success(&body) {
                return Ok(Reply {
                    code: 200,
                    message: String::new(),
                    content: Value::Null,
                });
            }
            let json = serde_json::from_slice::<Value>(&body).ok();
            let hessian = json.is_none().then(|| rpc::read_response(&body)).flatten();
            let reply = hessian.as_ref().or(json.as_ref()).and_then(reply);
            let has_no_path = run.is_some()
                && reply
                    .as_ref()
                    .is_some_and(|it| it.code != 200 && it.message.contains(NO_PATH));
            let actual = match protocol {
                _ if hessian.is_some() => Protocol::Hessian,
                Protocol::Run if has_no_path => Protocol::Trigger,
                Protocol::Trigger if !has_no_path => Protocol::Trigger,
                _ => Protocol::Run,
            };
            if actual != protocol && changes < 2 {
                (protocol, changes) = (actual, changes + 1);
                *known() = actual;
                continue;
            }
            return reply.ok_or_else(|| {
                self.caller.wrong_answers.fetch_add(1, Relaxed);
                let why = format!(
                    "{}: HTTP {status} with a body that is not an executor response",
                    self.address
                );
                if status.is_client_error() {
                    CallError::NotSent(why)
                } else {
                    CallError::NoAnswer(why)
                }
            });
        }
    }

    async fn exchange(
        &self,
        protocol: Protocol,
        method: &str,
        run: Option<(u64, u64)>,
        body: &impl Serialize,
    ) -> Result<(StatusCode, bytes::Bytes), CallError> {
        let endpoint = self
            .peer
            .endpoint
            .as_ref()
            .map_err(|why| CallError::NotSent(why.clone()))?;
        let token = &*self.caller.token;
        let (path, body) = match protocol {
            Protocol::Hessian => (
                "",
                rpc::write_request(method, &json!(body), token, diwan_clock::unix_ms()),
            ),
            Protocol::Trigger if run.is_some() => ("trigger", to_json(body)),
            _ => (method, to_json(body)),
        };
        let mut request = Request::post([&endpoint.path, path].join("/"));
        if let Some(headers) = request.headers_mut() {
            headers.reserve(HEADERS);
        }
        request = request.header(const { HeaderName::from_static(TOKEN) }, token);
        if let Ok(app) = HeaderValue::from_str(self.app) {
            request = request.header(APP, app);
        }
        if let Some((job, run)) = run {
            // SOFATracer's HTTP plugins read only Zipkin's B3 headers.
            let parent = traceparent(job, run);
            request = request
                .header(
                    const { HeaderName::from_static("x-b3-traceid") },
                    &parent[3..35],
                )
                .header(
                    const { HeaderName::from_static("x-b3-spanid") },
                    &parent[36..52],
                )
                .header(
                    const { HeaderName::from_static("x-b3-sampled") },
                    const { HeaderValue::from_static("1") },
                )
                .header(const { HeaderName::from_static("traceparent") }, parent);
        }
        let bytes_max = if method == "log" {
            LOG_BYTES_MAX
        } else {
            ANSWER_BYTES_MAX
        };
        let response = self
            .caller
            .client
            .exchange(endpoint, request, body, bytes_max)
            .await;
        if let Err(CallError::NoAnswer(_)) = response {
            self.caller.wrong_answers.fetch_add(1, Relaxed);
        }
        response
    }

    /// Returns whether the executor responds to a heartbeat.
    pub(super) async fn is_alive(&self) -> bool {
        let reply = self.call("beat", None, &json!({})).await;
        reply.is_ok_and(|reply| reply.code == 200)
    }

    /// Returns whether the executor is running the job or has a run of it queued.
    pub(super) async fn is_busy(&self, job: i32) -> Result<bool, CallError> {
        Ok(self
            .call("idleBeat", None, &json!({ "jobId": job }))
            .await?
            .code
            != 200)
    }

    /// Requests that the executor kill its runs of a job.
    pub(super) async fn kill(&self, job: i32) -> Result<Reply, CallError> {
        self.call("kill", None, &json!({ "jobId": job })).await
    }

    /// Fetches a run's log, starting at line `from`. Lines are numbered from 1.
    pub(super) async fn log(&self, run: u64, due_ms: u64, from: u64) -> Result<Reply, CallError> {
        let body = json!({
            "logId": run,
            // Both spellings are in use.
            "logDateTim": due_ms,
            "logDateTime": due_ms,
            "fromLineNum": from,
        });
        self.call("log", None, &body).await
    }

    /// Returns whether the executor's log shows that it has started a run.
    pub(super) async fn has_begun(&self, run: u64, due_ms: u64) -> bool {
        let Ok(log) = self.log(run, due_ms, 1).await else {
            return false;
        };
        // The handler's own lines may contain the same words, so only the first line counts.
        let text = log.content["logContent"]
            .as_str()
            .unwrap_or_default()
            .trim_start();
        let text = text.lines().next().unwrap_or_default();
        let first = text.split("<br>").next().unwrap_or_default();
        log.code == 200 && !text.is_empty() && !NO_LOG.iter().any(|none| first.contains(none))
    }

    /// Sends a run to the executor. `block` replaces the job's block strategy.
    pub(super) async fn run(&self, trigger: &Trigger, block: Block) -> Result<Reply, CallError> {
        let Trigger { run, spec, .. } = trigger;
        let (kind, source) = match &spec.script {
            None => ("BEAN", ""),
            Some(script) => (&*script.kind, &*script.source),
        };
        let request = RunRequest {
            job_id: run.job,
            executor_handler: &spec.handler,
            executor_params: run.params.as_ref().unwrap_or(&spec.params),
            executor_block_strategy: block,
            executor_timeout: spec.timeout_ms.div_ceil(1_000),
            log_id: run.id,
            log_date_time: run.due_ms,
            glue_type: kind,
            glue_source: source,
            glue_updatetime: trigger.changed_ms,
            broadcast_index: run.shard,
            broadcast_total: run.shards,
        };
        self.call(
            "run",
            Some((run.job.unsigned_abs().into(), run.id)),
            &request,
        )
        .await
    }
}

/// Returns whether a response has the code 200. Unlike [`reply`], it allocates nothing.
fn is_success(body: &[u8]) -> bool {
    #[derive(serde::Deserialize)]
    struct Code {
        code: i64,
    }
    body.starts_with(b"{") && serde_json::from_slice(body).is_ok_and(|Code { code }| code == 200)
}

fn to_json(body: &impl Serialize) -> Vec<u8> {
    let mut json = Vec::with_capacity(512);
    // The requests consist of strings and numbers, which always serialise.
    let _ = serde_json::to_writer(&mut json, body);
    json
}

/// Body of the request that starts a run on an executor.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RunRequest<'a> {
    job_id: i32,
    executor_handler: &'a str,
    executor_params: &'a str,
    executor_block_strategy: Block,
    executor_timeout: u64,
    log_id: u64,
    log_date_time: u64,
    glue_type: &'a str,
    glue_source: &'a str,
    glue_updatetime: u64,
    broadcast_index: u32,
    broadcast_total: u32,
}

/// Parses an executor's response. The Go executor rejects a run with a body in the callback format.
fn reply(answer: &Value) -> Option<Reply> {
    let answer = match answer {
        Value::Array(answers) => answers.first()?,
        answer => answer,
    };
    let either = |names: [&str; 2]| {
        let values = names.map(|name| &answer[name]);
        values.into_iter().find(|value| !value.is_null())
    };
    Some(Reply {
        code: either(["code", "handleCode"])?.as_i64()?,
        message: either(["msg", "handleMsg"]).map_or_else(String::new, super::xxl_admin::text),
        content: either(["data", "content"]).cloned().unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn an_answer_may_have_several_forms() {
        let read = |text: &str| {
            let answer = reply(&serde_json::from_str(text).unwrap_or_default());
            answer.map(|answer| (answer.code, answer.message, answer.content))
        };
        let of = |code, message: &str, content| Some((code, message.to_owned(), content));
        assert_eq!(read(r#"{"code":200,"msg":null}"#), of(200, "", Value::Null));
        assert_eq!(read(r#"{"code":200,"content":7}"#), of(200, "", json!(7)));
        assert_eq!(
            read(r#"{"code":200,"content":null,"data":7}"#),
            of(200, "", json!(7))
        );
        let go = r#"[{"logId":1,"handleCode":500,"handleMsg":"busy"}]"#;
        assert_eq!(read(go), of(500, "busy", Value::Null));
        assert_eq!(read("[]"), None);
        assert_eq!(read(r#"{"status":404}"#), None);
    }

    #[tokio::test]
    async fn a_run_reaches_executors_of_all_versions() {
        for (path, paths) in [("/run", 1), ("/trigger", 2)] {
            let executor = listener().await;
            let address = format!("http://{}/", executor.local_addr().unwrap());
            let served = tokio::spawn(async move {
                let mut count = 0;
                loop {
                    let (mut stream, _) = executor.accept().await.unwrap();
                    let mut request = [0; 4_096];
                    let length = stream.read(&mut request).await.unwrap();
                    count += 1;
                    let is_known =
                        request[..length].starts_with(format!("POST {path} ").as_bytes());
                    let answer = if is_known {
                        r#"{"code":200}"#
                    } else {
                        r#"{"code":500,"msg":"invalid request, uri-mapping(/run) not found."}"#
                    };
                    let head = format!(
                        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n",
                        answer.len()
                    );
                    let answer = head + answer;
                    stream.write_all(answer.as_bytes()).await.unwrap();
                    if is_known {
                        return count;
                    }
                }
            });
            let run = serde_json::json!({
                "id": 7, "job": 1, "name": "x", "due_ms": 1, "shard": 0, "shards": 1, "attempt": 1,
                "send_at_ms": 1, "executor": null, "state": "DECIDED", "epoch": 1,
            });
            let trigger = Trigger {
                run: serde_json::from_value(run).unwrap(),
                spec: Arc::default(),
                changed_ms: 1,
                is_repeated: false,
            };
            let caller = Caller::new("", Client::new(None));
            let reply = caller
                .executor("a", &address)
                .run(&trigger, Block::default())
                .await
                .unwrap();
            assert_eq!((reply.code, served.await.unwrap()), (200, paths));
        }
    }

    #[tokio::test]
    async fn executors_that_hang_hold_up_no_other_one() {
        const HANGING: usize = 8;
        let address = |one: &TcpListener| format!("http://{}", one.local_addr().unwrap());
        let caller = Caller::new("", Client::new(None));
        let given_up = Arc::new(AtomicU64::new(0));
        for _ in 0..HANGING {
            let hangs = listener().await;
            let hanging = address(&hangs);
            tokio::spawn(async move {
                let mut silent = Vec::new();
                while let Ok(stream) = hangs.accept().await {
                    silent.push(stream);
                }
            });
            for _ in 0..400 {
                let (caller, hanging, given_up) =
                    (caller.clone(), hanging.clone(), given_up.clone());
                tokio::spawn(async move {
                    caller.executor("a", &hanging).is_alive().await;
                    given_up.fetch_add(1, Relaxed);
                });
            }
        }
        tokio::task::yield_now().await;
        let works = listener().await;
        let working = address(&works);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = works.accept().await {
                let _ = stream.read(&mut [0; 4_096]).await;
                let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{\"code\":200}";
                stream.write_all(answer).await.unwrap();
            }
        });
        for _ in 0..20 {
            assert!(caller.executor("a", &working).is_alive().await);
        }
        // With one queue for all executors, these calls would have waited for a full batch of
        // timeouts.
        let given_up = given_up.load(Relaxed);
        assert!(given_up < 512, "{given_up}");
    }

    async fn listener() -> TcpListener {
        TcpListener::bind("127.0.0.1:0").await.unwrap()
    }
}
