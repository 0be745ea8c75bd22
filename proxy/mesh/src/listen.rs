//! Adapters that serve a listener's protocols on a `diwan-core-net` server.

use std::rc::Rc;
use std::sync::Arc;

use diwan_core_net::{Connection, HandOver, Protocol, ProtocolWorker, Recognition, Session};

use crate::config::{HttpVersions, Listener, Mode};
use crate::rpc::{CODECS, Codec, Downstream};
use crate::worker::Worker;
use crate::{http, tcp};

/// Returns the protocol handlers of a listener.
pub(crate) fn protocol_handlers(listener: &Arc<Listener>) -> Vec<Arc<dyn Protocol>> {
    let port = |protocol| -> Arc<dyn Protocol> {
        Arc::new(PortProtocol {
            protocol,
            listener: listener.clone(),
        })
    };

    match &listener.mode {
        Mode::Tcp(_) => vec![port(ListenerProtocol::Tcp)],
        Mode::Requests {
            accepts, fallback, ..
        } => {
            let calls = accepts
                .rpc_codecs
                .iter()
                .map(|&codec| port(ListenerProtocol::Rpc(codec)));
            let http = accepts.http.map(|http| port(ListenerProtocol::Http(http)));
            let fallback = fallback.as_ref().map(|_| port(ListenerProtocol::Tcp));
            calls.chain(http).chain(fallback).collect()
        }
    }
}

#[derive(Clone, Copy)]
enum ListenerProtocol {
    Rpc(&'static dyn Codec),
    Http(HttpVersions),
    Tcp,
}

/// One protocol of a listener. `PortWorker` is its per-worker state.
struct PortProtocol {
    protocol: ListenerProtocol,
    listener: Arc<Listener>,
}

struct PortWorker {
    protocol: ListenerProtocol,
    listener: Arc<Listener>,
    worker: Rc<Worker>,
}

impl Protocol for PortProtocol {
    fn recognize(&self, first_bytes: &[u8]) -> Recognition {
        let falls_back = self.listener.tcp_proxy().is_some();

        match self.protocol {
            ListenerProtocol::Rpc(codec) => codec.recognize(first_bytes),
            ListenerProtocol::Tcp => {
                let mut recognitions = CODECS
                    .iter()
                    .map(|codec| codec.recognize(first_bytes))
                    .chain([recognize_method(first_bytes)]);
                if recognitions.any(|recognition| recognition == Recognition::More) {
                    Recognition::More
                } else {
                    Recognition::Yes
                }
            }
            // Other protocols also start with a capital letter, so only a known method counts.
            ListenerProtocol::Http(_) if falls_back => recognize_method(first_bytes),
            ListenerProtocol::Http(_) => match first_bytes {
                // Wait for more bytes to distinguish the HTTP/2 preface `PRI` from methods that
                // start with P.
                b"P" | b"PR" => Recognition::More,
                [b'A'..=b'Z', ..] => Recognition::Yes,
                _ => Recognition::No,
            },
        }
    }

    fn takes_all(&self) -> bool {
        match self.protocol {
            ListenerProtocol::Rpc(_) => false,
            ListenerProtocol::Http(http) => {
                let has_other_protocols = matches!(&self.listener.mode, Mode::Requests { accepts, fallback, .. } if !accepts.rpc_codecs.is_empty() || fallback.is_some());
                http != HttpVersions::Any && !has_other_protocols
            }
            ListenerProtocol::Tcp => matches!(self.listener.mode, Mode::Tcp(_)),
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        Box::new(PortWorker {
            protocol: self.protocol,
            listener: self.listener.clone(),
            worker: Worker::current(),
        })
    }
}

fn recognize_method(first_bytes: &[u8]) -> Recognition {
    const METHODS: [&[u8]; 10] = [
        b"GET ",
        b"HEAD ",
        b"POST ",
        b"PUT ",
        b"PATCH ",
        b"DELETE ",
        b"OPTIONS ",
        b"TRACE ",
        b"CONNECT ",
        b"PRI ",
    ];
    if METHODS.iter().any(|method| first_bytes.starts_with(method)) {
        Recognition::Yes
    } else if METHODS.iter().any(|method| method.starts_with(first_bytes)) {
        Recognition::More
    } else {
        Recognition::No
    }
}

impl ProtocolWorker for PortWorker {
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session> {
        let worker = self.worker.clone();
        // The configuration may have changed since this port was opened.
        let current_listener = worker
            .snapshot()
            .listeners
            .get(&self.listener.name)
            .cloned();
        let listener = current_listener.unwrap_or_else(|| self.listener.clone());
        match self.protocol {
            ListenerProtocol::Rpc(codec) => {
                Box::new(Downstream::new(connection, codec, &worker, &listener))
            }
            ListenerProtocol::Http(http) => Box::new(HandOver::new(move |socket| {
                http::serve_connection(worker, listener, http, socket)
            })),
            ListenerProtocol::Tcp => Box::new(HandOver::new(move |socket| {
                tcp::serve_tcp(worker, listener, socket)
            })),
        }
    }
}
