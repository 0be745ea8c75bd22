//! Derives the settings of the S3 client from a [`Location`] and the environment.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_http::client::Origin;
use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

use crate::credentials::CredentialsFile;
use crate::location::Location;
use crate::transport::HttpTransport;

const DEFAULT_REGION: &str = "us-east-1";
const CHINA_DOMAIN: &str = "amazonaws.com.cn";

pub(crate) fn configure_client(
    location: &Location,
    transport: HttpTransport,
) -> io::Result<AmazonS3Builder> {
    let mut builder = builder_from_environment()
        .with_bucket_name(&location.bucket)
        .with_http_connector(transport)
        .with_allow_http(true)
        // Some compatible stores, such as Google's, have no bulk deletion.
        .with_disable_bulk_delete(true)
        .with_retry(RetryConfig {
            max_retries: 3,
            retry_timeout: Duration::from_secs(10),
            ..RetryConfig::default()
        });

    let variable = |key| builder.get_config_value(&key);
    let region = location
        .region
        .clone()
        .or_else(|| variable(AmazonS3ConfigKey::Region))
        .unwrap_or_else(|| DEFAULT_REGION.to_owned());
    let is_in_china = region.starts_with("cn-");
    let endpoint = location
        .endpoint
        .clone()
        .or_else(|| variable(AmazonS3ConfigKey::S3Endpoint))
        .or_else(|| variable(AmazonS3ConfigKey::Endpoint))
        .or_else(|| is_in_china.then(|| format!("https://s3.{region}.{CHINA_DOMAIN}")));
    let is_virtual_hosted = location.is_virtual_hosted.unwrap_or_else(|| {
        let value = variable(AmazonS3ConfigKey::VirtualHostedStyleRequest).unwrap_or_default();
        ["1", "true", "on", "yes", "y"].contains(&&*value.to_ascii_lowercase())
    });
    let has_sts_endpoint = variable(AmazonS3ConfigKey::StsEndpoint).is_some();
    let has_credentials = variable(AmazonS3ConfigKey::AccessKeyId).is_some()
        || variable(AmazonS3ConfigKey::WebIdentityTokenFile).is_some();

    if let Some(mut endpoint) = endpoint {
        if is_virtual_hosted {
            endpoint = bucket_endpoint(&endpoint, &location.bucket)?;
        }
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }
    if is_in_china && !has_sts_endpoint {
        let endpoint = format!("https://sts.{region}.{CHINA_DOMAIN}");
        builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, endpoint);
    }
    if !has_credentials && let Some(file) = CredentialsFile::from_environment() {
        builder = builder.with_credentials(Arc::new(file));
    }

    Ok(builder
        .with_region(region)
        .with_virtual_hosted_style_request(is_virtual_hosted))
}

/// Reads the variables `AWS_*`. A Kubernetes Secret often ends with a line break, and Compose passes
/// a variable that is not set as an empty one.
fn builder_from_environment() -> AmazonS3Builder {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.to_str().filter(|name| name.starts_with("AWS_"))?;
        let value = Some(value.to_str()?.trim()).filter(|value| !value.is_empty())?;
        Some((name.to_ascii_lowercase().parse().ok()?, value.to_owned()))
    });
    variables.fold(AmazonS3Builder::new(), |builder, (key, value)| {
        builder.with_config(key, value)
    })
}

/// Returns the URL of a bucket with virtual addressing. `endpoint` may already name that bucket.
fn bucket_endpoint(endpoint: &str, bucket: &str) -> io::Result<String> {
    let endpoint = endpoint.trim_end_matches('/');
    let (origin, path) = Origin::parse(endpoint).map_err(io::Error::other)?;
    let host = origin.server_name().to_ascii_lowercase();

    let prefix = format!("{}.", bucket.to_ascii_lowercase());
    if host.starts_with(&prefix) || path.ends_with(&format!("/{bucket}")) {
        return Ok(endpoint.to_owned());
    }
    if host.parse::<IpAddr>().is_ok() {
        return Err(io::Error::other(format!(
            "virtual addressing needs a host name, but the endpoint is {endpoint}; use \
             addressing=path"
        )));
    }
    Ok(endpoint.replacen("://", &format!("://{prefix}"), 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_go_to_the_bucket_of_the_url() {
        for (options, expected) in [
            ("endpoint=https://oss.test", Some("https://oss.test")),
            (
                "addressing=virtual&endpoint=https://oss.test:9/",
                Some("https://b.oss.test:9"),
            ),
            (
                "addressing=virtual&endpoint=https://B.oss.test",
                Some("https://B.oss.test"),
            ),
            (
                "addressing=virtual&endpoint=https://other.oss.test",
                Some("https://b.other.oss.test"),
            ),
            (
                "addressing=virtual&endpoint=http://127.0.0.1/b",
                Some("http://127.0.0.1/b"),
            ),
            ("addressing=virtual&endpoint=http://127.0.0.1", None),
            (
                "region=cn-north-1&addressing=virtual",
                Some("https://b.s3.cn-north-1.amazonaws.com.cn"),
            ),
        ] {
            let location = format!("s3://b?{options}").parse().unwrap();
            let builder = configure_client(&location, HttpTransport::default()).ok();
            let endpoint = builder
                .and_then(|builder| builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint));
            assert_eq!(endpoint.as_deref(), expected, "{options}");
        }
    }
}
