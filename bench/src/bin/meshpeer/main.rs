//! Peers for proxy benchmarks: an upstream that responds immediately in three protocols, and a load
//! generator for HTTP/1.

mod http;
mod poll;
mod upstream;

use clap::Parser;

#[derive(Parser)]
enum Arguments {
    /// Respond to Bolt v1, Dubbo2 and HTTP/1 requests
    Upstream {
        addr: String,
        /// Size of each response body, in bytes
        #[arg(default_value_t = 1024)]
        bytes: usize,
    },
    /// Send sequential GET requests on each connection and print one JSON line, as rpcload does.
    /// The first second is warm-up
    Http {
        addr: String,
        connections: usize,
        seconds: u64,
        /// Process ID of the proxy
        pid: u32,
    },
}

fn main() -> Result<(), String> {
    match Arguments::parse() {
        Arguments::Upstream { addr, bytes } => upstream::serve(&addr, bytes),
        Arguments::Http {
            addr,
            connections,
            seconds,
            pid,
        } => http::load(&addr, connections, seconds, pid),
    }
}
