//! `bindings-echo diwan|tonic ADDRESS` serves `com.diwan.bench.Echo:1.0` for `bench/run bindings`.

mod baseline;

use std::error::Error;

use diwan::rpc::{Binding, Server};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[diwan::service(interface = "com.diwan.bench.Echo", version = "1.0")]
trait Echo {
    async fn echo(&self, text: String) -> String;
}

struct EchoService;

impl Echo for EchoService {
    async fn echo(&self, text: String) -> String {
        text
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [kind, address] if kind == "tonic" => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            Ok(runtime.block_on(baseline::serve_tonic_echo(address))?)
        }
        [kind, address] if kind == "diwan" => {
            let _server = Server::builder(address)
                .bindings(&[Binding::Dubbo, Binding::Triple])
                .publish(EchoServer::new(EchoService))
                .start()?;
            loop {
                std::thread::park();
            }
        }
        _ => Err("usage: bindings-echo diwan|tonic ADDRESS".into()),
    }
}
