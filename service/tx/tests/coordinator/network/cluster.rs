//! Two coordinators with real client sockets. They share one state in place of a log.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use diwan_service_tx::api::{self, ClusterNodes, Handle, Options};
use diwan_service_tx::state::{Config, Coordinator, SharedCoordinator, Signal};
use diwan_storage_service_host::{
    AttemptError, CallError, Leader, Service as _, barrier_fn, caller_fn, proposer_fn,
};
use diwan_wire_seata::frame::{Decoded, EncodingCodes, FRAME_BYTES_MAX, Kind, decode, write};
use diwan_wire_seata::{
    BranchEndResponse, BranchRegister, BranchStatus, BranchType, ExceptionCode, GlobalStatus,
    IdentifyRequest, Message, Outcome, Xid, binary,
};
use tokio::sync::{mpsc, oneshot, watch};

const NAMES: [&str; 2] = ["first", "second"];
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Cluster {
    nodes: Arc<OnceLock<[Handle; 2]>>,
    log: Arc<Log>,
}

struct Log {
    state: SharedCoordinator,
    signals: [mpsc::UnboundedSender<Signal>; 2],
    leader: AtomicUsize,
    /// Whether entries are acknowledged but not applied.
    loses_entries: AtomicBool,
    lost_count: AtomicUsize,
}

impl Log {
    fn append(&self, entry: &[u8]) -> Bytes {
        let operations = Coordinator::decode(entry);
        if self.loses_entries.load(SeqCst) {
            self.lost_count.fetch_add(1, SeqCst);
            return Bytes::new();
        }

        let mut state = self.state.lock();
        let results = Vec::from_iter(operations.into_iter().map(|it| state.apply(it, 0)));
        let leader = &self.signals[self.leader.load(SeqCst)];
        let _ = leader.send(Signal::Effects(state.take_effects()));
        Coordinator::encode_responses(&results)
    }
}

impl Cluster {
    /// Starts the nodes, of which the first is the leader. Log time stands still.
    pub(super) fn start() -> Self {
        let (state, _) = SharedCoordinator::new(Coordinator::new(Config::default(), 1), None);
        let (first_sender, first_signals) = mpsc::unbounded_channel();
        let (second_sender, second_signals) = mpsc::unbounded_channel();
        let cluster = Self {
            nodes: Arc::default(),
            log: Arc::new(Log {
                state,
                signals: [first_sender, second_sender],
                leader: AtomicUsize::new(0),
                loses_entries: AtomicBool::new(false),
                lost_count: AtomicUsize::new(0),
            }),
        };

        let first = cluster.start_node(NAMES[0], first_signals);
        let second = cluster.start_node(NAMES[1], second_signals);
        cluster.nodes.get_or_init(|| [first, second]);
        cluster.elect(0);
        cluster
    }

    fn start_node(&self, name: &str, signals: mpsc::UnboundedReceiver<Signal>) -> Handle {
        let nodes = self.nodes.clone();
        let caller = caller_fn(move |node, request| {
            let (sender, response) = oneshot::channel();
            let target = &nodes.wait()[usize::from(node == NAMES[1])];
            target.handle_peer_request(request, move |content| drop(sender.send(content)));
            async {
                response
                    .await
                    .map_err(|_| CallError::NoResponse(String::new()))
            }
        });

        let log = self.log.clone();
        let (_, members) = watch::channel(NAMES.map(String::from).to_vec());
        api::start_coordinator(Options {
            listen: ([127, 0, 0, 1], 0).into(),
            advertise: name.to_owned(),
            control: String::new(),
            server: Default::default(),
            shared: self.log.state.clone(),
            signals,
            propose: proposer_fn(move |entry, _| {
                std::future::ready(Ok::<_, AttemptError>(log.append(&entry)))
            }),
            barrier: barrier_fn(|| true),
            routing: Arc::default(),
            nodes: Some(ClusterNodes {
                name: name.to_owned(),
                voters: members.clone(),
                members,
                caller,
            }),
            decision_timeout: TIMEOUT,
            lock_wait: TIMEOUT,
            branch_rows_max: 3,
            undo_log_days: 7,
        })
        .unwrap()
    }

    pub(super) fn elect(&self, leader: usize) {
        self.log.leader.store(leader, SeqCst);
        self.log.loses_entries.store(false, SeqCst);
        let follows = Signal::Follows(Some(Leader {
            node: NAMES[leader].to_owned(),
            epoch: 1,
        }));
        let _ = self.log.signals[1 - leader].send(follows);
        let _ = self.log.signals[leader].send(Signal::Leads { epoch: 1 });
    }

    /// Loses the log entry that `action` causes, as a leader does that is then replaced.
    pub(super) fn lose_entry(&self, action: impl FnOnce()) {
        self.log.loses_entries.store(true, SeqCst);
        action();
        wait_until(|| self.log.lost_count.load(SeqCst) > 0);
    }

    /// Stops a node, and runs `meanwhile` once the node has begun to stop.
    pub(super) fn stop(&self, node: usize, meanwhile: impl FnOnce()) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap().block_on(async {
            let stopped = self.nodes.wait()[node].stop();
            tokio::join!(biased; stopped, async { meanwhile() });
        });
    }

    /// Closes a connection, and waits until its node has noticed that.
    pub(super) fn disconnect(&self, client: Client) {
        let count = || -> usize { self.nodes.wait().iter().map(Handle::connections).sum() };
        let before = count();
        drop(client);
        wait_until(|| count() < before);
    }

    /// Connects an instance of one application, which serves the resource `db`.
    pub(super) fn connect(&self, node: usize, version: &str) -> Client {
        let stream = TcpStream::connect(self.nodes.wait()[node].addr()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut client = Client {
            stream,
            input: Vec::new(),
        };
        client.call(&Message::RegisterRm {
            identify: IdentifyRequest {
                version: version.into(),
                application_id: "shop".into(),
                transaction_group: "group".into(),
                extra_data: String::new(),
            },
            resource_ids: "db".into(),
        });
        client
    }
}

fn wait_until(condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < TIMEOUT, "the condition never held");
        std::thread::sleep(Duration::from_millis(2));
    }
}

pub(super) struct Client {
    stream: TcpStream,
    input: Vec<u8>,
}

pub(super) fn xid_request(xid: &str) -> Xid {
    Xid {
        xid: xid.into(),
        extra_data: String::new(),
    }
}

pub(super) fn register_request(xid: &str, branch_type: BranchType, lock_key: &str) -> Message {
    Message::BranchRegister(BranchRegister {
        xid: xid.into(),
        branch_type,
        resource_id: "db".into(),
        lock_key: lock_key.into(),
        application_data: r#"{"autoCommit":false}"#.into(),
    })
}

/// Returns the error code of a branch's registration, or `None` if it has succeeded.
pub(super) fn register_error(response: &Message) -> Option<ExceptionCode> {
    let Message::BranchRegisterResult { outcome, .. } = response else {
        panic!("{response:?}");
    };
    outcome.failure.as_ref().map(|_| outcome.code)
}

impl Client {
    fn write(&mut self, kind: Kind, id: i32, message: &Message) {
        let mut frame = Vec::new();
        write(&mut frame, kind, EncodingCodes::DEFAULT, id, |out| {
            binary::encode(message, out)
        });
        self.stream.write_all(&frame).unwrap();
    }

    fn read(&mut self) -> (i32, Message) {
        loop {
            if let Decoded::Frame { frame, bytes } = decode(&self.input, FRAME_BYTES_MAX).unwrap() {
                let received = (frame.id, binary::decode(frame.body).unwrap());
                self.input.drain(..bytes);
                return received;
            }

            let mut buffer = [0; 4096];
            match self.stream.read(&mut buffer) {
                Ok(count @ 1..) => self.input.extend(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                other => panic!("no frame has arrived: {other:?}"),
            }
        }
    }

    pub(super) fn send(&mut self, request: &Message) {
        self.write(Kind::Request, 1, request);
    }

    pub(super) fn wait_for_data(&self) {
        self.stream.peek(&mut [0]).unwrap();
    }

    pub(super) fn receive(&mut self) -> Message {
        self.read().1
    }

    pub(super) fn call(&mut self, request: &Message) -> Message {
        self.send(request);
        self.receive()
    }

    pub(super) fn begin(&mut self) -> String {
        let request = Message::GlobalBegin {
            timeout_ms: 60_000,
            name: "order".into(),
        };
        match self.call(&request) {
            Message::GlobalBeginResult { xid, .. } => xid,
            other => panic!("{other:?}"),
        }
    }

    /// Starts a transaction with one branch.
    pub(super) fn begin_with_branch(&mut self, branch_type: BranchType, lock_key: &str) -> String {
        let xid = self.begin();
        let response = self.call(&register_request(&xid, branch_type, lock_key));
        assert_eq!(register_error(&response), None);
        xid
    }

    /// Waits for a phase-two call, and responds with `status`.
    pub(super) fn respond_to_call(&mut self, status: BranchStatus) {
        let (id, request) = self.read();
        let (end, response): (_, fn(_) -> _) = match request {
            Message::BranchCommit(end) => (end, Message::BranchCommitResult),
            Message::BranchRollback(end) => (end, Message::BranchRollbackResult),
            other => panic!("the client expected a phase-two call: {other:?}"),
        };
        let response = response(BranchEndResponse {
            outcome: Outcome::SUCCESS,
            xid: end.xid,
            branch_id: end.branch_id,
            status,
        });
        self.write(Kind::Response, id, &response);
    }

    pub(super) fn receive_commit_status(&mut self) -> GlobalStatus {
        match self.receive() {
            Message::GlobalCommitResult(_, status) => status,
            other => panic!("{other:?}"),
        }
    }

    /// Makes one round trip to the leader. It fails if another message arrives first.
    pub(super) fn status(&mut self, xid: &str) -> GlobalStatus {
        match self.call(&Message::GlobalStatus(xid_request(xid))) {
            Message::GlobalStatusResult(_, status) => status,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn wait_for_status(&mut self, xid: &str, status: GlobalStatus) {
        let client = std::cell::RefCell::new(self);
        wait_until(|| client.borrow_mut().status(xid) == status);
    }
}
