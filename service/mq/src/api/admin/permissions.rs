//! The names in a request's path, after a check of the caller's rights on them.

use diwan_core_auth::{Principal, Scope};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::server::ApiRequest;

pub(super) fn readable_topic(call: &ApiRequest) -> Result<&str, ApiError> {
    let name = call.path_parameter("topic");
    call.extension::<Principal>()?.read(Scope::Topic(name))?;
    Ok(name)
}

pub(super) fn writable_topic(call: &ApiRequest) -> Result<&str, ApiError> {
    let name = call.path_parameter("topic");
    call.extension::<Principal>()?.write(Scope::Topic(name))?;
    Ok(name)
}

pub(super) fn readable_group(call: &ApiRequest) -> Result<&str, ApiError> {
    let name = call.path_parameter("group");
    let caller = call.extension::<Principal>()?;
    caller.read(Scope::ConsumerGroup(name))?;
    Ok(name)
}

pub(super) fn writable_group(call: &ApiRequest) -> Result<&str, ApiError> {
    let name = call.path_parameter("group");
    let caller = call.extension::<Principal>()?;
    caller.write(Scope::ConsumerGroup(name))?;
    Ok(name)
}
