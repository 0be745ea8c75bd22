use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use diwan_testkit::eventually_value_async;
use diwan_wire_bolt::{Command, Decoded, FrameWriter, Head, Kind, Status, decode, write_entry};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::*;

fn bolt_frame(head: Head) -> Vec<u8> {
    let mut out = Vec::new();
    let mut frame = FrameWriter::begin(&mut out, head, b"class");
    frame.header(|out| write_entry(out, "service", "com.x.Echo"));
    frame.content().extend_from_slice(b"content");
    frame.finish().unwrap();
    out
}

/// Reads the next frame that is not a heartbeat, or `None` if the connection closes.
async fn read_frame_head(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Option<Head> {
    loop {
        if let Decoded::Frame { frame, bytes } = decode(buffer, usize::MAX).unwrap() {
            let head = frame.head;
            buffer.drain(..bytes);
            if head.command != Command::Heartbeat {
                return Some(head);
            }
        } else if !matches!(stream.read_buf(buffer).await, Ok(1..)) {
            return None;
        }
    }
}

/// Starts a Bolt host and returns its address and a counter of executed requests.
async fn bolt_host() -> (SocketAddr, Arc<AtomicU32>) {
    let (listener, addr) = bind_host().await;
    let executed = Arc::new(AtomicU32::new(0));
    let count = executed.clone();

    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let count = count.clone();
            tokio::spawn(async move {
                let mut buffer = Vec::new();
                while let Some(head) = read_frame_head(&mut stream, &mut buffer).await {
                    count.fetch_add(1, Relaxed);
                    tokio::time::sleep(Duration::from_millis(2)).await;
                    let response = bolt_frame(head.response(Status::Success));
                    if stream.write_all(&response).await.is_err() {
                        return;
                    }
                }
            });
        }
    });

    (addr, executed)
}

/// SOFARPC clients switch to another server after a "busy" response, or if the connection closed
/// before they sent.
#[tokio::test]
async fn shutdown_responds_to_every_executed_call() {
    let (addr, executed) = bolt_host().await;
    let mut proxy = start_proxy(&[addr], "", "");
    let text = std::fs::read_to_string(proxy.file()).unwrap();
    std::fs::write(proxy.file(), text.replace("\"dubbo\"", "\"bolt\"")).unwrap();
    proxy.restart().await;

    // Each caller sends calls until the proxy turns it away, and returns how many have succeeded.
    let mut callers = Vec::new();
    for _ in 0..20 {
        let mut stream = TcpStream::connect(proxy.addr).await.unwrap();
        callers.push(tokio::spawn(async move {
            let mut buffer = Vec::new();
            for id in 1.. {
                let request = bolt_frame(Head::request(id, 1, 3000));
                if stream.write_all(&request).await.is_err() {
                    return id - 1;
                }
                match read_frame_head(&mut stream, &mut buffer)
                    .await
                    .map(|head| (head.id, head.kind))
                {
                    // Bolt's status 0 is success, and 4 means that the server is busy.
                    Some((completed, Kind::Response { status: 0 })) if completed == id => {}
                    Some((completed, Kind::Response { status: 4 })) if completed == id => {
                        return id - 1;
                    }
                    None => return id - 1,
                    other => panic!("{other:?}"),
                }
            }
            0
        }));
    }

    // Wait until calls are in flight on all connections.
    eventually_value_async(async || executed.load(Relaxed), |calls| *calls >= 200).await;
    proxy.mesh.stop().await;

    let mut completed = 0;
    for caller in callers {
        completed += caller.await.unwrap();
    }
    assert_eq!(executed.load(Relaxed), completed);
}
