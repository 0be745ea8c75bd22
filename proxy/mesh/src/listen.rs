//! Adapters that serve a listener's protocols on a `diwan-net` server.

use std::rc::Rc;
use std::sync::Arc;

use diwan_net::{Connection, HandOver, Protocol, ProtocolWorker, Recognition, Session};

use crate::config::{Http, Listener, Mode};
use crate::rpc::{CODECS, Codec, Downstream};
use crate::worker::Worker;
use crate::{http, tcp};

/// Returns the protocol handlers of a listener.
pub(crate) fn protocols(listener: &Arc<Listener>) -> Vec<Arc<dyn Protocol>> {
    let port = |speaks| -> Arc<dyn Protocol> {
        Arc::new(Port {
            speaks,
            listener: listener.clone(),
        })
    };
    match &listener.mode {
        Mode::Tcp(_) => vec![port(ListenerProtocol::Anything)],
        Mode::Requests {
            accepts, fallback, ..
        } => {
            let calls = accepts
                .calls
                .iter()
                .map(|&codec| port(ListenerProtocol::Calls(codec)));
            let http = accepts.http.map(|http| port(ListenerProtocol::Http(http)));
            let fallback = fallback.as_ref().map(|_| port(ListenerProtocol::Anything));
            calls.chain(http).chain(fallback).collect()
        }
    }
}

#[derive(Clone, Copy)]
enum ListenerProtocol {
    Calls(&'static dyn Codec),
    Http(Http),
    Anything,
}

/// One protocol of a listener. `PortWorker` is its per-worker state.
struct Port {
    speaks: ListenerProtocol,
    listener: Arc<Listener>,
}

struct PortWorker {
    speaks: ListenerProtocol,
    listener: Arc<Listener>,
    worker: Rc<Worker>,
}

impl Protocol for Port {
    fn recognize(&self, first: &[u8]) -> Recognition {
        let falls_back = self.listener.tcp_proxy().is_some();
        match self.speaks {
            ListenerProtocol::Calls(codec) => codec.recognize(first),
            ListenerProtocol::Anything => {
                let mut others = CODECS
                    .iter()
                    .map(|codec| codec.recognize(first))
                    .chain([recognize_method(first)]);
                if others.any(|other| other == Recognition::More) {
                    Recognition::More
                } else {
                    Recognition::Yes
                }
            }
            // Other protocols also start with a capital letter, so only a known method counts.
            ListenerProtocol::Http(_) if falls_back => recognize_method(first),
            ListenerProtocol::Http(_) => match first {
                // Wait for more bytes to distinguish the HTTP/2 preface `PRI` from methods that
                // start with P.
                b"P" | b"PR" => Recognition::More,
                [b'A'..=b'Z', ..] => Recognition::Yes,
                _ => Recognition::No,
            },
        }
    }

    fn takes_all(&self) -> bool {
        match self.speaks {
            ListenerProtocol::Calls(_) => false,
            ListenerProtocol::Http(http) => {
                let has_others = matches!(&self.listener.mode, Mode::Requests { accepts, fallback, .. } if !accepts.calls.is_empty() || fallback.is_some());
                http != Http::Any && !has_others
            }
            ListenerProtocol::Anything => matches!(self.listener.mode, Mode::Tcp(_)),
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        Box::new(PortWorker {
            speaks: self.speaks,
            listener: self.listener.clone(),
            worker: Worker::current(),
        })
    }
}

fn recognize_method(first: &[u8]) -> Recognition {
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
    if METHODS.iter().any(|method| first.starts_with(method)) {
        Recognition::Yes
    } else if METHODS.iter().any(|method| method.starts_with(first)) {
        Recognition::More
    } else {
        Recognition::No
    }
}

impl ProtocolWorker for PortWorker {
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session> {
        let worker = self.worker.clone();
        // The configuration may have changed since this port was opened.
        let newest = worker
            .snapshot()
            .listeners
            .get(&self.listener.name)
            .cloned();
        let listener = newest.unwrap_or_else(|| self.listener.clone());
        match self.speaks {
            ListenerProtocol::Calls(codec) => {
                Box::new(Downstream::new(connection, codec, &worker, &listener))
            }
            ListenerProtocol::Http(http) => Box::new(HandOver::new(move |socket| {
                http::serve(worker, listener, http, socket)
            })),
            ListenerProtocol::Anything => Box::new(HandOver::new(move |socket| {
                tcp::serve(worker, listener, socket)
            })),
        }
    }
}
