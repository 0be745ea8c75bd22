//! Runs every interop case between Diwan's own client and server.

use crate::cases::{CaseRunner, Remote, run_kitchen_cases};
use crate::server_builder;

#[tokio::test]
async fn every_case_passes_between_diwan_client_and_server() {
    let server = server_builder("127.0.0.1:0").start().expect("a free port");
    let addr = server.local_addr();
    let remote = Remote::new(&addr.ip().to_string(), addr.port()).expect("a plain address");
    let mut runner = CaseRunner::new(Vec::new(), Vec::new());
    run_kitchen_cases(&mut runner, &remote, 200, 1).await;
    assert!(runner.finish(), "the output says which case is wrong");
}
