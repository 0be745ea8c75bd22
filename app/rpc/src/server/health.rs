use std::future::Future;
use std::pin::Pin;

/// A readiness check that must pass before a service is published, as in SOFABoot
/// (`sofastack/sofa-boot:.../HealthChecker.java`). It is retried until it passes.
pub trait HealthCheck: Send + Sync + 'static {
    /// Returns the check's name, which appears in logs.
    fn name(&self) -> &str;
    /// Runs the check. The error describes what is not ready.
    fn check(&self) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send + '_>>;
}
