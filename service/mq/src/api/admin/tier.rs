//! The admin route that transfers the ownership of the objects in the tier.

use axum::Json;
use diwan_wire_admin::mq::{AdoptObjects, AdoptedObjects};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode};

use crate::api::MessageLog;

pub(super) async fn adopt_objects(messages: MessageLog, call: ApiRequest) -> Reply<AdoptedObjects> {
    let request: AdoptObjects = call.json_or_default()?;
    if !messages.0.store.has_tier() {
        return Err(ApiError::new(ErrorCode::Conflict, "mq.tier is not set"));
    }

    let mut response = AdoptedObjects::default();
    for log in messages.all_logs() {
        let adoption = log
            .adopt_objects(request.all)
            .await
            .map_err(|error| ApiError::new(ErrorCode::Unavailable, error))?;

        response.adopted += adoption.adopted;
        if adoption.has_more {
            response.more = true;
            break;
        }
    }
    Ok(Json(response))
}
