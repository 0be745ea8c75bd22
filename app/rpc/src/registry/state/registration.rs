//! A publisher or subscriber and the progress of its registration.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_wire_registry::{
    BaseRegister, DataBox, PublisherRegister, Request, Scope, SubscriberRegister,
};

use super::super::announcement::{GROUP, data_id};

/// ID of a registration: a UUID that stays the same across connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) struct RegistId(pub(in super::super) String);

/// Identity of the registering application.
#[derive(Clone, Debug, Default)]
pub(in super::super) struct Identity {
    pub(in super::super) app: Option<String>,
    pub(in super::super) zone: String,
    pub(in super::super) instance_id: Option<String>,
}

/// Whether a registration is a publisher or a subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) enum Purpose {
    /// Publishes a provider with this registry entry.
    Publish(String),
    /// Subscribes to the provider list.
    Subscribe,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Waiting to be sent at or after this time.
    Due(Duration),
    Sent,
    Done,
    Refused,
}

#[derive(Debug)]
pub(super) struct Registration {
    pub(super) service: String,
    pub(super) purpose: Purpose,
    /// Whether the registration is being removed.
    pub(super) is_ending: bool,
    /// Incremented on every change, as in SOFARegistry's client.
    pub(super) version: i64,
    pub(super) timestamp_ms: i64,
    pub(super) progress: Progress,
}

impl Registration {
    pub(super) fn build_request(&self, id: &RegistId, identity: &Identity) -> Request {
        let base = BaseRegister {
            instance_id: identity.instance_id.clone(),
            zone: Some(identity.zone.clone()),
            app_name: identity.app.clone(),
            data_id: Some(data_id(&self.service)),
            group: Some(GROUP.to_owned()),
            regist_id: Some(id.0.clone()),
            event_type: Some(
                if self.is_ending {
                    "UNREGISTER"
                } else {
                    "REGISTER"
                }
                .to_owned(),
            ),
            version: Some(self.version),
            timestamp: Some(self.timestamp_ms),
            attributes: Some(BTreeMap::new()),
            ..BaseRegister::default()
        };

        match &self.purpose {
            Purpose::Publish(data) => {
                let data = Some(data.clone());
                let data_list = (!self.is_ending).then(|| vec![DataBox { data }]);
                Request::PublisherRegister(PublisherRegister { data_list, base })
            }
            Purpose::Subscribe => Request::SubscriberRegister(SubscriberRegister {
                scope: Some(Scope::Global.name().to_owned()),
                accept_encoding: None,
                accept_multi: false,
                base,
            }),
        }
    }
}
