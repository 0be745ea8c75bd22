//! Client for cluster flow rules.
//!
//! A background thread fetches tokens in batches from a Diwan or Sentinel token server. A call
//! never blocks on the network. It checks again shortly afterwards, and falls back to the local
//! rule if the server does not respond in time.

use std::collections::HashMap;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use diwan_call::now_ns;
use diwan_sentinel::{Reply, Status, read_reply, write_flow, write_ping};

const MS: u64 = 1_000_000;
/// Timeout of a token request, and lifetime of the granted tokens
/// (`alibaba/Sentinel:sentinel-cluster/sentinel-cluster-client-default/.../ClusterClientConfigManager.java`,
/// default 20 ms).
const TIMEOUT: Duration = Duration::from_millis(20);
const TIMEOUT_NS: u64 = TIMEOUT.as_nanos() as u64;
/// Polling interval of a call that is waiting for tokens.
const AGAIN_NS: u64 = MS / 2;
/// Time for which calls are blocked locally after the server denies a token.
const REFUSED_NS: u64 = 5 * MS;
/// Delay before retrying an unresponsive server.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_NS: u64 = PAUSE.as_nanos() as u64;
/// Maximum number of tokens in one request.
const COUNT_MAX: u32 = 100_000;

/// Result of trying to take tokens for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenAnswer {
    Pass,
    /// The server has not responded yet. Check again after this many nanoseconds.
    Again(u64),
    /// Calls are blocked for this many nanoseconds.
    Refused(u64),
    /// No token server is available for this rule, so the local rule applies.
    Nobody,
}

/// The tokens of one cluster flow rule.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    state: Mutex<TokenState>,
}

#[derive(Debug, Default)]
struct TokenState {
    is_served: bool,
    left: u32,
    until_ns: u64,
    refused_until_ns: u64,
    /// Time until which the local rule applies, because the server does not have the rule or is
    /// overloaded.
    unknown_until_ns: u64,
    /// Number of tokens that waiting calls need. `since_ns` is the time at which the first of them
    /// started to wait.
    wanted: u32,
    since_ns: Option<u64>,
}

/// State of the process-wide token client.
#[derive(Default)]
struct Client {
    rules: Mutex<HashMap<i64, Arc<Tokens>>>,
    /// Address of the token server, and the application's namespace on it.
    server: Mutex<Option<(String, String)>>,
    wanted: Mutex<bool>,
    wake: Condvar,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn client() -> &'static Client {
    static CLIENT: OnceLock<Client> = OnceLock::new();
    CLIENT.get_or_init(Client::default)
}

/// Returns the tokens of the rule with the given cluster-wide ID.
pub(crate) fn of_rule(flow_id: i64) -> Arc<Tokens> {
    lock(&client().rules).entry(flow_id).or_default().clone()
}

impl Tokens {
    pub(crate) fn take(&self, count: u32, now_ns: u64) -> TokenAnswer {
        let mut held = lock(&self.state);
        if !held.is_served || now_ns < held.unknown_until_ns {
            return TokenAnswer::Nobody;
        }
        if held.left >= count && now_ns < held.until_ns {
            held.left -= count;
            return TokenAnswer::Pass;
        }
        if now_ns < held.refused_until_ns {
            return TokenAnswer::Refused(held.refused_until_ns - now_ns);
        }
        let since_ns = *held.since_ns.get_or_insert(now_ns);
        if now_ns.saturating_sub(since_ns) > TIMEOUT_NS {
            return TokenAnswer::Nobody;
        }
        held.wanted = held.wanted.saturating_add(count).min(COUNT_MAX);
        drop(held);
        let client = client();
        *lock(&client.wanted) = true;
        client.wake.notify_one();
        TokenAnswer::Again(AGAIN_NS)
    }

    /// Applies the server's response to a request sent at `asked_ns`. Returns true if the request
    /// should be retried with fewer tokens.
    fn answered(&self, count: u32, status: Status, asked_ns: u64) -> bool {
        let mut held = lock(&self.state);
        held.since_ns = None;
        match status {
            Status::Ok => {
                held.left = count;
                held.until_ns = asked_ns + TIMEOUT_NS;
            }
            Status::Blocked if count > 1 => return true,
            Status::Blocked => held.refused_until_ns = asked_ns + REFUSED_NS,
            _ => held.unknown_until_ns = asked_ns + PAUSE_NS,
        }
        false
    }
}

/// Uses the token server at `server` (`HOST:PORT`) with the given namespace from now on.
///
/// # Errors
///
/// Fails if the background thread cannot be spawned.
pub(crate) fn connect(server: &str, namespace: &str) -> io::Result<()> {
    let wanted = Some((server.to_owned(), namespace.to_owned()));
    let before = std::mem::replace(&mut *lock(&client().server), wanted);
    if before.is_none() {
        let thread = thread::Builder::new().name("guard-tokens".into());
        thread.spawn(|| {
            loop {
                let server = lock(&client().server).clone();
                if let Some((server, namespace)) = server
                    && let Err(error) = serve(&server, &namespace)
                {
                    tracing::debug!(server, %error, "token server connection failed; retrying");
                }
                set_served(false);
                thread::sleep(PAUSE);
            }
        })?;
    }
    Ok(())
}

fn set_served(is_served: bool) {
    for tokens in lock(&client().rules).values() {
        lock(&tokens.state).is_served = is_served;
    }
}

/// Fetches tokens until the connection fails or a different server is configured.
fn serve(server: &str, namespace: &str) -> io::Result<()> {
    let addr = server.to_socket_addrs()?.next();
    let addr = addr.ok_or(io::ErrorKind::AddrNotAvailable)?;
    let mut stream = TcpStream::connect_timeout(&addr, PAUSE)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PAUSE))?;
    let mut id = 0;
    let mut ask = |write: &dyn Fn(&mut Vec<u8>, i32)| -> io::Result<Reply> {
        id += 1;
        let mut out = Vec::new();
        write(&mut out, id);
        stream.write_all(&out)?;
        // Only one request is in flight at a time. Skip late responses to earlier requests.
        loop {
            let mut length = [0; 2];
            stream.read_exact(&mut length)?;
            let mut frame = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut frame)?;
            let reply = read_reply(&frame).ok_or(io::ErrorKind::InvalidData)?;
            if reply.id == id {
                return Ok(reply);
            }
        }
    };
    ask(&|out, id| write_ping(out, id, namespace))?;
    let client = client();
    loop {
        set_served(true);
        let wanted = lock(&client.wanted);
        let waited = client
            .wake
            .wait_timeout_while(wanted, PAUSE, |wanted| !*wanted);
        let (mut wanted, waited) = waited.unwrap_or_else(PoisonError::into_inner);
        *wanted = false;
        drop(wanted);
        if waited.timed_out() {
            // Ping when idle. The server closes idle connections, and a dead server should be
            // detected before calls depend on it.
            ask(&|out, id| write_ping(out, id, namespace))?;
            let is_same = lock(&client.server)
                .as_ref()
                .is_some_and(|(other, _)| other == server);
            if !is_same {
                return Ok(());
            }
        }
        let rules: Vec<(i64, Arc<Tokens>)> = lock(&client.rules)
            .iter()
            .map(|(id, tokens)| (*id, tokens.clone()))
            .collect();
        for (flow_id, tokens) in rules {
            let mut count = std::mem::take(&mut lock(&tokens.state).wanted);
            while count > 0 {
                let asked_ns = now_ns();
                let reply = ask(&|out, id| write_flow(out, id, flow_id, count))?;
                let is_too_much = tokens.answered(count, reply.status, asked_ns);
                count = if is_too_much { count / 2 } else { 0 };
            }
        }
    }
}
