//! The network proxy between the services. It looks up the service name of each call in the node's
//! registry.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a MOSN configuration that routes every call to the instances in the registry.
fn proxy_configuration(listen: SocketAddr, registry: SocketAddr) -> serde_json::Value {
    let any = json!({ "headers": [{ "name": "service", "value": ".*" }] });
    let route = json!({ "match": any, "route": { "cluster_name": "services", "timeout": "30s" } });
    let host = json!({ "name": "all", "domains": ["*"], "routers": [route] });
    let proxy = json!({ "downstream_protocol": "bolt", "router_config_name": "bank" });
    json!({
        "extends": [{ "type": "registry", "config": { "addresses": [registry.to_string()] } }],
        "servers": [{
            "processor": 1,
            "routers": [{ "router_config_name": "bank", "virtual_hosts": [host] }],
            "listeners": [{
                "name": "bank",
                "address": listen.to_string(),
                "bind_port": true,
                "filter_chains": [{ "filters": [{ "type": "proxy", "config": proxy }] }],
            }],
        }],
        "cluster_manager": { "clusters": [{ "name": "services", "type": "REGISTRY" }] },
    })
}

/// Starts a proxy and waits until it accepts connections.
pub(super) async fn start_proxy(
    program: &[String],
    listen: SocketAddr,
    registry: SocketAddr,
    directory: &Path,
) -> io::Result<Child> {
    let file = directory.join("mesh.json");
    std::fs::write(&file, proxy_configuration(listen, registry).to_string())?;

    let mut child = Command::new(&program[0])
        .args(&program[1..])
        .args(["--lifeline", "--config"])
        .arg(&file)
        .envs(super::processes::quiet_log_variable())
        .stdin(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;

    let listening = async {
        while TcpStream::connect(listen).await.is_err() {
            if let Some(status) = child.try_wait()? {
                return Err(io::Error::other(format!(
                    "the network proxy exited: {status}"
                )));
            }
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    };

    let timeout_error = || {
        Err(io::Error::other(
            "timed out waiting for the network proxy to start",
        ))
    };
    timeout(START_TIMEOUT, listening)
        .await
        .unwrap_or_else(|_| timeout_error())?;
    Ok(child)
}
