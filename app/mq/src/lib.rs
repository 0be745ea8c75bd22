//! Messaging client for RocketMQ's remoting protocol. It works with RocketMQ brokers and with
//! `diwan server`.
//!
//! A [`Producer`] sends messages. [`Producer::begin`] sends a half message, which consumers see
//! only after its transaction commits. If the producer dies before it reports the outcome, the
//! broker checks back with the producer group.
//!
//! A [`Consumer`] calls a handler for each message. If the handler fails, the message is
//! redelivered later, and eventually becomes a dead letter.
//!
//! A consumer handles the messages of each queue sequentially, which preserves their order. Add
//! queues to increase concurrency.
//!
//! ```no_run
//! # async fn example() -> Result<(), diwan_app_mq::MqError> {
//! use diwan_app_mq::{Consumer, Message, MqOptions, Producer};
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

#![warn(missing_docs)]

mod admin;
mod client;
mod connection;
mod consumer;
mod error;
mod heartbeat;
mod message;
mod options;
mod producer;
mod unwind_safety;

pub use admin::AdminConnection;
pub use consumer::{Consumer, HandlerFailure};
pub use error::MqError;
pub use message::{Message, ReceivedMessage};
pub use options::{Access, MqOptions, StartAt};
pub use producer::{Decision, HalfMessage, Producer, SendReceipt};
