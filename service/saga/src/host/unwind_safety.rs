//! Unwind safety of the public types that hold a lock, which `parking_lot` does not provide.

use std::panic::{RefUnwindSafe, UnwindSafe};

use super::{Host, Hosts, Shared};

impl UnwindSafe for Host {}
impl RefUnwindSafe for Host {}

impl UnwindSafe for Hosts {}
impl RefUnwindSafe for Hosts {}

impl UnwindSafe for Shared {}
impl RefUnwindSafe for Shared {}
