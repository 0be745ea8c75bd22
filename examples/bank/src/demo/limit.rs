//! The limit for one transfer, which is a configuration of the node: a rollout lowers it while transfers are under way.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use diwan_http::StatusCode;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::http::Http;
use crate::limit::{KEY, PLACE};

/// No transfer of the built-in file is as large.
const AT_FIRST: &str = "500.00";
/// Some are larger than this.
pub(super) const LOWERED: &str = "199.00";
/// How long the node's configurations may take to begin.
const START: Duration = Duration::from_secs(15);

/// Publishes the limit that counts in the beginning.
pub(super) async fn publish(node: SocketAddr) -> io::Result<()> {
    let began = Instant::now();
    loop {
        match put(node, AT_FIRST, Value::Null).await {
            Err(error) if began.elapsed() > START => return Err(error),
            Err(_) => sleep(Duration::from_millis(20)).await,
            Ok(()) => return Ok(()),
        }
    }
}

/// Gives a lower limit to the gateways at this machine's address.
pub(super) async fn roll_out(node: SocketAddr) -> io::Result<()> {
    put(node, LOWERED, json!({ "ips": ["127.0.0.1"] })).await
}

async fn put(node: SocketAddr, limit: &str, audience: Value) -> io::Result<()> {
    let value = json!({
        "content": format!("{KEY}={limit}\n"),
        "type": "properties",
        "description": "the most that one transfer may move",
        "audience": audience,
    });
    let path = format!("/config/v1/items/{PLACE}");
    let (status, answer) = Http::new(node).put::<Value>(&path, &value).await?;
    match status {
        StatusCode::OK => Ok(()),
        _ => Err(io::Error::other(format!(
            "the limit is not taken: {answer}"
        ))),
    }
}
