//! Counts a server's allocations per request, for a method that is ready at its first poll and for
//! one that is not.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use diwan::rpc::Server;
use diwan_bench::counting::{CountingAllocator, count_allocations, total_allocations};

#[global_allocator]
static COUNTING: CountingAllocator = CountingAllocator;

/// A service whose methods do not allocate.
#[diwan::service(interface = "com.diwan.bench.Alloc")]
pub trait Alloc {
    /// Completes at its first poll.
    async fn ready(&self, number: i64) -> i64;
    /// Yields once before it completes.
    async fn pending(&self, number: i64) -> i64;
}

struct AllocService;

impl Alloc for AllocService {
    async fn ready(&self, number: i64) -> i64 {
        number
    }
    async fn pending(&self, number: i64) -> i64 {
        tokio::task::yield_now().await;
        number
    }
}

const REQUESTS: u64 = 10_000;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    count_allocations(true);
    let server = Server::builder("127.0.0.1:0")
        .workers(1)
        .publish(AllocServer::new(AllocService))
        .start()?;

    let mut stream = TcpStream::connect(server.local_addr())?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;

    for method in ["ready", "pending"] {
        let request = diwan_bench::encode_long_request("com.diwan.bench.Alloc:1.0", method)?;
        let mut response = vec![0; 65_536];
        let mut call = || -> std::io::Result<()> {
            stream.write_all(&request)?;
            stream.read(&mut response).map(drop)
        };

        // The first calls are a warm-up and are not counted.
        for _ in 0..1000 {
            call()?;
        }

        let before = total_allocations();
        for _ in 0..REQUESTS {
            call()?;
        }
        let per_request = (total_allocations() - before) as f64 / REQUESTS as f64;
        println!("{method}: {per_request:.2} allocations per request");
    }
    Ok(())
}
