//! `POST /password`: lets a user change their own password.

use axum::Json;
use diwan_core_auth::Authenticator;
use diwan_core_auth::{AuthError, Principal, UserChange, hash_password};
use diwan_service_config::api::PASSWORD_BYTES_MIN;
use diwan_wire_admin::node::ChangePassword;
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty, ErrorCode, Reason};

/// Changes the caller's own password, after checking the current one.
pub(super) async fn change_password(users: Authenticator, call: ApiRequest) -> Reply<Empty> {
    let caller = call.extension::<Principal>()?;
    // The name of a user from an identity provider may equal that of a stored user.
    let Some(name) = caller.name().filter(|name| caller.is_stored_user(name)) else {
        return Err(ApiError::new(
            ErrorCode::Conflict,
            "the caller has not logged in with a password",
        ));
    };

    let ChangePassword {
        old_password,
        new_password,
    } = call.json()?;
    if new_password.len() < PASSWORD_BYTES_MIN {
        let error = ApiError::invalid(format!(
            "the password must have at least {PASSWORD_BYTES_MIN} characters"
        ));
        return Err(error.with_reason(Reason::WeakPassword, &[("length_min", &PASSWORD_BYTES_MIN)]));
    }

    match users.log_in(name, &old_password).await {
        Ok(_) => {}
        Err(error @ AuthError::Unavailable) => return Err(ApiError::unavailable(error)),
        // Status 401 would tell the console that the session has ended.
        Err(_) => {
            return Err(ApiError::invalid("the current password is wrong")
                .with_reason(Reason::WrongPassword, &[]));
        }
    }

    // Hashing is deliberately slow, so it must not block the runtime.
    let password = tokio::task::spawn_blocking(move || hash_password(&new_password)).await;
    let change = UserChange::Password {
        name: name.to_owned(),
        password: password.map_err(ApiError::internal)?,
    };
    users
        .store()
        .await
        .change(change)
        .await
        .map_err(ApiError::unavailable)?;

    Ok(Json(Empty {}))
}
