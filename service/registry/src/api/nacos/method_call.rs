//! `POST /registry/v1/call`: calls a method of a SOFARPC service with JSON arguments.
//!
//! The node connects only to an instance that is registered for the service, so a caller cannot
//! use it to reach other addresses.

use bytes::Bytes;
use diwan_service_role::Task;
use diwan_wire_admin::catalog::{CallQuery, CallResult};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Reason};

use super::names::NacosName;
use super::{RegistryHttp, data};

/// A call of a method at a registered instance.
pub struct MethodRequest {
    /// The instance, as `IP:PORT`.
    pub address: String,
    pub interface: String,
    pub unique_id: String,
    /// The method's name, optionally with its parameter types.
    pub method: String,
    /// The JSON of a [`diwan_wire_admin::catalog::CallMethod`], whose numbers must not be rounded.
    pub body: Bytes,
}

/// The SDK's RPC client. A service does not depend on the SDK, so the node attaches this to each
/// admin request.
#[derive(Clone, Copy)]
pub struct MethodCaller(pub fn(MethodRequest) -> Task<'static, Reply<CallResult>>);

pub(in crate::api) async fn call_service_method(
    http: RegistryHttp,
    call: ApiRequest,
) -> Reply<CallResult> {
    let CallQuery { method, ip, port } = call.query()?;
    let (name, hosts) = http.requested_service_instances(&call).await?;
    let name = NacosName::clone(&name).authorize_write(call.extension()?)?;

    let not_sofa = || ApiError::invalid_field("service", "only SOFARPC services can be called");
    let (interface, unique_id) = name.sofa_interface().ok_or_else(not_sofa)?;

    let host = hosts.iter().find(|host| match &ip {
        Some(ip) => {
            data::bare_ip(&host.ip) == data::bare_ip(ip)
                && port.is_none_or(|port| port == host.port)
        }
        None => host.enabled && host.healthy,
    });
    let host = host.ok_or_else(|| {
        let message = format!("service {} has no such available instance", name.service);
        ApiError::not_found(message).with_reason(Reason::NoInstance, &[("name", &name.service)])
    })?;

    let request = MethodRequest {
        address: data::format_address(&host.ip, host.port),
        interface: interface.to_owned(),
        unique_id: unique_id.to_owned(),
        method,
        body: call.body.clone(),
    };

    let MethodCaller(send) = *call.extension()?;
    send(request).await
}
