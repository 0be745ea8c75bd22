//! Admin endpoints that enable or disable filter plugins and change the log level at run time.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use crate::filter::Process;
use crate::mesh::Inner;

/// Accepted names of the proxy's single log: MOSN's default name, and `stdout`.
pub(super) const LOGS: [&str; 2] = ["", "stdout"];
const LEVELS: [&str; 6] = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// Handles `?status=all`, `?status=NAME`, `?enable=NAME` and `?disable=NAME`
/// (`mosn/mosn:pkg/plugin/admin.go`).
pub(super) fn plugin(mesh: &Inner, query: &[(&str, &str)]) -> (u16, String) {
    // Several listeners may use the same plugin.
    let mut programs: BTreeMap<String, Vec<Arc<Process>>> = BTreeMap::new();
    for program in mesh.programs() {
        programs
            .entry(program.name.clone())
            .or_default()
            .push(program);
    }
    let line = |name: &str, programs: &[Arc<Process>]| {
        let (enabled, on): (Vec<_>, Vec<_>) = programs.iter().map(|one| one.status()).unzip();
        let (enable, on) = (enabled.contains(&true), on.contains(&true));
        format!("name:{name},enable:{enable},on:{on}\n")
    };
    let value = |wanted| query.iter().find(|(key, _)| *key == wanted);
    let asked = ["enable", "disable", "status"].map(value);
    let Some((what, name)) = asked.into_iter().flatten().next() else {
        let usage = "Usage:\n/plugin?status=all\n/plugin?status=pluginname\n\
            /plugin?enable=pluginname\n/plugin?disable=pluginname\n";
        return (400, usage.to_owned());
    };
    if (*what, *name) == ("status", "all") {
        let lines = programs.iter().map(|(name, programs)| line(name, programs));
        return (200, lines.collect());
    }
    let Some(programs) = programs.get(*name) else {
        return (400, format!("plugin {name} no register\n"));
    };
    match *what {
        "status" => return (200, line(name, programs)),
        "enable" => programs.iter().for_each(Process::enable),
        _ => programs.iter().for_each(|program| program.disable()),
    }
    (200, format!("{what} {name} success\n"))
}

/// Handles `update_loglevel`, whose body is JSON, and `enable_log` and `disable_log`, whose body is
/// the log name.
pub(super) fn log(mesh: &Inner, page: &str, body: &[u8]) -> (u16, String) {
    let (what, is_done) = if page == "update_loglevel" {
        let update: Value = serde_json::from_slice(body).unwrap_or_default();
        let path = update["log_path"].as_str().unwrap_or_default();
        let level = LEVELS
            .into_iter()
            .find(|level| update["log_level"] == *level && LOGS.contains(&path));
        if let Some(level) = level {
            mesh.log.send_modify(|log| log.level = level);
        }
        ("update", level.is_some())
    } else {
        let is_known = LOGS.iter().any(|log| log.as_bytes() == body);
        if is_known {
            mesh.log
                .send_modify(|log| log.is_off = page == "disable_log");
        }
        (page.trim_end_matches("_log"), is_known)
    };
    if is_done {
        (200, format!("{what} logger success\n"))
    } else {
        (400, format!("{{ \"error\": \"{what} logger failed\" }}"))
    }
}
