//! The admin API for the tokens of applications, and the report on the shared token.

use std::collections::BTreeSet;

use axum::Json;
use diwan_wire_admin::job::{JobToken, JobTokenList, NewJobToken, OldJobToken, PutJobToken};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty};

use super::check::check_name;
use super::import::list_names;
use super::{all_groups, require_version};
use crate::api::{Jobs, SUBMIT_TIMEOUT};
use crate::state::{Command, OldToken, Scheduler, TokenChange};

const TOKEN_BYTES_MIN: usize = 8;
const TOKEN_BYTES_MAX: usize = 255;

pub(super) async fn list_tokens(jobs: Jobs, call: ApiRequest) -> Reply<JobTokenList> {
    let query = call.list_query()?;
    let tokens = jobs.with_state(|scheduler| scheduler.app_tokens().clone());
    let matches = tokens.iter().filter(|(app, _)| query.matches(app));
    let rows = matches.map(|(app, token)| JobToken {
        app: app.to_owned(),
        changed: token.changed_ms,
        old: token.old.as_ref().map(|old| match old {
            OldToken::Shared => OldJobToken::Shared,
            OldToken::Own(_) => OldJobToken::Own,
        }),
    });

    let page = query.page(rows.collect());
    Ok(Json(JobTokenList {
        tokens: page.items,
        more: page.more,
        total: page.total,
    }))
}

pub(super) async fn put_token(jobs: Jobs, call: ApiRequest) -> Reply<NewJobToken> {
    check_app(&jobs, call.path_parameter("app"))?;
    let PutJobToken { token, keep_old } = call.json_or_default()?;
    let is_generated = token.is_none();
    let token = token.unwrap_or_else(diwan_core_auth::random_token);
    check_token(&jobs, &token)?;

    let secret = token.clone().into();
    let change = if keep_old {
        TokenChange::Rotate(secret)
    } else {
        TokenChange::Replace(secret)
    };
    change_token(&jobs, &call, change).await?;

    Ok(Json(NewJobToken {
        token: is_generated.then_some(token),
    }))
}

pub(super) async fn remove_token(jobs: Jobs, call: ApiRequest) -> Reply<Empty> {
    change_token(&jobs, &call, TokenChange::Remove).await?;
    Ok(Json(Empty {}))
}

pub(super) async fn retire_old_token(jobs: Jobs, call: ApiRequest) -> Reply<Empty> {
    change_token(&jobs, &call, TokenChange::RetireOld).await?;
    Ok(Json(Empty {}))
}

async fn change_token(jobs: &Jobs, call: &ApiRequest, change: TokenChange) -> Result<(), ApiError> {
    require_version(jobs, Scheduler::stores_application_tokens).await?;

    let app = call.path_parameter("app");
    let command = Command::ChangeToken {
        app: app.to_owned(),
        change,
    };
    if jobs.submit_change(command).await? == 0 {
        return Err(ApiError::missing("token", app));
    }

    jobs.host.read_barrier(SUBMIT_TIMEOUT).await;
    Ok(())
}

fn check_app(jobs: &Jobs, app: &str) -> Result<(), ApiError> {
    check_name("app", app)?;
    if app == "*" {
        return Err(ApiError::invalid_field("app", "must name one application"));
    }

    let appname = jobs.with_state(|scheduler| scheduler.groups().appname(app).to_owned());
    if appname != app {
        let message = format!("its executors register as {appname}; set the token of that name");
        return Err(ApiError::invalid_field("app", message));
    }
    Ok(())
}

fn check_token(jobs: &Jobs, token: &str) -> Result<(), ApiError> {
    let is_valid = (TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&token.len())
        && token.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_valid {
        let message = "must have 8 to 255 visible ASCII characters";
        return Err(ApiError::invalid_field("token", message));
    }
    if jobs.tokens().contains(token.as_bytes()) {
        return Err(ApiError::invalid_field(
            "token",
            "must differ from the shared token",
        ));
    }
    Ok(())
}

impl Jobs {
    /// Describes what the holders of the shared token can do, for `diwan security check`.
    pub(crate) async fn describe_shared_token(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.tokens().is_required() {
            return notes;
        }

        let stored = all_groups(self).await.unwrap_or_default();
        let (executors, groups, tokens) = self.with_state(|scheduler| {
            (
                scheduler.executors(),
                scheduler.groups().clone(),
                scheduler.app_tokens().clone(),
            )
        });
        let mut appnames = BTreeSet::new();
        for app in executors
            .map(|it| it.app)
            .chain(stored.into_iter().map(|it| it.app))
        {
            appnames.insert(groups.appname(&app).to_owned());
        }
        appnames.extend(tokens.iter().map(|(app, _)| app.to_owned()));

        let sharing = Vec::from_iter(
            appnames
                .iter()
                .map(String::as_str)
                .filter(|app| tokens.admits(None, app)),
        );
        if !sharing.is_empty() {
            notes.push(format!(
                "job.access_token is shared: its holders can register and report results as {}; \
                 give each application its own with `diwan job token set`",
                list_names(&sharing)
            ));
        }
        if self.shared_token_manages_jobs {
            notes.push(
                "job.access_token can create and run scripts for all applications; set \
                 job.token_manages_jobs = false"
                    .to_owned(),
            );
        }
        notes
    }
}
