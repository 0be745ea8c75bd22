//! A minimal replicated service: a counter that any member can read and the leader can add to.
//!
//! The state machine below is the whole service. The rest starts a node and adds an HTTP interface.
//! JRaft's introductory example is also a counter.
//!
//! ```text
//! for n in 1 2 3; do
//!   counter --self 127.0.0.1:810$n --peers 127.0.0.1:8101,127.0.0.1:8102,127.0.0.1:8103 --data /tmp/counter/$n --http 820$n &
//! done
//! curl -X POST 127.0.0.1:8201/add/5       # returns the new value, or names the leader
//! curl -X POST 127.0.0.1:8201/sessions    # opens a session for safe retries and returns its ID, such as 7
//! curl -X POST 127.0.0.1:8201/sessions/7/0/add/5   # command 0 of that session, applied at most once
//! curl 127.0.0.1:8202/                    # includes every acknowledged addition
//! diwan raft transfer-leader --group counter --peers 127.0.0.1:8101
//! ```

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::{get, post};
use bytes::Bytes;
use clap::Parser;
use diwan_storage_log::{Command, Once, SessionId, SnapshotWriter, StateMachine};
use diwan_storage_raft::{Configuration, PeerId};
use diwan_storage_runtime::{GroupOptions, NodeHandle, NodeOptions};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

/// The counter value, shared with the readers.
#[derive(Clone, Default)]
struct Counter(Arc<AtomicI64>);

impl StateMachine for Counter {
    /// Adds the eight-byte delta in the command. Every replica applies the same commands in the
    /// same order and reaches the same value. The response goes to the proposer, on the member that
    /// received the proposal.
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        // An invalid command must leave all replicas unchanged, so report it in the response.
        let Ok(delta) = command.data.as_ref().try_into().map(i64::from_be_bytes) else {
            return Bytes::from_static(b"not a command");
        };
        let value = self.0.load(Relaxed).wrapping_add(delta);
        self.0.store(value, Relaxed);
        value.to_string().into()
    }

    /// Copies the state immediately. Another thread writes the copy while commands continue.
    fn snapshot(&mut self) -> SnapshotWriter {
        let value = self.0.load(Relaxed);
        Box::new(move |out: &mut dyn Write| out.write_all(&value.to_be_bytes()))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut value = [0; 8];
        snapshot.read_exact(&mut value)?;
        self.0.store(i64::from_be_bytes(value), Relaxed);
        Ok(())
    }
}

const GROUP: &str = "counter";

/// Proposes an addition. It is either applied, rejected or has an unknown outcome. With a session
/// and sequence number, it can be retried safely until the outcome is known.
async fn handle_add(node: NodeHandle, once: Option<Once>, delta: i64) -> (StatusCode, String) {
    let (sender, receiver) = oneshot::channel();

    node.run(move |node| {
        let command = Bytes::copy_from_slice(&delta.to_be_bytes());
        let done = move |result| {
            let _ = sender.send(result);
        };

        match once {
            Some(once) => node.propose_once(GROUP, once, command, done),
            None => node.propose(GROUP, command, done),
        }
    });

    to_http_response(receiver.await, |committed| {
        String::from_utf8_lossy(&committed.answer).into_owned()
    })
}

async fn handle_open_session(node: NodeHandle) -> (StatusCode, String) {
    let (sender, receiver) = oneshot::channel();
    node.run(move |node| {
        node.open_session(GROUP, move |result| {
            let _ = sender.send(result);
        });
    });
    to_http_response(receiver.await, |session| session.to_string())
}

fn to_http_response<T, E: std::error::Error>(
    outcome: Result<Result<T, E>, oneshot::error::RecvError>,
    format_value: impl FnOnce(T) -> String,
) -> (StatusCode, String) {
    match outcome {
        Ok(Ok(value)) => (StatusCode::OK, format_value(value)),
        Ok(Err(error)) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        Err(_) => (
            StatusCode::SERVICE_UNAVAILABLE,
            "the node has stopped".to_owned(),
        ),
    }
}

/// Reads the value after a read barrier, which guarantees that this replica has applied all
/// previously acknowledged additions.
async fn handle_read(node: NodeHandle, counter: Counter) -> (StatusCode, String) {
    let (sender, receiver) = oneshot::channel();
    node.run(move |node| {
        node.read(GROUP, move |result| {
            let _ = sender.send(result.map(|()| counter.0.load(Relaxed)));
        });
    });
    to_http_response(receiver.await, |value| value.to_string())
}

/// A member of a replicated counter.
#[derive(Parser)]
struct Arguments {
    /// Address of this member, as ip:port.
    #[arg(long = "self")]
    id: PeerId,
    /// Initial members of a new group.
    #[arg(long, value_delimiter = ',', required = true)]
    peers: Vec<PeerId>,
    /// Directory for the log and the snapshots.
    #[arg(long)]
    data: PathBuf,
    /// Loopback port on which to serve `POST /add/N` and `GET /`.
    #[arg(long)]
    http: u16,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments = Arguments::parse();
    let counter = Counter::default();
    let machine = counter.clone();

    let group = GroupOptions::new(GROUP, Configuration::of(arguments.peers), move || {
        Box::new(machine)
    });
    let node =
        diwan_storage_runtime::start(NodeOptions::new(arguments.id, arguments.data), vec![group])?;

    let listener = TcpListener::bind(("127.0.0.1", arguments.http)).await?;
    // Each route owns a handle of the node.
    let [add_node, open_node, session_node, read_node] = std::array::from_fn(|_| node.clone());

    let router = Router::new()
        .route(
            "/add/{delta}",
            post(move |Path(delta): Path<i64>| handle_add(add_node, None, delta)),
        )
        .route("/sessions", post(move || handle_open_session(open_node)))
        .route(
            "/sessions/{session}/{sequence}/add/{delta}",
            post(
                move |Path((session, sequence, delta)): Path<(u64, u64, i64)>| {
                    // The client sends commands sequentially, so all earlier ones are settled.
                    let session = SessionId(session);
                    let settled = sequence;
                    let numbered = Once {
                        session,
                        sequence,
                        settled,
                    };
                    handle_add(session_node, Some(numbered), delta)
                },
            ),
        )
        .route("/", get(move || handle_read(read_node, counter)));

    tokio::select! {
        served = async { axum::serve(listener, router).await } => served?,
        stopped = tokio::signal::ctrl_c() => stopped?,
    }
    node.stop().await;
    Ok(())
}
