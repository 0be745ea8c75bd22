//! Fuzz target of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use crate::cluster::Clusters;
use crate::config::{Report, Section, parse};
use crate::route::read_router;

/// Parses arbitrary input as JSON and YAML and then as a router, which must not panic. Clusters are
/// omitted because they trigger DNS lookups.
pub fn fuzz_configuration(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    for is_yaml in [false, true] {
        let Ok(tree) = parse(&text, is_yaml) else {
            continue;
        };
        let report = Report::default();
        if let Some(section) = Section::root(&report, "fuzz", &tree) {
            read_router(&report, &section, &Clusters::new());
        }
        for problem in report.problems.borrow().iter() {
            assert!(!problem.to_string().is_empty());
        }
    }
}

/// Returns seed inputs with each kind of route, in JSON and YAML.
pub fn seeds() -> Vec<Vec<u8>> {
    let json = br#"{"router_config_name": "r", "Virtual_Hosts": [{"name": "all", "domains": ["*", "*.x.com"], "routers": [
        {"match": {"prefix": "/a/", "headers": [{"name": "h", "value": "b.*", "regex": true}]}, "route": {"cluster_name": "c",
         "timeout": "1m0.5s", "prefix_rewrite": "/", "retry_policy": {"retry_on": true, "num_retries": 2, "status_codes": [500]},
         "metadata_match": {"filter_metadata": {"mosn.lb": {"version": "1"}}}, "hash_policy": [{"header": {"key": "h"}}]}},
        {"match": {"regex": "^/n/[0-9]+$"}, "route": {"weighted_clusters": [{"cluster": {"name": "a", "weight": 80}}]}},
        {"match": {"path": "/x"}, "redirect": {"response_code": 302, "path_redirect": "/y"}, "per_filter_config": {"fault": {}}},
        {"match": {"headers": [{"name": "service", "value": ".*"}]}, "direct_response": {"status": 200, "body": "\u00e9\n"}}]}]}"#;
    let yaml = b"router_config_name: r\nvirtual_hosts:\n- name: all\n  domains: ['*']\n  routers:\n  - &a\n    match: {prefix: /}\n    \
        route: {cluster_name: c, timeout: 300ms}\n  - <<: *a\n    match: {path: \"/x\"}\n  - *a\n";
    vec![json.to_vec(), yaml.to_vec()]
}
