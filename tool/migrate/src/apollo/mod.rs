//! `diwan migrate apollo`: imports the portal's export and existing access keys.

mod export;

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_app_admin_client::{Address, Request};
use diwan_core_http::Method;
use diwan_core_terminal::read_text;
use diwan_wire_admin::users::{NewSecret, PutAccessKey, UserList};
use serde::de::DeserializeOwned;

use crate::Error;
use crate::command::ApolloArguments;
use crate::compare::AgreedDigests;
use crate::configs::{ConfigCopier, ReleaseName};
use crate::report::{Finding, Report, State};

pub(crate) use export::{ExportError, read_access_keys, read_export};

const ADMIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Imports an Apollo export and its access keys. Returns whether the target matches them
/// afterwards, or true for a dry run.
pub(crate) async fn migrate_apollo(arguments: &ApolloArguments) -> Result<bool, Error> {
    let path = &arguments.file;
    let options = &arguments.target;
    let file = std::fs::read(path).map_err(|error| Error::File(path.clone(), error))?;
    let export = read_export(&file, arguments.env.as_deref())
        .map_err(|error| Error::Export(path.clone(), error))?;

    let mut report = Report::new(options.json);
    for name in &export.skipped {
        report.note(&format!("skipped {name}"));
    }

    let keys = match &arguments.access_keys {
        None => Vec::new(),
        Some(path) => {
            let keys = read_access_keys(&read_text(path)?)
                .map_err(|error| Error::Export(path.clone(), error))?;
            plan_keys(arguments, keys, &report).await?
        }
    };

    let mut copier = ConfigCopier {
        target: &options.server()?,
        overwrite: options.overwrite,
        agreed: AgreedDigests::default(),
    };
    let releases = export.configs.into_iter().map(|(config, release)| {
        let is_beta = false;
        (ReleaseName { config, is_beta }, Some(release))
    });
    let releases = Vec::from_iter(releases);
    let steps = copier.plan(releases.clone()).await?;

    if options.dry_run {
        let writes = keys.len() + steps.iter().filter(|step| step.write.is_some()).count();
        let keys = keys.into_iter().map(|(finding, _)| finding);
        report.preview(
            keys.chain(steps.into_iter().map(|step| step.finding))
                .collect(),
            writes,
        );
        return Ok(true);
    }

    // The keys are stored first, so that no protected value is ever readable without a signature.
    for (finding, secret) in keys {
        put_key(&arguments.admin, &finding.name, secret).await?;
        report.print(finding.with_write_result(Ok(()))?);
    }

    copier.apply(steps, &mut report).await?;
    // Compare again, to report what still differs.
    let differences = copier.plan(releases).await?.into_iter();
    Ok(report.conclude(differences.map(|step| step.finding).collect()))
}

async fn fetch_admin_json<T: DeserializeOwned>(
    admin: &Address,
    request: Request,
) -> Result<T, Error> {
    let reply = request.fetch(admin, ADMIN_TIMEOUT).await?;
    let invalid = |error: serde_json::Error| Error::InvalidResponse {
        url: admin.to_string(),
        why: error.to_string(),
    };
    serde_json::from_value(reply.body).map_err(invalid)
}

/// Returns the keys to store, each with its secret. A stored secret cannot be read for comparison.
async fn plan_keys(
    arguments: &ApolloArguments,
    keys: BTreeMap<String, String>,
    report: &Report,
) -> Result<Vec<(Finding, String)>, Error> {
    let list = Request::new(Method::GET, "/config/v1", &["users"]);
    let stored = fetch_admin_json::<UserList>(&arguments.admin, list)
        .await?
        .access_keys;

    let mut steps = Vec::new();
    for (application, secret) in keys {
        let state = if !stored.contains(&application) {
            State::Missing
        } else if arguments.target.overwrite {
            State::Outdated
        } else {
            report.note(&format!("kept the existing access key of {application}"));
            continue;
        };
        steps.push((Finding::new("access key", &application, state), secret));
    }
    Ok(steps)
}

async fn put_key(admin: &Address, application: &str, secret: String) -> Result<(), Error> {
    let key = PutAccessKey {
        secret: Some(secret),
    };
    let request = Request::new(Method::PUT, "/config/v1", &["access-keys", application])
        .body(serde_json::to_string(&key).unwrap_or_default());

    if Some(fetch_admin_json::<NewSecret>(admin, request).await?.secret) == key.secret {
        return Ok(());
    }
    Err(Error::InvalidResponse {
        url: admin.to_string(),
        why: format!(
            "the node generated a new key for {application}; upgrade it, and use --overwrite"
        ),
    })
}
