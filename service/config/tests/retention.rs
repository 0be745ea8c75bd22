//! Tests of the time for which the role's archive keeps old releases.

use std::sync::Arc;

use diwan_service_config::role::ROLE;
use diwan_service_role::Storage;
use diwan_storage_archive::{Entry, Position};
use serde_json::json;

const DAY_MS: u64 = 24 * 3_600_000;

#[test]
fn old_releases_stay_for_30_days_or_for_a_longer_setting() {
    for (keep_hours, expected_days) in [("168", 30), ("960", 40)] {
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage {
            data: directory.path().to_owned(),
            view: Arc::default(),
            archives: Arc::default(),
            registry: Arc::default(),
            metrics: Arc::default(),
        };
        let settings = json!({ "node": { "archive.keep_hours": keep_hours } });
        let settings = serde_json::from_value(settings).unwrap();
        storage.view.set_settings(settings);

        let _prepared = (ROLE.read)("").unwrap().prepare(&storage).unwrap();
        let (_, archive) = storage.archives.lock().pop().unwrap();

        // The age of a record is relative to the newest one.
        let keep_ms = expected_days * DAY_MS;
        for (index, age_ms, is_kept) in [(1, 0, true), (2, keep_ms, true), (3, keep_ms + 1, false)]
        {
            archive.add(Entry {
                place: Position { index, number: 0 },
                id: format!("release {index}"),
                ended_ms: DAY_MS + age_ms,
                value: Box::new(Vec::new),
            });

            let oldest = archive.get("release 1").unwrap();
            assert_eq!(oldest.is_some(), is_kept, "{keep_hours} h, {age_ms} ms");
        }
    }
}
