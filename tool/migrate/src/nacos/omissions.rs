//! The objects that a migration over the Open API leaves behind.

use crate::Error;
use crate::open_api::Server;
use crate::report::{Finding, State};

const DUMP_ADVICE: &str = "`diwan config import` reads them from an SQL dump";

fn omission_finding(kind: &'static str, name: &str, reason: String) -> Finding {
    Finding::new(kind, &name, State::Omitted(reason))
}

/// Names the namespaces and users that are not copied, and the kinds of objects that the source
/// cannot list. The name `*` stands for all objects of a kind.
pub(super) async fn find_omissions(
    source: &Server,
    target: &Server,
    migrated_namespaces: &[String],
) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();

    let used = source.used_namespaces().await;
    if used.is_none() && !source.is_diwan() {
        let reason =
            "any that applications use but Nacos does not list; name them with --namespace";
        findings.push(omission_finding("namespace", "*", reason.to_owned()));
    }

    let mut namespaces = used.unwrap_or_default();
    let listed = source.namespaces().await?.into_iter().flatten();
    namespaces.extend(listed.map(|namespace| namespace.id));
    for id in namespaces
        .iter()
        .filter(|id| !migrated_namespaces.contains(id))
    {
        let reason = "everything in it; name all namespaces with --namespace";
        findings.push(omission_finding("namespace", id, reason.to_owned()));
    }

    let reason = format!("the password, roles and permissions; {DUMP_ADVICE}");
    match source.user_names().await {
        None => findings.push(omission_finding("user", "*", reason)),
        Some(names) => {
            let existing = target.user_names().await.unwrap_or_default();
            let missing = names.difference(&existing);
            findings.extend(missing.map(|name| omission_finding("user", name, reason.clone())));
        }
    }

    let reason = format!(
        "earlier releases, releases for a tag, and betas without a live value; {DUMP_ADVICE}"
    );
    findings.push(omission_finding("config", "*", reason));
    Ok(findings)
}
