//! `GET /overview`: the current problems of all roles.

use axum::Json;
use diwan_core_auth::Role;
use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::alerts::AlertList;
use diwan_wire_admin::catalog::Catalog;
use diwan_wire_admin::job::JobList;
use diwan_wire_admin::mq::{ConsumerGroup, ConsumerGroupList, TopicList};
use diwan_wire_admin::namespaces::NamespaceList;
use diwan_wire_admin::observe::ServiceCalls;
use diwan_wire_admin::overview::{Affected, Overview, OverviewTotals};
use diwan_wire_admin::saga::SagaList;
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::tx::TransactionList;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::nodes;
use super::reader::{RouteReader, RouteReaderState};

/// The number of objects that are listed for each kind of problem.
const ITEMS_MAX: usize = 5;
/// The age below which unconsumed messages are normal. Clients commit their offsets every 5 s.
const NORMAL_LAG_MS: u64 = 10_000;
/// The number of groups whose lag's age is read from disk. Further groups with lag count as lagging.
const GROUPS_INSPECTED: usize = 20;

fn summarize_affected<T>(mut items: Vec<T>, total: Option<usize>) -> Affected<T> {
    let count = total.unwrap_or(items.len());
    items.truncate(ITEMS_MAX);
    Affected { count, items }
}

/// Requests the first page of a filtered list, with its total.
async fn fetch_first_page<T: DeserializeOwned>(reader: &RouteReader, path: &str) -> Option<T> {
    reader
        .get(&format!("{path}&count=true&limit={ITEMS_MAX}"))
        .await
}

async fn lagging_groups(reader: &RouteReader) -> Option<Affected<ConsumerGroup>> {
    let path = format!("/mq/v1/groups?behind=true&sort=-lag&limit={GROUPS_INSPECTED}");
    let ConsumerGroupList {
        mut groups, total, ..
    } = reader.get(&path).await?;
    let uninspected = total?.saturating_sub(groups.len());
    groups.retain(|group| group.dead > 0 || group.lag_ms >= NORMAL_LAG_MS);
    let count = groups.len() + uninspected;
    Some(summarize_affected(groups, Some(count)))
}

async fn fetch_totals(reader: &RouteReader) -> OverviewTotals {
    let (namespaces, services, jobs, topics, groups) = tokio::join!(
        reader.get::<NamespaceList>("/config/v1/namespaces"),
        reader.get::<Catalog>("/registry/v1/catalog?limit=0"),
        reader.get::<JobList>("/job/v1/jobs?limit=0"),
        reader.get::<TopicList>("/mq/v1/topics?system=false&limit=0"),
        reader.get::<ConsumerGroupList>("/mq/v1/groups?limit=0"),
    );

    OverviewTotals {
        configs: namespaces.map(|list| {
            list.namespaces
                .iter()
                .map(|namespace| namespace.configs)
                .sum()
        }),
        services: services.and_then(|list| list.total),
        jobs: jobs.and_then(|list| list.total),
        topics: topics.and_then(|list| list.total),
        groups: groups.and_then(|list| list.total),
        ..OverviewTotals::default()
    }
}

/// Collects the console's start page from the routes of all roles, concurrently and with the
/// caller's permissions. A part that cannot be read is left out.
pub(super) async fn show_overview(routes: RouteReaderState, call: ApiRequest) -> Reply<Overview> {
    let reader = RouteReader::new(routes, &call)?;
    let cluster = async {
        // A user with only grants sees nothing of the cluster, and a viewer who is limited to
        // namespaces gets no details of its nodes.
        if reader.caller.role().is_none() {
            return (None, None);
        }
        let cluster = reader.admin.cluster_status().await;
        if reader.caller.require(Role::Viewer).is_err() {
            return (Some(cluster), None);
        }

        let names = cluster.nodes.iter().map(|node| node.node.clone()).collect();
        let details = nodes::gather_node_details(&reader.admin, names).await;
        (Some(cluster), Some(details))
    };

    let (
        (cluster, nodes),
        totals,
        failing_jobs,
        unserved_jobs,
        groups,
        transactions,
        stuck_sagas,
        retrying_sagas,
        services,
        breakers,
        alerts,
        calls,
    ) = tokio::join!(
        cluster,
        fetch_totals(&reader),
        fetch_first_page::<JobList>(&reader, "/job/v1/jobs?failing=true&sort=-last_run"),
        fetch_first_page::<JobList>(&reader, "/job/v1/jobs?unserved=true"),
        lagging_groups(&reader),
        fetch_first_page::<TransactionList>(&reader, "/tx/v1/transactions?stuck=true"),
        fetch_first_page::<SagaList>(&reader, "/saga/v1/sagas?stuck=true"),
        fetch_first_page::<SagaList>(&reader, "/saga/v1/sagas?retrying=true"),
        fetch_first_page::<Catalog>(&reader, "/registry/v1/catalog?unavailable=true"),
        reader.get::<Vec<Value>>("/quota/v1/guarded?open=true"),
        reader.get::<AlertList>("/metrics/v1/alerts"),
        reader.get::<Vec<ServiceCalls>>("/observe/v1/services"),
    );

    // Processes write their reports themselves, and an invalid one must not hide the others.
    let breakers =
        breakers.map(|items| items.into_iter().flat_map(serde_json::from_value).collect());
    Ok(Json(Overview {
        cluster,
        nodes,
        totals: OverviewTotals {
            open_transactions: transactions.as_ref().map(|list| list.open),
            live_sagas: stuck_sagas.as_ref().map(|list| list.living),
            ..totals
        },
        failing_jobs: failing_jobs.map(|list| summarize_affected(list.jobs, list.total)),
        unserved_jobs: unserved_jobs.map(|list| summarize_affected(list.jobs, list.total)),
        lagging_groups: groups,
        stuck_transactions: transactions
            .map(|list| summarize_affected(list.transactions, list.total)),
        stuck_sagas: stuck_sagas.map(|list| summarize_affected(list.sagas, list.total)),
        retrying_sagas: retrying_sagas.map(|list| summarize_affected(list.sagas, list.total)),
        unavailable_services: services.map(|list| summarize_affected(list.services, list.total)),
        open_breakers: breakers.map(|items| summarize_affected(items, None)),
        firing_alerts: alerts.map(|mut list| {
            list.alerts.retain(|alert| alert.fired_ms.is_some());
            summarize_affected(list.alerts, None)
        }),
        failing_services: calls.map(|mut items| {
            items.retain(|service| service.errors > 0);
            items.cold_sort_by(|left, right| right.error_share.total_cmp(&left.error_share));
            summarize_affected(items, None)
        }),
        warnings: reader.into_warnings(),
    }))
}
