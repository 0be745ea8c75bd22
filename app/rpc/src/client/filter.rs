use std::net::SocketAddr;
use std::time::Duration;

use crate::ErrorKind;

/// Information about a call that is passed to filters and routers.
#[derive(Clone, Copy, Debug)]
pub struct CallInfo<'a> {
    /// Unique name of the service.
    pub service: &'a str,
    /// Method name.
    pub method: &'a str,
    /// Whether the call is oneway and has no response.
    pub oneway: bool,
}

/// A hook that runs before and after every call of a consumer.
pub trait ClientFilter: Send + Sync + 'static {
    /// Runs before the call is sent. It can add header entries or reject the call.
    ///
    /// # Errors
    ///
    /// An error rejects the call with that message.
    fn before(
        &self,
        _call: &CallInfo<'_>,
        _entries: &mut Vec<(String, String)>,
    ) -> Result<(), String> {
        Ok(())
    }

    /// Runs after the call. The failure is `None` if the method returned a value or threw an
    /// exception.
    fn after(
        &self,
        _call: &CallInfo<'_>,
        _addr: Option<SocketAddr>,
        _failure: Option<ErrorKind>,
        _elapsed: Duration,
    ) {
    }
}
