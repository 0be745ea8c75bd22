//! Records live calls, so that they can be replayed against other rules.

use serde::{Deserialize, Serialize};

use crate::state::Call;
use crate::timeline::Step;

/// Maximum number of recorded calls per resource between two collections.
const CALLS_MAX: usize = 10_000;

/// The calls of one resource that were recorded since the previous collection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Recorded {
    /// Resource name.
    pub resource: String,
    /// The recorded calls, with times in milliseconds since the Unix epoch.
    pub calls: Vec<Step>,
    /// Number of calls that were not recorded because the buffer was full.
    pub missed: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Recording {
    ended: Vec<Step>,
    refused: Vec<Step>,
    missed: u64,
}

impl Recording {
    pub(crate) fn record_completed(
        &mut self,
        began_ms: u64,
        rt_ms: u64,
        call: &Call<'_>,
        is_error: bool,
    ) {
        if self.reserve_slot() {
            self.ended
                .push(Step::from_call(call, began_ms, rt_ms, is_error));
        }
    }

    pub(crate) fn record_blocked(&mut self, at_ms: u64, call: &Call<'_>) {
        if self.reserve_slot() {
            self.refused.push(Step::from_call(call, at_ms, 0, false));
        }
    }

    fn reserve_slot(&mut self) -> bool {
        let has_capacity = self.ended.len() + self.refused.len() < CALLS_MAX;
        self.missed += u64::from(!has_capacity);
        has_capacity
    }

    /// Drains the recording. Blocked calls are assigned the mean response time of the completed
    /// calls.
    pub(crate) fn take(&mut self, resource: &str) -> Recorded {
        let Self {
            mut ended,
            mut refused,
            missed,
        } = std::mem::take(self);

        let sum: u64 = ended.iter().map(|call| call.rt).sum();
        let mean = sum / ended.len().max(1) as u64;
        refused.iter_mut().for_each(|call| call.rt = mean);

        ended.append(&mut refused);
        for call in &mut ended {
            call.resource = Some(resource.to_owned());
        }
        Recorded {
            resource: resource.to_owned(),
            calls: ended,
            missed,
        }
    }
}
