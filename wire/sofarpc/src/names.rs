//! Class names, header keys and codec numbers of SOFARPC
//! (`sofastack/sofa-rpc:core/api/src/main/java/com/alipay/sofa/rpc/common/RemotingConstants.java`).

/// Class name of every request frame.
pub const REQUEST_CLASS: &str = "com.alipay.sofa.rpc.core.request.SofaRequest";
/// Class name of every response frame, except for transport failures.
pub const RESPONSE_CLASS: &str = "com.alipay.sofa.rpc.core.response.SofaResponse";
/// Class name of a response frame that reports a transport failure.
pub const SERVER_EXCEPTION_CLASS: &str = "com.alipay.remoting.rpc.exception.RpcServerException";

/// Header key for the service's unique name. It is used for routing and overrides the name in the
/// body.
pub const SERVICE: &str = "service";
/// Second header key for the service's unique name.
pub const TARGET_SERVICE: &str = "sofa_head_target_service";
/// Header key for the method name.
pub const METHOD_NAME: &str = "sofa_head_method_name";
/// Header key for the name of the called application.
pub const TARGET_APP: &str = "sofa_head_target_app";
/// Header key and response property that is `true` if the response holds an exception or an error.
pub const RESPONSE_ERROR: &str = "sofa_head_response_error";
/// Request property with the caller's remaining time, as an int in milliseconds.
pub const DEADLINE_REMAIN_MS: &str = "sofa_head_deadline_remain_time";
/// Prefix of SOFATracer's header keys, and the name of their map in the request properties.
pub const TRACE_CONTEXT: &str = "rpc_trace_context";
/// Prefix of the baggage entries of a request.
pub const REQUEST_BAGGAGE: &str = "rpc_req_baggage";
/// Prefix of the baggage entries of a response.
pub const RESPONSE_BAGGAGE: &str = "rpc_resp_baggage";

/// Codec numbers (`sofastack/sofa-rpc:codec/`, the `code` of each serializer).
pub mod codec {
    /// Hessian, SOFA's draft dialect.
    pub const HESSIAN2: u8 = 1;
    /// Protocol buffers. The content is the message of the single argument.
    pub const PROTOBUF: u8 = 11;
    /// JSON. The content is the single argument, or an array of several.
    pub const JSON: u8 = 12;
}
/// Request property with the name of the calling application, which Java servers read
/// (`sofastack/sofa-rpc:core/api/.../RemotingConstants.java`, `HEAD_APP_NAME`).
pub const APP: &str = "app";
