//! The mail server, through which job alarms and the notifications of alerts are sent.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use diwan_service_role::{DeliveryError, Email, MailService, Task};
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::{Message, SmtpTransport, Transport as _};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

const SMTP_TIMEOUT: Duration = Duration::from_secs(10);
/// Each connection needs a thread, and mail servers limit the connections of a client.
const CONNECTIONS_MAX: usize = 2;

/// The encryption of the connection to the mail server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SmtpTls {
    /// The connection starts in plaintext and must be upgraded. The default port is 587.
    Starttls,
    /// The connection starts with TLS. The default port is 465.
    Tls,
    /// The connection is not encrypted. The default port is 25.
    None,
}

/// The settings of the mail server.
pub struct MailSettings<'a> {
    /// `HOST` or `HOST:PORT`. An empty string disables email.
    pub server: &'a str,
    /// The encryption.
    pub tls: SmtpTls,
    /// The user name, or an empty string for a server without a login.
    pub user: &'a str,
    /// The user's password.
    pub password: &'a str,
    /// The sender. The default is `user`.
    pub from: &'a str,
    /// A PEM file with the authorities that replace those of the system.
    pub ca_file: Option<&'a Path>,
}

/// The reason why the settings of the mail server are invalid.
#[derive(Debug, thiserror::Error)]
pub enum MailError {
    /// The server's port is invalid.
    #[error("job.smtp_server: {0:?} is not HOST or HOST:PORT")]
    Server(String),
    /// The sender is not an email address.
    #[error("job.smtp_from: {0:?} is not an email address")]
    Sender(String),
    /// The file of authorities cannot be read.
    #[error("job.ca_file: {0}")]
    Authorities(#[from] std::io::Error),
    /// TLS cannot be set up.
    #[error("job.smtp_tls: {0}")]
    Tls(#[from] lettre::transport::smtp::Error),
}

struct MailServer {
    transport: SmtpTransport,
    from: Mailbox,
    connections: Semaphore,
}

/// Sends emails. The default has no mail server. It is cheap to clone.
#[derive(Clone, Default)]
pub struct Mailer {
    server: Option<Arc<MailServer>>,
    undelivered: Arc<AtomicU64>,
}

/// Returns whether alarms can be sent to `address`.
pub(super) fn is_address(address: &str) -> bool {
    address.parse::<Mailbox>().is_ok()
}

impl MailSettings<'_> {
    fn tls_parameters(&self, host: &str) -> Result<TlsParameters, MailError> {
        let mut parameters = TlsParameters::builder(host.to_owned());
        if let Some(file) = self.ca_file {
            let authorities = Certificate::from_pem(&diwan_core_net::read_pem(file)?)?;
            parameters = parameters
                .certificate_store(CertificateStore::None)
                .add_root_certificate(authorities);
        }
        Ok(parameters.build()?)
    }
}

impl Mailer {
    /// Creates a mailer. It connects only when it has an alarm to send.
    ///
    /// # Errors
    ///
    /// See [`MailError`].
    pub fn new(settings: &MailSettings<'_>) -> Result<Self, MailError> {
        let server = settings.server;
        if server.is_empty() {
            return Ok(Self::default());
        }

        // The colons in a bare IPv6 address, such as `[::1]`, do not start a port.
        let (host, port) = match server.rsplit_once(':').filter(|_| !server.ends_with(']')) {
            Some((host, port)) => (
                host,
                Some(
                    port.parse()
                        .map_err(|_| MailError::Server(server.to_owned()))?,
                ),
            ),
            None => (server, None),
        };
        let host = host.trim_matches(['[', ']']);

        let (tls, default_port) = match settings.tls {
            SmtpTls::Starttls => (Tls::Required(settings.tls_parameters(host)?), 587),
            SmtpTls::Tls => (Tls::Wrapper(settings.tls_parameters(host)?), 465),
            SmtpTls::None => (Tls::None, 25),
        };

        // `builder_dangerous` only means that the builder starts without TLS, which is set here.
        let mut transport = SmtpTransport::builder_dangerous(host)
            .port(port.unwrap_or(default_port))
            .tls(tls)
            .timeout(Some(SMTP_TIMEOUT));
        if !settings.user.is_empty() {
            transport =
                transport.credentials(Credentials::from((settings.user, settings.password)));
        }

        let from = if settings.from.is_empty() {
            settings.user
        } else {
            settings.from
        };
        let server = MailServer {
            transport: transport.build(),
            from: from
                .parse()
                .map_err(|_| MailError::Sender(from.to_owned()))?,
            connections: Semaphore::new(CONNECTIONS_MAX),
        };

        Ok(Self {
            server: Some(Arc::new(server)),
            ..Self::default()
        })
    }

    pub(crate) fn has_server(&self) -> bool {
        self.server.is_some()
    }

    pub(super) fn undelivered_count(&self) -> u64 {
        self.undelivered.load(Relaxed)
    }

    pub(super) fn count_undelivered(&self) {
        self.undelivered.fetch_add(1, Relaxed);
    }

    async fn send_email(&self, email: Email<'_>) -> Result<(), DeliveryError> {
        let rejected = |error: &dyn ToString| DeliveryError::Rejected(error.to_string());
        let server = self
            .server
            .clone()
            .ok_or_else(|| rejected(&"job.smtp_server is not set"))?;

        let domain = server.from.email.domain();
        let message_id = format!("<{}@{domain}>", diwan_core_auth::random_token());
        let message = Message::builder()
            .from(server.from.clone())
            .to(email.to.parse().map_err(|error| rejected(&error))?)
            .subject(email.subject)
            .message_id(Some(message_id))
            .header(ContentType::TEXT_PLAIN)
            .body(email.text.to_owned())
            .map_err(|error| rejected(&error))?;

        let _connection = server.connections.acquire().await;
        let sending = server.clone();
        let sent = tokio::task::spawn_blocking(move || sending.transport.send(&message)).await;
        match sent.map_err(|error| rejected(&error))? {
            Ok(_) => Ok(()),
            Err(error) if error.is_permanent() => Err(rejected(&error)),
            Err(error) => Err(DeliveryError::Unavailable(error.to_string())),
        }
    }
}

impl MailService for Mailer {
    fn is_address(&self, address: &str) -> bool {
        is_address(address)
    }

    fn send<'a>(&'a self, email: Email<'a>) -> Task<'a, Result<(), DeliveryError>> {
        Box::pin(self.send_email(email))
    }
}
