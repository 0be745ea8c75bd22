//! HTTP client for XXL-JOB executors.
//!
//! Source: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/openapi/ExecutorBiz.java

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use diwan_core_http::header::{HeaderName, HeaderValue};
use diwan_core_http::{Request, StatusCode};
use diwan_storage_service_host::State;
use diwan_wire_xxl::rpc;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};

use super::http::{CallError, Endpoint, HttpClient};
use super::tokens::AccessTokens;
use super::xxl_admin::TOKEN_HEADER;
use crate::state::{Block, ExecutorToken, RunDispatch, Scheduler};

/// XXL-JOB 3.5 rejects a request without the executor's application in this header.
const APP_HEADER: HeaderName = HeaderName::from_static("xxl-job-appname");
/// The number of headers in the request for a run. Reserving them avoids two reallocations.
const HEADER_CAPACITY: usize = 10;
/// The cache of executors is emptied at this size.
const PEERS_MAX: usize = 10_000;
/// Maximum size of a response with a page of a run's log, which is larger than other responses.
const LOG_BYTES_MAX: usize = 4 << 20;
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// Part of a Java executor's response to an unknown path. XXL-JOB 3.5 renamed `/run` to `/trigger`.
///
/// Source: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/server/EmbedServer.java
const UNKNOWN_PATH_MARKER: &str = "uri-mapping(";
/// Parts of the responses to `/log` for an unknown run: from Java (2.x, 3.x), Python, and Go
/// without a log handler.
const UNKNOWN_LOG_MARKERS: [&str; 4] = ["logFile not", "No such logid", "LogHandler", "not found"];
/// The messages with which executors reject a token before they read the request: Java up to 3.4
/// and Rust, Java 3.5, and Node.js. The Python and Go executors do not check the token.
///
/// Sources: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/server/EmbedServer.java,
/// npm's xxl-job 0.1.7:dist/index.mjs
const WRONG_TOKEN_MESSAGES: [&str; 3] = [
    "The access token is wrong.",
    "invalid request, accessToken or appname invalid.",
    "Access token incorrect.",
];

/// Response from an executor.
pub(super) struct ExecutorResponse {
    /// Result code. 200 means success.
    pub(super) code: i64,
    pub(super) message: String,
    pub(super) content: Value,
}

impl ExecutorResponse {
    /// Returns whether the executor has rejected the token, and thus has not executed the request.
    pub(super) fn is_token_rejection(&self) -> bool {
        self.code != 200 && WRONG_TOKEN_MESSAGES.contains(&self.message.as_str())
    }
}

/// Client for executors. Cheap to clone.
#[derive(Clone)]
pub(super) struct ExecutorClient(Arc<ClientState>);

struct ClientState {
    tokens: AccessTokens,
    /// The source of the applications' own tokens.
    state: State<Scheduler>,
    invalid_responses: AtomicU64,
    client: HttpClient,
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
    /// The position of the token to try first, in [`AccessTokens::candidates`]. It changes when the
    /// executor rejects that token during a rotation.
    token_index: AtomicUsize,
}

/// One executor of an application.
pub(super) struct ExecutorHandle<'a> {
    caller: &'a ClientState,
    /// The name under which the executor registers.
    appname: Cow<'a, str>,
    token: ExecutorToken,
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

impl ExecutorClient {
    pub(super) fn new(tokens: AccessTokens, state: State<Scheduler>, client: HttpClient) -> Self {
        Self(Arc::new(ClientState {
            tokens,
            state,
            invalid_responses: AtomicU64::new(0),
            client,
            peers: Mutex::default(),
        }))
    }

    pub(super) fn tokens(&self) -> &AccessTokens {
        &self.0.tokens
    }

    pub(super) fn invalid_responses(&self) -> u64 {
        self.0.invalid_responses.load(Relaxed)
    }

    pub(super) fn failed_handshakes(&self) -> u64 {
        self.0.client.failed_handshakes.load(Relaxed)
    }

    /// Posts JSON to a URL that is not an executor, such as a webhook.
    pub(super) async fn post(&self, url: &str, body: &Value) -> Result<(), CallError> {
        let endpoint = Endpoint::new(url).map_err(|error| CallError::NotSent(error.to_string()))?;
        let path = match &*endpoint.path {
            "" => "/",
            path => path,
        };

        let request = Request::post(path);
        let body = body.to_string().into();
        let (status, _) = self
            .0
            .client
            .exchange(&endpoint, request, body, LOG_BYTES_MAX)
            .await?;

        if status.is_success() {
            Ok(())
        } else {
            // The URL can contain a token, so it must not reach the log.
            Err(CallError::NoAnswer(format!("HTTP {status}")))
        }
    }

    /// Returns a handle for calls to an executor. The caller must not hold the state's lock.
    pub(super) fn executor<'a>(&'a self, app: &'a str, address: &'a str) -> ExecutorHandle<'a> {
        let (appname, token) = {
            let scheduler = self.0.state.lock();
            let appname = scheduler.groups().appname(app);
            let token = scheduler.executor_token(app, address);
            if appname == app {
                (Cow::Borrowed(app), token)
            } else {
                (Cow::Owned(appname.to_owned()), token)
            }
        };

        let mut peers = self.0.peers.lock();
        let peer = peers.get(address).cloned().unwrap_or_else(|| {
            if peers.len() >= PEERS_MAX {
                peers.clear();
            }
            let peer = Arc::new(Peer {
                endpoint: Endpoint::new(address).map_err(|error| error.to_string()),
                protocol: Mutex::new(Protocol::Run),
                token_index: AtomicUsize::new(0),
            });
            peers.insert(address.to_owned(), peer.clone());
            peer
        });

        ExecutorHandle {
            caller: &self.0,
            appname,
            token,
            address,
            peer,
        }
    }
}

impl ExecutorHandle<'_> {
    /// Sends a request with the executor's token. `run` is the ID of the job and of the run that
    /// the request starts.
    async fn call(
        &self,
        method: &str,
        run: Option<(u64, u64)>,
        body: &impl Serialize,
    ) -> Result<ExecutorResponse, CallError> {
        let tokens = self.caller.tokens.candidates(&self.token);
        let token_count = tokens.iter().flatten().count();
        let mut index = self.peer.token_index.load(Relaxed) % token_count;
        let mut attempts_left = token_count;

        loop {
            let token = tokens[index].unwrap_or_default();
            let response = self.call_with_token(token, method, run, body).await?;
            attempts_left -= 1;

            // After any other failure, the executor may have started the run.
            if attempts_left == 0 || !response.is_token_rejection() {
                return Ok(response);
            }

            index = (index + 1) % token_count;
            self.peer.token_index.store(index, Relaxed);
        }
    }

    /// Sends a request in the executor's protocol.
    async fn call_with_token(
        &self,
        token: &str,
        method: &str,
        run: Option<(u64, u64)>,
        body: &impl Serialize,
    ) -> Result<ExecutorResponse, CallError> {
        let peer_protocol = || self.peer.protocol.lock();

        let mut protocol = *peer_protocol();
        let mut protocol_changes = 0;
        loop {
            let (status, body) = self.exchange(protocol, token, method, run, body).await?;
            // No executor uses these statuses, so the body says nothing about its protocol.
            if matches!(status.as_u16(), 502..=504) {
                return Err(self.invalid_response(status));
            }

            // The common case, an accepted run, needs no JSON parsing.
            if run.is_some() && protocol != Protocol::Hessian && is_success(&body) {
                return Ok(ExecutorResponse {
                    code: 200,
                    message: String::new(),
                    content: Value::Null,
                });
            }

            // A body that is not JSON may be a Hessian response.
            let json = serde_json::from_slice::<Value>(&body).ok();
            let hessian = json.is_none().then(|| rpc::read_response(&body)).flatten();
            let reply = hessian
                .as_ref()
                .or(json.as_ref())
                .and_then(parse_executor_response);
            let is_path_unknown = run.is_some()
                && reply.as_ref().is_some_and(|response| {
                    response.code != 200 && response.message.contains(UNKNOWN_PATH_MARKER)
                });

            // The response reveals the executor's protocol. The request is repeated if it used
            // another one.
            let detected_protocol = match protocol {
                _ if hessian.is_some() => Protocol::Hessian,
                Protocol::Run if is_path_unknown => Protocol::Trigger,
                Protocol::Trigger if !is_path_unknown => Protocol::Trigger,
                _ => Protocol::Run,
            };
            // There are three protocols, so two changes can try them all.
            if detected_protocol != protocol && protocol_changes < 2 {
                protocol = detected_protocol;
                protocol_changes += 1;
                *peer_protocol() = detected_protocol;
                continue;
            }

            return reply.ok_or_else(|| self.invalid_response(status));
        }
    }

    /// Counts a response that does not come from an executor, and returns the error for it.
    fn invalid_response(&self, status: StatusCode) -> CallError {
        self.caller.invalid_responses.fetch_add(1, Relaxed);
        let message = format!(
            "{}: HTTP {status} with a body that is not an executor response",
            self.address
        );

        // After a 4xx status the request was not executed. After any other, it may have been.
        if status.is_client_error() {
            CallError::NotSent(message)
        } else if status.is_server_error() {
            CallError::Gateway(message)
        } else {
            CallError::NoAnswer(message)
        }
    }

    /// Sends one HTTP request in `protocol`, and returns the status and body of the response. A
    /// request that starts a run also carries trace headers.
    async fn exchange(
        &self,
        protocol: Protocol,
        token: &str,
        method: &str,
        run: Option<(u64, u64)>,
        body: &impl Serialize,
    ) -> Result<(StatusCode, bytes::Bytes), CallError> {
        let endpoint = self
            .peer
            .endpoint
            .as_ref()
            .map_err(|message| CallError::NotSent(message.clone()))?;

        let (path, body) = match protocol {
            Protocol::Hessian => (
                "",
                rpc::write_request(method, &json!(body), token, diwan_core_clock::unix_ms()),
            ),
            Protocol::Trigger if run.is_some() => ("trigger", to_json(body)),
            _ => (method, to_json(body)),
        };

        let mut request = Request::post([&endpoint.path, path].join("/"));
        if let Some(headers) = request.headers_mut() {
            headers.reserve(HEADER_CAPACITY);
        }
        request = request.header(const { HeaderName::from_static(TOKEN_HEADER) }, token);
        if let Ok(app) = HeaderValue::from_str(&self.appname) {
            request = request.header(APP_HEADER, app);
        }

        if let Some((job, run)) = run {
            // SOFATracer's HTTP plugins read only Zipkin's B3 headers. Their IDs are the fields of
            // `traceparent`, which has the form `00-<32 digits>-<16 digits>-01`.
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
            RESPONSE_BYTES_MAX
        };
        let response = self
            .caller
            .client
            .exchange(endpoint, request, body, bytes_max)
            .await;

        if let Err(CallError::NoAnswer(_)) = response {
            self.caller.invalid_responses.fetch_add(1, Relaxed);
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
        let reply = self
            .call("idleBeat", None, &json!({ "jobId": job }))
            .await?;
        if reply.is_token_rejection() {
            return Err(CallError::NotSent(reply.message));
        }
        Ok(reply.code != 200)
    }

    /// Requests that the executor kill its runs of a job.
    pub(super) async fn kill(&self, job: i32) -> Result<ExecutorResponse, CallError> {
        self.call("kill", None, &json!({ "jobId": job })).await
    }

    /// Fetches a run's log, starting at line `from`. Lines are numbered from 1.
    pub(super) async fn fetch_log(
        &self,
        run: u64,
        due_ms: u64,
        from: u64,
    ) -> Result<ExecutorResponse, CallError> {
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
    pub(super) async fn has_started_run(&self, run: u64, due_ms: u64) -> bool {
        let Ok(log) = self.fetch_log(run, due_ms, 1).await else {
            return false;
        };
        // The handler's own lines may contain the same words, so only the first line counts.
        let text = log.content["logContent"]
            .as_str()
            .unwrap_or_default()
            .trim_start();
        let text = text.lines().next().unwrap_or_default();
        let first = text.split("<br>").next().unwrap_or_default();
        log.code == 200
            && !text.is_empty()
            && !UNKNOWN_LOG_MARKERS
                .iter()
                .any(|marker| first.contains(marker))
    }

    /// Sends a run to the executor. `block` replaces the job's block strategy.
    pub(super) async fn send_run(
        &self,
        trigger: &RunDispatch,
        block: Block,
    ) -> Result<ExecutorResponse, CallError> {
        let RunDispatch { run, spec, .. } = trigger;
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

/// Returns whether a response has the code 200. Unlike [`parse_executor_response`], it allocates
/// nothing.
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
fn parse_executor_response(response: &Value) -> Option<ExecutorResponse> {
    let response = match response {
        Value::Array(responses) => responses.first()?,
        response => response,
    };

    let first_present = |names: [&str; 2]| {
        let values = names.map(|name| &response[name]);
        values.into_iter().find(|value| !value.is_null())
    };

    Some(ExecutorResponse {
        code: first_present(["code", "handleCode"])?.as_i64()?,
        message: first_present(["msg", "handleMsg"])
            .map_or_else(String::new, super::xxl_admin::result_to_string),
        content: first_present(["data", "content"])
            .cloned()
            .unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn responses_of_java_and_go_executors_are_parsed() {
        let read = |text: &str| {
            let response = parse_executor_response(&serde_json::from_str(text).unwrap_or_default());
            response.map(|response| (response.code, response.message, response.content))
        };

        let expected = |code, message: &str, content| Some((code, message.to_owned(), content));
        assert_eq!(
            read(r#"{"code":200,"msg":null}"#),
            expected(200, "", Value::Null)
        );
        assert_eq!(
            read(r#"{"code":200,"content":7}"#),
            expected(200, "", json!(7))
        );
        assert_eq!(
            read(r#"{"code":200,"content":null,"data":7}"#),
            expected(200, "", json!(7))
        );
        let go = r#"[{"logId":1,"handleCode":500,"handleMsg":"busy"}]"#;
        assert_eq!(read(go), expected(500, "busy", Value::Null));
        assert_eq!(read("[]"), None);
        assert_eq!(read(r#"{"status":404}"#), None);
    }

    #[tokio::test]
    async fn a_run_reaches_executors_of_all_versions() {
        // The client tries `/run` first. XXL-JOB 3.5 has only `/trigger`, so it needs a second
        // request.
        for (path, expected_requests) in [("/run", 1), ("/trigger", 2)] {
            let executor = bind_listener().await;
            let address = format!("http://{}/", executor.local_addr().unwrap());

            // The mock executor knows one path, and returns the number of requests that it
            // received.
            let request_count_task = tokio::spawn(async move {
                let mut request_count = 0;
                loop {
                    let (mut stream, _) = executor.accept().await.unwrap();
                    let mut request = [0; 4_096];
                    let length = stream.read(&mut request).await.unwrap();
                    request_count += 1;
                    let is_known =
                        request[..length].starts_with(format!("POST {path} ").as_bytes());
                    let response = if is_known {
                        r#"{"code":200}"#
                    } else {
                        r#"{"code":500,"msg":"invalid request, uri-mapping(/run) not found."}"#
                    };
                    let head = format!(
                        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n",
                        response.len()
                    );
                    let response = head + response;
                    stream.write_all(response.as_bytes()).await.unwrap();
                    if is_known {
                        return request_count;
                    }
                }
            });

            let run = serde_json::json!({
                "id": 7, "job": 1, "name": "x", "due_ms": 1, "shard": 0, "shards": 1, "attempt": 1,
                "send_at_ms": 1, "executor": null, "state": "DECIDED", "epoch": 1,
            });
            let trigger = RunDispatch {
                run: serde_json::from_value(run).unwrap(),
                spec: Arc::default(),
                changed_ms: 1,
                is_repeated: false,
            };

            let caller = new_client(AccessTokens::default());
            let reply = caller
                .executor("a", &address)
                .send_run(&trigger, Block::default())
                .await
                .unwrap();
            assert_eq!(
                (reply.code, request_count_task.await.unwrap()),
                (200, expected_requests)
            );
        }
    }

    #[tokio::test]
    async fn hanging_executors_do_not_block_calls_to_other_executors() {
        const HANGING: usize = 8;
        let address = |listener: &TcpListener| format!("http://{}", listener.local_addr().unwrap());
        let caller = new_client(AccessTokens::default());
        let timed_out = Arc::new(AtomicU64::new(0));

        // Each hanging executor accepts connections but never responds, and gets 400 calls.
        for _ in 0..HANGING {
            let hanging_listener = bind_listener().await;
            let hanging = address(&hanging_listener);
            tokio::spawn(async move {
                let mut streams = Vec::new();
                while let Ok(stream) = hanging_listener.accept().await {
                    streams.push(stream);
                }
            });

            for _ in 0..400 {
                let caller = caller.clone();
                let hanging = hanging.clone();
                let timed_out = timed_out.clone();
                tokio::spawn(async move {
                    caller.executor("a", &hanging).is_alive().await;
                    timed_out.fetch_add(1, Relaxed);
                });
            }
        }

        // A working executor must respond while those calls are pending.
        tokio::task::yield_now().await;
        let working_listener = bind_listener().await;
        let working = address(&working_listener);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = working_listener.accept().await {
                let _ = stream.read(&mut [0; 4_096]).await;
                let response = b"HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{\"code\":200}";
                stream.write_all(response).await.unwrap();
            }
        });

        for _ in 0..20 {
            assert!(caller.executor("a", &working).is_alive().await);
        }

        // With one queue for all executors, these calls would have waited for a full batch of
        // timeouts.
        let timed_out = timed_out.load(Relaxed);
        assert!(timed_out < 512, "{timed_out}");
    }

    /// Starts an executor that rejects a request with `rejection` unless it has the token in
    /// `expected`. Returns its address and the tokens that it has received.
    async fn start_checking_executor(
        expected: Arc<Mutex<&'static str>>,
        rejection: &'static str,
    ) -> (String, Arc<Mutex<Vec<String>>>) {
        let received = Arc::new(Mutex::new(Vec::new()));
        let tokens = received.clone();
        let respond = move |headers: axum::http::HeaderMap| {
            let token = headers[TOKEN_HEADER].to_str().unwrap();
            tokens.lock().push(token.to_owned());

            std::future::ready(axum::Json(if token == *expected.lock() {
                json!({ "code": 200 })
            } else {
                json!({ "code": 500, "msg": rejection })
            }))
        };

        let listener = bind_listener().await;
        let address = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(diwan_core_http::server::serve_with_pool(
            &diwan_core_net::admission::CLIENT_CONNECTIONS,
            listener,
            axum::Router::new().fallback(respond),
        ));
        (address, received)
    }

    #[tokio::test]
    async fn during_a_rotation_each_executor_gets_the_token_that_it_accepts() {
        for rejection in WRONG_TOKEN_MESSAGES {
            let expected = Arc::new(Mutex::new(""));
            let (address, received) = start_checking_executor(expected.clone(), rejection).await;
            let client = new_client(AccessTokens::new("old", "new"));

            // The executor is restarted with the token of each row.
            for (executor_token, expected_tokens, expected_code) in [
                ("old", &["old"][..], 200),
                ("new", &["old", "new"], 200),
                ("new", &["new"], 200),
                ("old", &["new", "old"], 200),
                ("neither", &["old", "new"], 500),
            ] {
                *expected.lock() = executor_token;
                let executor = client.executor("a", &address);
                let response = executor.call("run", Some((1, 7)), &()).await.unwrap();

                assert_eq!(response.code, expected_code);
                assert_eq!(std::mem::take(&mut *received.lock()), expected_tokens);
            }
        }
    }

    #[tokio::test]
    async fn a_run_is_repeated_only_for_a_rejected_token_during_a_rotation() {
        for (accepted_token, rejection) in [
            ("new", "handler failed: The access token is wrong."),
            ("", "The access token is wrong."),
        ] {
            let expected = Arc::new(Mutex::new("new"));
            let (address, received) = start_checking_executor(expected, rejection).await;
            let tokens = AccessTokens::new("old", accepted_token);
            let client = new_client(tokens);

            let executor = client.executor("a", &address);
            let response = executor.call("run", Some((1, 7)), &()).await.unwrap();

            assert_eq!(response.message, rejection);
            assert_eq!(*received.lock(), ["old"]);
        }
    }

    fn new_client(tokens: AccessTokens) -> ExecutorClient {
        let (state, _) = State::new(Scheduler::default(), None);
        ExecutorClient::new(tokens, state, HttpClient::new(None))
    }

    async fn bind_listener() -> TcpListener {
        TcpListener::bind("127.0.0.1:0").await.unwrap()
    }
}
