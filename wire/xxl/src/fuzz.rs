//! The fuzz target of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use serde_json::json;

use crate::{Database, rpc};

pub(crate) const DUMP: &str = "-- A dump
/*!40101 SET NAMES utf8mb4 */;
CREATE TABLE `xxl_job_group` (`id` int(11) NOT NULL, `app_name` varchar(64) COMMENT 'a, b', title text,
  address_type tinyint, address_list text, PRIMARY KEY (`id`)) ENGINE=InnoDB;
INSERT INTO `xxl_job_group` VALUES (1,'bank','Fixed',1,'http://a:1/, http://b:1/'),(2,'bank','Bank',0,'http://c:1/'),
  (3,'bank','Again',0,NULL);
INSERT INTO xxl_job_info (`id`, job_group, job_desc, schedule_type, schedule_conf, executor_route_strategy, alarm_email,
  child_jobid, trigger_status, trigger_next_time, glue_type, glue_source, glue_updatetime, executor_timeout) VALUES
(7, 3, 'Interest', 'CRON', '0 0 2 * * ? * *', 'ROUND', 'a@x.test,b@x.test,', '8,9', 1, 0, 'BEAN', NULL, now(), 30),
(8, 1, 'Interest', 'FIX_RATE', '5', NULL, '', '7', 0, 1700000002000, 'GLUE_SHELL', 'echo \\'(1)', '2021-01-01 00:00:00', -1),
(9, 5, 'Orphan', 'NONE', '', NULL, '', '', 0, 0, 'BEAN', '', NULL, 0);
INSERT INTO xxl_job_user (username, role, permission) VALUES ('ann', 0, '2');
INSERT INTO xxl_job_log VALUES (1);
";

/// Reads `data` as a dump, and as a request and a response of XXL-JOB 2.1.
pub fn fuzz_xxl(data: &[u8]) {
    // Either result is acceptable. The readers must only not panic.
    let _ = Database::from_dump(data).and_then(|database| database.import("UTC"));
    let _ = rpc::read_request(data);
    let _ = rpc::read_response(data);
}

/// Returns typical inputs of [`fuzz_xxl`].
pub fn seed_inputs() -> Vec<Vec<u8>> {
    let run = json!({ "jobId": 1, "logId": 2, "executorHandler": "pay" });
    vec![
        DUMP.into(),
        rpc::write_request("run", &run, "token", 1),
        rpc::write_response("id", 200, None),
    ]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;

    proptest! {
        #[test]
        fn no_mutation_of_a_seed_panics(
            seed in 0..3_usize,
            changes in prop::collection::vec((any::<Index>(), any::<u8>()), 0..6),
            end: Index,
        ) {
            let mut data = super::seed_inputs().swap_remove(seed);
            for (position, byte) in changes {
                *position.get_mut(&mut data) = byte;
            }
            super::fuzz_xxl(&data);
            super::fuzz_xxl(&data[..end.index(data.len())]);
        }
    }
}
