//! Remoting admin requests, which `mqadmin`, rocketmq-dashboard and rocketmq-exporter send.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/AdminBrokerProcessor.java

mod access_keys;
mod connections;
mod definitions;
mod progress;
mod runtime;
mod settings;

use std::collections::BTreeSet;

use diwan_wire_rocketmq::codes::{request as code, response};
use serde::Serialize;

use super::request::{HandlerResult, Reply, Request};
use crate::api::MessageLog;

/// Executes an admin request, or reports that its type is not supported.
pub(super) async fn execute_admin_request(
    messages: &MessageLog,
    request: &Request,
) -> HandlerResult {
    let unsupported = |advice: &str| {
        let reason = format!(
            " request type {} not supported{advice}",
            request.command.code
        );
        Err(Reply::new(response::REQUEST_CODE_NOT_SUPPORTED, reason))
    };

    match request.command.code {
        code::UPDATE_AND_CREATE_TOPIC => definitions::set_topic(messages, request).await,
        code::UPDATE_AND_CREATE_TOPIC_LIST => definitions::set_topics(messages, request).await,
        code::DELETE_TOPIC_IN_BROKER => definitions::delete_topic(messages, request).await,
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
            definitions::set_groups(messages, vec![request.typed_body()?]).await
        }
        code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            let list: definitions::GroupList = request.typed_body()?;
            definitions::set_groups(messages, list.group_config_list).await
        }
        code::DELETE_SUBSCRIPTIONGROUP => definitions::delete_group(messages, request).await,
        code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => definitions::list_group_configs(messages),
        code::GET_SUBSCRIPTIONGROUP_CONFIG => definitions::get_group_config(messages, request),
        code::GET_ALL_TOPIC_CONFIG => definitions::list_topic_configs(messages),
        code::GET_TOPIC_CONFIG => definitions::get_topic_config(messages, request),
        code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => {
            let logs = messages.all_logs();
            topic_list_reply(logs.iter().flat_map(MessageLog::system_topic_names))
        }
        code::GET_TOPIC_STATS_INFO => progress::topic_stats(messages, request).await,
        code::GET_CONSUME_STATS => progress::group_stats(messages, request).await,
        code::GET_BROKER_CONSUME_STATS => progress::all_group_stats(messages, request).await,
        code::QUERY_CONSUME_TIME_SPAN => progress::query_time_spans(messages, request).await,
        code::GET_ALL_CONSUMER_OFFSET => progress::all_offsets(messages),
        code::CLONE_GROUP_OFFSET => progress::clone_offsets(messages, request).await,
        code::QUERY_TOPIC_CONSUME_BY_WHO => progress::groups_of_topic(messages, request),
        code::QUERY_TOPICS_BY_CONSUMER => progress::topics_of_group(messages, request),
        code::GET_CONSUMER_CONNECTION_LIST => {
            connections::list_consumer_connections(messages, request)
        }
        code::GET_PRODUCER_CONNECTION_LIST => {
            connections::list_producer_connections(messages, request)
        }
        code::GET_ALL_PRODUCER_INFO => connections::list_all_producers(messages),
        code::QUERY_SUBSCRIPTION_BY_CONSUMER => connections::query_subscription(messages, request),
        code::QUERY_CONSUME_QUEUE => connections::query_consume_queue(messages, request).await,
        code::GET_BROKER_RUNTIME_INFO => runtime::get_runtime_info(messages).await,
        code::VIEW_BROKER_STATS_DATA => runtime::get_counter_statistics(messages, request),
        code::GET_BROKER_CONFIG => Ok(settings::get_broker_config(messages)),
        code::GET_NAMESRV_CONFIG => Ok(settings::get_name_server_config(messages)),
        code::AUTH_GET_USER | code::AUTH_LIST_USER => {
            access_keys::get_or_list_users(messages, request)
        }
        code::AUTH_GET_ACL | code::AUTH_LIST_ACL => {
            access_keys::get_or_list_acls(messages, request)
        }
        code::UPDATE_BROKER_CONFIG => unsupported(": change the mq settings of each node instead"),
        code::AUTH_CREATE_USER
        | code::AUTH_UPDATE_USER
        | code::AUTH_DELETE_USER
        | code::AUTH_CREATE_ACL
        | code::AUTH_UPDATE_ACL
        | code::AUTH_DELETE_ACL => unsupported(": manage access keys with `diwan mq key` instead"),
        _ => unsupported(""),
    }
}

fn topic_list_reply<'a>(topics: impl Iterator<Item = &'a str>) -> HandlerResult {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct TopicList<'a> {
        topic_list: BTreeSet<&'a str>,
    }
    let topic_list = topics.collect();
    Reply::json(&TopicList { topic_list })
}

fn topic_not_found(name: &str) -> Reply {
    Reply::new(
        response::TOPIC_NOT_EXIST,
        format!("topic[{name}] not exist"),
    )
}
