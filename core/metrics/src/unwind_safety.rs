//! Unwind safety of the public types that hold a lock.
//!
//! Applications pass these types to `catch_unwind`. The locks of `parking_lot` are not
//! `RefUnwindSafe`, unlike those of the standard library, so the traits are implemented explicitly.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::{Histogram, Meter, Timer};

impl UnwindSafe for Histogram {}
impl RefUnwindSafe for Histogram {}

impl UnwindSafe for Meter {}
impl RefUnwindSafe for Meter {}

impl UnwindSafe for Timer {}
impl RefUnwindSafe for Timer {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CallMeter, Readings};

    fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

    #[test]
    fn types_that_hold_a_lock_are_unwind_safe() {
        assert_unwind_safe::<CallMeter>();
        assert_unwind_safe::<Histogram>();
        assert_unwind_safe::<Meter>();
        assert_unwind_safe::<Readings>();
        assert_unwind_safe::<Timer>();
    }
}
