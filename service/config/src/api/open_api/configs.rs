//! Reading, publishing and deleting one configuration or its beta release.
//!
//! Source:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{ConfigController,v2/ConfigControllerV2,v3/ConfigControllerV3,v3/ConfigOpenApiController}.java

use std::sync::Arc;

use axum::http::HeaderName;
use axum::response::IntoResponse as _;
use diwan_core_auth::Readable;
use diwan_wire_nacos::{Code, Failure};
use serde::Serialize;

use super::call::{ApiVersion, Error, NOT_FOUND, OpenApiCall, Reply, envelope_response};
use super::model::{ReleaseDetails, content_type};
use crate::api::FormatCheck;
use crate::api::nacos::{
    BETA_GRAY_NAME, parse_gray_release, publish_or_create, release_metadata, remove_release,
    remove_tagged,
};
use crate::state::{About, Audience, Command, Item, KeptMetadata, Key, Publish, Release};

/// Returns the release that the client receives.
async fn find_release(call: &OpenApiCall) -> Result<Option<Release>, Error> {
    let key = call.readable_key()?;
    let client = call.client();
    let lookup = || {
        call.configuration
            .served_release(&call.caller, &key, &client)
    };
    let release = call.configuration.find(lookup).await?;
    Ok(release.transpose().map_err(Failure::from)?)
}

fn config_not_found() -> Error {
    Error::not_found("config data not exist")
}

pub(super) async fn read_v1(call: OpenApiCall) -> Reply {
    let release = find_release(&call).await?.ok_or_else(config_not_found)?;
    let mut response = release.content.to_string().into_response();

    for (name, value) in [
        ("config-type", content_type(&release)),
        ("content-md5", &release.md5),
        ("encrypted-data-key", &release.about.encrypted_data_key),
        ("content-type", "text/plain;charset=UTF-8"),
    ] {
        if let Ok(value) = value.parse() {
            let name = HeaderName::from_static(name);
            response.headers_mut().insert(name, value);
        }
    }

    Ok(response)
}

pub(super) async fn read_v2(call: OpenApiCall) -> Reply {
    let release = find_release(&call).await?.ok_or_else(config_not_found)?;
    Ok(call.version.respond(release.content))
}

pub(super) async fn read_v3(call: OpenApiCall) -> Reply {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct ConfigContent<'a> {
        result_code: u32,
        error_code: u32,
        success: bool,
        content: &'a str,
        content_type: &'a str,
        md5: &'a str,
        encrypted_data_key: &'a str,
        last_modified: u64,
    }

    let Some(release) = find_release(&call).await? else {
        // This route reports a miss with status 200.
        return Ok(envelope_response(NOT_FOUND.0, Some(NOT_FOUND.1), ()));
    };

    Ok(call.version.respond(ConfigContent {
        result_code: 200,
        error_code: 0,
        success: true,
        content: &release.content,
        content_type: content_type(&release),
        md5: &release.md5,
        encrypted_data_key: &release.about.encrypted_data_key,
        last_modified: release.at_ms,
    }))
}

/// Returns the request's key, and its configuration if `is_wanted` accepts it.
async fn find_item(
    call: &OpenApiCall,
    is_wanted: fn(&Item) -> bool,
) -> Result<(Readable<Key>, Option<Arc<Item>>), Error> {
    let key = call.readable_key()?;
    let lookup = || {
        call.configuration
            .item(&key)
            .filter(|candidate| is_wanted(candidate))
    };
    let item = call.configuration.find(lookup).await?;
    Ok((key, item))
}

fn live_details<'a>(
    call: &OpenApiCall,
    key: &'a Key,
    item: Option<&'a Item>,
) -> Option<ReleaseDetails<'a>> {
    Some(ReleaseDetails::new(
        call.version,
        key,
        item?,
        item?.live.as_ref()?,
    ))
}

/// Returns the live release with its metadata.
pub(super) async fn read_details(call: OpenApiCall) -> Reply {
    let (key, item) = find_item(&call, |item| item.live.is_some()).await?;
    match (live_details(&call, &key, item.as_deref()), call.version) {
        (Some(details), version) => Ok(version.respond(details)),
        (None, ApiVersion::V1) => Ok(().into_response()),
        (None, _) => Err(Error::not_found(
            "Config not exist, please publish Config first.",
        )),
    }
}

/// Returns only the metadata of the live release.
pub(super) async fn read_metadata(call: OpenApiCall) -> Reply {
    let (key, item) = find_item(&call, |item| item.live.is_some()).await?;
    let details = live_details(&call, &key, item.as_deref())
        .map(|full_details| full_details.with_content(false));
    Ok(call.version.respond_enveloped(None, details))
}

/// Returns the beta release with its addresses.
pub(super) async fn read_beta(call: OpenApiCall) -> Reply {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct BetaDetails<'a> {
        #[serde(flatten)]
        details: ReleaseDetails<'a>,
        beta_ips: String,
        gray_name: &'static str,
        /// A [`GrayRule`] as JSON text.
        gray_rule: String,
    }
    #[derive(Serialize)]
    struct GrayRule<'a> {
        r#type: &'static str,
        version: &'static str,
        expr: &'a str,
        priority: i32,
    }

    let (key, item) = find_item(&call, |item| item.grays.contains_key(BETA_GRAY_NAME)).await?;
    let beta = item.as_ref().and_then(|item| {
        let gray = item.grays.get(BETA_GRAY_NAME)?;
        let beta_ips = match &gray.audience {
            Audience::Ips(ips) => Vec::from_iter(ips.iter().map(ToString::to_string)).join(","),
            _ => String::new(),
        };

        // Nacos describes a beta release as a gray rule with this version and the highest priority.
        let rule = GrayRule {
            r#type: BETA_GRAY_NAME,
            version: "1.0.0",
            expr: &beta_ips,
            priority: i32::MAX,
        };
        Some(BetaDetails {
            details: ReleaseDetails::new(call.version, &key, item, &gray.release),
            gray_name: BETA_GRAY_NAME,
            gray_rule: serde_json::to_string(&rule).ok()?,
            beta_ips,
        })
    });

    // Before version 3, a missing beta release is a successful response without data.
    if beta.is_none() && call.version == ApiVersion::V3 {
        return Err(Error::not_found("Config is not in beta."));
    }
    Ok(call.version.respond_enveloped(Some("query beta ok"), beta))
}

pub(super) async fn stop_beta(call: OpenApiCall) -> Reply {
    call.reject_other_operations("beta")?;
    let beta = Some(BETA_GRAY_NAME.to_owned());
    remove_release(&call.configuration, &call.caller, call.key()?, beta).await?;
    Ok(call.version.respond_enveloped(Some("stop beta ok"), true))
}

pub(super) async fn publish_config(call: OpenApiCall) -> Reply {
    call.reject_other_operations("")?;

    let expected_md5 = [call.header("casMd5"), call.parameter("casMd5")]
        .into_iter()
        .find(|md5| !md5.is_empty());
    let parameter = |name: &str| call.parameters.find(name);
    let (about, kept) = release_metadata(parameter, &call.caller, &call.client());
    let publish = Publish {
        key: call.key()?,
        about,
        kept,
        expected_md5: expected_md5.map(str::to_owned),
        gray: parse_gray_release(call.header("betaIps"), call.parameter("tag"))?,
        content: call.required_parameter("content")?.into(),
    };

    // A migration copies what Nacos holds, whether or not it is valid.
    let format_check = match call.parameter("validateFormat") {
        "false" => FormatCheck::Skip,
        _ => FormatCheck::Reject,
    };

    match publish_or_create(&call.configuration, &call.caller, publish, format_check).await {
        Ok(()) => Ok(call.version.respond(true)),
        // Version 1 reports a failed compare-and-set as `false`, not as an HTTP error.
        Err(failure) if failure.code == Code::Conflict && call.version == ApiVersion::V1 => {
            Ok(call.version.respond(false))
        }
        Err(failure) => Err(failure.into()),
    }
}

/// Publishes the live content with another description or other tags.
pub(super) async fn update_metadata(call: OpenApiCall) -> Reply {
    call.caller.write(call.key()?)?;
    let (key, item) = find_item(&call, |item| item.live.is_some()).await?;
    let live = item
        .and_then(|item| item.live.clone())
        .ok_or_else(config_not_found)?;

    let parameter = |name: &str| call.parameters.find(name);
    let (about, kept) = release_metadata(parameter, &call.caller, &call.client());
    let publish = Command::Publish(Publish {
        key: Key::clone(&key),
        about,
        kept: KeptMetadata {
            tags: kept.tags,
            description: parameter("desc").is_none(),
            application: true,
            kind: true,
            encrypted_data_key: true,
        },
        expected_md5: Some(live.md5),
        gray: None,
        content: live.content,
    });
    call.configuration
        .apply_change(&call.caller, publish)
        .await?;
    Ok(call.version.respond(true))
}

/// Succeeds if the caller could publish the configuration. The dry run of a migration uses it, and
/// it is a GET request so that a server without this operation changes nothing.
pub(super) fn check_writable(call: &OpenApiCall) -> Reply {
    let publish = Command::Publish(Publish {
        key: call.key()?,
        about: About::default(),
        kept: KeptMetadata::default(),
        expected_md5: None,
        gray: None,
        content: "".into(),
    });
    call.configuration
        .check_change(&call.caller, publish, FormatCheck::Skip)?;
    Ok(call.version.respond(true))
}

pub(super) async fn remove_config(call: OpenApiCall) -> Reply {
    call.reject_other_operations("")?;
    let key = call.key()?;
    let tag = call.parameter("tag");
    remove_tagged(&call.configuration, &call.caller, key, tag).await?;
    Ok(call.version.respond(true))
}
