//! Keeps log filters working that name a crate or a module as an earlier release did, such as
//! `diwan_net=debug`.

/// The layers whose name the crates have gained as a prefix.
const LAYERS: [&str; 8] = [
    "wire", "core", "storage", "service", "app", "proxy", "sim", "tool",
];

/// The crates whose names have changed in other ways.
const RENAMED_CRATES: [(&str, &str); 10] = [
    ("job_sim", "sim_job"),
    ("metrics_service", "service_metrics"),
    ("mq_client", "app_mq"),
    ("nacos_client", "app_nacos"),
    ("observe", "service_trace"),
    ("quota", "service_guard"),
    ("registry_wire", "wire_registry"),
    ("scheduler", "service_job"),
    ("tx_client", "app_tx"),
    ("tx_sim", "sim_tx"),
];

/// The modules of `diwan_node` that write log lines, and that release 0.3 had in another place.
const MOVED_NODE_MODULES: [(&str, &str); 11] = [
    ("admin::access", "admin::authorization"),
    ("audit", "access::audit"),
    ("certificate", "access::certificate"),
    ("console_port", "console"),
    ("limits", "ports::limits"),
    ("oidc", "access::oidc"),
    ("own_traces", "telemetry::own_traces"),
    ("repair", "logs::repair"),
    ("role_ports", "ports::role_ports"),
    ("service_manager", "run::service_manager"),
    ("transport", "ports::protection"),
];

/// Returns a log filter that also has each directive under the current name of its target.
pub fn with_current_log_targets(filter: &str) -> String {
    let mut directives = Vec::new();

    for directive in filter.split(',') {
        if let Some(suffix) = directive.trim().strip_prefix("diwan_") {
            directives.extend(current_directives(suffix));
        }
        directives.push(directive.to_owned());
    }
    directives.join(",")
}

/// Translates the part of a directive after `diwan_`. A target that no crate has matches nothing,
/// so the crate's layer need not be looked up.
fn current_directives(suffix: &str) -> Vec<String> {
    if let Some(module) = suffix.strip_prefix("node::") {
        let moved = MOVED_NODE_MODULES.iter().filter_map(|(former, current)| {
            Some(format!(
                "diwan_node::{current}{}",
                module.strip_prefix(former)?
            ))
        });
        return moved.collect();
    }

    for (former, current) in RENAMED_CRATES {
        if let Some(rest) = suffix.strip_prefix(former) {
            return vec![format!("diwan_{current}{rest}")];
        }
    }

    LAYERS
        .map(|layer| format!("diwan_{layer}_{suffix}"))
        .to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_targets_select_the_renamed_crates() {
        for (released, current) in [
            ("info,diwan_net=debug", "diwan_core_net=debug"),
            (
                "diwan_runtime::integrity",
                "diwan_storage_runtime::integrity",
            ),
            ("diwan_scheduler::api=off", "diwan_service_job::api=off"),
            ("warn, diwan_mq_client=off", "diwan_app_mq=off"),
            ("diwan_node=debug", "diwan_node=debug"),
            ("diwan_node::oidc=debug", "diwan_node::access::oidc=debug"),
        ] {
            let filter = with_current_log_targets(released);
            let mut directives = filter.split(',');
            assert!(directives.any(|directive| directive == current), "{filter}");
        }
    }

    #[test]
    fn other_filters_are_unchanged() {
        for filter in ["", "info", "warn,shop=debug,diwan=trace"] {
            assert_eq!(with_current_log_targets(filter), filter);
        }
    }
}
