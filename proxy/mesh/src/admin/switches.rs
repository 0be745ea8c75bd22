//! Admin endpoints that enable or disable filter plugins and change the log level at run time.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use crate::filter::Process;
use crate::mesh::MeshInner;

/// Accepted names of the proxy's single log: MOSN's default name, and `stdout`.
pub(super) const LOG_NAMES: [&str; 2] = ["", "stdout"];
const LEVELS: [&str; 6] = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// Handles `?status=all`, `?status=NAME`, `?enable=NAME` and `?disable=NAME`
/// (`mosn/mosn:pkg/plugin/admin.go`).
pub(super) fn handle_plugin_request(mesh: &MeshInner, query: &[(&str, &str)]) -> (u16, String) {
    // Several listeners may use the same plugin.
    let mut plugins: BTreeMap<String, Vec<Arc<Process>>> = BTreeMap::new();
    for process in mesh.plugin_processes() {
        plugins
            .entry(process.name.clone())
            .or_default()
            .push(process);
    }

    // Formats the status of one plugin, which is enabled or running if any of its processes is.
    let status_line = |name: &str, processes: &[Arc<Process>]| {
        let (enabled, running): (Vec<_>, Vec<_>) =
            processes.iter().map(|process| process.status()).unzip();
        let is_enabled = enabled.contains(&true);
        let is_running = running.contains(&true);
        format!("name:{name},enable:{is_enabled},on:{is_running}\n")
    };

    let find_parameter = |action| query.iter().find(|(key, _)| *key == action);
    let requested = ["enable", "disable", "status"].map(find_parameter);
    let Some((action, name)) = requested.into_iter().flatten().next() else {
        let usage = "Usage:\n/plugin?status=all\n/plugin?status=pluginname\n\
            /plugin?enable=pluginname\n/plugin?disable=pluginname\n";
        return (400, usage.to_owned());
    };

    if (*action, *name) == ("status", "all") {
        let lines = plugins
            .iter()
            .map(|(name, processes)| status_line(name, processes));
        return (200, lines.collect());
    }

    let Some(processes) = plugins.get(*name) else {
        return (400, format!("plugin {name} no register\n"));
    };
    match *action {
        "status" => return (200, status_line(name, processes)),
        "enable" => processes.iter().for_each(Process::enable),
        _ => processes.iter().for_each(|process| process.disable()),
    }
    (200, format!("{action} {name} success\n"))
}

/// Handles `update_loglevel`, whose body is JSON, and `enable_log` and `disable_log`, whose body is
/// the log name.
pub(super) fn handle_log_request(mesh: &MeshInner, endpoint: &str, body: &[u8]) -> (u16, String) {
    let (action, is_done) = if endpoint == "update_loglevel" {
        let update: Value = serde_json::from_slice(body).unwrap_or_default();
        let path = update["log_path"].as_str().unwrap_or_default();
        let level = LEVELS
            .into_iter()
            .find(|level| update["log_level"] == *level && LOG_NAMES.contains(&path));
        if let Some(level) = level {
            mesh.log.send_modify(|log| log.level = level);
        }
        ("update", level.is_some())
    } else {
        let is_known = LOG_NAMES.iter().any(|log| log.as_bytes() == body);
        if is_known {
            mesh.log
                .send_modify(|log| log.is_off = endpoint == "disable_log");
        }
        (endpoint.trim_end_matches("_log"), is_known)
    };

    if is_done {
        (200, format!("{action} logger success\n"))
    } else {
        (400, format!("{{ \"error\": \"{action} logger failed\" }}"))
    }
}
