//! The secrets that replace `${secret:NAME}` in configurations, below `/config/v1/secrets`.
//! No response contains a value.

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SecretQuery {
    pub namespace: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Secret {
    pub namespace: String,
    pub name: String,
    /// The users whose Nacos clients receive the value.
    pub users: Vec<String>,
    /// The Apollo applications that receive the value.
    pub applications: Vec<String>,
    /// Patterns `GROUP/DATA_ID` for the configurations that may use the secret.
    pub configs: Vec<String>,
    /// The configurations that use the secret, as `GROUP/DATA_ID`, if the caller may read them.
    pub used_by: Vec<String>,
    /// Whether the namespace enables secrets.
    pub enabled: bool,
    /// Identifies the key that has encrypted the value.
    pub key_id: String,
    /// Whether the responding node has that key.
    pub has_key: bool,
    pub author: String,
    pub at_ms: u64,
}

/// An omitted field keeps its value.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PutSecret {
    pub value: Option<String>,
    /// The users whose Nacos clients receive the value.
    pub users: Option<Vec<String>>,
    /// The Apollo applications that receive the value.
    pub applications: Option<Vec<String>>,
    /// The configurations that may use the secret, as `DATA_ID` or `GROUP/DATA_ID`. `*` is any text.
    pub configs: Option<Vec<String>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct KeyRotation {
    /// Identifies the key with which all secrets are now encrypted.
    pub key_id: String,
    /// The number of secrets that had another key.
    pub reencrypted: usize,
}
