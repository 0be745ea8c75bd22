//! The standard health service (`grpc/grpc-proto:grpc/health/v1/health.proto`).

use std::time::Duration;

use diwan_wire_triple::{Code, Status, frame_message};
use http::HeaderMap;
use prost::Message;

use super::reply::ResponseWriter;
use super::server::read_unary_message;
use super::transport::IncomingMessages;
use crate::server::{Dispatcher, Rejection};

pub(super) const SERVICE: &str = "grpc.health.v1.Health";
/// Interval at which `Watch` checks for a change.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
const SERVICE_UNKNOWN: i32 = 3;

/// Serves gRPC's health service. `Check` responds once. `Watch` sends each change of the status,
/// until the call is cancelled or the server stops.
pub(super) async fn serve_health_check(
    method: &str,
    mut messages: IncomingMessages,
    writer: ResponseWriter,
    dispatcher: &Dispatcher,
) {
    if !["Check", "Watch"].contains(&method) {
        return writer.reject(
            Rejection::NotFound,
            Code::UNIMPLEMENTED,
            "unknown method of the health service",
        );
    }

    let Some((request, mut writer)) = read_unary_message(&mut messages, writer).await else {
        return;
    };

    // The request has the layout of `StringValue`, and the response that of `Int32Value`.
    let Ok(service) = String::decode(request) else {
        return writer.reject(
            Rejection::BadRequest,
            Code::INVALID_ARGUMENT,
            "invalid HealthCheckRequest",
        );
    };

    let mut last_sent = None;
    let status = loop {
        let is_stopping = writer.connection().is_draining();
        let health = if is_stopping {
            NOT_SERVING
        } else {
            health_of(&service, dispatcher)
        };
        if method == "Check" && health == SERVICE_UNKNOWN {
            break Status::new(Code::NOT_FOUND, "unknown service");
        }

        // Send the status only if it has changed. A failed write ends the call.
        if last_sent.replace(health) != Some(health)
            && let Err(status) = writer
                .write(frame_message(|out| out.extend(health.encode_to_vec())))
                .await
        {
            break status;
        }

        // A watch must not delay the shutdown.
        if method == "Check" || is_stopping {
            break Status::new(Code::OK, "");
        }
        // Wait for the next check. A result before the timeout means that the call was cancelled.
        if let Ok(status) =
            tokio::time::timeout(WATCH_INTERVAL, writer.wait_for_cancellation()).await
        {
            break status;
        }
    };

    writer.finish(&status, HeaderMap::new());
}

/// Returns the health of an interface, or of the whole server if `service` is empty.
fn health_of(service: &str, dispatcher: &Dispatcher) -> i32 {
    let is_ready = if service.is_empty() {
        Some(dispatcher.services.iter().all(|entry| entry.is_ready()))
    } else {
        dispatcher
            .services_of(service)
            .map(|(_, entry)| entry.is_ready())
            .min()
    };
    is_ready.map_or(SERVICE_UNKNOWN, |is_ready| {
        if is_ready { SERVING } else { NOT_SERVING }
    })
}
