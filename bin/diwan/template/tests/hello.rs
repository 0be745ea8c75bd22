//! Tests the service over a real connection.

use diwan::rpc::client::block_on;
use diwan::rpc::{ConsumerOptions, Server, ServiceClient};

use my_service::{HelloClient, HelloServer, Polite};

#[test]
fn it_greets() -> Result<(), Box<dyn std::error::Error>> {
    let greeting = "Good morning".to_owned();
    let service = HelloServer::new(Polite { greeting });
    let server = Server::builder("127.0.0.1:0").publish(service).start()?;
    let url = format!("bolt://{}", server.local_addr());
    let hello = HelloClient::direct(&url, ConsumerOptions::default())?;
    assert_eq!(block_on(hello.say("Ann".to_owned()))?, "Good morning, Ann!");
    let greeting = block_on(hello.greet("Ann".to_owned()))?;
    assert_eq!(greeting.letters, 3);
    Ok(())
}
