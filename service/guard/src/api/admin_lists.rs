//! The lists of the admin API that can be sorted.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use axum::Json;
use diwan_core_auth::{Principal, Scope};
use diwan_wire_admin::quota::{
    ApplicationRules, GuardedQuery, GuardedResource, ResourceList, SentinelApplication,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{Rows, SortField};

use super::Quota;
use super::admin::{find_rules, matching_applications};
use crate::state::RuleText;

fn response_time_us(resource: &GuardedResource) -> u64 {
    resource.average_us.or(resource.p99_us).unwrap_or_default()
}

/// Adds up the reports of each application's processes. The response time is that of the slowest.
fn sum_by_resource(reports: impl Iterator<Item = GuardedResource>) -> Vec<GuardedResource> {
    let mut totals = BTreeMap::new();
    for report in reports {
        let total: &mut GuardedResource =
            match totals.entry((report.app.clone(), report.resource.clone())) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    entry.insert(GuardedResource {
                        program: String::new(),
                        ..report
                    });
                    continue;
                }
            };

        if response_time_us(&report) > response_time_us(total) {
            (total.average_us, total.p99_us) = (report.average_us, report.p99_us);
        }

        for (sum, count) in [
            (&mut total.pass, report.pass),
            (&mut total.refused, report.refused),
            (&mut total.errors, report.errors),
            (&mut total.waiting, report.waiting),
            (&mut total.threads, report.threads),
        ] {
            *sum = sum.saturating_add(count);
        }
        if let Some(count) = report.shadowed {
            total.shadowed = Some(count.saturating_add(total.shadowed.unwrap_or_default()));
        }
        total.breakers.extend(report.breakers);
    }

    totals.into_values().collect()
}

pub(super) async fn list_resources(quota: Quota, call: ApiRequest) -> Reply<ResourceList> {
    const FIELDS: [SortField<GuardedResource>; 5] = [
        ("resource", |resource| resource.resource.as_str().into()),
        ("pass", |resource| resource.pass.into()),
        ("blocked", |resource| resource.refused.into()),
        ("errors", |resource| resource.errors.into()),
        ("time", |resource| response_time_us(resource).into()),
    ];

    let query = call.list_query()?;
    let caller = call.extension::<Principal>()?;
    let GuardedQuery { app, .. } = call.query()?;
    let reports = quota.guarded_resources(app.as_deref()).await.into_iter();
    let mut resources = sum_by_resource(reports.flat_map(serde_json::from_value));
    resources.retain(|resource| caller.may_read(&Scope::Rules(&resource.app)));

    let mut applications = Vec::from_iter(resources.iter().map(|resource| resource.app.clone()));
    applications.dedup();

    resources.retain(|resource| query.matches(&resource.app) || query.matches(&resource.resource));
    let page = call.sorted_page(resources, &FIELDS)?;
    Ok(Json(ResourceList {
        resources: page.items,
        applications,
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn list_machines(
    quota: Quota,
    call: ApiRequest,
) -> Reply<Rows<SentinelApplication>> {
    const FIELDS: [SortField<SentinelApplication>; 3] = [
        ("app", |application| application.app.as_str().into()),
        // The matches are already in this order.
        ("address", |_| 0.into()),
        ("version", |application| application.version.as_str().into()),
    ];
    let applications = matching_applications(&quota, call.extension()?, &call.list_query()?).await;
    Ok(Json(call.sorted_page(applications, &FIELDS)?.into()))
}

pub(super) async fn list_rule_sets(
    quota: Quota,
    call: ApiRequest,
) -> Reply<Rows<ApplicationRules<RuleText>>> {
    const FIELDS: [SortField<(String, u64)>; 2] = [
        ("app", |entry| entry.0.as_str().into()),
        ("changed", |entry| entry.1.into()),
    ];

    let query = call.list_query()?;
    let caller = call.extension::<Principal>()?;
    let namespaces = quota.with_rules(|quotas| {
        let namespaces = quotas.namespaces().iter();
        let matches = namespaces
            .filter(|(name, _)| query.matches(name) && caller.may_read(&Scope::Rules(name)));
        matches
            .map(|(name, entry)| (name.clone(), entry.changed_ms))
            .collect()
    });

    let page = call.sorted_page(namespaces, &FIELDS)?;
    let rows = page.items.into_iter().filter_map(|(app, _)| {
        let namespace_rules = find_rules(&quota, &app)?;
        Some(ApplicationRules {
            app,
            rules: namespace_rules.rules,
            revision: namespace_rules.revision,
            changed_ms: namespace_rules.changed_ms,
        })
    });

    Ok(Json(Rows {
        rows: rows.collect(),
        more: page.more,
        total: page.total,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_summed_per_application_and_resource() {
        let reports =
            [("shop", 2, 30), ("bank", 4, 10), ("shop", 3, 20)].map(|(app, pass, average_us)| {
                GuardedResource {
                    app: app.to_owned(),
                    pass,
                    average_us: Some(average_us),
                    ..GuardedResource::default()
                }
            });
        let totals = sum_by_resource(reports.into_iter());
        let totals = Vec::from_iter(
            totals
                .iter()
                .map(|total| (&*total.app, total.pass, response_time_us(total))),
        );
        assert_eq!(totals, [("bank", 4, 10), ("shop", 5, 30)]);
    }
}
