//! Authentication of RocketMQ clients by access key. Clients sign their requests with a secret that
//! is never transmitted.
//!
//! Sources: apache/rocketmq:client/src/main/java/org/apache/rocketmq/acl/common/AclUtils.java,
//! apache/rocketmq-clients:java/client/src/main/java/org/apache/rocketmq/client/java/rpc/Signature.java

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_core_auth::{AuthError, QueueKey, Right};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use parking_lot::RwLock;

use super::signed_date;

/// The definition of an access key cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("invalid access key {name}: {reason}")]
pub(crate) struct InvalidAccessKey {
    name: String,
    reason: String,
}

type KeyTable = HashMap<String, KeyDefinition>;

#[derive(Debug)]
struct KeyDefinition {
    key: Arc<QueueKey>,
    /// The permissions as the operator wrote them, such as `send:orders-*`.
    permissions: Vec<String>,
}

/// The queue's access keys with their secrets and permissions. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Users {
    static_keys: Arc<KeyTable>,
    /// Access keys that can change at run time. If set, every client must authenticate.
    runtime_keys: Option<Arc<RwLock<KeyTable>>>,
    client_time_zone: Option<TimeZone>,
}

/// Reason why a client's request failed authentication or authorisation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AccessError {
    #[error("the request has no access key or no signature")]
    Nobody,
    #[error("access key {0} does not exist or the signature is invalid")]
    Signature(String),
    #[error(
        "the signature has expired or its date {0:?} is invalid: check the client's clock and time zone"
    )]
    Expired(String),
    #[error("this access key lacks permission for this operation on {0}")]
    Forbidden(String),
}

/// Checks that a key has `right` on a topic or a group. A retry topic belongs to its consumer group,
/// so it needs the permission for that group.
pub(super) fn check_permission(
    key: &QueueKey,
    right: Right,
    name: &str,
) -> Result<(), AccessError> {
    let is_allowed = match (right, name.strip_prefix("%RETRY%")) {
        (Right::Send | Right::Consume, Some(group)) => key.has_right(Right::Group, group),
        _ => key.has_right(right, name),
    };
    if is_allowed {
        Ok(())
    } else {
        Err(AccessError::Forbidden(name.chars().take(300).collect()))
    }
}

/// Checks that a key may see the queues and offsets of a topic, which its producers and its
/// consumers both need.
pub(super) fn authorize_metadata(key: &QueueKey, topic: &str) -> Result<(), AccessError> {
    check_permission(key, Right::Send, topic)
        .or_else(|_| check_permission(key, Right::Consume, topic))
}

impl Users {
    /// Parses static access keys. Each definition has a secret followed by permissions: `admin`, or
    /// entries such as `send:orders-*`, `consume:orders` and `group:billing`.
    ///
    /// # Errors
    ///
    /// Returns a description of the first invalid definition.
    pub(crate) fn new(
        lines: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, InvalidAccessKey> {
        Ok(Self {
            static_keys: Arc::new(Self::parse_definitions(lines)?),
            runtime_keys: None,
            client_time_zone: None,
        })
    }

    /// Requires every client to authenticate, and enables the access keys that `set_runtime_keys`
    /// supplies at run time.
    #[must_use]
    pub fn with_runtime_keys(mut self) -> Self {
        self.runtime_keys = Some(Arc::default());
        self
    }

    /// Accepts signed dates only in UTC and in `zone`. The default accepts every time zone.
    /// # Errors
    /// `zone` is not an IANA time zone name.
    pub fn with_client_time_zone(mut self, zone: &str) -> Result<Self, jiff::Error> {
        self.client_time_zone = Some(TimeZone::get(zone)?);
        Ok(self)
    }

    /// Replaces the run-time access keys. The static keys are unaffected.
    ///
    /// # Errors
    ///
    /// Returns a description of the first invalid definition. No key changes in that case.
    pub(crate) fn set_runtime_keys(
        &self,
        lines: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), InvalidAccessKey> {
        let parsed = Self::parse_definitions(lines)?;
        if let Some(runtime_keys) = &self.runtime_keys {
            *runtime_keys.write() = parsed;
        }
        Ok(())
    }

    fn parse_definitions(
        lines: impl IntoIterator<Item = (String, String)>,
    ) -> Result<KeyTable, InvalidAccessKey> {
        let keys = lines.into_iter().map(|(name, definition)| {
            let key = QueueKey::parse(&definition).map_err(|error| InvalidAccessKey {
                name: name.clone(),
                reason: error.to_string(),
            })?;
            // The first word is the secret.
            let permissions = definition.split_whitespace().skip(1);
            let definition = KeyDefinition {
                key: Arc::new(key),
                permissions: permissions.map(str::to_owned).collect(),
            };
            Ok((name, definition))
        });

        keys.collect()
    }

    /// Returns whether authentication is disabled, which is the case if no access keys are
    /// configured.
    pub(super) fn is_auth_disabled(&self) -> bool {
        self.static_keys.is_empty() && self.runtime_keys.is_none()
    }

    /// Returns the permissions of each access key.
    pub(super) fn permissions(&self) -> BTreeMap<String, Vec<String>> {
        let runtime_keys = self
            .runtime_keys
            .as_ref()
            .map(|runtime_keys| runtime_keys.read());
        // A static key takes precedence, so it is inserted last.
        let definitions = runtime_keys
            .iter()
            .flat_map(|definition| definition.iter())
            .chain(&*self.static_keys);
        definitions
            .map(|(name, definition)| (name.clone(), definition.permissions.clone()))
            .collect()
    }

    /// Returns whether the access key `name`, which a client has used earlier, may send to `topic`
    /// now.
    pub(super) fn may_send(&self, name: Option<&str>, topic: &str) -> bool {
        let key = name.and_then(|name| self.find_key(name));
        self.is_auth_disabled()
            || key.is_some_and(|key| check_permission(&key, Right::Send, topic).is_ok())
    }

    fn find_key(&self, name: &str) -> Option<Arc<QueueKey>> {
        let runtime_key = || {
            let runtime_keys = self.runtime_keys.as_ref()?.read();
            runtime_keys
                .get(name)
                .map(|definition| definition.key.clone())
        };
        self.static_keys
            .get(name)
            .map(|definition| definition.key.clone())
            .or_else(runtime_key)
    }

    fn verify_signature<'a>(
        &self,
        name: &str,
        parts: impl IntoIterator<Item = &'a [u8]>,
        signature: &[u8],
    ) -> Result<Arc<QueueKey>, AccessError> {
        let key = self
            .find_key(name)
            .filter(|key| key.verify_signature(parts, signature));

        key.ok_or_else(|| {
            AuthError::InvalidToken.counted();
            AccessError::Signature(name.chars().take(100).collect())
        })
    }

    /// Authenticates a remoting command. The signature covers the values of all other fields,
    /// sorted by field name, followed by the body.
    pub(super) fn authenticate_command<'a>(
        &self,
        fields: impl Iterator<Item = (&'a str, &'a str)>,
        body: &'a [u8],
    ) -> Result<Arc<QueueKey>, AccessError> {
        let mut fields: Vec<(&str, &str)> = fields.collect();
        // Most names are one letter, for which this is faster than calling `memcmp`.
        fields.sort_by(|(left, _), (right, _)| left.bytes().cmp(right.bytes()));
        let value_of = |field_name: &str| fields.iter().find(|(name, _)| *name == field_name);
        let ((_, name), (_, signature)) = value_of("AccessKey")
            .zip(value_of("Signature"))
            .ok_or(AccessError::Nobody)?;

        let mut decoded = [0; 32];
        let length = STANDARD.decode_slice(signature, &mut decoded).unwrap_or(0);
        let signed = fields.iter().filter(|(name, _)| *name != "Signature");
        let parts = signed.map(|(_, value)| value.as_bytes()).chain([body]);
        self.verify_signature(name, parts, &decoded[..length])
    }

    /// Authenticates a gRPC call by its authorization header, which has the form `MQv2-HMAC-SHA1
    /// Credential=KEY, SignedHeaders=x-mq-date-time, Signature=HEX`.
    pub(super) fn authenticate_call(
        &self,
        authorization: &str,
        date_time: &str,
        now: Timestamp,
    ) -> Result<Arc<QueueKey>, AccessError> {
        let parts = authorization.split_once(' ').map_or("", |(_, parts)| parts);

        let parameter = |name: &str| {
            let mut parts = parts
                .split(',')
                .filter_map(|part| part.trim().split_once('='));
            parts
                .find(|(part_name, _)| *part_name == name)
                .map(|(_, value)| value)
        };

        let (name, signature) = parameter("Credential")
            .zip(parameter("Signature"))
            .ok_or(AccessError::Nobody)?;
        // Some clients append their region to the access key, after a slash.
        let name = name.split('/').next().unwrap_or_default();
        // A malformed signature is rejected and counted like a wrong one.
        let signature = hex::decode(signature).unwrap_or_default();

        let key = self.verify_signature(name, [date_time.as_bytes()], &signature)?;
        if !signed_date::is_recent(date_time, now, self.client_time_zone.as_ref()) {
            AuthError::ExpiredToken.counted();
            return Err(AccessError::Expired(date_time.chars().take(40).collect()));
        }

        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use ring::hmac::{HMAC_SHA1_FOR_LEGACY_USE_ONLY, Key, sign};

    use super::*;

    fn sample_users() -> Users {
        let lines = [
            ("ann", "secret send:orders-* group:billing"),
            ("root", "other admin"),
        ];
        let lines = lines.map(|(name, rest)| (name.to_owned(), rest.to_owned()));
        Users::new(lines).unwrap()
    }

    #[test]
    fn runtime_keys_can_be_added_and_removed() {
        assert!(Users::default().is_auth_disabled());
        let users = sample_users().with_runtime_keys();
        let tag = sign(&Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"new"), b"x");
        let is_accepted = || {
            users
                .verify_signature("bob", [&b"x"[..]], tag.as_ref())
                .is_ok()
        };
        assert!(!is_accepted());
        let line = |line: &str| [("bob".to_owned(), line.to_owned())];
        users.set_runtime_keys(line("new consume:orders")).unwrap();
        users.set_runtime_keys(line("new")).unwrap_err();
        assert!(is_accepted());
        users.set_runtime_keys([]).unwrap();
        assert!(!is_accepted() && !users.is_auth_disabled());
    }

    #[test]
    fn remoting_and_grpc_signatures_are_verified() {
        let users = sample_users();
        let key = Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"secret");
        // The signature covers the values sorted by field name (AccessKey, a, b), then the body.
        let signature = STANDARD.encode(sign(&key, b"ann12body"));
        let fields = |signature| {
            [
                ("b", "2"),
                ("Signature", signature),
                ("a", "1"),
                ("AccessKey", "ann"),
            ]
        };

        users
            .authenticate_command(fields(&signature).into_iter(), b"body")
            .unwrap();

        let error = users
            .authenticate_command(fields(&signature).into_iter(), b"other")
            .unwrap_err();
        assert_eq!(error, AccessError::Signature("ann".into()));

        assert_eq!(
            users.authenticate_command([].into_iter(), b"").unwrap_err(),
            AccessError::Nobody
        );

        // A gRPC signature covers only the date header, so another date invalidates it.
        let hex = hex::encode_upper(sign(&key, b"20261220T160000Z"));
        let authorization =
            format!("MQv2-HMAC-SHA1 Credential=ann, SignedHeaders=x-mq-date-time, Signature={hex}");
        let now = "2026-12-20T16:00:00Z".parse().unwrap();
        users
            .authenticate_call(&authorization, "20261220T160000Z", now)
            .unwrap();
        users
            .authenticate_call(&authorization, "20261220T160001Z", now)
            .unwrap_err();
        assert_eq!(
            users.authenticate_call("Basic x", "", now).unwrap_err(),
            AccessError::Nobody
        );
    }
}
