//! The descriptions of a backup that `diwan backup` and `diwan restore` print.

use std::collections::BTreeMap;

use diwan_core_terminal::columns;
use diwan_core_terminal::time::format_time;
use diwan_storage_backup::{Head, Total};
use serde_json::json;

pub(super) fn object_count(total: &Total) -> usize {
    total.objects.values().map(BTreeMap::len).sum()
}

pub(super) fn describe_objects(count: usize) -> String {
    match count {
        1 => "1 object".to_owned(),
        _ => format!("{count} objects"),
    }
}

pub(super) fn warn_about_unchecked_objects(total: &Total) {
    eprintln!(
        "warning: the backup needs {} in mq.tier, but does not name the location. Check the \
         objects with `diwan backup --verify FILE --tier URL`",
        describe_objects(object_count(total))
    );
}

pub(super) fn describe_written(name: &str, total: &Total) -> String {
    match object_count(total) {
        0 => format!("Wrote {name}."),
        count => format!(
            "Wrote {name}. It needs {} in mq.tier, which --verify checks and \
             --self-contained would include.",
            describe_objects(count)
        ),
    }
}

/// Returns the lines that explain which objects a restored cluster depends on.
pub(super) fn describe_ownership(head: &Head, total: &Total) -> String {
    match object_count(total) {
        0 if head.object_store.is_some() => {
            "The data directory has all messages, and needs no object of the original cluster.\n"
                .to_owned()
        }
        0 => String::new(),
        count => format!(
            "The queue needs {} in mq.tier. The new cluster reads those objects, but never deletes \
             or overwrites them.\nThe original cluster still owns them, and deletes them \
             mq.tier_grace_hours after its last use.\nIf that cluster no longer exists, run `diwan mq \
             tier adopt` after the start.\n",
            describe_objects(count)
        ),
    }
}

/// Describes a backup as JSON or as text. Only the text ends with `result`, the command's outcome.
/// `reached_ms` is the moment to which uploads have continued the backup.
pub(super) fn format_summary(
    result: &str,
    (head, total): (Head, Total),
    reached_ms: Option<u64>,
    is_json: bool,
) -> String {
    let logs = Vec::from_iter(total.logs.iter().map(|(log, _)| log.as_str()));
    let missing_roles = diwan_node::roles_without(&logs);
    let settings: BTreeMap<&str, &str> = head
        .settings
        .iter()
        .map(|(key, value)| {
            // A backup records only the digest of a secret.
            let is_secret = value.starts_with("sha256:");
            (key.as_str(), if is_secret { "(secret)" } else { value })
        })
        .collect();

    if is_json {
        let summary = json!({
            "node": head.node, "started_ms": head.began_ms, "bytes": total.bytes,
            "log_entries": total.entries, "archived_records": total.ended,
            "trace_files": total.files, "logs": logs, "missing_roles": missing_roles,
            "settings": settings, "required_objects": object_count(&total),
            "is_local_state": head.is_local_state, "reached_ms": reached_ms,
        });
        return format!("{summary:#}");
    }

    let mut text = format!(
        "Backup of {}, started at {}, {:.1} MB: {} log entries, {} archived records, {} trace files\n\n",
        head.node,
        format_time(head.began_ms),
        total.bytes as f64 / 1e6,
        total.entries,
        total.ended,
        total.files
    );
    text += &columns!(for (log, index) in &total.logs; "LOG" => log, "LAST INDEX" => index);

    if !settings.is_empty() {
        text += "\n";
        text += &columns!(for (key, value) in &settings; "SETTING" => key, "VALUE" => value);
    }
    if !missing_roles.is_empty() {
        text += &format!(
            "\nNot included, because they were off on that node: {}\n",
            missing_roles.join(", ")
        );
    }
    if head.is_local_state {
        text += &format!(
            "\nThis is the local state of the fenced node {}, not that of its cluster. It has every \
             entry on that node's disk, including any that were never acknowledged.\nInspect it with \
             `diwan restore --paused`.\n",
            head.node
        );
    }
    if let Some(reached_ms) = reached_ms {
        text += &format!(
            "\nReached {}: a restored copy has every write that was acknowledged before that moment.\n",
            format_time(reached_ms)
        );
    }

    format!("{text}\n{result}")
}
