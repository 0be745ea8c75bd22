//! Unwind safety of the public types that hold a lock.
//!
//! Applications pass these types to `catch_unwind`. The locks of `parking_lot` are not
//! `RefUnwindSafe`, unlike those of the standard library, so the traits are implemented explicitly.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::bolt::Peer;
use crate::{ClientTls, Server, ServerOptions, ServerTls};

impl UnwindSafe for ClientTls {}
impl RefUnwindSafe for ClientTls {}

impl UnwindSafe for Server {}
impl RefUnwindSafe for Server {}

impl UnwindSafe for ServerOptions {}
impl RefUnwindSafe for ServerOptions {}

impl UnwindSafe for ServerTls {}
impl RefUnwindSafe for ServerTls {}

impl UnwindSafe for Peer {}
impl RefUnwindSafe for Peer {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Encryption;
    use crate::bolt::Client;

    fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

    #[test]
    fn types_that_hold_a_lock_are_unwind_safe() {
        assert_unwind_safe::<Client>();
        assert_unwind_safe::<ClientTls>();
        assert_unwind_safe::<Encryption>();
        assert_unwind_safe::<Peer>();
        assert_unwind_safe::<ServerTls>();
    }
}
