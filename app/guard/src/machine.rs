//! Monitors the host's load and CPU usage for system rules
//! (`alibaba/Sentinel:sentinel-core/.../slots/system/SystemStatusListener.java`).

use std::thread;

use diwan_core_call::{ProcessorTime, machine_load};

use crate::connect::upgrade_after_interval;
use crate::guard::Guard;

/// Samples load and CPU usage once per second, until the guard is dropped or the application
/// supplies the values itself.
pub(crate) fn spawn_host_monitor(guard: &Guard) {
    let guard = guard.downgrade();
    let thread = thread::Builder::new().name("guard-machine".into());

    let spawn_result = thread.spawn(move || {
        let mut before = ProcessorTime::now();
        while let Some(guard) = upgrade_after_interval(&guard) {
            let now = ProcessorTime::now();
            let cpu = before
                .zip(now)
                .and_then(|(before, now)| now.busy_since(&before));
            before = now;
            if !guard.store_host_sample(machine_load(), cpu) {
                return;
            }
        }
    });

    if let Err(error) = spawn_result {
        tracing::error!(%error, "failed to start the host monitoring thread; system rules for load and CPU usage have no effect");
    }
}
