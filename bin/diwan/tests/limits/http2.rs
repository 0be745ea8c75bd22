//! Many streams and slow frames on every port of a node whose memory is capped at 512 MiB.
//! Source of the frames: RFC 9113 and RFC 7541.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Write as _};
use std::net::TcpStream;
use std::thread;

use diwan_testkit::Node;

use super::memory::{MEMORY_CAP, peak_mib, send_grpc};
use super::{CLIENT_PORTS, connect_to_port, start_limited};
use crate::support::read_metric;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const STREAMS_MAX: u32 = 2_048;

const ADMIN_AND_PROBE_PORTS: [u16; 2] = [8790, 8791];
const BINARY_PORTS: [u16; 5] = [9600, 8091, 9876, 10911, 18730];
const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const STREAM_MEMORY: &str = r#"diwan_request_memory_bytes{budget="streams"}"#;
const REJECTED_STREAMS: &str = r#"diwan_requests_rejected_total{budget="streams",reason="memory"}"#;

/// The way in which the streams of a connection remain incomplete.
#[derive(Clone, Copy, Debug)]
enum Flood {
    /// Headers without a body.
    Idle,
    /// The largest headers, without a body.
    ManyHeaders,
    /// The start of a body of this length.
    Stalled(u32),
}

/// Small bodies may use the last quarter of the request budget, and large ones the rest.
const FLOODS: [Flood; 5] = [
    Flood::Stalled(16_000),
    Flood::Stalled(20_000),
    Flood::Stalled(16_000),
    Flood::Idle,
    Flood::ManyHeaders,
];

/// Returns all ports that do not have a binary protocol. A new port is therefore tested by default.
fn http2_ports() -> impl Iterator<Item = u16> {
    let ports = CLIENT_PORTS.into_iter().chain(ADMIN_AND_PROBE_PORTS);
    ports.filter(|port| !BINARY_PORTS.contains(port))
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the type, the flags and the payload of the next frame.
fn read_frame(socket: &mut impl Read) -> io::Result<(u8, u8, Vec<u8>)> {
    let mut head = [0; 9];
    socket.read_exact(&mut head)?;
    let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
    socket.read_exact(&mut payload)?;
    Ok((head[3], head[4], payload))
}

/// Opens a connection, and returns it with the server's settings.
fn connect_http2(server: &Node, port: u16) -> (TcpStream, BTreeMap<u16, u32>) {
    let mut socket = connect_to_port(server, port);
    let opening = [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
    socket.write_all(&opening).unwrap();

    let (kind, _, payload) = read_frame(&mut socket).unwrap();
    assert_eq!(kind, SETTINGS, "port {port}");
    socket.write_all(&frame(SETTINGS, ACK, 0, &[])).unwrap();

    let settings = payload.chunks(6).map(|setting| {
        let value = u32::from_be_bytes(setting[2..].try_into().unwrap());
        (u16::from_be_bytes([setting[0], setting[1]]), value)
    });
    (socket, settings.collect())
}

/// Returns the frames that open a stream.
fn stream_frames(path: &str, flood: Flood, stream: u32) -> Vec<u8> {
    // The method POST and the scheme `http` are in HPACK's static table.
    let mut block = vec![0x83, 0x86];
    let mut add_header = |name: &str, value: &str| {
        block.push(0);
        for text in [name, value] {
            block.push(text.len() as u8);
            block.extend(text.as_bytes());
        }
    };
    add_header(":path", path);
    add_header(":authority", "localhost");
    add_header("content-type", "application/grpc");
    add_header("x-mq-client-id", "flood");

    let mut body = Vec::new();
    match flood {
        Flood::Idle => {}
        Flood::ManyHeaders => {
            for number in 0..90 {
                add_header(&format!("x-{number}"), &"x".repeat(120));
            }
        }
        Flood::Stalled(length) => {
            add_header("content-length", &(length + 5).to_string());
            // All streams together stay within the connection's window.
            let start = [&[0][..], &length.to_be_bytes(), &[0; 300]].concat();
            body = frame(DATA, 0, stream, &start);
        }
    }
    [frame(HEADERS, END_HEADERS, stream, &block), body].concat()
}

/// Opens a few more streams than the node permits.
fn open_streams(server: &Node, port: u16, flood: Flood) -> TcpStream {
    open_count_of_streams(server, port, flood, STREAMS_MAX + 100)
}

/// Returns when the node has read all streams or has closed the connection. The connection stays in
/// the middle of a frame.
fn open_count_of_streams(server: &Node, port: u16, flood: Flood, count: u32) -> TcpStream {
    let path = match (port, flood) {
        (9848, Flood::Stalled(_)) => "/Request/request",
        (9848, _) => "/BiRequestStream/requestBiStream",
        (8081, _) => "/apache.rocketmq.v2.MessagingService/Telemetry",
        (4317, _) => EXPORT,
        _ => "/",
    };

    let (socket, _) = connect_http2(server, port);
    let streams = (0..count).map(|number| stream_frames(path, flood, 1 + 2 * number));
    let mut frames = streams.collect::<Vec<_>>().concat();
    frames.extend(frame(PING, 0, 0, &[0; 8]));
    frames.extend(&frame(HEADERS, 0, u32::MAX >> 1, &[0; 16_000])[..8_000]);

    thread::scope(|scope| {
        scope.spawn(|| drop((&socket).write_all(&frames)));
        let mut reader = BufReader::new(&socket);
        while read_frame(&mut reader).is_ok_and(|(kind, flags, _)| (kind, flags) != (PING, ACK)) {}
    });
    socket
}

/// Sends the start of a large frame to each port with a binary protocol.
fn start_large_frames(server: &Node) -> Vec<TcpStream> {
    let length = (7u32 << 20).to_be_bytes();
    let bolt = [
        &[1, 1, 0, 1, 1, 0, 0, 0, 1, 11, 0, 0, 0x7f, 0, 0, 0, 0, 0][..],
        &length,
    ]
    .concat();
    let seata = [&[0xda, 0xda, 1][..], &length, &[0, 16, 0, 1, 0, 0, 0, 0, 1]].concat();
    let starts: [(u16, &[u8]); 6] = [
        (8701, &bolt),
        (9600, &bolt),
        (8091, &seata),
        (9876, &length),
        (10911, &length),
        (18730, &[0x03, 0xff]),
    ];

    let sockets = starts.into_iter().map(|(port, start)| {
        let mut socket = connect_to_port(server, port);
        socket.write_all(start).unwrap();
        socket
    });
    sockets.collect()
}

/// Sends one write over HTTP/1 and one over HTTP/2. Neither is repeated.
#[track_caller]
fn assert_writes_succeed(server: &Node, situation: &str) {
    let content = format!(r#"{{"content":"{situation} {}"}}"#, "x".repeat(10_000));
    let (status, body) = server.http("PUT /config/v1/items/public/g/a", &content);
    assert_eq!(status, 200, "{situation}: {body}");

    let response = send_grpc(connect_to_port(server, 4317), EXPORT, vec![0; 5]).unwrap();
    let is_success = response.contains(r#""grpc-status": "0""#);
    assert!(is_success, "{situation}: {response}");

    let peak = peak_mib(server);
    println!("{situation}: peak {peak} MiB");
    assert!(peak < 512, "{situation}");
}

#[test]
fn all_http2_ports_announce_the_same_limits() {
    const MAX_CONCURRENT_STREAMS: u16 = 3;
    const INITIAL_WINDOW_SIZE: u16 = 4;
    const MAX_HEADER_LIST_SIZE: u16 = 6;
    let root = tempfile::tempdir().unwrap();
    let server = start_limited(root.path(), "ulimit -n 1024");

    for port in http2_ports() {
        let (_, settings) = connect_http2(&server, port);
        let limits = [
            MAX_CONCURRENT_STREAMS,
            INITIAL_WINDOW_SIZE,
            MAX_HEADER_LIST_SIZE,
        ];
        assert_eq!(
            limits.map(|id| settings.get(&id).copied()),
            [STREAMS_MAX, 1 << 20, 16 << 10].map(Some),
            "port {port}"
        );
    }
}

#[test]
#[ignore = "loads the node for a long time"]
fn other_clients_write_during_many_streams_and_slow_frames_under_a_512_mib_cap() {
    let root = tempfile::tempdir().unwrap();
    let server = start_limited(root.path(), MEMORY_CAP);
    server.wait_for_ok("PUT /config/v1/items/public/g/a", r#"{"content":"x"}"#);
    let wait_until_released = || {
        server.wait_for_text("GET /metrics", &format!("{STREAM_MEMORY} 0\n"));
        server.wait_for_text("GET /metrics", "_memory_bytes{budget=\"client\"} 0\n");
    };

    // Without a limit, these streams would take more than the cap.
    let socket = open_count_of_streams(&server, 9848, Flood::Idle, 60_000);
    assert_writes_succeed(&server, "one connection");
    drop(socket);

    for port in http2_ports() {
        let sockets = FLOODS.map(|flood| open_streams(&server, port, flood));
        assert_writes_succeed(&server, &format!("port {port}"));
        drop(sockets);
        wait_until_released();
    }

    // These streams have no deadline, so they fill the budget however slowly the node runs.
    let rejected = read_metric(&server, REJECTED_STREAMS);
    let mut sockets = Vec::from([8081; 5].map(|port| open_streams(&server, port, Flood::Idle)));
    assert!(read_metric(&server, REJECTED_STREAMS) > rejected);

    for (port, flood) in http2_ports().zip(FLOODS.into_iter().cycle()) {
        sockets.push(open_streams(&server, port, flood));
    }
    sockets.extend(start_large_frames(&server));
    assert_writes_succeed(&server, "all ports");

    drop(sockets);
    wait_until_released();
}

#[test]
#[ignore = "loads the node for a long time"]
fn a_unary_call_without_a_message_times_out_and_so_does_half_a_preface() {
    let root = tempfile::tempdir().unwrap();
    let server = start_limited(root.path(), "ulimit -n 1024");

    let half_open = [9848, 8081].map(|port| {
        let mut socket = connect_to_port(&server, port);
        socket.write_all(&PREFACE[..20]).unwrap();
        socket
    });

    let methods = [
        (9848, "/Request/request"),
        (4317, EXPORT),
        (8081, "/apache.rocketmq.v2.MessagingService/Heartbeat"),
    ];
    let calls = methods.map(|(port, path)| {
        let (mut socket, _) = connect_http2(&server, port);
        socket
            .write_all(&stream_frames(path, Flood::Idle, 1))
            .unwrap();
        socket
    });

    let counter = r#"diwan_requests_rejected_total{budget="client",reason="too_slow"}"#;
    server.wait_for_text("GET /metrics", &format!("{counter} {}\n", calls.len()));
    for mut socket in half_open {
        socket.read_to_end(&mut Vec::new()).unwrap();
    }
}
