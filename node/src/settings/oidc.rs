//! Validation of the `[console.oidc]` settings.

use std::fmt;
use std::path::Path;

use diwan_core_auth::Role;
use diwan_core_net::ClientTls;

use crate::settings::ConsoleOidc;
use axum::http::Uri;
use diwan_service_role::secrets::read_secret_file;
use diwan_service_role::settings::ConfigError;

const SECRET_BYTES_MAX: u64 = 4_096;

struct ClientSecret(String);

impl fmt::Debug for ClientSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientSecret")
    }
}

/// A validated [`ConsoleOidc`].
#[derive(Debug)]
pub(crate) struct OidcSettings {
    pub(crate) issuer: String,
    pub(crate) client_id: String,
    client_secret: Option<ClientSecret>,
    /// The console's origin, without a trailing slash.
    pub(crate) public_url: String,
    pub(crate) trust: ClientTls,
    pub(crate) scope: String,
    pub(crate) name_claim: String,
    pub(crate) groups_claim: String,
    /// The groups of each role, the highest role first.
    roles: [(Role, Vec<String>); 3],
}

fn invalid_setting(key: &str, reason: impl fmt::Display) -> ConfigError {
    ConfigError(format!("console.oidc.{key}: {reason}"))
}

fn require_setting<'a>(key: &str, value: Option<&'a str>) -> Result<&'a str, ConfigError> {
    let value = value.filter(|value| !value.is_empty());
    value.ok_or_else(|| invalid_setting(key, "is required for OpenID Connect"))
}

fn read_secret(path: &Path) -> Result<ClientSecret, ConfigError> {
    let bytes = read_secret_file("console.oidc.client_secret_file", path, SECRET_BYTES_MAX)?;
    match str::from_utf8(bytes.trim_ascii()) {
        Ok(text) if !text.is_empty() => Ok(ClientSecret(text.to_owned())),
        _ => Err(invalid_setting(
            "client_secret_file",
            "must contain one line of text",
        )),
    }
}

impl OidcSettings {
    /// Validates the settings. Returns `None` if OpenID Connect is not configured.
    pub(crate) fn from_section(section: &ConsoleOidc) -> Result<Option<Self>, ConfigError> {
        if section.issuer.is_none() && section.client_id.is_none() && section.public_url.is_none() {
            return Ok(None);
        }

        let issuer = require_setting("issuer", section.issuer.as_deref())?;
        if parse_https_url(issuer).is_none_or(|url| url.query().is_some()) {
            return Err(invalid_setting(
                "issuer",
                "must be an https:// URL without a query",
            ));
        }

        let client_id = require_setting("client_id", section.client_id.as_deref())?;
        let public_url = require_setting("public_url", section.public_url.as_deref())?;
        if parse_https_url(public_url).is_none_or(|url| url.path() != "/" || url.query().is_some())
        {
            return Err(invalid_setting(
                "public_url",
                "must be https://HOST or https://HOST:PORT",
            ));
        }

        let roles = [
            (Role::Admin, section.admin_groups.clone()),
            (Role::Operator, section.operator_groups.clone()),
            (Role::Viewer, section.viewer_groups.clone()),
        ];

        let trust = match &section.ca_file {
            Some(path) => ClientTls::from_files(path, "localhost", None),
            None => ClientTls::from_system_roots("localhost"),
        };
        // The scope `openid` is required, so it always comes first, and only once.
        let scopes = section.scopes.iter().filter(|scope| *scope != "openid");
        let secret_file = section.client_secret_file.as_deref();

        Ok(Some(Self {
            issuer: issuer.to_owned(),
            client_id: client_id.to_owned(),
            client_secret: secret_file.map(read_secret).transpose()?,
            public_url: public_url.trim_end_matches('/').to_owned(),
            trust: trust.map_err(|error| invalid_setting("ca_file", error))?,
            scope: scopes.fold("openid".to_owned(), |all, scope| all + " " + scope),
            name_claim: section.name_claim.clone(),
            groups_claim: section.groups_claim.clone(),
            roles,
        }))
    }

    pub(crate) fn client_secret(&self) -> Option<&str> {
        self.client_secret.as_ref().map(|secret| &*secret.0)
    }

    pub(crate) fn redirect_url(&self) -> String {
        format!("{}/login/oidc/callback", self.public_url)
    }

    /// Returns the highest role that one of `groups` has.
    pub(crate) fn highest_role(&self, groups: &[&str]) -> Option<Role> {
        let has_any = |listed: &[String]| listed.iter().any(|group| groups.contains(&&**group));
        let found = self.roles.iter().find(|(_, listed)| has_any(listed));
        found.map(|(role, _)| *role)
    }
}

/// Parses an `https://` URL without credentials or a fragment.
pub(crate) fn parse_https_url(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok().filter(|_| !text.contains('#'))?;
    let has_credentials = url.authority()?.as_str().contains('@');
    (url.scheme_str() == Some("https") && !has_credentials).then_some(url)
}

#[cfg(test)]
mod tests {
    use crate::settings::environment;
    use crate::settings::{Overrides, Settings};

    const VALID: &str = "[console.oidc]\nissuer = 'https://id.test'\nclient_id = 'diwan'\n\
        public_url = 'https://diwan.test'\nadmin_groups = ['ops']\nca_file = '/no/such'";

    #[test]
    fn errors_name_the_invalid_setting() {
        for (from, to, message) in [
            ("https://id", "http://id", "console.oidc.issuer: must be"),
            ("'diwan'", "''", "console.oidc.client_id: is required"),
            ("diwan.test", "diwan.test/path", "console.oidc.public_url"),
            ("issuer", "isuer", "did you mean `console.oidc.issuer`"),
            ("", "", "console.oidc.ca_file: /no/such"),
        ] {
            let text = VALID.replacen(from, to, 1);
            let error = Settings::from_text(&Overrides::default(), &text)
                .err()
                .unwrap()
                .0;
            assert!(error.contains(message), "{error}");
        }
    }

    #[test]
    fn the_environment_sets_nested_keys() {
        let variable = ("DIWAN__CONSOLE__OIDC__ADMIN_GROUPS".into(), "a, b".into());
        let merged = environment::merge_variables(VALID, [variable].into_iter()).unwrap();
        let merged: toml::Table = merged.unwrap().parse().unwrap();
        let section = &merged["console"]["oidc"];
        assert_eq!(section["admin_groups"], vec!["a", "b"].into());
        assert_eq!(section["client_id"].as_str(), Some("diwan"));
    }
}
