//! A TCP proxy between a client and a store that can discard responses on demand.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

#[derive(Clone, Default)]
pub(crate) struct Proxy {
    pub(crate) port: u16,
    pub(crate) swallows: Arc<AtomicBool>,
    connections: Arc<Mutex<JoinSet<()>>>,
}

impl Proxy {
    pub(crate) async fn start(to: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self {
            port: listener.local_addr().unwrap().port(),
            ..Self::default()
        };
        let serving = proxy.clone();
        tokio::spawn(async move {
            loop {
                let (near, _) = listener.accept().await.unwrap();
                let far = TcpStream::connect(("127.0.0.1", to)).await.unwrap();
                let handing = hand_on(near, far, serving.swallows.clone());
                serving.connections.lock().unwrap().spawn(handing);
            }
        });
        proxy
    }

    /// Closes all connections. New connections work normally.
    pub(crate) fn cut(&self) {
        self.connections.lock().unwrap().abort_all();
        self.swallows.store(false, SeqCst);
    }
}

async fn hand_on(mut near: TcpStream, mut far: TcpStream, swallows: Arc<AtomicBool>) {
    let ((mut near_in, mut near_out), (mut far_in, mut far_out)) = (near.split(), far.split());
    let back = async {
        let mut buffer = [0; 4096];
        while let Ok(bytes @ 1..) = far_in.read(&mut buffer).await {
            if !swallows.load(SeqCst) && near_out.write_all(&buffer[..bytes]).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        _ = tokio::io::copy(&mut near_in, &mut far_out) => {}
        () = back => {}
    }
}
