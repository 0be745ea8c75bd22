//! The SOFARPC request in a Bolt frame.

use diwan_wire_hessian::{Hessian, JavaArray, JavaMap, Value};

/// `com.alipay.sofa.rpc.core.request.SofaRequest`, as SOFARPC 5.14.3 writes it.
#[derive(Clone, Debug, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.rpc.core.request.SofaRequest")]
pub(crate) struct SofaRequest {
    pub(crate) target_app_name: Option<String>,
    pub(crate) method_name: String,
    pub(crate) target_service_unique_name: String,
    pub(crate) request_props: JavaMap<String, Value<'static>>,
    pub(crate) method_arg_sigs: JavaArray<String>,
}

/// Returns the content of a Bolt v1 request frame (`sofastack/sofa-bolt:RpcCommandEncoder`).
///
/// The 22-byte fixed header holds the lengths of the class name (at offset 14), header (16) and
/// content (18), which follow in that order.
pub(crate) fn bolt_content(frame: &[u8]) -> &[u8] {
    let length_at =
        |offset: usize| usize::from(u16::from_be_bytes([frame[offset], frame[offset + 1]]));
    let content_offset = 22 + length_at(14) + length_at(16);
    &frame[content_offset..]
}
