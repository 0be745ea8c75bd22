//! The routes below `/jobgroup`.

use diwan_admin::ApiError;
use diwan_admin::job::ExecutorGroup;
use diwan_xxl::split_list;
use serde_json::{Value, json};

use super::{Call, success};
use crate::api::admin::{all_groups, check_group, require_version};
use crate::state::{Command, Scheduler};

fn group_appname(call: &Call, app: &str) -> String {
    call.jobs().look(|all| all.groups().appname(app).to_owned())
}

fn describe(call: &Call, group: &ExecutorGroup) -> Value {
    let addresses = call.jobs().look(|all| all.candidates(&group.app, &[]));
    let addresses = Some(addresses).filter(|addresses| !addresses.is_empty());
    call.releases.trim_group(json!({
        "id": group.id,
        "appname": group_appname(call, &group.app),
        "title": group.title,
        "addressType": u8::from(!group.addresses.is_empty()),
        "addressList": addresses.as_ref().map(|addresses| addresses.join(",")),
        "updateTime": null,
        "registryList": addresses,
    }))
}

pub(super) async fn list(call: &Call) -> Result<Value, ApiError> {
    let (mut groups, (offset, length)) = (all_groups(call.jobs()).await?, call.window()?);
    groups.retain(|group| {
        call.may_read(&group.app)
            && Call::matches(call.form.text("appname"), &group_appname(call, &group.app))
            && Call::matches(call.form.either("title", "name"), &group.title)
    });
    let rows = groups.iter().skip(offset).take(length);
    Ok(call.page(
        rows.map(|group| describe(call, group)).collect(),
        groups.len(),
    ))
}

pub(super) async fn read(call: &Call) -> Result<Value, ApiError> {
    Ok(success(describe(call, &call.group(call.form.id()?).await?)))
}

/// Reads a group from the form. Its addresses receive the access token of all applications, so the
/// caller must be allowed to change all of them.
fn read_group(call: &Call, id: i32) -> Result<Box<ExecutorGroup>, ApiError> {
    let form = &call.form;
    call.require_write("*")?;
    let is_static = form
        .number::<i32>("addressType")?
        .is_some_and(|kind| kind != 0);
    let group = ExecutorGroup {
        id,
        app: form.either("appName", "appname").trim().to_owned(),
        title: form.either("title", "name").to_owned(),
        addresses: split_list(if is_static {
            form.text("addressList")
        } else {
            ""
        }),
    };
    for (field, is_missing) in [
        ("appname", group.app.is_empty()),
        ("title", group.title.trim().is_empty()),
        ("addressList", is_static && group.addresses.is_empty()),
    ] {
        if is_missing {
            return Err(ApiError::invalid(format!("{field}: required")));
        }
    }
    check_group(&group).map(|()| Box::new(group))
}

pub(super) async fn add(call: &Call) -> Result<Value, ApiError> {
    let group = read_group(call, 0)?;
    if call
        .jobs()
        .look(|all| all.groups().get(&group.app).is_some())
    {
        require_version(call.jobs(), Scheduler::has_version_4).await?;
        call.change(Command::AddGroup(group)).await?;
        return Ok(success(()));
    }
    call.change(Command::PutGroup {
        group,
        renames: None,
    })
    .await?;
    Ok(success(()))
}

pub(super) async fn update(call: &Call) -> Result<Value, ApiError> {
    let mut group = read_group(call, call.form.id()?)?;
    let current = call.group(group.id).await?.app;
    if group.app == group_appname(call, &current) {
        group.app.clone_from(&current);
    }

    let renames = Some(current);
    call.change(Command::PutGroup { group, renames }).await?;
    Ok(success(()))
}

pub(super) async fn remove(call: &Call) -> Result<Value, ApiError> {
    call.require_write("*")?;
    let app = call.group(call.form.id()?).await?.app;
    if call
        .jobs()
        .look(|all| all.jobs())
        .iter()
        .any(|job| job.app() == app)
    {
        return Err(ApiError::invalid(format!(
            "the group {app:?} still has jobs"
        )));
    }
    call.change(Command::RemoveGroup(app)).await?;
    Ok(success(()))
}
