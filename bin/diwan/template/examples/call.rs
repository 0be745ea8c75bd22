//! Calls the service: `cargo run --example call Ann`.

use diwan::rpc::client::block_on;
use diwan::rpc::{ConsumerOptions, ServiceClient};

use my_service::HelloClient;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).unwrap_or_else(|| "Ann".to_owned());
    let hello = HelloClient::direct("bolt://127.0.0.1:12200", ConsumerOptions::default())?;
    println!("{}", block_on(hello.say(name))?);
    Ok(())
}
