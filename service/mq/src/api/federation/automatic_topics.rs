//! Whether a registration may list `TBW102`.
//!
//! A producer whose topic has no route sends to the brokers that have `TBW102`, and they create the
//! topic. One broker that registers it therefore turns on automatic creation for all clients of the
//! name server.
//!
//! Source:
//! apache/rocketmq:client/src/main/java/org/apache/rocketmq/client/impl/factory/MQClientInstance.java

use std::collections::BTreeMap;

use diwan_wire_rocketmq::name_server::Queues;

use super::MASTER_ID;
use super::connection::{NameServerConnection, NameServerError};
use crate::api::MessageLog;
use crate::api::route::AUTO_TOPIC;

/// The setting for automatic topic creation that the other groups of one name server use.
#[derive(Default)]
pub(super) struct AutomaticTopics {
    /// Whether they have it turned off. The value is kept while no other group is registered,
    /// because their brokers may only be restarting.
    is_off: bool,
}

impl AutomaticTopics {
    /// Removes `TBW102` from a registration if no other group has it.
    pub(super) async fn omit_auto_topic_if_off(
        &mut self,
        messages: &MessageLog,
        connection: &mut NameServerConnection,
        topics: &mut BTreeMap<String, Queues>,
    ) -> Result<(), NameServerError> {
        if !topics.contains_key(AUTO_TOPIC) {
            return Ok(());
        }

        // A master registers together with its topics, so the route must be read after the brokers.
        let has_other_master = connection.query_brokers().await?.iter().any(|broker| {
            broker.addresses.contains_key(&MASTER_ID) && messages.is_other_group(&broker.name)
        });
        let mut queues = connection.query_route(AUTO_TOPIC).await?.queues;
        queues.retain(|(_, _, write, _)| *write > 0);

        if queues
            .iter()
            .any(|(broker, ..)| messages.is_other_group(broker))
        {
            self.is_off = false;
        } else if has_other_master {
            self.is_off = true;
        }

        if self.is_off {
            topics.remove(AUTO_TOPIC);
            // A registration can withdraw a topic only by listing it without queues.
            let own_name = &messages.settings().broker_name;
            if queues.iter().any(|(broker, ..)| broker == own_name) {
                topics.insert(AUTO_TOPIC.to_owned(), Queues::default());
            }
        }
        Ok(())
    }
}
