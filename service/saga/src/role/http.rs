//! The requests of HTTP steps: their routes, headers and TLS settings.

use std::path::Path;

use diwan_app_rpc::HttpCall;
use diwan_core_net::ClientTls;
use diwan_service_role::secrets::read_optional_secret_text;
use diwan_service_role::settings::ConfigError;
use diwan_wire_java::to_plain_json;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::engine::{Call, CallContext};

const IDEMPOTENCY_KEY: &str = "Idempotency-Key";
const SAGA_ID: &str = "Diwan-Saga-Id";
/// The idempotency key of the request that a compensation undoes.
const COMPENSATES: &str = "Diwan-Compensates";
/// The ASCII characters of a saga ID that are escaped in its header.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// Error from setting up TLS for a participant.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct HostTlsError(String);

/// The expression of a header cannot be evaluated.
#[derive(Debug, thiserror::Error)]
#[error("header {name}: {reason}")]
pub(super) struct HeaderError {
    name: String,
    reason: String,
}

type Headers = Vec<(String, String)>;

/// Returns the route of a `ServiceMethod` below the service's context path.
pub(crate) fn http_route(method: &str, prefix: &str) -> String {
    let default = ("POST", method.trim_start_matches('/'));
    let (verb, path) = method.split_once(" /").unwrap_or(default);
    format!("{verb} {prefix}/{path}")
}

/// Returns the headers that identify a call, and those that its state defines.
pub(super) fn call_headers(call: &Call, context: &CallContext<'_>) -> Result<Headers, HeaderError> {
    let saga_id = utf8_percent_encode(&call.saga, ESCAPED).to_string();
    let mut headers = vec![
        (IDEMPOTENCY_KEY.to_owned(), context.idempotency_key()),
        (SAGA_ID.to_owned(), saga_id),
    ];
    headers.extend(
        context
            .compensated_key()
            .map(|key| (COMPENSATES.to_owned(), key)),
    );

    let defined = context.headers().map_err(|(name, error)| HeaderError {
        name: name.to_owned(),
        reason: error.to_string(),
    })?;
    for (name, value) in defined.into_iter().filter(|(_, value)| !value.is_null()) {
        let json = to_plain_json(&value);
        let text = serde_json::from_str(&json).unwrap_or(json);
        headers.push((name.to_owned(), text));
    }
    Ok(headers)
}

/// The contents of `saga.headers_file`, which keeps credentials out of the definitions.
#[derive(Default)]
pub(super) struct SecretHeaders(Vec<(String, (String, String))>);

impl SecretHeaders {
    /// Reads lines of the form `SERVICE NAME: VALUE`.
    pub(super) fn read(path: Option<&Path>) -> Result<Self, ConfigError> {
        let text = read_optional_secret_text("saga.headers_file", path)?;
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let lines = (1..)
            .zip(lines)
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));

        let headers = lines.map(|(number, line)| {
            parse_line(line).ok_or_else(|| {
                ConfigError(format!(
                    "saga.headers_file: line {number} is not of the form `SERVICE NAME: VALUE`"
                ))
            })
        });
        headers.collect::<Result<_, _>>().map(Self)
    }

    /// Returns the headers for a `ServiceName`.
    pub(super) fn for_service(&self, service: &str) -> impl Iterator<Item = (String, String)> {
        let headers = self.0.iter().filter(move |(name, _)| name == service);
        headers.map(|(_, header)| header.clone())
    }
}

impl std::fmt::Debug for SecretHeaders {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} headers", self.0.len())
    }
}

fn parse_line(line: &str) -> Option<(String, (String, String))> {
    let (service, header) = line.split_once(char::is_whitespace)?;
    let (name, value) = header.split_once(':')?;
    let header = (name.trim().to_owned(), value.trim().to_owned());

    let call = HttpCall {
        route: "GET /",
        arguments: &[],
        headers: std::slice::from_ref(&header),
    };
    call.validate().ok()?;
    Some((service.to_owned(), header))
}

/// The TLS settings for `https` participants. Without them, the system's authorities are trusted.
#[derive(Clone, Debug, Default)]
pub(super) struct ParticipantTls(Option<ClientTls>);

impl ParticipantTls {
    pub(super) fn read(
        ca: Option<&Path>,
        certificate: Option<&Path>,
        key: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let identity = certificate.zip(key);
        match (ca, certificate.or(key)) {
            (None, None) => Ok(Self(None)),
            (Some(ca), identity_part) if identity_part.is_some() == identity.is_some() => {
                // Each participant gets a copy with its own name.
                let tls = ClientTls::from_files(ca, "localhost", identity).map_err(|error| ConfigError(format!("saga.participant_ca: {error}")))?;
                Ok(Self(Some(tls)))
            }
            _ => Err(ConfigError(
                "saga.participant_certificate and saga.participant_key need each other and saga.participant_ca"
                    .to_owned(),
            )),
        }
    }

    /// Returns the settings that verify a certificate for `host`.
    pub(super) fn for_host(&self, host: &str) -> Result<ClientTls, HostTlsError> {
        let tls = match &self.0 {
            Some(tls) => tls.to_server(host),
            None => ClientTls::from_system_roots(host),
        };
        tls.map_err(|error| HostTlsError(error.to_string()))
    }
}
