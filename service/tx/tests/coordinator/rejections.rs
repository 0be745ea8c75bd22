//! Tests of the responses to Seata clients when the log rejects all proposals, using real frames
//! over a real connection.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use diwan_service_tx::api::{self, Handle, Options};
use diwan_service_tx::state::{Config, Coordinator, SharedCoordinator};
use diwan_storage_log::{Command, Event, LogTime, StateMachine};
use diwan_storage_service_host::{AttemptError, Proposer, barrier_fn, proposer_fn};
use diwan_wire_seata::frame::{
    Decoded, EncodingCodes, FRAME_BYTES_MAX, Kind as FrameKind, decode, write,
};
use diwan_wire_seata::{
    BranchRegister, BranchType, GlobalStatus, IdentifyRequest, Message, Xid, binary,
};
use parking_lot::Mutex;

struct Client(TcpStream);

impl Client {
    fn connect(coordinator: &Handle) -> Self {
        let stream = TcpStream::connect(coordinator.addr()).unwrap();
        let timeout = Some(Duration::from_secs(20));
        stream.set_read_timeout(timeout).unwrap();
        Self(stream)
    }

    fn send(&mut self, message: &Message) {
        let mut frame = Vec::new();
        write(
            &mut frame,
            FrameKind::Request,
            EncodingCodes::DEFAULT,
            1,
            |out| {
                binary::encode(message, out);
            },
        );
        self.0.write_all(&frame).unwrap();
    }

    fn ping(&mut self) {
        let mut frame = Vec::new();
        write(
            &mut frame,
            FrameKind::Ping,
            EncodingCodes::DEFAULT,
            2,
            |_| {},
        );
        self.0.write_all(&frame).unwrap();
    }

    /// Returns the next message other than a pong, if one arrives within `timeout`.
    fn receive_within(&mut self, timeout: Duration) -> Option<Message> {
        self.0.set_read_timeout(Some(timeout)).unwrap();
        let mut buffer = [0; 4096];
        let count = self.0.read(&mut buffer).unwrap_or(0);
        let mut input = &buffer[..count];
        while let Ok(Decoded::Frame { frame, bytes }) = decode(input, FRAME_BYTES_MAX) {
            if frame.kind != FrameKind::Pong {
                return Some(binary::decode(frame.body).unwrap());
            }
            input = &input[bytes..];
        }
        None
    }

    /// Sends a request and returns the response, or `None` if the connection is closed instead.
    fn request(&mut self, message: &Message) -> Option<Message> {
        self.send(message);

        let mut input = Vec::new();
        loop {
            if let Decoded::Frame { frame, .. } = decode(&input, FRAME_BYTES_MAX).unwrap() {
                return Some(binary::decode(frame.body).unwrap());
            }
            let mut buffer = [0; 4096];
            match self.0.read(&mut buffer).unwrap() {
                0 => return None,
                count => input.extend(&buffer[..count]),
            }
        }
    }
}

#[test]
fn call_to_a_hanging_resource_manager_moves_to_another() {
    let coordinator = start_with_local_log();
    let register_rm = || {
        let mut client = Client::connect(&coordinator);
        let identify = IdentifyRequest {
            version: "2.6.0".into(),
            application_id: "app".into(),
            transaction_group: "group".into(),
            extra_data: String::new(),
        };
        let accepted = client.request(&Message::RegisterRm {
            identify,
            resource_ids: "stock".into(),
        });
        assert!(matches!(accepted, Some(Message::RegisterRmResult(_))));
        client
    };

    let mut hanging_rm = register_rm();
    let begin_response = hanging_rm.request(&Message::GlobalBegin {
        timeout_ms: 60_000,
        name: "t".into(),
    });
    let Some(Message::GlobalBeginResult { xid, .. }) = begin_response else {
        panic!("{begin_response:?}");
    };

    hanging_rm.request(&Message::BranchRegister(BranchRegister {
        xid: xid.clone(),
        branch_type: BranchType::Tcc,
        resource_id: "stock".into(),
        lock_key: String::new(),
        application_data: String::new(),
    }));

    // The first resource manager receives the commit and then hangs, with its connection still
    // open.
    let mut second_rm = register_rm();
    let mut tm = Client::connect(&coordinator);
    tm.send(&Message::GlobalCommit(Xid {
        xid,
        extra_data: String::new(),
    }));

    // The second one keeps responding to heartbeats, so it eventually gets the call.
    let received = loop {
        second_rm.ping();
        if let Some(received) = second_rm.receive_within(Duration::from_millis(100)) {
            break received;
        }
    };
    assert!(matches!(received, Message::BranchCommit(end) if end.resource_id == "stock"));
}

fn sample_xid() -> Xid {
    Xid {
        xid: "127.0.0.1:8091:7".into(),
        extra_data: String::new(),
    }
}

/// Starts a leader whose log rejects all proposals.
fn start_with_rejecting_log() -> Handle {
    start_with_log(|_| {
        proposer_fn(|_, _| async { Err(AttemptError::Rejected("the disk is full".into())) })
    })
}

/// Starts a leader with a single-replica log.
fn start_with_local_log() -> Handle {
    start_with_log(|machine| {
        let log = Mutex::new((0, machine));
        proposer_fn(move |data, _| {
            let (index, machine) = &mut *log.lock();
            *index += 1;
            let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap();
            let response = machine.apply(Command {
                index: *index,
                epoch: 1,
                time: LogTime(u64::try_from(since_epoch.as_micros()).unwrap()),
                version: 1,
                data: &data,
            });
            async { Ok(response) }
        })
    })
}

fn start_with_log(log: impl FnOnce(Box<dyn StateMachine>) -> Arc<dyn Proposer>) -> Handle {
    let (shared, signals) = SharedCoordinator::new(Coordinator::new(Config::default(), 1), None);
    let mut machine = shared.machine();
    machine.event(&Event::StartLeading { epoch: 1 });

    let mut server = api::server_options();
    server.limits.idle_timeout = Duration::from_millis(500);
    api::start_coordinator(Options {
        listen: "127.0.0.1:0".parse().unwrap(),
        advertise: "127.0.0.1:8091".into(),
        control: "127.0.0.1:7091".into(),
        server,
        shared,
        signals,
        propose: log(machine),
        barrier: barrier_fn(|| true),
        routing: Default::default(),
        nodes: None,
        decision_timeout: Duration::from_millis(200),
        lock_wait: Duration::ZERO,
        branch_rows_max: 100,
        undo_log_days: 7,
    })
    .unwrap()
}

#[test]
fn commit_rejected_by_the_log_gets_no_response() {
    let coordinator = start_with_rejecting_log();
    for request in [
        Message::GlobalCommit(sample_xid()),
        Message::GlobalReport {
            xid: sample_xid(),
            status: Some(GlobalStatus::Committed),
        },
        // The same applies within a merged request.
        Message::Merge {
            messages: vec![
                Message::GlobalStatus(sample_xid()),
                Message::GlobalCommit(sample_xid()),
            ],
            ids: vec![8, 9],
        },
    ] {
        let response = Client::connect(&coordinator).request(&request);
        assert_eq!(response, None, "{request:?}");
    }
}

/// Clients treat any status except `TimeoutRollback...` or `Finished` as a successful commit.
#[test]
fn commit_after_rollback_returns_a_status_clients_treat_as_failure() {
    let coordinator = start_with_local_log();
    let mut client = Client::connect(&coordinator);

    let begin_response = client.request(&Message::GlobalBegin {
        timeout_ms: 60_000,
        name: "t".into(),
    });
    let Some(Message::GlobalBeginResult { xid, .. }) = begin_response else {
        panic!("{begin_response:?}");
    };

    // No resource manager serves this branch, so the rollback stays in progress.
    client.request(&Message::BranchRegister(BranchRegister {
        xid: xid.clone(),
        branch_type: BranchType::Tcc,
        resource_id: "nobody's".into(),
        lock_key: String::new(),
        application_data: String::new(),
    }));

    let xid = Xid {
        xid,
        extra_data: String::new(),
    };
    let rolled_back = client.request(&Message::GlobalRollback(xid.clone()));
    assert!(matches!(
        rolled_back,
        Some(Message::GlobalRollbackResult(
            _,
            GlobalStatus::RollbackRetrying
        ))
    ));

    let committed = client.request(&Message::GlobalCommit(xid));
    assert!(matches!(
        committed,
        Some(Message::GlobalCommitResult(
            _,
            GlobalStatus::TimeoutRollbackRetrying
        ))
    ));
}

#[test]
fn lock_key_without_a_table_is_rejected() {
    let coordinator = start_with_rejecting_log();
    let register = |branch_type, lock_key: &str| {
        Message::BranchRegister(BranchRegister {
            xid: sample_xid().xid,
            branch_type,
            resource_id: "jdbc:mysql://db/erp".into(),
            lock_key: lock_key.into(),
            application_data: String::new(),
        })
    };

    let response = Client::connect(&coordinator).request(&register(BranchType::At, "5;t:6"));
    let Some(Message::BranchRegisterResult { outcome, .. }) = response else {
        panic!("{response:?}");
    };
    let reason = outcome.failure.unwrap();
    assert!(reason.contains("names no table"), "{reason}");
}
