//! SOFARegistry's messages. Each is sent in a Bolt frame whose class name identifies the message
//! and whose serializer byte selects Hessian (1) or protobuf (11).
//!
//! Start at [`Request`], which clients send. [`Push`] is sent by the server, and [`Answer`] is the
//! response to either. Framing is in `diwan-wire-bolt`, and the registry's logic is in the registry
//! service.
//!
//! Classes and fields:
//! sofastack/sofa-registry:core/src/main/java/com/alipay/sofa/registry/core/model/*.java and
//! server/common/model/src/main/resources/proto/*.proto.

mod codec;
#[doc(hidden)]
pub mod fuzz;
mod message;
pub mod nodes;
mod pb;
mod push;
mod register;
mod version;

pub use codec::{Codec, DecodeError};
pub use message::{Answer, Push, Request};
pub use push::{
    DataBox, MultiReceivedData, MultiSegmentData, ReceivedConfigData, ReceivedData, Zones,
};
pub use register::{
    BaseRegister, ConfiguratorRegister, EventType, PublisherRegister, RegisterResponse, Scope,
    SubscriberRegister, SyncConfigRequest, SyncConfigResponse, SyncResult,
};
pub use version::Version;
