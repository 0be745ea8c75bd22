//! The subset of the ZooKeeper client protocol that service discovery needs: sessions, ephemeral
//! nodes, their data, and watches.
//!
//! A packet is a length followed by a Jute record. The first packets are a [`ConnectRequest`] and a
//! [`ConnectResponse`]. After that, the client sends [`Request`]s and receives [`ServerPacket`]
//! packets, whose bodies are [`Response`]s. The client logic is in `diwan-app-rpc`.
//!
//! Operations on ACLs, transactions, SASL and `setWatches` are not supported. A client
//! restores its watches by listing the children again after it reconnects.
//!
//! Records and codes: apache/zookeeper:zookeeper-jute/src/main/resources/zookeeper.jute and
//! zookeeper-server/src/main/java/org/apache/zookeeper/{ZooDefs,KeeperException,ClientCnxn}.java.

mod error;
#[doc(hidden)]
pub mod fuzz;
mod jute;
mod message;
mod packet;

pub use error::{DecodeError, ErrorCode};
pub use jute::{Buffer, ELEMENTS_MAX, Record};
pub use message::{
    Acl, ConnectRequest, ConnectResponse, CreateRequest, DeleteRequest, Op, PathRequest,
    ReplyHeader, Request, Response, ServerPacket, SetDataRequest, Stat, WatcherEvent,
};
pub use packet::{next_packet, write_packet};
