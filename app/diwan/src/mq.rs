//! Messaging client for RocketMQ's remoting protocol. It works with RocketMQ brokers and with
//! `diwan server`.
//!
//! [`diwan_app_mq`] has an overview.

pub use diwan_app_mq::{
    Access, Consumer, Decision, HalfMessage, Message, MqError, MqOptions, Producer,
    ReceivedMessage, Refused, SendReceipt, StartAt,
};

#[doc(hidden)]
pub use diwan_app_mq::AdminConnection;
