//! A member of a consumer group, and the identity that its client ID gives it.
//!
//! A remoting client's ID is `IP@INSTANCE[@UNIT]`, where the instance defaults to `PID` or
//! `PID#TIME`. A gRPC client's ID is `HOSTNAME@PID@INDEX@TIME`.

use std::borrow::Cow;
use std::net::IpAddr;

use diwan_core_rollout::Identity;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::api) struct Member {
    /// The client ID. It is empty for a client that has not sent one.
    pub(in crate::api) id: String,
    pub(in crate::api) peer: IpAddr,
    pub(in crate::api) is_broadcasting: bool,
    #[serde(skip)]
    pub(in crate::api) transport: Transport,
}

/// The connection of a member to one log.
#[derive(Clone, Debug, Default)]
pub(in crate::api) enum Transport {
    /// The member is on another node, or only its identity is needed.
    #[default]
    Unknown,
    Remoting {
        link: u64,
    },
    Grpc {
        stream: u64,
        /// The numbers under which the client has recently received messages.
        lease_ids: Vec<u64>,
    },
}

impl Member {
    /// Returns the parts of the client ID that have the form `NAME=VALUE`.
    pub(super) fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.id.split('@').filter_map(|part| part.split_once('='));
        pairs.filter(|(name, value)| !name.is_empty() && !value.is_empty())
    }

    pub(super) fn process_id(&self) -> Option<u32> {
        let instance = self.id.split('@').nth(1)?;
        instance.split('#').next()?.parse().ok()
    }
}

impl Identity for Member {
    fn host(&self) -> Cow<'_, str> {
        let reported = self
            .id
            .split('@')
            .next()
            .unwrap_or_default()
            .trim_matches(['[', ']'])
            .parse();
        let address: IpAddr = reported.unwrap_or(self.peer);
        address.to_canonical().to_string().into()
    }

    fn port(&self) -> Option<u16> {
        None
    }

    fn label(&self, name: &str) -> Option<Cow<'_, str>> {
        let (_, value) = self.labels().filter(|(key, _)| *key == name).last()?;
        Some(value.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_id_gives_the_host_the_process_and_the_labels() {
        for (id, host, process_id, instance) in [
            ("10.0.0.1@4711#99", "10.0.0.1", Some(4711), None),
            ("[fd00::1]@4711@unit", "fd00::1", Some(4711), None),
            (
                "10.0.0.1@diwan.instance=a@STREAM",
                "10.0.0.1",
                None,
                Some("a"),
            ),
            ("pod-7@4711@0@k3x", "127.0.0.9", Some(4711), None),
            ("", "127.0.0.9", None, None),
        ] {
            let member = Member {
                id: id.to_owned(),
                peer: [127, 0, 0, 9].into(),
                is_broadcasting: false,
                transport: Transport::Unknown,
            };
            assert_eq!(member.host(), host, "{id}");
            assert_eq!(member.process_id(), process_id, "{id}");
            assert_eq!(member.label("diwan.instance").as_deref(), instance, "{id}");
        }
    }
}
