use super::{CallInfo, Provider};

/// Restricts the providers that a call may use. Routers are applied in sequence
/// (`sofastack/sofa-rpc:core/api/src/main/java/com/alipay/sofa/rpc/client/RouterChain.java`).
pub trait Router: Send + Sync + 'static {
    /// Returns true if the call may be sent to this provider.
    fn allows(&self, call: &CallInfo<'_>, provider: &Provider) -> bool;
}
