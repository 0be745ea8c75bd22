//! Parsing of a data source's JDBC `url`, compatible with MySQL and MariaDB Connector/J.

use std::fs;
use std::io;

use diwan_core_net::{ClientTls, Pem, TlsError};
use diwan_wire_mysql::rsa::{KeyError, PublicKey};

use super::{DataSource, ServerKey};

/// Error in a data source's JDBC URL.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("expected jdbc:mysql://HOST:PORT/DATABASE")]
    Malformed,
    #[error(
        "several hosts are not supported; define a data source for each host, and a !READWRITE_SPLITTING group with followPrimary: true"
    )]
    SeveralHosts,
    #[error("unknown sslMode={0}")]
    UnknownSslMode(String),
    #[error("sslMode={mode} requires serverSslCert=FILE, a PEM file with the trusted certificates")]
    MissingCertificates { mode: String },
    #[error("{path}: {source}")]
    UnreadableFile { path: String, source: io::Error },
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{path}: {source}")]
    InvalidServerKey { path: String, source: KeyError },
}

impl UrlError {
    fn unreadable_file(path: &str, source: io::Error) -> Self {
        Self::UnreadableFile {
            path: path.to_owned(),
            source,
        }
    }
}

impl DataSource {
    /// Returns the settings of a single connection to the server of a JDBC URL.
    pub(crate) fn from_url(url: &str, user: &str, password: &str) -> Result<Self, UrlError> {
        let (address, database) = parse_location(url).ok_or(UrlError::Malformed)?;
        if address.contains(',') {
            return Err(UrlError::SeveralHosts);
        }

        Ok(Self {
            name: database.clone(),
            address,
            database,
            user: user.to_owned(),
            password: password.to_owned(),
            tls: tls_from_url(url)?,
            server_key: server_key_from_url(url)?,
            connections_max: 1,
            allows_tls: url_option(url, "useSSL") != Some("false")
                && url_option(url, "sslMode")
                    .is_none_or(|mode| mode.eq_ignore_ascii_case("PREFERRED")),
            session_variables: session_variables(url),
            is_replica: false,
            shard: String::new(),
        })
    }

    /// Returns the same data source with TLS, without verifying the server's certificate.
    pub(crate) fn with_tls(&self) -> Option<Self> {
        let tls = tls_from_url(&format!("jdbc:mysql://{}/?sslMode=REQUIRED", self.address)).ok()?;
        Some(Self {
            tls,
            ..self.clone()
        })
    }
}

/// The URL options that the proxy applies.
const SUPPORTED_OPTIONS: [&str; 7] = [
    "sslMode",
    "useSSL",
    "serverSslCert",
    "serverRSAPublicKeyFile",
    "allowPublicKeyRetrieval",
    "sessionVariables",
    FORCE_TIME_ZONE,
];
const FORCE_TIME_ZONE: &str = "forceConnectionTimeZoneToSession";
const TIME_ZONE_OPTIONS: [&str; 2] = ["connectionTimeZone", "serverTimezone"];

/// Returns the names of a URL's options that have no effect.
pub(super) fn unused_options(url: &str) -> Vec<&str> {
    let time_zones: &[&str] = if url_option(url, FORCE_TIME_ZONE) == Some("true") {
        &TIME_ZONE_OPTIONS
    } else {
        &[]
    };

    let is_used = |name: &str| {
        SUPPORTED_OPTIONS
            .iter()
            .chain(time_zones)
            .any(|used| used.eq_ignore_ascii_case(name))
    };

    let options = url
        .split_once('?')
        .map_or("", |(_, options)| options)
        .split('&');
    let names = options.map(|pair| pair.split_once('=').map_or(pair, |(name, _)| name));
    names
        .filter(|name| !name.is_empty() && !is_used(name))
        .collect()
}

/// Returns the assignments that a URL specifies for each connection.
fn session_variables(url: &str) -> String {
    let decoded = |text: &str| {
        percent_encoding::percent_decode_str(text)
            .decode_utf8_lossy()
            .into_owned()
    };

    let mut assignments = Vec::from_iter(
        url_option(url, "sessionVariables").map(|text| decoded(text).replace(';', ",")),
    );
    let zone = TIME_ZONE_OPTIONS
        .iter()
        .find_map(|name| url_option(url, name))
        .map(decoded);
    if let Some(zone) = zone.filter(|zone| {
        url_option(url, FORCE_TIME_ZONE) == Some("true") && !["LOCAL", "SERVER"].contains(&&**zone)
    }) {
        // Servers accept offsets without loaded time zone tables, but only in the form `+08:00`.
        let zone = match zone.trim_start_matches("UTC").trim_start_matches("GMT") {
            "" => "+00:00".to_owned(),
            hours if hours.starts_with(['+', '-']) && !hours.contains(':') => format!("{hours}:00"),
            other => other.replace('\'', ""),
        };
        assignments.push(format!("time_zone = '{zone}'"));
    }

    assignments.retain(|assignment| !assignment.is_empty());
    assignments.join(", ")
}

/// Returns the value of a URL query option. Names are case-insensitive.
fn url_option<'a>(url: &'a str, name: &str) -> Option<&'a str> {
    let (_, options) = url.split_once('?')?;
    let mut pairs = options.split('&').filter_map(|pair| pair.split_once('='));
    let found = pairs.find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value)
}

/// Returns the address and database name of a `jdbc:mysql://HOST:PORT/DATABASE?...` URL.
fn parse_location(url: &str) -> Option<(String, String)> {
    let rest = ["jdbc:mysql://", "jdbc:mariadb://"]
        .iter()
        .find_map(|scheme| url.strip_prefix(scheme))?;
    let (address, rest) = rest.split_once('/').unwrap_or((rest, ""));
    let database = rest.split('?').next().unwrap_or_default();

    let has_port = address
        .rsplit(':')
        .next()
        .is_some_and(|port| port.parse::<u16>().is_ok());
    let address = if has_port && address.contains(':') {
        address.to_owned()
    } else {
        format!("{address}:3306")
    };
    (!address.starts_with(':')).then(|| (address, database.to_owned()))
}

/// Returns the TLS settings of a URL. TLS is disabled unless an option enables it.
fn tls_from_url(url: &str) -> Result<Option<ClientTls>, UrlError> {
    let option = |name: &str| url_option(url, name);
    let mode = option("sslMode").unwrap_or_default().to_ascii_uppercase();
    let verifies = match mode.replace('-', "_").as_str() {
        "" if option("useSSL").or(option("useSsl")) == Some("true") => false,
        "" | "DISABLED" | "DISABLE" | "PREFERRED" => return Ok(None),
        "REQUIRED" | "TRUST" => false,
        "VERIFY_CA" | "VERIFY_IDENTITY" | "VERIFY_FULL" => true,
        _ => return Err(UrlError::UnknownSslMode(mode)),
    };

    let ca = match option("serverSslCert") {
        None if verifies => return Err(UrlError::MissingCertificates { mode }),
        None => None,
        Some(path) => Some(fs::read(path).map_err(|error| UrlError::unreadable_file(path, error))?),
    };

    let (address, _) = parse_location(url).unwrap_or_default();
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    let pem = Pem {
        ca,
        ..Pem::default()
    };
    Ok(Some(ClientTls::from_pem(&pem, host, verifies)?))
}

/// Returns the source of the RSA key that encrypts the password when TLS is disabled.
fn server_key_from_url(url: &str) -> Result<ServerKey, UrlError> {
    match url_option(url, "serverRSAPublicKeyFile") {
        Some(path) => {
            let pem = diwan_core_net::read_pem(path.as_ref())
                .map_err(|error| UrlError::unreadable_file(path, error))?;
            let key = PublicKey::read(&pem).map_err(|source| UrlError::InvalidServerKey {
                path: path.to_owned(),
                source,
            })?;
            Ok(ServerKey::Known(key))
        }
        None if url_option(url, "allowPublicKeyRetrieval") == Some("true") => Ok(ServerKey::Asked),
        None => Ok(ServerKey::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jdbc_urls_are_parsed_like_connector_j() {
        assert_eq!(
            parse_location("jdbc:mysql://db/x"),
            Some(("db:3306".into(), "x".into()))
        );
        assert_eq!(parse_location("jdbc:postgresql://db/x"), None);
        let two_hosts = DataSource::from_url("jdbc:mysql://a:1,b:2/x", "", "");
        assert!(two_hosts.is_err_and(|reason| reason.to_string().contains("followPrimary")));

        let url = |options: &str| format!("jdbc:mysql://db:3306/x?{options}");
        let tls = |options: &str| tls_from_url(&url(options));
        assert!(tls("useSSL=false").is_ok_and(|tls| tls.is_none()));
        assert!(tls("a=b&sslMode=REQUIRED").is_ok_and(|tls| tls.is_some()));
        assert!(
            tls("sslMode=VERIFY_CA")
                .is_err_and(|reason| reason.to_string().contains("serverSslCert"))
        );

        let options =
            url("sessionVariables=a=1;b=%27x%27&serverTimezone=GMT%2B8&characterEncoding=utf8");
        assert_eq!(session_variables(&options), "a=1,b='x'");
        assert_eq!(
            unused_options(&options),
            ["serverTimezone", "characterEncoding"]
        );

        let forced = format!("{options}&{FORCE_TIME_ZONE}=true");
        assert_eq!(session_variables(&forced), "a=1,b='x', time_zone = '+8:00'");
        assert_eq!(unused_options(&forced), ["characterEncoding"]);

        let key = |options: &str| server_key_from_url(&url(options));
        assert_eq!(key("useSSL=false").unwrap(), ServerKey::Unknown);
        assert_eq!(
            key("allowPublicKeyRetrieval=true").unwrap(),
            ServerKey::Asked
        );
        assert!(key("serverRSAPublicKeyFile=/no/such").is_err());
        assert!(key("serverRSAPublicKeyFile=/dev/null").is_err());
    }
}
