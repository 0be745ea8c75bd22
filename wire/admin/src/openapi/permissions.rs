//! Generates the admin API's tables in `docs/permissions.md`.

use crate::routes::{Access, Route, all_routes};

const TABLE_HEADER: &str = "| request | permission |\n|---|---|\n";

/// Returns the heading of the section that lists a route. Two roles also serve their routes on
/// their own ports.
fn section_heading(route: &Route) -> &'static str {
    match route.path.split('/').nth(1) {
        Some("job") => "Jobs: `job.listen`, `console.listen`",
        Some("saga") => "Sagas: `saga.listen`, `console.listen`",
        _ => "Console and admin API: `console.listen`",
    }
}

fn permission_name(access: Access) -> &'static str {
    match access {
        Access::Public => "none",
        Access::Login => "login",
        Access::AnyRole => "any role",
        Access::NamespaceViewer => "namespace viewer",
        Access::Viewer => "viewer",
        Access::Operator => "operator",
        Access::Admin => "admin",
    }
}

fn table_rows(routes: &[&Route]) -> String {
    let mut rows = String::new();
    for group in routes.chunk_by(|one, next| one.path == next.path && one.access == next.access) {
        let methods = Vec::from_iter(group.iter().map(|route| route.method.as_str())).join(", ");
        let permission = permission_name(group[0].access);
        rows += &format!("| `{methods} {}` | `{permission}` |\n", group[0].path);
    }
    rows
}

/// Replaces the table at the end of each section that lists routes of the admin API.
pub(super) fn replace_tables(page: &str) -> String {
    let mut sections = Vec::new();
    let mut listed_count = 0;

    for section in page.split("\n## ") {
        let is_listed_here = |route: &&Route| section.starts_with(section_heading(route));
        let routes = Vec::from_iter(all_routes().filter(is_listed_here));
        if routes.is_empty() {
            sections.push(section.to_owned());
            continue;
        }

        let (introduction, _) = section.split_once(TABLE_HEADER).unwrap();
        sections.push([introduction, TABLE_HEADER, &table_rows(&routes)].concat());
        listed_count += routes.len();
    }

    assert_eq!(listed_count, all_routes().count(), "a section is missing");
    sections.join("\n## ")
}
