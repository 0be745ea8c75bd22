//! Export and import of the zip files of Nacos' console, over its open API.
//! Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/ConfigController.java

use crate::api::{ChangeError, Configuration, forbidden, import_namespace};
use crate::state::{Command, Key, Publish, Rejection};
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use diwan_auth::{Principal, Scope};
use diwan_nacos::{Code, Failure, Parameters, uploaded_file};
use diwan_net::admission::CLIENT_MEMORY;
use serde_json::{Value, json};

use super::export_format::{self, Entry};

/// Maximum size of an import request.
pub const FILE_BYTES_MAX: usize = 32 << 20;
/// Maximum size of an imported file's entries after decompression.
const CONTENT_BYTES_MAX: usize = 128 << 20;

/// Specifies what an import does with configurations that exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Policy {
    Abort,
    Skip,
    Overwrite,
}

/// Handles imports and exports, and passes other requests on.
pub async fn exchange(
    State(configuration): State<Configuration>,
    Extension(caller): Extension<Principal>,
    request: Request,
    next: Next,
) -> Response {
    let query = Parameters::new(request.uri().query(), &[]);
    let is_on = |parameters: &Parameters, name: &str| parameters.get(name) == "true";
    let selected: &[&str] = match *request.method() {
        _ if request.uri().path() != "/nacos/v1/cs/configs" => &[],
        Method::GET => &["export", "exportV2"],
        Method::POST => &["import"],
        _ => &[],
    };
    let Some(operation) = selected.iter().find(|name| is_on(&query, name)) else {
        return next.run(request).await;
    };
    let (head, body) = request.into_parts();
    let Ok(body) = to_bytes(body, FILE_BYTES_MAX).await else {
        return StatusCode::PAYLOAD_TOO_LARGE.into_response();
    };
    let parameters = Parameters::new(head.uri.query(), &body);
    let result = if !is_on(&parameters, operation) {
        let why = format!("the query string and the form have different values for {operation}");
        Err(Failure::new(Code::BadParameter, why))
    } else if head.method == Method::GET {
        match export(&configuration, &caller, &parameters).await {
            Ok(file) => return file,
            Err(failure) => Err(failure),
        }
    } else {
        import(&configuration, &caller, &parameters, &body).await
    };
    match result {
        Ok(data) => {
            Json(json!({ "code": 200, "message": "success", "data": data })).into_response()
        }
        Err(Failure {
            code: Code::Forbidden,
            message,
        }) => (StatusCode::FORBIDDEN, message).into_response(),
        Err(Failure { code, message }) => {
            let answer = json!({ "code": 500, "message": message, "data": null });
            (Extension(code), Json(answer)).into_response()
        }
    }
}

async fn export(
    configuration: &Configuration,
    caller: &Principal,
    parameters: &Parameters,
) -> Result<Response, Failure> {
    let namespace = import_namespace(parameters);
    caller
        .read(Scope::Namespace(namespace))
        .map_err(forbidden)?;
    let fits = |name: &str, wanted: &str| wanted.is_empty() || name == wanted;
    let ids = parameters.get("ids");
    let lookup = || {
        let items = configuration.scan(caller).filter_map(|(key, item)| {
            let live = item.live.as_ref()?;
            let revision = live.revision.to_string();
            let is_wanted = key.namespace == namespace
                && fits(&key.group, parameters.get("group"))
                && fits(&key.data_id, parameters.get("dataId"))
                && fits(&live.about.application, parameters.get("appName"))
                && (ids.is_empty() || ids.split(',').any(|id| id == revision));
            is_wanted.then(|| super::admin::describe_live(&key, &item, true))
        });
        Some(items.collect::<Vec<_>>()).filter(|items| !items.is_empty())
    };
    let items = match configuration.find(lookup).await {
        Ok(items) => items.unwrap_or_default(),
        Err(error) => return Ok(error.into_response()),
    };
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (
            header::CONTENT_DISPOSITION,
            "attachment;filename=nacos_config_export.zip",
        ),
    ];
    Ok(match export_format::write(items) {
        Ok(file) => (StatusCode::OK, headers, Body::from(file)).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    })
}

async fn import(
    configuration: &Configuration,
    caller: &Principal,
    parameters: &Parameters,
    body: &[u8],
) -> Result<Value, Failure> {
    let namespace = import_namespace(parameters);
    caller
        .write(Scope::Namespace(namespace))
        .map_err(forbidden)?;
    let bad = |why: String| Failure::new(Code::BadParameter, why);
    let policy = match parameters.get("policy").to_ascii_uppercase().as_str() {
        "" | "ABORT" => Policy::Abort,
        "SKIP" => Policy::Skip,
        "OVERWRITE" => Policy::Overwrite,
        _ => return Err(bad("policy must be ABORT, SKIP or OVERWRITE".to_owned())),
    };
    let file = uploaded_file(body);
    let file = file.ok_or_else(|| bad("the import request contains no file".to_owned()))?;
    // The body's reservation covers the body, the file's copy, and entries of up to twice its size.
    // Entries are in memory once, whereas a reservation is four times the size that is passed.
    let size = export_format::unpacked_size(&file, CONTENT_BYTES_MAX)
        .map_err(|error| bad(error.to_string()))?;
    let reservation = CLIENT_MEMORY.try_reserve(size.saturating_sub(2 * body.len()) / 4);
    let _reservation = reservation.map_err(|error| Failure::new(Code::Unavailable, error))?;
    let entries =
        export_format::read(&file, CONTENT_BYTES_MAX).map_err(|error| bad(error.to_string()))?;
    let mut publishes = Vec::new();
    for Entry {
        group,
        data_id,
        content,
        about,
    } in entries
    {
        let key = Key::new(namespace, &group, &data_id);
        let key = key.map_err(|error| bad(format!("{group}/{data_id}: {error}")))?;
        publishes.push(Publish {
            key,
            about: about.into(),
            // The log decides whether a value exists. This node's copy may be behind.
            expected_md5: (policy != Policy::Overwrite).then(String::new),
            gray: None,
            content: content.into(),
        });
    }
    let is_there = |publish: &Publish| {
        let key = caller.read(publish.key.clone()).ok();
        let item = key.and_then(|key| configuration.item(&key));
        item.is_some_and(|item| item.live.is_some())
    };
    let named =
        |publish: &Publish| json!({ "dataId": publish.key.data_id, "group": publish.key.group });
    let known: Vec<Value> = publishes
        .iter()
        .filter(|one| is_there(one))
        .map(named)
        .collect();
    if !known.is_empty() && policy == Policy::Abort {
        return Ok(json!({ "succCount": 0, "skipCount": 0, "failData": known }));
    }
    let (mut done, mut skipped, mut failed) = (0, Vec::new(), Vec::new());
    for publish in publishes {
        if policy == Policy::Skip && is_there(&publish) {
            skipped.push(named(&publish));
            continue;
        }
        let name = named(&publish);
        match configuration
            .change(caller, Command::Publish(publish))
            .await
        {
            Ok(_) => done += 1,
            Err(ChangeError::Refused(Rejection::Changed(_))) if policy == Policy::Skip => {
                skipped.push(name);
            }
            // The log is unavailable or this node is lagging, so the remaining entries would also
            // fail.
            Err(error @ (ChangeError::Log(_) | ChangeError::Behind)) => {
                let why = format!("import stopped after publishing {done} configurations: {error}");
                return Err(Failure::new(Code::ServerError, why));
            }
            Err(error) => {
                tracing::debug!(%error, "failed to publish an entry of an imported file");
                failed.push(name);
            }
        }
    }
    Ok(json!({
        "succCount": done,
        "skipCount": skipped.len(),
        "skipData": skipped,
        "failData": failed,
    }))
}
