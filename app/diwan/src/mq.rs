//! Messaging client for RocketMQ's remoting protocol. It works with RocketMQ brokers and with
//! `diwan server`.
//!
//! A [`Producer`] sends messages, also within a transaction. A [`Consumer`] calls a handler for
//! each message, in the order of its queue. If the handler fails, the message is delivered again
//! later.
//!
//! ```
//! use diwan::mq::{Consumer, Message, MqError, MqOptions, Producer};
//!
//! async fn send_and_consume(options: MqOptions, message: Message) -> Result<Consumer, MqError> {
//!     let producer = Producer::start("shop", options.clone()).await?;
//!     producer.send(message).await?;
//!
//!     Consumer::start("billing", options, [("orders", "paid")], async |message| {
//!         println!("{}", String::from_utf8_lossy(&message.body));
//!         Ok(())
//!     })
//!     .await
//! }
//!
//! let options = MqOptions::new(["127.0.0.1:9876"]);
//! let message = Message::new("orders", "order 17").tag("paid").key("17");
//! assert_eq!(options.name_servers, ["127.0.0.1:9876"]);
//! ```

pub use diwan_app_mq::{
    Access, Consumer, Decision, HalfMessage, HandlerFailure, Message, MqError, MqOptions, Producer,
    ReceivedMessage, SendReceipt, StartAt,
};

#[doc(hidden)]
pub use diwan_app_mq::AdminConnection;

// Former names.
#[doc(hidden)]
pub use diwan_app_mq::HandlerFailure as Refused;
