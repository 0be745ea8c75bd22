//! Reads the tables of docs/reference/permissions.md, and checks them against the source and the
//! port table.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// One request on one port.
#[derive(Clone, Debug)]
pub struct Row {
    pub port: String,
    pub request: String,
    pub permission: String,
}

impl Row {
    /// Returns the methods and the path of an HTTP route.
    pub fn route(&self) -> Option<(Vec<&str>, &str)> {
        let (methods, path) = self.request.split_at(self.request.find(" /")?);
        Some((methods.split(", ").collect(), path.trim_start()))
    }
}

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

pub fn read_repository_file(path: &str) -> String {
    fs::read_to_string(repository_root().join(path)).unwrap()
}

/// Returns the strings between backticks.
fn backticked_strings(text: &str) -> Vec<String> {
    text.split('`')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}

pub fn permission_rows() -> Vec<Row> {
    let mut rows = Vec::new();
    let mut ports = Vec::new();
    for line in read_repository_file("docs/reference/permissions.md").lines() {
        if line.starts_with("## ") {
            ports = backticked_strings(line);
        } else if line.starts_with("| `") {
            rows.extend(ports.iter().map(|port| {
                let [request, permission] = backticked_strings(line).try_into().expect(line);
                let port = port.clone();
                Row {
                    port,
                    request,
                    permission,
                }
            }));
        }
    }
    rows
}

fn listed_requests(port: &str) -> BTreeSet<String> {
    let rows = permission_rows().into_iter().filter(|row| row.port == port);
    rows.map(|row| row.request).collect()
}

/// Returns the Rust files below a directory, without their unit tests.
fn collect_sources(directory: &Path, files: &mut Vec<(PathBuf, String)>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("tests") {
            collect_sources(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs")
            && !path.ends_with("tests.rs")
        {
            let text = fs::read_to_string(&path).unwrap();
            let code = text
                .split("#[cfg(test)]\nmod tests {")
                .next()
                .unwrap()
                .to_owned();
            files.push((path, code));
        }
    }
}

/// Returns the string literals that start the match arms of a file, at the given indentation.
fn match_arms(path: &str, indentation: usize) -> BTreeSet<String> {
    let text = read_repository_file(path);
    let start = format!("{}\"", " ".repeat(indentation));
    let arms = text.lines().filter(|line| line.starts_with(&start));
    let patterns =
        arms.filter_map(|line| Some(line.split_once(" =>")?.0.split(" if ").next().unwrap()));
    let literals = patterns.flat_map(|pattern| pattern.split('"').skip(1).step_by(2));
    literals.map(str::to_owned).collect()
}

#[test]
fn every_http_route_in_the_source_is_in_the_table() {
    let rows = permission_rows();
    let listed: BTreeSet<&str> = rows.iter().filter_map(|row| Some(row.route()?.1)).collect();

    let mut files = Vec::new();
    for directory in ["service", "node/src", "proxy/db/src"] {
        collect_sources(&repository_root().join(directory), &mut files);
    }
    // The admin port of `diwan db` is not a port of a node.
    files.retain(|(file, _)| !file.ends_with("proxy/db/src/admin.rs"));
    // Its `Router` routes rows to shards.
    files.retain(|(file, _)| !file.ends_with("proxy/db/src/moves/table.rs"));
    // `the_routes_of_xxl_job_need_a_login` covers these routes, which have their own permissions.
    files.retain(|(file, _)| !file.ends_with("xxl_web/mod.rs"));
    // `a_token_acts_only_for_its_own_application` covers the job API of XXL-JOB 3.5.
    files.retain(|(file, _)| !file.ends_with("xxl_web/job_api.rs"));
    // `starter.rs` covers the starter's routes, whose permissions depend on their bodies.
    files.retain(|(file, _)| !file.ends_with("rollout/starter.rs"));

    // The admin API's routes are bound with `bind`, and their rows are generated from the same
    // table.
    let mut count = 0;
    for (file, code) in files.iter().filter(|(_, code)| code.contains("Router")) {
        assert!(
            !code.contains(".nest("),
            "{file:?}: write out the paths of nested routes"
        );
        let registered = code.split(".route(").skip(1);
        // The console's login matches on the method and the path.
        let matched = code.split("(&Method::").skip(1).filter_map(|rest| {
            let (method, rest) = rest.split_once(", ")?;
            (method.len() <= 6 && rest.starts_with('"')).then_some(rest)
        });
        for rest in registered.chain(matched).map(str::trim_start) {
            // The admin API forwards each role's prefix to that role's routes.
            if rest.starts_with("&format!(\"/{}/v1/{{*what}}\"") {
                continue;
            }

            // The path is either a string literal or a constant of the same file.
            let constant = format!("const {}: &str = ", rest.split(',').next().unwrap());
            let literal = code.split_once(&constant).map_or(rest, |(_, value)| value);
            let path = literal
                .strip_prefix('"')
                .and_then(|quoted_path| quoted_path.split('"').next());
            let path = path.unwrap_or_else(|| panic!("{file:?}: write out the path of {rest:.60}"));
            assert!(
                listed.contains(path),
                "{file:?}: add {path} to docs/reference/permissions.md"
            );
            count += 1;
        }
    }

    // Guard against a change of style that makes the search above find nothing.
    assert!(count > 200, "only {count} routes were found");
}

#[test]
fn every_dispatched_request_in_the_source_is_in_the_table() {
    assert_eq!(
        match_arms("wire/nacos/src/request.rs", 12),
        listed_requests("config.nacos + 1000")
    );

    let mut methods = match_arms("service/mq/src/api/grpc/mod.rs", 8);
    methods.insert("Telemetry".to_owned());
    assert_eq!(methods, listed_requests("mq.grpc"));

    let mut commands = match_arms("service/guard/src/api/commands.rs", 12);
    commands.extend(match_arms("service/guard/src/api/general.rs", 12));
    commands.insert("guard/report".to_owned());
    let commands = commands.iter().map(|command| format!("ANY /{command}"));
    assert_eq!(
        commands.collect::<BTreeSet<_>>(),
        listed_requests("quota.commands")
    );
}

/// Returns the permissions that the port table of docs/reference/security.md lists for each
/// setting.
pub fn documented_ports() -> BTreeMap<String, BTreeSet<String>> {
    let text = read_repository_file("docs/reference/security.md");
    let table = text
        .lines()
        .skip_while(|line| !line.starts_with("| port |"))
        .skip(2);

    let mut ports = BTreeMap::new();
    for line in table.take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> = line.split('|').collect();
        for setting in backticked_strings(cells[2]) {
            ports.insert(setting, backticked_strings(cells[4]).into_iter().collect());
        }
    }
    ports
}

#[test]
fn the_port_table_lists_the_same_permissions() {
    let mut needed: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for row in permission_rows() {
        needed.entry(row.port).or_default().insert(row.permission);
    }
    let mut documented = documented_ports();
    documented.retain(|_, permissions| !permissions.is_empty());
    assert_eq!(documented, needed);
}
