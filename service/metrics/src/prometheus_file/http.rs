//! The options of the requests to a target or a discovery server.
//!
//! Source: prometheus/common:config/{http_config.go,headers.go}

use std::fmt;
use std::path::PathBuf;

use axum::http::HeaderName;
use diwan_core_http::client::Proxy;
use diwan_storage_spool::Endpoint;

use super::keys::{self, FileReader};
use crate::yaml::{ObjectFields, ParseResult};

/// A value that is given directly, or by the path of a file on the node.
#[derive(Clone, PartialEq)]
pub(crate) enum Secret {
    Text(String),
    File(PathBuf),
}

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("<secret>")
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Authorization {
    Basic { user: Secret, password: Secret },
    Token { scheme: String, token: Secret },
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct HttpSettings {
    pub(crate) authorization: Option<Authorization>,
    pub(crate) headers: Vec<(HeaderName, Secret)>,
    pub(crate) ignores_redirects: bool,
    pub(crate) proxy: Option<Proxy>,
    pub(crate) authorities: Option<Secret>,
    pub(crate) certificate: Option<Secret>,
    pub(crate) private_key: Option<Secret>,
    pub(crate) server_name: Option<String>,
    pub(crate) skips_verification: bool,
}

/// Reads the value of `key`, or the path in `KEY_file`.
fn read_secret(fields: &ObjectFields<'_>, key: &str) -> ParseResult<Option<Secret>> {
    let file_key = format!("{key}_file");
    let text = fields.get_text(key)?.filter(|text| !text.is_empty());
    let path = fields.get_text(&file_key)?.filter(|path| !path.is_empty());

    match (text, path) {
        (Some(_), Some(_)) => Err(fields.error_at(&file_key, format_args!("`{key}` is also set"))),
        (Some(text), None) => Ok(Some(Secret::Text(text.to_owned()))),
        (None, path) => Ok(path.map(|path| Secret::File(path.into()))),
    }
}

impl FileReader {
    fn read_authorization(
        &mut self,
        fields: &ObjectFields<'_>,
    ) -> ParseResult<Option<Authorization>> {
        let mut methods = Vec::new();

        let basic = self.read_child(fields, "basic_auth", &keys::BASIC_AUTH)?;
        if !basic.entries.is_empty() {
            let empty = || Secret::Text(String::new());
            methods.push(Authorization::Basic {
                user: read_secret(&basic, "username")?.unwrap_or_else(empty),
                password: read_secret(&basic, "password")?.unwrap_or_else(empty),
            });
        }

        let header = self.read_child(fields, "authorization", &keys::AUTHORIZATION)?;
        for (scheme, token) in [
            (
                header.get_text("type")?,
                read_secret(&header, "credentials")?,
            ),
            (None, read_secret(fields, "bearer_token")?),
        ] {
            let scheme = scheme.unwrap_or("Bearer").trim().to_owned();
            methods.extend(token.map(|token| Authorization::Token { scheme, token }));
        }

        if methods.len() > 1 {
            return Err(fields.error_at(
                "authorization",
                "set only one of it, `basic_auth` and `bearer_token`",
            ));
        }
        Ok(methods.pop())
    }

    fn read_headers(
        &mut self,
        fields: &ObjectFields<'_>,
    ) -> ParseResult<Vec<(HeaderName, Secret)>> {
        let Some(entry) = fields.get("http_headers") else {
            return Ok(Vec::new());
        };

        let names = ObjectFields::new(&entry.node, "`http_headers`")?;
        let mut headers = Vec::new();
        for (&name, entry) in &names.entries {
            let header = self.read_object(&entry.node, &keys::HEADER)?;
            let name = HeaderName::try_from(name).map_err(|error| names.error_at(name, error))?;

            let literals = [header.get_texts("values")?, header.get_texts("secrets")?].concat();
            let files = header
                .get_texts("files")?
                .into_iter()
                .map(|path| Secret::File(path.into()));
            let values = literals.into_iter().map(Secret::Text).chain(files);
            headers.extend(values.map(|value| (name.clone(), value)));
        }
        Ok(headers)
    }

    pub(super) fn read_http_settings(
        &mut self,
        fields: &ObjectFields<'_>,
    ) -> ParseResult<HttpSettings> {
        let tls = self.read_child(fields, "tls_config", &keys::TLS)?;
        let certificate = read_secret(&tls, "cert")?;
        let private_key = read_secret(&tls, "key")?;
        if certificate.is_some() != private_key.is_some() {
            return Err(fields.error_at(
                "tls_config",
                "a certificate and its key must be set together",
            ));
        }

        let proxy = fields
            .get_text("proxy_url")?
            .filter(|url| !url.is_empty())
            .map(Endpoint::parse_proxy)
            .transpose();

        Ok(HttpSettings {
            authorization: self.read_authorization(fields)?,
            headers: self.read_headers(fields)?,
            ignores_redirects: fields.get_flag("follow_redirects")? == Some(false),
            proxy: proxy.map_err(|error| fields.error_at("proxy_url", error))?,
            authorities: read_secret(&tls, "ca")?,
            certificate,
            private_key,
            server_name: tls
                .get_text("server_name")?
                .filter(|name| !name.is_empty())
                .map(str::to_owned),
            skips_verification: tls.get_flag("insecure_skip_verify")? == Some(true),
        })
    }
}
