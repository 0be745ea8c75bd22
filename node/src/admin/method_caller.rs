//! Calls a SOFARPC method with JSON arguments on behalf of the registry's admin API.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use diwan_app_generic::{CallError, MethodCall, SignatureCache, parse_method};
use diwan_app_rpc::client::CallOptions;
use diwan_app_rpc::{Consumer, ConsumerOptions, RpcError};
use diwan_service_registry::api::{MethodCaller, MethodRequest};
use diwan_wire_admin::catalog::{CallException, CallMethod, CallResult};
use diwan_wire_admin::server::Reply;
use diwan_wire_admin::{ApiError, ErrorCode, Reason};
use diwan_wire_hessian::{Throwable, Value};
use diwan_wire_java::{Types, from_value, parse_exact_json};

pub(super) const METHOD_CALLER: MethodCaller =
    MethodCaller(|request| Box::pin(call_method(request)));

const TIMEOUT_MS_DEFAULT: u64 = 3_000;
const TIMEOUT_MS_MAX: u64 = 60_000;
/// The maximum number of parameters of a Java method.
const ARGUMENTS_MAX: usize = 255;
const STACK_FRAMES_MAX: usize = 50;

fn call_failed_error(detail: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorCode::UpstreamFailed, &detail)
        .with_reason(Reason::CallFailed, &[("detail", &detail)])
}

fn describe_exception(thrown: &Throwable) -> CallException {
    let frames = thrown.stack.iter().take(STACK_FRAMES_MAX).map(|frame| {
        let file = frame.file_name.as_deref().unwrap_or("?");
        format!(
            "{}.{}({file}:{})",
            frame.declaring_class, frame.method_name, frame.line_number
        )
    });
    CallException {
        message: thrown.to_string(),
        stack: frames.collect(),
    }
}

fn parse_body(body: &[u8]) -> serde_json::Result<CallMethod> {
    if body.is_empty() {
        return Ok(CallMethod::default());
    }
    serde_json::from_value(parse_exact_json(body)?)
}

/// Calls a method of a SOFARPC provider with JSON arguments. An exception that the method throws is
/// part of the result, not an error.
async fn call_method(request: MethodRequest) -> Reply<CallResult> {
    let MethodRequest {
        address,
        interface,
        unique_id,
        method,
        body,
    } = request;
    let body = parse_body(&body).map_err(ApiError::invalid)?;
    let (method, declared_types) =
        parse_method(&method).map_err(|reason| ApiError::invalid_field("method", reason))?;
    let argument_count = body.arguments.len();
    if argument_count > ARGUMENTS_MAX
        || declared_types
            .as_ref()
            .is_some_and(|types| types.len() != argument_count)
    {
        return Err(ApiError::invalid_field(
            "arguments",
            format!("the method cannot have {argument_count} arguments"),
        ));
    }

    let timeout = Duration::from_millis(
        body.timeout_ms
            .unwrap_or(TIMEOUT_MS_DEFAULT)
            .clamp(1, TIMEOUT_MS_MAX),
    );
    let options = ConsumerOptions {
        unique_id,
        timeout,
        ..ConsumerOptions::default()
    };
    let consumer = Consumer::direct(&interface, &format!("bolt://{address}"), options)
        .map_err(call_failed_error)?;

    let arguments: Vec<_> = body.arguments.into_iter().map(Arc::new).collect();
    let method_call = MethodCall {
        interface: &interface,
        method,
        arguments: &arguments,
        declared_types: declared_types.as_deref(),
        types: &Types::default(),
        allows_arity_mismatch: false,
    };

    let consumer = &consumer;
    let options = &CallOptions::default();
    // Without declared types, the call may be attempted with several signatures.
    let attempt = |signature: Vec<String>, values: Vec<Value<'static>>| async move {
        let signature: Vec<&str> = signature.iter().map(String::as_str).collect();
        consumer.generic(method, &signature, &values, options).await
    };

    let started = Instant::now();
    let (value, exception) = match method_call.call(&SignatureCache::default(), attempt).await {
        Ok(value) => (from_value(&value), None),
        Err(CallError::Argument(reason)) => {
            return Err(ApiError::invalid_field("arguments", reason));
        }
        Err(CallError::NoMethod(error, ..)) => {
            return Err(ApiError::invalid_field("method", error));
        }
        Err(CallError::Call(error)) => match *error {
            RpcError::Exception(thrown) => {
                (serde_json::Value::Null, Some(describe_exception(&thrown)))
            }
            error => return Err(call_failed_error(error)),
        },
    };

    Ok(Json(CallResult {
        address,
        duration_us: started.elapsed().as_micros() as u64,
        value,
        exception,
    }))
}
