//! The part of an application's settings file that configures Dubbo.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{DubboOptions, DubboRegistry};
use crate::client::TOKEN;
use crate::registry::Announcement;
use crate::{Binding, SetupError};

/// Settings for Dubbo's discovery. An application adds them to its own settings as a table.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DubboSettings {
    /// `nacos://HOST:PORT[,HOST:PORT][?namespace=NAME]` or `zookeeper://HOST:PORT[,HOST:PORT]`.
    pub registry: String,
    /// User name for Nacos or Diwan.
    pub username: Option<String>,
    /// Password of that user.
    pub password: String,
    /// `dubbo` or `tri`. The default is `dubbo`.
    pub protocol: Option<String>,
    /// Host that consumers connect to. The default is the address on which the server listens.
    pub host: Option<String>,
    /// Load balancing weight. The default is 100.
    pub weight: Option<u32>,
    /// Parameters of this application's providers, such as `dubbo.tag`.
    pub provider: BTreeMap<String, String>,
    /// Parameters of this application's consumers, such as `dubbo.tag`.
    pub consumer: BTreeMap<String, String>,
}

impl DubboSettings {
    /// Starts a client of the registry for the application with this name.
    ///
    /// # Errors
    ///
    /// A setting is invalid, or needs a Cargo feature that is not enabled.
    pub fn connect(&self, application: &str) -> Result<DubboRegistry, SetupError> {
        let invalid = |value: &str, reason: String| SetupError::Address {
            url: value.to_owned(),
            problem: reason,
        };

        if self.provider.contains_key(TOKEN) {
            let reason = "a Rust provider does not check tokens; use a server filter or mutual TLS";
            return Err(invalid("dubbo.provider.token", reason.into()));
        }

        let protocol = self.protocol.as_deref().unwrap_or("dubbo");
        let unknown_protocol = || {
            invalid(
                protocol,
                "dubbo.protocol must be dubbo, or tri with the feature `triple`".into(),
            )
        };
        let options = DubboOptions {
            binding: Binding::from_scheme(protocol).ok_or_else(unknown_protocol)?,
            ..DubboOptions::new(application)
        };

        let registry = match self.registry.split_once("://") {
            Some(("zookeeper", _)) => DubboRegistry::zookeeper(self.registry.parse()?, options)?,
            #[cfg(feature = "nacos")]
            Some(("nacos", _)) => {
                let nacos_error = |error: diwan_app_nacos::NacosError| {
                    invalid("dubbo.registry", error.to_string())
                };
                let mut nacos: diwan_app_nacos::NacosOptions =
                    self.registry.parse().map_err(nacos_error)?;
                nacos.login = self
                    .username
                    .clone()
                    .map(|name| (name, self.password.clone()));
                application.clone_into(&mut nacos.application);
                DubboRegistry::nacos(
                    &diwan_app_nacos::NacosClient::start(nacos).map_err(nacos_error)?,
                    options,
                )?
            }
            _ => {
                let reason = "dubbo.registry must start with zookeeper://, or with nacos:// and the feature `nacos`";
                return Err(invalid(&self.registry, reason.into()));
            }
        };

        Ok(registry.with_parameters(self.consumer.clone()))
    }

    /// Returns the details with which [`register_dubbo`](crate::ServerBuilder::register_dubbo)
    /// publishes this application's services.
    pub fn announcement(&self) -> Announcement {
        let default = Announcement::default();
        Announcement {
            host: self.host.clone(),
            weight: self.weight.unwrap_or(default.weight),
            attributes: self.provider.clone(),
            ..default
        }
    }
}
