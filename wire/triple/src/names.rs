//! Header names and constant values.

/// Prefix of the content type of every gRPC request and response.
pub const GRPC: &str = "application/grpc";
/// Content type that Dubbo sends.
pub const GRPC_PROTO: &str = "application/grpc+proto";
/// Trailer with the status code.
pub const STATUS: &str = "grpc-status";
/// Trailer with the percent-encoded error message.
pub const MESSAGE: &str = "grpc-message";
/// Request header with the time that the caller waits.
pub const TIMEOUT: &str = "grpc-timeout";
/// Request header with the service version. SOFARPC puts the unique ID there.
pub const VERSION: &str = "tri-service-version";
/// Request header with Dubbo's service group.
pub const GROUP: &str = "tri-service-group";
/// Request header with the name of the calling application.
pub const APPLICATION: &str = "tri-consumer-appname";
/// Response header that marks the message as an exception, unless its value is 0.
pub const EXCEPTION_CODE: &str = "tri-exception-code";
/// The value of [`EXCEPTION_CODE`] for an exception that a method threw.
pub const BUSINESS_EXCEPTION: &str = "3";
/// Serialization name of the final Hessian 2.0 in a wrapper.
pub const HESSIAN4: &str = "hessian4";
/// Serialization name of the Hessian draft in SOFARPC's wrappers. In Dubbo's wrappers it is a
/// synonym of [`HESSIAN4`].
pub const HESSIAN2: &str = "hessian2";
/// Serialization name of fastjson2 in a wrapper.
pub const FASTJSON2: &str = "fastjson2";
/// Header with the compression of the sender's messages.
pub const ENCODING: &str = "grpc-encoding";
/// Header with the compressions that the sender can read.
pub const ACCEPT_ENCODING: &str = "grpc-accept-encoding";
/// The only supported compression.
pub const GZIP: &str = "gzip";
/// Header with a percent-encoded JSON object, which maps header names to their original spelling.
pub const HEADER_CONVERT: &str = "tri-header-convert";
