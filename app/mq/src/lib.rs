//! Messages for an application, over RocketMQ's remoting protocol: its brokers take them, and so does `diwan server`.
//!
//! A [`Producer`] sends. [`Producer::begin`] sends a half message, which consumers see once its transaction is committed; if the producer dies
//! before it has said so, it is asked again what became of it. A [`Consumer`] is told of each message by a function; what that refuses comes
//! again later, and is a dead letter in the end.
//!
//! ```no_run
//! # async fn example() -> Result<(), diwan_mq_client::MqError> {
//! use diwan_mq_client::{Consumer, Message, MqOptions, Producer};
//!
//! let options = MqOptions::new(["127.0.0.1:9876"]);
//! let producer = Producer::start("shop", options.clone()).await?;
//! producer.send(Message::new("orders", "order 17").tag("paid")).await?;
//!
//! let consumer = Consumer::start("billing", options, [("orders", "paid")], async |message| {
//!     println!("{}", String::from_utf8_lossy(&message.body));
//!     Ok(())
//! });
//! consumer.await?.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Why it is so
//! A consumer takes the messages of a queue one after another, so that order holds within each; more queues are more at once.

#![warn(missing_docs)]

mod client;
mod connection;
mod consumer;
mod error;
mod heartbeat;
mod message;
mod options;
mod producer;

pub use consumer::{Consumer, Refused};
pub use error::MqError;
pub use message::{Message, ReceivedMessage};
pub use options::{Access, MqOptions, StartAt};
pub use producer::{Decision, HalfMessage, Producer, SendReceipt};
