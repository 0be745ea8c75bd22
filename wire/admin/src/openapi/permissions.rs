//! Generates the admin API's tables in `docs/reference/permissions.md`.

use crate::routes::{Access, GrantKind, Route, all_routes};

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

fn permission_name(access: Access) -> String {
    let with_kind = |verb: &str, kind: GrantKind| format!("{verb} {kind:?}").to_lowercase();

    match access {
        Access::Public => "none".to_owned(),
        Access::Login => "login".to_owned(),
        Access::AnyRight => "any right".to_owned(),
        Access::AnyRole => "any role".to_owned(),
        // These are the permissions of Nacos' ports.
        Access::Read(GrantKind::Namespaces) => "read".to_owned(),
        Access::Write(GrantKind::Namespaces) => "write".to_owned(),
        Access::ReadSome(kind) => with_kind("read some", kind),
        Access::Read(kind) => with_kind("read", kind),
        Access::WriteSome(kind) => with_kind("write some", kind),
        Access::Write(kind) => with_kind("write", kind),
        Access::Register => "register some".to_owned(),
        Access::Decide => "approve".to_owned(),
        Access::Viewer => "viewer".to_owned(),
        Access::Operator => "operator".to_owned(),
        Access::Admin => "admin".to_owned(),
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
