//! An HTTP interface to the store, for users and scripts.

use axum::Router;
use axum::body::Bytes as Body;
use axum::extract::Path;
use axum::http::{Method, StatusCode};
use axum::routing::{any, get};
use bytes::{BufMut, Bytes, BytesMut};
use diwan::raft::NodeHandle;
use tokio::net::TcpListener;

use crate::machine::SharedMap;
use crate::requests::execute_command;

/// Starts the HTTP server on a loopback port.
pub async fn start_http_server(
    port: u16,
    node: NodeHandle,
    group: String,
    shared: SharedMap,
) -> std::io::Result<()> {
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    let status_node = node.clone();
    let status_group = group.clone();
    let status_shared = shared.clone();
    let router = Router::new()
        .route(
            "/status",
            get(move || {
                report_status(
                    status_node.clone(),
                    status_group.clone(),
                    status_shared.clone(),
                )
            }),
        )
        .route(
            "/kv/{key}",
            any(move |method: Method, Path(key): Path<String>, body: Body| {
                let operation = if method == Method::PUT { 1 } else { 2 };
                run_command(
                    node.clone(),
                    group.clone(),
                    shared.clone(),
                    operation,
                    key,
                    body,
                )
            }),
        );

    tokio::spawn(async move { axum::serve(listener, router).await });
    Ok(())
}

async fn report_status(node: NodeHandle, group: String, shared: SharedMap) -> String {
    let own = shared.clone();
    // Read the state and the applied index in one step on the node's thread, so that they are
    // consistent.
    let snapshot = node
        .query(move |node| (node.status(&group), node.id().to_string(), own.freeze()))
        .await;
    let Some((Some(status), own, frozen)) = snapshot else {
        return "{}\n".to_owned();
    };

    let (entries, digest) = frozen.digest();
    let leader = status
        .leader
        .map(|leader| leader.to_string())
        .unwrap_or_default();
    format!(
        "{{\"self\":\"{own}\",\"state\":\"{:?}\",\"leader\":\"{leader}\",\"term\":{},\"last_log\":{},\"committed\":{},\
         \"applied\":{},\"entries\":{entries},\"digest\":\"{digest}\"}}\n",
        status.role, status.term, status.last.index, status.committed, status.applied,
    )
}

async fn run_command(
    node: NodeHandle,
    group: String,
    shared: SharedMap,
    operation: u8,
    key: String,
    value: Body,
) -> (StatusCode, Bytes) {
    let mut command = BytesMut::new();
    command.put_u8(operation);
    command.put_u32(key.len() as u32);
    command.extend_from_slice(key.as_bytes());
    if operation == 1 {
        command.extend_from_slice(&value);
    }

    let (sender, receiver) = tokio::sync::oneshot::channel();
    node.run(move |node| {
        execute_command(node, &group, &shared, command.freeze(), move |response| {
            let _ = sender.send(response);
        });
    });

    let response = receiver
        .await
        .unwrap_or_else(|_| Bytes::from_static(b"\x03the node is gone"));
    let code = match response.first() {
        Some(0) => StatusCode::OK,
        Some(1) => StatusCode::MISDIRECTED_REQUEST,
        Some(2) => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (code, response.slice(1.min(response.len())..))
}
