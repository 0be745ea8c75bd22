//! A TCP proxy between a client and a store that can discard responses on demand.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

#[derive(Clone, Default)]
pub(crate) struct Proxy {
    pub(crate) port: u16,
    pub(crate) drops_responses: Arc<AtomicBool>,
    connections: Arc<Mutex<JoinSet<()>>>,
}

impl Proxy {
    pub(crate) async fn start(store_port: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self {
            port: listener.local_addr().unwrap().port(),
            ..Self::default()
        };

        let serving = proxy.clone();
        tokio::spawn(async move {
            loop {
                let (client, _) = listener.accept().await.unwrap();
                let store = TcpStream::connect(("127.0.0.1", store_port)).await.unwrap();
                let forwarding = forward_connection(client, store, serving.drops_responses.clone());
                serving.connections.lock().spawn(forwarding);
            }
        });

        proxy
    }

    /// Closes all connections. New connections work normally.
    pub(crate) fn close_connections(&self) {
        self.connections.lock().abort_all();
        self.drops_responses.store(false, SeqCst);
    }
}

async fn forward_connection(
    mut client: TcpStream,
    mut store: TcpStream,
    drops_responses: Arc<AtomicBool>,
) {
    let (mut client_in, mut client_out) = client.split();
    let (mut store_in, mut store_out) = store.split();
    let forward_responses = async {
        let mut buffer = [0; 4096];
        while let Ok(bytes @ 1..) = store_in.read(&mut buffer).await {
            if !drops_responses.load(SeqCst)
                && client_out.write_all(&buffer[..bytes]).await.is_err()
            {
                break;
            }
        }
    };

    tokio::select! {
        _ = tokio::io::copy(&mut client_in, &mut store_out) => {}
        () = forward_responses => {}
    }
}
