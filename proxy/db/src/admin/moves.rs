//! The routes of `diwan db move`. A move can copy all rows to any server, so each command needs
//! the password of an administrator.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::ConnectInfo;
use axum::response::{IntoResponse as _, Response};
use diwan_wire_admin::db::{MoveRequest, MoveStatus};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode};
use ring::digest::{SHA256, digest};

use crate::Proxy;
use crate::live::LiveConfig;
use crate::moves::{MoveError, Side};

/// Maximum number of logins in a request, each of which is a guess of a password.
const LOGINS_MAX: usize = 8;

fn live_config(proxy: &Proxy) -> Result<Arc<LiveConfig>, ApiError> {
    let reason = "a proxy that relays one database cannot move it; start it with --pool and --data";
    proxy
        .live_config()
        .ok_or_else(|| ApiError::new(ErrorCode::Conflict, reason))
}

fn to_api_error(error: MoveError) -> ApiError {
    let code = match error {
        MoveError::Server { .. } => ErrorCode::UpstreamFailed,
        _ => ErrorCode::Conflict,
    };
    ApiError::new(code, error)
}

fn require_administrator(
    live: &LiveConfig,
    call: &ApiRequest,
    request: &MoveRequest,
) -> Result<(), ApiError> {
    let ConnectInfo(peer) = call.extension::<ConnectInfo<SocketAddr>>()?;
    // The time of a comparison of hashes reveals nothing about a password.
    let hash = |password: &str| digest(&SHA256, password.as_bytes());
    let cluster = live.cluster();
    let is_accepted = |(name, password): &(String, String)| {
        cluster.settings.users.iter().any(|user| {
            user.is_admin
                && !user.is_restricted()
                && user.name == *name
                && user.may_connect_from(peer.ip().to_canonical())
                && hash(&user.password).as_ref() == hash(password).as_ref()
        })
    };

    if request.logins.iter().take(LOGINS_MAX).any(is_accepted) {
        return Ok(());
    }
    tracing::warn!(%peer, "a command of a move has no valid login");
    Err(ApiError::new(
        ErrorCode::Forbidden,
        "the configuration must have a user that the proxy accepts from this host, with `admin: \
         true` and access to all databases",
    ))
}

pub(super) async fn get_move(proxy: Proxy, _: ApiRequest) -> Reply<MoveStatus> {
    let mut status = live_config(&proxy)?
        .move_status()
        .await
        .map_err(to_api_error)?;
    status.examples.clear();
    Ok(Json(status))
}

pub(super) async fn run_move_command(proxy: Proxy, call: ApiRequest) -> Result<Response, ApiError> {
    let live = live_config(&proxy)?;
    let request: MoveRequest = call.json()?;
    require_administrator(&live, &call, &request)?;

    fn respond(outcome: Result<impl serde::Serialize, MoveError>) -> Result<Response, ApiError> {
        Ok(Json(outcome.map_err(to_api_error)?).into_response())
    }
    match call.path_parameter("verb") {
        "plan" => respond(Box::pin(live.plan_move(&request)).await),
        "start" => {
            // A change must finish even if its client disconnects.
            let start = diwan_core_cold::spawn(async move { live.start_move(&request).await });
            respond(
                start
                    .await
                    .map_err(|error| ApiError::new(ErrorCode::Internal, error))?,
            )
        }
        "status" => respond(live.move_status().await),
        "verify" => respond(live.verify_move().await),
        "switch" => respond(live.switch_move(Side::New, &request).await),
        "revert" => respond(live.switch_move(Side::Old, &request).await),
        "finish" => respond(Box::pin(live.finish_move(&request)).await),
        _ => Err(ApiError::not_found("unknown command of a move")),
    }
}
