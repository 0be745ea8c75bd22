//! The login at a console's port, where a request has the rights of one user.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, fmt};

use diwan_core_http::client::{Client, Limits, Origin};
use diwan_core_http::{Method, Request};
use diwan_core_net::ClientTls;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::sync::OnceCell;

use crate::{Address, AddressError, Error};

const LOGIN_LIMITS: Limits = Limits::new(Duration::from_secs(30), 1 << 20);

/// The credentials for a console's port, and the token of their login.
pub(crate) struct Login {
    pub(crate) origin: Origin,
    pub(crate) client: Client,
    user: String,
    password: String,
    token: OnceCell<String>,
}

impl fmt::Debug for Login {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Login({})", self.user)
    }
}

impl Login {
    /// Reads the credentials from the environment, because other accounts can see arguments.
    pub(crate) fn from_environment(origin: Origin) -> Result<Self, AddressError> {
        let (Ok(user), Ok(password)) = (env::var("DIWAN_USER"), env::var("DIWAN_PASSWORD")) else {
            return Err(AddressError::NoCredentials);
        };

        let mut client = Client::default();
        if let Some(file) = env::var_os("DIWAN_CA_FILE").map(PathBuf::from) {
            let trust = ClientTls::from_files(&file, origin.server_name(), None);
            client = client.with_trust(trust.map_err(AddressError::Authority)?);
        }

        Ok(Self {
            origin,
            client,
            user,
            password,
            token: OnceCell::new(),
        })
    }

    /// Returns the user's token. The first call logs in.
    pub(crate) async fn token(&self, address: &Address) -> Result<&str, Error> {
        let token = self.token.get_or_try_init(|| self.log_in(address)).await?;
        Ok(token)
    }

    async fn log_in(&self, address: &Address) -> Result<String, Error> {
        let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let form = format!(
            "name={}&password={}",
            encode(&self.user),
            encode(&self.password)
        );

        let head = Request::builder().method(Method::POST).uri("/login");
        let response = self
            .client
            .send(&self.origin, head, form.into(), LOGIN_LIMITS)
            .await
            .map_err(|error| address.unreachable_error(error))?;
        if !response.status().is_redirection() {
            return Err(crate::rejection_error(
                address,
                response.status(),
                response.body(),
            ));
        }

        let cookie = response
            .headers()
            .get("set-cookie")
            .and_then(|cookie| cookie.to_str().ok()?.split(';').next());
        let token = cookie
            .and_then(|cookie| cookie.strip_prefix("diwan-session="))
            .ok_or_else(|| Error::Login(address.clone(), self.user.clone()))?;
        Ok(token.to_owned())
    }
}
