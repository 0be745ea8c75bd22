//! A producer's message before it is stored.

use std::net::SocketAddr;

use bytes::Bytes;
use diwan_wire_rocketmq::Properties;

use crate::state::{DeliveryTime, Name};

/// Maximum size of a message body, in bytes. RocketMQ has the same limit.
pub(super) const BODY_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a message's encoded properties, in bytes. Clients read the length as a signed
/// 16-bit integer.
pub(super) const PROPERTIES_BYTES_MAX: usize = 32_767;

/// Region that is reported to clients. They copy it into their message traces.
pub(super) const REGION: &str = "DefaultRegion";

/// A message received from a producer and not yet stored.
#[derive(Clone, Debug)]
pub(super) struct ProducedMessage<Body = Bytes> {
    pub(super) topic: Name,
    /// Target queue, or `None` to let the broker choose.
    pub(super) queue: Option<u32>,
    pub(super) flag: i32,
    pub(super) sys_flag: i32,
    pub(super) born_ms: u64,
    pub(super) born_host: SocketAddr,
    pub(super) reconsume_times: u32,
    pub(super) properties: Properties,
    pub(super) body: Body,
    pub(super) due: DeliveryTime,
    pub(super) is_half: bool,
}
