//! Adapters that serve a listener's protocols on a `diwan-net` server.

use std::rc::Rc;
use std::sync::Arc;

use diwan_net::{Connection, HandOver, Protocol, ProtocolWorker, Recognition, Session};

use crate::config::{Http, Listener, Mode};
use crate::rpc::{Codec, Downstream};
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
        Mode::Tcp { .. } => vec![port(ListenerProtocol::Anything)],
        Mode::Requests { accepts, .. } => {
            let calls = accepts
                .calls
                .iter()
                .map(|&codec| port(ListenerProtocol::Calls(codec)));
            let http = accepts.http.map(|http| port(ListenerProtocol::Http(http)));
            calls.chain(http).collect()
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
        match self.speaks {
            ListenerProtocol::Calls(codec) => codec.recognize(first),
            ListenerProtocol::Anything => Recognition::Yes,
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
            ListenerProtocol::Http(http) => http != Http::Any,
            ListenerProtocol::Anything => true,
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
