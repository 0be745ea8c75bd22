//! Address of an external log store: `etcd://...` or `postgres://...`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use thiserror::Error;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};

/// Default etcd client port.
const ETCD_PORT: u16 = 2379;
/// Default etcd key prefix and default PostgreSQL schema.
const DEFAULT_NAMESPACE: &str = "diwan";
/// Maximum length of a schema name. The notification channel is named after the schema, and
/// PostgreSQL limits names to 63 bytes.
const SCHEMA_BYTES_MAX: usize = 48;

/// Address of an external log store and of the prefix or schema that holds the logs. Passwords are
/// omitted when it is displayed.
///
/// * `etcd://[user:password@]host[:port][,host[:port]...][/prefix]`. For TLS, use `etcds://` with
///   `?ca=FILE` and optionally `&cert=FILE&key=FILE`. The default port is 2379 and the default
///   prefix is `diwan`.
/// * `postgres://` or `postgresql://`: a PostgreSQL connection URL with the additional parameters
///   `schema=` (default `diwan`), `sslmode=`, `sslrootcert=`, `sslcert=` and `sslkey=`. See
///   [`SslCheck`] for certificate verification.
#[derive(Clone, Debug, PartialEq)]
pub enum Address {
    /// An etcd cluster.
    Etcd(EtcdAddress),
    /// A server that implements the PostgreSQL wire protocol.
    Postgres(Box<PostgresAddress>),
}

/// Address of an etcd cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdAddress {
    /// Host and port of each member. Never empty.
    pub endpoints: Vec<(String, u16)>,
    /// Key prefix, without leading or trailing slashes.
    pub prefix: String,
    /// Credentials, if authentication is used.
    pub user: Option<User>,
    /// TLS files, if TLS is used.
    pub tls: Option<TlsFiles>,
}

/// Credentials for etcd.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// User name.
    pub name: String,
    /// Password in plain text.
    pub password: String,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:***", self.name)
    }
}

/// PEM files of a TLS client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// Certificate of the CA that signed the server's certificate.
    pub ca: Option<PathBuf>,
    /// Client certificate chain and private key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// Address of a PostgreSQL database.
#[derive(Clone, Debug, PartialEq)]
pub struct PostgresAddress {
    /// Connection settings such as hosts, user and database, excluding the TLS files.
    pub config: tokio_postgres::Config,
    /// The schema that holds the tables.
    pub schema: String,
    /// Level of server certificate verification.
    pub check: SslCheck,
    /// CA certificate and client identity for TLS.
    pub tls: TlsFiles,
}

/// Level of verification of a PostgreSQL server's certificate, derived from libpq's `sslmode`.
///
/// `prefer` (the default) and `require` encrypt without verifying the server. If `sslrootcert` is
/// given, they verify like `verify-ca`, but `prefer` still falls back to plain text if the server
/// does not support TLS. The system's root certificates are never used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SslCheck {
    /// The certificate is not verified.
    Nothing,
    /// The certificate must be signed by the CA (`verify-ca`).
    Authority,
    /// The certificate must be signed by the CA and match the host name (`verify-full`).
    Host,
}

/// Error from parsing the address of an external log store.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AddressError {
    /// The scheme is not supported.
    #[error(
        "the address of an external log store must start with etcd://, etcds:// or postgres://, not with {0:?}"
    )]
    Scheme(String),
    /// The address has no host.
    #[error("the address has no host; expected, for example, etcd://HOST:PORT,HOST:PORT/PREFIX")]
    NoHost,
    /// A host or port is invalid.
    #[error("{0:?} is not HOST or HOST:PORT")]
    Endpoint(String),
    /// The part before `@` is not `user:password`.
    #[error("the part before @ must be USER:PASSWORD (percent-encode : / ? # @ in both)")]
    User,
    /// A percent-encoded value is not valid UTF-8.
    #[error("{0} is not percent-encoded UTF-8")]
    Encoding(&'static str),
    /// A query parameter is not supported.
    #[error("unknown parameter {0:?}; supported parameters are {1}")]
    Parameter(String, &'static str),
    /// A query parameter has an invalid value.
    #[error("invalid {0}={1:?}: expected {2}")]
    Value(&'static str, String, &'static str),
    /// Only one of two parameters that require each other was given.
    #[error("{0} and {1} must be specified together")]
    Pair(&'static str, &'static str),
    /// Certificate verification was requested without a CA file.
    #[error("{0} needs {1}=FILE, the PEM file of the CA that signed the server's certificate")]
    NoAuthority(&'static str, &'static str),
    /// TLS files were given although TLS is disabled.
    #[error("the parameters {0} require TLS: {1}")]
    NoTls(&'static str, &'static str),
    /// The etcd key prefix is invalid.
    #[error("invalid prefix {0:?}: expected letters, digits and -_./ with no empty path segment")]
    Prefix(String),
    /// tokio-postgres rejected the URL.
    #[error("{0}")]
    Postgres(String),
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        match scheme {
            "etcd" => EtcdAddress::parse(rest, false).map(Self::Etcd),
            "etcds" => EtcdAddress::parse(rest, true).map(Self::Etcd),
            "postgres" | "postgresql" => {
                PostgresAddress::parse(rest).map(|address| Self::Postgres(Box::new(address)))
            }
            // Report only the scheme, because the address may contain a password.
            other => Err(AddressError::Scheme(other.to_owned())),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Etcd(etcd) => etcd.fmt(f),
            Self::Postgres(postgres) => postgres.fmt(f),
        }
    }
}

impl EtcdAddress {
    /// Parses an etcd address after its scheme: `[USER@]HOST[,HOST...][/PREFIX][?PARAMETERS]`.
    /// `tls` is set for `etcds://`.
    fn parse(rest: &str, tls: bool) -> Result<Self, AddressError> {
        const SUPPORTED_PARAMETERS: &str = "ca, cert and key";
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, prefix) = location.split_once('/').unwrap_or((location, ""));
        let (user, hosts) = match hosts.rsplit_once('@') {
            None => (None, hosts),
            Some((user, hosts)) => (Some(self::parse_user(user)?), hosts),
        };

        let mut ca = None;
        let mut cert = None;
        let mut key = None;
        for (name, value) in query_parameters(query) {
            let file = match name {
                "ca" => &mut ca,
                "cert" => &mut cert,
                "key" => &mut key,
                _ => {
                    return Err(AddressError::Parameter(
                        name.to_owned(),
                        SUPPORTED_PARAMETERS,
                    ));
                }
            };
            *file = Some(parse_file_path(value)?);
        }

        let tls = if tls {
            if ca.is_none() {
                return Err(AddressError::NoAuthority("etcds://", "ca"));
            }
            let identity = require_both_or_neither(cert, key, "cert", "key")?;
            Some(TlsFiles { ca, identity })
        } else if ca.is_some() || cert.is_some() || key.is_some() {
            return Err(AddressError::NoTls("ca, cert, key", "use etcds://"));
        } else {
            None
        };

        Ok(Self {
            endpoints: hosts
                .split(',')
                .map(parse_endpoint)
                .collect::<Result<_, _>>()?,
            prefix: self::parse_prefix(prefix)?,
            user,
            tls,
        })
    }
}

impl fmt::Display for EtcdAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.tls.is_some() {
            "etcds://"
        } else {
            "etcd://"
        })?;

        if let Some(user) = &self.user {
            write!(f, "{user:?}@")?;
        }

        for (index, (host, port)) in self.endpoints.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            if host.contains(':') {
                write!(f, "{comma}[{host}]:{port}")?
            } else {
                write!(f, "{comma}{host}:{port}")?
            }
        }

        write!(f, "/{}", self.prefix)
    }
}

impl PostgresAddress {
    /// Parses a PostgreSQL address after its scheme. The schema and the TLS parameters are handled
    /// here, and everything else by the driver.
    fn parse(rest: &str) -> Result<Self, AddressError> {
        let (location, query) = rest.split_once('?').unwrap_or((rest, ""));

        let mut schema = None;
        let mut sslmode = None;
        let mut ca = None;
        let mut cert = None;
        let mut key = None;
        let mut driver_query = String::new();
        for (name, value) in query_parameters(query) {
            match name {
                "schema" => schema = Some(percent_decode(value, "schema")?),
                "sslmode" => sslmode = Some(percent_decode(value, "sslmode")?),
                "sslrootcert" => ca = Some(parse_file_path(value)?),
                "sslcert" => cert = Some(parse_file_path(value)?),
                "sslkey" => key = Some(parse_file_path(value)?),
                _ => {
                    driver_query.push(if driver_query.is_empty() { '?' } else { '&' });
                    driver_query.extend([name, "=", value]);
                }
            }
        }

        let mut config: tokio_postgres::Config = format!("postgres://{location}{driver_query}")
            .parse()
            .map_err(|error| AddressError::Postgres(format_error_chain(&error)))?;
        if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
            return Err(AddressError::NoHost);
        }

        // With several hosts, connect to the one that accepts writes.
        let has_several_hosts = config.get_hosts().len().max(config.get_hostaddrs().len()) > 1;
        if has_several_hosts && config.get_target_session_attrs() == TargetSessionAttrs::Any {
            config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        if config.get_application_name().is_none() {
            config.application_name("diwan");
        }

        let (ssl_mode, check) =
            parse_ssl_mode(sslmode.as_deref().unwrap_or("prefer"), ca.is_some())?;

        let identity = require_both_or_neither(cert, key, "sslcert", "sslkey")?;
        if ssl_mode == SslMode::Disable && (ca.is_some() || identity.is_some()) {
            return Err(AddressError::NoTls(
                "sslrootcert, sslcert, sslkey",
                "remove sslmode=disable",
            ));
        }

        config.ssl_mode(ssl_mode);
        Ok(Self {
            config,
            schema: self::validate_schema(schema)?,
            check,
            tls: TlsFiles { ca, identity },
        })
    }

    /// Returns the equivalent libpq `sslmode`.
    fn sslmode_name(&self) -> &'static str {
        match (self.config.get_ssl_mode(), self.check) {
            (SslMode::Disable, _) => "disable",
            (SslMode::Prefer, _) => "prefer",
            (_, SslCheck::Nothing) => "require",
            (_, SslCheck::Authority) => "verify-ca",
            (_, SslCheck::Host) => "verify-full",
        }
    }
}

/// Translates libpq's `sslmode` to the driver's mode and the check of the server's certificate.
/// With a CA, the modes that allow TLS verify at least the issuer.
fn parse_ssl_mode(mode: &str, has_ca: bool) -> Result<(SslMode, SslCheck), AddressError> {
    let default_check = if has_ca {
        SslCheck::Authority
    } else {
        SslCheck::Nothing
    };
    let (ssl_mode, check) = match mode {
        "disable" => (SslMode::Disable, SslCheck::Nothing),
        "prefer" => (SslMode::Prefer, default_check),
        "require" => (SslMode::Require, default_check),
        "verify-ca" => (SslMode::Require, SslCheck::Authority),
        "verify-full" => (SslMode::Require, SslCheck::Host),
        other => {
            const MODES: &str = "one of disable, prefer, require, verify-ca, verify-full";
            return Err(AddressError::Value("sslmode", other.to_owned(), MODES));
        }
    };

    if check != SslCheck::Nothing && !has_ca {
        return Err(AddressError::NoAuthority(
            "sslmode=verify-ca or verify-full",
            "sslrootcert",
        ));
    }
    Ok((ssl_mode, check))
}

impl fmt::Display for PostgresAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("postgres://")?;
        if let Some(user) = self.config.get_user() {
            write!(f, "{user}@")?;
        }

        let hosts = self.config.get_hosts();
        let ports = self.config.get_ports();
        for (index, host) in hosts.iter().enumerate() {
            f.write_str(if index == 0 { "" } else { "," })?;
            match host {
                Host::Tcp(host) => f.write_str(host)?,
                Host::Unix(path) => write!(f, "{}", path.display())?,
            }
            write!(
                f,
                ":{}",
                ports.get(index).or(ports.first()).unwrap_or(&5432)
            )?;
        }

        let name = self.config.get_dbname().unwrap_or_default();
        write!(
            f,
            "/{name}?schema={}&sslmode={}",
            self.schema,
            self.sslmode_name()
        )
    }
}

fn parse_user(text: &str) -> Result<User, AddressError> {
    let (name, password) = text.split_once(':').ok_or(AddressError::User)?;
    if name.is_empty() {
        return Err(AddressError::User);
    }
    Ok(User {
        name: percent_decode(name, "the user")?,
        password: percent_decode(password, "the password")?,
    })
}

/// Parses `host`, `host:port`, `[v6]` or `[v6]:port`.
fn parse_endpoint(text: &str) -> Result<(String, u16), AddressError> {
    if text.is_empty() {
        return Err(AddressError::NoHost);
    }

    let invalid = || AddressError::Endpoint(text.to_owned());
    let (host, port) = match text.strip_prefix('[') {
        Some(v6) => {
            let (host, port) = v6.split_once(']').ok_or_else(invalid)?;
            host.parse::<std::net::Ipv6Addr>().map_err(|_| invalid())?;
            (host, port)
        }
        None => {
            let end = text.find(':').unwrap_or(text.len());
            let (host, port) = text.split_at(end);
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            if host.is_empty() || !host.chars().all(is_allowed) {
                return Err(invalid());
            }
            (host, port)
        }
    };

    let port = match port.strip_prefix(':') {
        None if port.is_empty() => ETCD_PORT,
        // Accept only digits, because `parse` would also accept "+80".
        Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => {
            digits.parse().map_err(|_| invalid())?
        }
        _ => return Err(invalid()),
    };

    Ok((host.to_owned(), port))
}

fn parse_prefix(text: &str) -> Result<String, AddressError> {
    let text = text.trim_matches('/');
    if text.is_empty() {
        return Ok(DEFAULT_NAMESPACE.to_owned());
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let segment = |segment: &str| !segment.is_empty() && segment.chars().all(is_allowed);
    if text.split('/').all(segment) {
        Ok(text.to_owned())
    } else {
        Err(AddressError::Prefix(text.to_owned()))
    }
}

fn validate_schema(schema: Option<String>) -> Result<String, AddressError> {
    const RULE: &str =
        "at most 48 lower-case letters, digits and _, not starting with a digit or pg_";
    let name = schema.unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned());
    let is_valid_start = |c: char| c.is_ascii_lowercase() || c == '_';
    let is_valid = name.starts_with(is_valid_start)
        && name
            .chars()
            .all(|c| is_valid_start(c) || c.is_ascii_digit())
        && name.len() <= SCHEMA_BYTES_MAX
        && !name.starts_with("pg_");

    if is_valid {
        Ok(name)
    } else {
        Err(AddressError::Value("schema", name, RULE))
    }
}

fn query_parameters(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let parts = query.split('&').filter(|part| !part.is_empty());
    parts.map(|part| part.split_once('=').unwrap_or((part, "")))
}

fn percent_decode(text: &str, description: &'static str) -> Result<String, AddressError> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded
        .map(Into::into)
        .map_err(|_| AddressError::Encoding(description))
}

fn parse_file_path(text: &str) -> Result<PathBuf, AddressError> {
    percent_decode(text, "the file name").map(PathBuf::from)
}

fn require_both_or_neither(
    first: Option<PathBuf>,
    second: Option<PathBuf>,
    name: &'static str,
    second_name: &'static str,
) -> Result<Option<(PathBuf, PathBuf)>, AddressError> {
    match (first, second) {
        (Some(first), Some(second)) => Ok(Some((first, second))),
        (None, None) => Ok(None),
        _ => Err(AddressError::Pair(name, second_name)),
    }
}

/// Formats an error and its causes on one line.
pub(crate) fn format_error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        // Some errors already include their cause in their message.
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests;
