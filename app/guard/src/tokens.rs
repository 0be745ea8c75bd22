//! Client for cluster flow rules.
//!
//! A background thread fetches tokens in batches from a Diwan or Sentinel token server. A call
//! never blocks on the network. It checks again shortly afterwards, and falls back to the local
//! rule if the server does not respond in time.

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use diwan_core_call::now_ns;
use diwan_wire_sentinel::{Reply, Status, read_reply, write_flow, write_ping};
use parking_lot::{Condvar, Mutex};

const NS_PER_MS: u64 = 1_000_000;
/// Timeout of a token request, and lifetime of the granted tokens
/// (`alibaba/Sentinel:sentinel-cluster/sentinel-cluster-client-default/.../ClusterClientConfigManager.java`,
/// default 20 ms).
const TIMEOUT: Duration = Duration::from_millis(20);
const TIMEOUT_NS: u64 = TIMEOUT.as_nanos() as u64;
/// Polling interval of a call that is waiting for tokens.
const POLL_INTERVAL_NS: u64 = NS_PER_MS / 2;
/// Time for which calls are blocked locally after the server denies a token.
const DENIAL_NS: u64 = 5 * NS_PER_MS;
/// Delay before retrying an unresponsive server.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_NS: u64 = RETRY_DELAY.as_nanos() as u64;
/// Maximum number of tokens in one request.
const COUNT_MAX: u32 = 100_000;

/// Result of trying to take tokens for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenResult {
    Pass,
    /// The server has not responded yet. Check again after this many nanoseconds.
    Pending(u64),
    /// Calls are blocked for this many nanoseconds.
    Blocked(u64),
    /// No token server is available for this rule, so the local rule applies.
    NoServer,
}

/// The tokens of one cluster flow rule.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    state: Mutex<TokenState>,
}

#[derive(Debug, Default)]
struct TokenState {
    is_served: bool,
    available: u32,
    until_ns: u64,
    refused_until_ns: u64,
    /// Time until which the local rule applies, because the server does not have the rule or is
    /// overloaded.
    unknown_until_ns: u64,
    /// Number of tokens that waiting calls need. `since_ns` is the time at which the first of them
    /// started to wait.
    demand: u32,
    since_ns: Option<u64>,
}

/// State of the process-wide token client.
#[derive(Default)]
struct TokenClient {
    rules: Mutex<HashMap<i64, Arc<Tokens>>>,
    /// Address of the token server, and the application's namespace on it.
    server: Mutex<Option<(String, String)>>,
    has_demand: Mutex<bool>,
    wake: Condvar,
}

fn global_client() -> &'static TokenClient {
    static CLIENT: OnceLock<TokenClient> = OnceLock::new();
    CLIENT.get_or_init(TokenClient::default)
}

/// Returns the tokens of the rule with the given cluster-wide ID.
pub(crate) fn tokens_for_rule(flow_id: i64) -> Arc<Tokens> {
    global_client()
        .rules
        .lock()
        .entry(flow_id)
        .or_default()
        .clone()
}

impl Tokens {
    pub(crate) fn take(&self, count: u32, now_ns: u64) -> TokenResult {
        let mut state = self.state.lock();
        if !state.is_served || now_ns < state.unknown_until_ns {
            return TokenResult::NoServer;
        }

        if state.available >= count && now_ns < state.until_ns {
            state.available -= count;
            return TokenResult::Pass;
        }

        if now_ns < state.refused_until_ns {
            return TokenResult::Blocked(state.refused_until_ns - now_ns);
        }

        let since_ns = *state.since_ns.get_or_insert(now_ns);
        if now_ns.saturating_sub(since_ns) > TIMEOUT_NS {
            return TokenResult::NoServer;
        }

        state.demand = state.demand.saturating_add(count).min(COUNT_MAX);
        drop(state);

        let client = global_client();
        *client.has_demand.lock() = true;
        client.wake.notify_one();
        TokenResult::Pending(POLL_INTERVAL_NS)
    }

    /// Applies the server's response to a request sent at `sent_ns`. Returns true if the request
    /// should be retried with fewer tokens.
    fn apply_response(&self, count: u32, status: Status, sent_ns: u64) -> bool {
        let mut state = self.state.lock();
        state.since_ns = None;
        match status {
            Status::Ok => {
                state.available = count;
                state.until_ns = sent_ns + TIMEOUT_NS;
            }
            Status::Blocked if count > 1 => return true,
            Status::Blocked => state.refused_until_ns = sent_ns + DENIAL_NS,
            _ => state.unknown_until_ns = sent_ns + RETRY_DELAY_NS,
        }
        false
    }
}

/// Uses the token server at `server` (`HOST:PORT`) with the given namespace from now on.
///
/// # Errors
///
/// Fails if the background thread cannot be spawned.
pub(crate) fn use_token_server(server: &str, namespace: &str) -> io::Result<()> {
    let target = Some((server.to_owned(), namespace.to_owned()));
    let previous = std::mem::replace(&mut *global_client().server.lock(), target);

    if previous.is_none() {
        let thread = thread::Builder::new().name("guard-tokens".into());
        thread.spawn(|| {
            loop {
                let server = global_client().server.lock().clone();
                if let Some((server, namespace)) = server
                    && let Err(error) = fetch_tokens_from(&server, &namespace)
                {
                    tracing::debug!(server, %error, "token server connection failed; retrying");
                }
                set_served(false);
                thread::sleep(RETRY_DELAY);
            }
        })?;
    }
    Ok(())
}

fn set_served(is_served: bool) {
    for tokens in global_client().rules.lock().values() {
        tokens.state.lock().is_served = is_served;
    }
}

/// Fetches tokens until the connection fails or a different server is configured.
fn fetch_tokens_from(server: &str, namespace: &str) -> io::Result<()> {
    let addr = server
        .to_socket_addrs()?
        .next()
        .ok_or(io::ErrorKind::AddrNotAvailable)?;
    let stream = TcpStream::connect_timeout(&addr, RETRY_DELAY)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(RETRY_DELAY))?;

    let mut connection = TokenConnection { stream, last_id: 0 };
    connection.ping(namespace)?;

    let client = global_client();
    loop {
        set_served(true);

        // Wait until a rule needs tokens.
        let mut has_demand = client.has_demand.lock();
        let wait_result =
            client
                .wake
                .wait_while_for(&mut has_demand, |has_demand| !*has_demand, RETRY_DELAY);
        *has_demand = false;
        drop(has_demand);

        if wait_result.timed_out() {
            // Ping when idle. The server closes idle connections, and a dead server should be
            // detected before calls depend on it.
            connection.ping(namespace)?;
            let is_still_configured = client
                .server
                .lock()
                .as_ref()
                .is_some_and(|(configured, _)| configured == server);
            if !is_still_configured {
                return Ok(());
            }
        }

        // Copy the list, so that the lock is not held during the requests.
        let rules: Vec<(i64, Arc<Tokens>)> = client
            .rules
            .lock()
            .iter()
            .map(|(id, tokens)| (*id, tokens.clone()))
            .collect();
        for (flow_id, tokens) in rules {
            let mut count = std::mem::take(&mut tokens.state.lock().demand);
            while count > 0 {
                let sent_ns = now_ns();
                let reply = connection.request(|out, id| write_flow(out, id, flow_id, count))?;
                let needs_smaller_batch = tokens.apply_response(count, reply.status, sent_ns);
                count = if needs_smaller_batch { count / 2 } else { 0 };
            }
        }
    }
}

/// A blocking connection to the token server.
struct TokenConnection {
    stream: TcpStream,
    last_id: i32,
}

impl TokenConnection {
    fn ping(&mut self, namespace: &str) -> io::Result<Reply> {
        self.request(|out, id| write_ping(out, id, namespace))
    }

    /// Sends the request that `write` encodes with the next ID, and waits for its reply.
    fn request(&mut self, write: impl FnOnce(&mut Vec<u8>, i32)) -> io::Result<Reply> {
        self.last_id += 1;
        let mut out = Vec::new();
        write(&mut out, self.last_id);
        self.stream.write_all(&out)?;

        // Only one request is in flight at a time. Skip late responses to earlier requests.
        loop {
            let mut length = [0; 2];
            self.stream.read_exact(&mut length)?;
            let mut frame = vec![0; usize::from(u16::from_be_bytes(length))];
            self.stream.read_exact(&mut frame)?;
            let reply = read_reply(&frame).ok_or(io::ErrorKind::InvalidData)?;
            if reply.id == self.last_id {
                return Ok(reply);
            }
        }
    }
}
