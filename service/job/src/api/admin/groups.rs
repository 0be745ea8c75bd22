//! The admin API for executors and their groups.

use std::collections::BTreeSet;

use axum::Json;
use diwan_core_auth::{Principal, Scope};
use diwan_wire_admin::job::{Executor, ExecutorGroup, ExecutorGroupList, ExecutorList};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty};

use super::{check_group, require_upgrade};
use crate::api::Jobs;
use crate::state::{Command, Job};

/// Returns the stored groups, and one for each other application that has jobs.
pub(in crate::api) async fn all_groups(jobs: &Jobs) -> Result<Vec<ExecutorGroup>, ApiError> {
    let (stored, source) = jobs.with_state(|source| (source.groups().clone(), source.jobs()));
    let collect = move || {
        let mut apps = BTreeSet::from_iter(stored.iter().map(|group| &*group.app));
        apps.extend(source.iter().map(Job::app).filter(|app| !app.is_empty()));
        let group = |app: &str| {
            stored.get(app).cloned().unwrap_or_else(|| ExecutorGroup {
                id: stored.id(app),
                app: app.to_owned(),
                title: app.to_owned(),
                addresses: Vec::new(),
            })
        };
        apps.into_iter().map(group).collect()
    };

    tokio::task::spawn_blocking(collect)
        .await
        .map_err(ApiError::internal)
}

pub(super) async fn list_groups(jobs: Jobs, call: ApiRequest) -> Reply<ExecutorGroupList> {
    let caller = call.extension::<Principal>()?;
    let query = call.list_query()?;
    let mut groups = all_groups(&jobs).await?;
    groups.retain(|group| caller.may_read(&Scope::Jobs(&group.app)));
    groups.retain(|group| query.matches(&group.app) || query.matches(&group.title));
    let page = query.page(groups);
    Ok(Json(ExecutorGroupList {
        groups: page.items,
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn put_group(jobs: Jobs, call: ApiRequest) -> Reply<ExecutorGroup> {
    let mut group = ExecutorGroup {
        id: 0,
        app: call.path_parameter("app").to_owned(),
        ..call.json_or_default()?
    };

    if group.title.is_empty() {
        let stored = jobs.with_state(|scheduler| {
            scheduler
                .groups()
                .get(&group.app)
                .map(|stored| stored.title.clone())
        });
        group.title = stored.unwrap_or_else(|| group.app.clone());
    }

    check_group(&group)?;
    require_upgrade(&jobs).await?;
    let id = jobs
        .submit_change(Command::PutGroup {
            group: Box::new(group.clone()),
            renames: None,
        })
        .await?;

    Ok(Json(ExecutorGroup {
        id: id as i32,
        ..group
    }))
}

pub(super) async fn remove_group(jobs: Jobs, call: ApiRequest) -> Reply<Empty> {
    require_upgrade(&jobs).await?;
    match jobs
        .submit_change(Command::RemoveGroup(call.path_parameter("app").to_owned()))
        .await?
    {
        0 => Err(ApiError::missing("group", call.path_parameter("app"))),
        _ => Ok(Json(Empty {})),
    }
}

pub(super) async fn list_executors(jobs: Jobs, call: ApiRequest) -> Reply<ExecutorList> {
    let caller = call.extension::<Principal>()?;
    let query = call.list_query()?;
    let (source, groups) = jobs.with_state(|source| (source.executors(), source.groups().clone()));

    let matches =
        source.filter(|executor| query.matches(&executor.app) || query.matches(&executor.address));
    let matches = matches
        .filter(|executor| caller.may_read(&Scope::Jobs(&executor.app)))
        .map(|executor| Executor {
            is_static: !groups.addresses(&executor.app).is_empty(),
            app: executor.app,
            address: executor.address,
        });

    let page = query.page(matches.collect());
    Ok(Json(ExecutorList {
        executors: page.items,
        more: page.more,
        total: page.total,
    }))
}
