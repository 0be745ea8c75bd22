//! The fuzz target of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use diwan_wire_admin::job::WorkflowStep;
use futures_util::FutureExt as _;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::Cron;
use crate::api::xxl_web::form::Form;
use crate::state::check_graph;

/// Reads `data` as a cron expression, as a form, and as the steps of a workflow.
pub fn fuzz_jobs(data: &[u8]) {
    // Either result is acceptable. The readers must only not panic.
    let text = String::from_utf8_lossy(data);
    let _ = crate::cron::shorten_names(&text);
    if let Ok(cron) = text.parse::<Cron>() {
        let _ = cron.next(Timestamp::constant(1_800_000_000, 0), &TimeZone::UTC);
    }

    for kind in ["", "multipart/form-data; boundary=b"] {
        let _ = Form::read(&text, kind, data.to_vec().into()).now_or_never();
    }

    if let Ok(steps) = serde_json::from_slice::<Vec<WorkflowStep>>(data) {
        let _ = check_graph(&steps);
    }
}

/// Returns typical inputs of [`fuzz_jobs`].
pub fn job_seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "0/5 1-7/2,9 22-2 L-3W,15W JAN-MAR ? 2027-2030/2",
        "*/5 0 99 ? 1,11 FRI#3",
        "jobGroup=1&jobDesc=%E5%AF%B9+x&ids%5B%5D=2",
        "--b\r\nContent-Disposition: form-data; name=\"id\"\r\n\r\n7\r\n--b--\r\n",
        r#"[{"name":"a","job":"j"},{"name":"b","approval":true,"after":["a"],"params":"${a}$${","when":{"step":"a"}}]"#,
    ];
    seeds.map(Vec::from).into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;

    proptest! {
        #[test]
        fn no_mutation_of_a_seed_panics(
            seed in 0..5_usize,
            changes in prop::collection::vec((any::<Index>(), 32..127_u8), 0..4),
        ) {
            let mut data = super::job_seeds().swap_remove(seed);
            for (position, byte) in changes {
                *position.get_mut(&mut data) = byte;
            }
            super::fuzz_jobs(&data);
        }
    }
}
