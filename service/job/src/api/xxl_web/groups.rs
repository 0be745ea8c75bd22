//! The routes below `/jobgroup`.

use diwan_wire_admin::ApiError;
use diwan_wire_admin::job::ExecutorGroup;
use diwan_wire_xxl::split_list;
use serde_json::{Value, json};

use super::{WebCall, success_envelope};
use crate::api::admin::{all_groups, check_group, require_version};
use crate::state::{Command, Scheduler};

fn group_appname(call: &WebCall, app: &str) -> String {
    call.jobs()
        .with_state(|scheduler| scheduler.groups().appname(app).to_owned())
}

fn describe_group(call: &WebCall, group: &ExecutorGroup) -> Value {
    let addresses = call
        .jobs()
        .with_state(|scheduler| scheduler.candidates(&group.app, &[]));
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

pub(super) async fn list_groups(call: &WebCall) -> Result<Value, ApiError> {
    let mut groups = all_groups(call.jobs()).await?;
    let (offset, length) = call.page_window()?;
    groups.retain(|group| {
        call.may_read(&group.app)
            && WebCall::matches(call.form.text("appname"), &group_appname(call, &group.app))
            && WebCall::matches(call.form.text_or_renamed("title", "name"), &group.title)
    });
    let rows = groups.iter().skip(offset).take(length);
    Ok(call.page_response(
        rows.map(|group| describe_group(call, group)).collect(),
        groups.len(),
    ))
}

pub(super) async fn get_group(call: &WebCall) -> Result<Value, ApiError> {
    Ok(success_envelope(describe_group(
        call,
        &call.group(call.form.id()?).await?,
    )))
}

/// Reads a group from the form. Its addresses receive the access token of all applications, so the
/// caller must be allowed to change all of them.
fn read_group(call: &WebCall, id: i32) -> Result<Box<ExecutorGroup>, ApiError> {
    let form = &call.form;
    call.require_write("*")?;

    let is_static = form
        .number::<i32>("addressType")?
        .is_some_and(|kind| kind != 0);
    let group = ExecutorGroup {
        id,
        app: form.text_or_renamed("appName", "appname").trim().to_owned(),
        title: form.text_or_renamed("title", "name").to_owned(),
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

pub(super) async fn add_group(call: &WebCall) -> Result<Value, ApiError> {
    let group = read_group(call, 0)?;

    if call
        .jobs()
        .with_state(|scheduler| scheduler.groups().get(&group.app).is_some())
    {
        require_version(call.jobs(), Scheduler::has_several_groups_per_application).await?;
        call.submit_change(Command::AddGroup(group)).await?;
        return Ok(success_envelope(()));
    }

    call.submit_change(Command::PutGroup {
        group,
        renames: None,
    })
    .await?;
    Ok(success_envelope(()))
}

pub(super) async fn update_group(call: &WebCall) -> Result<Value, ApiError> {
    let mut group = read_group(call, call.form.id()?)?;
    let current = call.group(group.id).await?.app;
    if group.app == group_appname(call, &current) {
        group.app.clone_from(&current);
    }

    let renames = Some(current);
    call.submit_change(Command::PutGroup { group, renames })
        .await?;
    Ok(success_envelope(()))
}

pub(super) async fn remove_group(call: &WebCall) -> Result<Value, ApiError> {
    call.require_write("*")?;
    let app = call.group(call.form.id()?).await?.app;

    if call
        .jobs()
        .with_state(|scheduler| scheduler.jobs())
        .iter()
        .any(|job| job.app() == app)
    {
        return Err(ApiError::invalid(format!(
            "the group {app:?} still has jobs"
        )));
    }

    call.submit_change(Command::RemoveGroup(app)).await?;
    Ok(success_envelope(()))
}
