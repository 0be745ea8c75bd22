//! Unwind safety of the public types that hold a lock.
//!
//! Applications pass these types to `catch_unwind`. The locks of `parking_lot` are not
//! `RefUnwindSafe`, unlike those of the standard library, so the traits are implemented explicitly.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::client::{ClientMethod, ResponseBaggage, StaticDiscovery};
use crate::registry::RegistryClient;
use crate::{Context, Server};

impl<A, T, E> UnwindSafe for ClientMethod<A, T, E> {}
impl<A, T, E> RefUnwindSafe for ClientMethod<A, T, E> {}

impl UnwindSafe for Context {}
impl RefUnwindSafe for Context {}

impl UnwindSafe for ResponseBaggage {}
impl RefUnwindSafe for ResponseBaggage {}

impl UnwindSafe for Server {}
impl RefUnwindSafe for Server {}

impl UnwindSafe for StaticDiscovery {}
impl RefUnwindSafe for StaticDiscovery {}

impl UnwindSafe for RegistryClient {}
impl RefUnwindSafe for RegistryClient {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::CallOptions;
    use crate::registry::Publication;
    use crate::server::RequestInfo;

    fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

    #[test]
    fn types_that_hold_a_lock_are_unwind_safe() {
        assert_unwind_safe::<CallOptions>();
        assert_unwind_safe::<Context>();
        assert_unwind_safe::<Publication>();
        assert_unwind_safe::<RegistryClient>();
        assert_unwind_safe::<RequestInfo<'_>>();
        assert_unwind_safe::<ResponseBaggage>();
        assert_unwind_safe::<StaticDiscovery>();
    }
}
