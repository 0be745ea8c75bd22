//! Messages whose time has come, as soon as it has.

use std::time::Duration;

use diwan_host::Service as _;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::Messages;
use crate::state::Command;

/// How exact a timer is.
const EVERY: Duration = Duration::from_millis(10);
/// So far off the state's clock may be; the log's time nears the wall clock by a hundredth of what passes.
const OFF_MS_MAX: u64 = 50;
const TELL_EVERY: Duration = Duration::from_secs(5);
/// What is further off is told at once.
const JUMP_MS: u64 = 1_000;

/// Tells the log that time has passed, and what the wall clock shows, for as long as this node leads.
pub(super) async fn run(messages: Messages) {
    let mut timer = interval(EVERY);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut told = None::<Instant>;
    loop {
        timer.tick().await;
        let clock = messages.state().clock();
        if messages.leader().as_ref() != Some(&messages.settings().node) {
            continue;
        }
        let (due, known) = {
            let state = messages.state().lock();
            (state.due(), state.wall_clock(clock.now()))
        };
        let wall_ms = messages.now_ms();
        let (epoch, off_ms) = known.map_or((0, 0), |(epoch, ms)| (epoch, ms.abs_diff(wall_ms)));
        let is_told = told.is_some_and(|told| {
            let pause = if off_ms > JUMP_MS {
                EVERY * 10
            } else {
                TELL_EVERY
            };
            told.elapsed() < pause
        });
        let command = match due {
            _ if off_ms > OFF_MS_MAX && !is_told => {
                told = Some(Instant::now());
                Command::Clock { epoch, wall_ms }
            }
            Some(due) if clock.is_due(due) => Command::Tick,
            _ => continue,
        };
        // What is due stays due, and a clock that is off is told again.
        let _ = messages.0.host.submit(command).await;
    }
}
