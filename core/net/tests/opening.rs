#![allow(clippy::unwrap_used, reason = "tests")]
//! Tests of client handshakes, and of stopping a server whose clients are never idle.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan_core_net::ServerOptions;
use diwan_core_net::bolt::{
    Bolt, CallError, Client, ClientOptions, Handler, Incoming, Opening, OpeningError,
    SessionOptions,
};
use diwan_wire_bolt::{Frame, Status};

use crate::support::*;

/// A handshake that sends these words in order and expects each to be echoed.
struct EchoHandshake(Vec<&'static str>, usize);

impl Opening for EchoHandshake {
    fn next(
        &mut self,
        id: u32,
        response: Option<&Frame<'_>>,
    ) -> Result<Option<Vec<u8>>, OpeningError> {
        if let Some(response) = response {
            let sent_word = self.0[self.1 - 1];
            if response.content != sent_word.as_bytes() {
                return Err(format!("no echo of {sent_word}").into());
            }
        }

        let word = self.0.get(self.1);
        self.1 += 1;
        Ok(word.map(|word| {
            let mut frame = Vec::new();
            let action = if *word == "friend" { "echo" } else { "nothing" };
            write_request(&mut frame, id, action, word.as_bytes());
            frame
        }))
    }
}

fn connect_with_handshake(addr: std::net::SocketAddr, words: &[&'static str]) -> Client {
    let words = words.to_vec();
    let options = ClientOptions {
        opening: Some(Arc::new(move || Box::new(EchoHandshake(words.clone(), 0)))),
        ..ClientOptions::default()
    };
    Client::connect(addr, options).unwrap()
}

/// Counts the requests on one connection, to verify that the handshake comes first.
struct CountingHandler(Cell<u32>);

impl Handler for CountingHandler {
    fn request(&self, mut incoming: Incoming<'_>) {
        let nth = self.0.replace(self.0.get() + 1);
        let content = match incoming.frame.content {
            b"friend" if nth < 2 => b"friend".to_vec(),
            _ => nth.to_string().into(),
        };
        let sent = incoming.responder.send(Status::Success, b"", |frame| {
            frame.content().extend(content);
        });
        sent.unwrap();
    }

    fn for_connection(&self) -> Option<Rc<dyn Handler>> {
        Some(Rc::new(Self(Cell::new(0))))
    }
}

#[tokio::test]
async fn calls_wait_for_the_handshake_of_their_connection() {
    let protocol = Bolt::new(
        Arc::new(|| Rc::new(CountingHandler(Cell::new(0)))),
        SessionOptions::default(),
    );
    let server = start_server_with(ServerOptions::default(), vec![protocol]);
    // Each connection has its own handler, which counts from zero.
    for _ in 0..2 {
        let client = connect_with_handshake(server.local_addr(), &["friend", "friend"]);
        let response = call_action(client.peer(), "echo", b"x").await.unwrap();
        assert_eq!(response, b"2");
    }
}

#[tokio::test]
async fn failed_handshake_counts_as_a_failed_connection_attempt() {
    let server = start_bolt_server(ServerOptions::default(), SessionOptions::default());
    let client = connect_with_handshake(server.local_addr(), &["friend", "foe"]);
    let error = call_action(client.peer(), "echo", b"x").await.unwrap_err();
    assert!(
        matches!(&error, CallError::NotConnected { reason, .. } if reason == "no echo of foe"),
        "{error}"
    );
    assert!(client.stats().connect_failed.load(Relaxed) >= 1);
    assert_eq!(client.stats().connections_opened.load(Relaxed), 0);
}

#[tokio::test]
async fn handshake_without_a_response_times_out() {
    let listener = std::net::TcpListener::bind(ANY).unwrap();
    let options = ClientOptions {
        connect_timeout: Duration::from_millis(50),
        opening: Some(Arc::new(|| Box::new(EchoHandshake(vec!["friend"], 0)))),
        ..ClientOptions::default()
    };

    let client = Client::connect(listener.local_addr().unwrap(), options).unwrap();
    let error = call_action(client.peer(), "echo", b"x").await.unwrap_err();
    assert!(
        error.to_string().contains("no connection within"),
        "{error}"
    );
}

/// A handler that allows its connections to be closed at any time.
struct ClosableHandler;

impl Handler for ClosableHandler {
    fn request(&self, incoming: Incoming<'_>) {
        incoming.responder.connection().set_may_end_any_time();
    }
}

#[tokio::test]
async fn stop_does_not_wait_for_busy_connections_that_may_end_any_time() {
    let protocol = Bolt::new(
        Arc::new(|| Rc::new(ClosableHandler)),
        SessionOptions::default(),
    );
    let server = start_server_with(ServerOptions::default(), vec![protocol]);
    let client = Client::connect(server.local_addr(), ClientOptions::default()).unwrap();
    assert!(call_action(client.peer(), "begin", b"").await.is_ok());

    let is_done = Arc::new(AtomicBool::new(false));
    let sender_task = {
        let is_done = is_done.clone();
        tokio::spawn(async move {
            while !is_done.load(Relaxed) {
                let _ = client.peer().oneway(|frame, id| {
                    write_request(frame, id, "more", b"");
                    Ok(())
                });
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
    };

    // The stop must finish long before the drain timeout.
    let stopped = server.stop(Duration::from_secs(600));
    tokio::time::timeout(Duration::from_secs(30), stopped)
        .await
        .unwrap();
    is_done.store(true, Relaxed);
    sender_task.await.unwrap();
}
