//! Reconstructs the releases of a configuration from its records in `his_config_info`.
//!
//! A record has the time and the author of a change. Its content is the new value for an insertion
//! (`I`), but the old value for an update (`U`) or a deletion (`D`).
//!
//! Source:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/service/repository/extrnal/ExternalConfigInfoPersistServiceImpl.java

use diwan_wire_admin::config::ImportedRelease;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Insert,
    Update,
    Delete,
}

/// Returns the releases before `live`, oldest first. `records` must also start with the oldest.
pub(super) fn earlier_releases(
    records: impl Iterator<Item = (Operation, ImportedRelease)>,
    live: Option<&ImportedRelease>,
) -> Vec<ImportedRelease> {
    let mut releases: Vec<ImportedRelease> = Vec::new();
    // Whether the last release is still current, which is known only after an insertion.
    let mut is_last_current = false;
    // The time and the author of an update whose new value appears in a later record.
    let mut update = None;

    for (operation, mut release) in records {
        let changed_at_ms = release.at_ms;
        let changed_by = std::mem::take(&mut release.about.author);

        if operation == Operation::Insert {
            release.about.author.clone_from(&changed_by);
            releases.push(release);
        } else if !is_last_current
            || releases
                .last()
                .is_none_or(|last| last.content != release.content)
        {
            // If the record of its publication has expired, only the time of its end is known.
            (release.at_ms, release.about.author) =
                update.unwrap_or((changed_at_ms, String::new()));
            releases.push(release);
        }

        if let Some(last) = releases
            .last_mut()
            .filter(|_| operation == Operation::Delete)
        {
            last.deleted_at_ms = Some(changed_at_ms.unwrap_or(u64::MAX));
        }
        is_last_current = operation == Operation::Insert;
        update = (operation == Operation::Update).then_some((changed_at_ms, changed_by));
    }

    if is_last_current {
        releases.pop_if(|last| live.is_some_and(|live| live.content == last.content));
    }
    releases
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each record is an operation and a value, and its time is its position. A release is shown as
    /// its value, its time and the time of its deletion.
    #[test]
    fn records_become_the_releases_before_the_live_one() {
        for (records, live, expected) in [
            ("Ia", "a", ""),
            ("Ia Ua", "b", "a0"),
            ("Ia Ua Ub Uc", "d", "a0 b1 c2"),
            ("Ia Ua Ua", "a", "a0 a1"),
            ("Ub Uc", "d", "b0 c0"),
            ("Ia Ua Db", "", "a0 b1-2"),
            ("Ia Da Ib", "b", "a0-1"),
            ("Ia", "edited-in-the-database", "a0"),
        ] {
            let release = |content: &str, at_ms| ImportedRelease {
                content: content.to_owned(),
                at_ms,
                ..ImportedRelease::default()
            };
            let parsed = (0..).zip(records.split(' ')).map(|(time, record)| {
                let operation = match &record[..1] {
                    "I" => Operation::Insert,
                    "U" => Operation::Update,
                    _ => Operation::Delete,
                };
                (operation, release(&record[1..], Some(time)))
            });

            let live = (!live.is_empty()).then(|| release(live, None));
            let shown = earlier_releases(parsed, live.as_ref())
                .into_iter()
                .map(|release| {
                    let deletion = release.deleted_at_ms.map(|time| format!("-{time}"));
                    format!(
                        "{}{}{}",
                        release.content,
                        release.at_ms.unwrap(),
                        deletion.unwrap_or_default()
                    )
                });
            assert_eq!(Vec::from_iter(shown).join(" "), expected, "{records}");
        }
    }
}
