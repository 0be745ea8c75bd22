//! Proxying of RPC protocols whose frames carry a request ID, which lets many callers share one
//! upstream connection.
//!
//! Frame headers and routing keys are read in place. A frame is copied once, from the receive
//! buffer to the other side's output buffer, where its ID is rewritten. [`Downstream`] is a
//! caller's connection and [`Upstream`] is a connection to a host. Both run on the same worker.

mod bolt;
mod call;
mod codec;
mod downstream;
mod dubbo;
mod filters;
mod in_flight;
mod pending_responses;
mod request;
mod upstream;

pub(crate) use call::{Call, Caller};
pub(crate) use codec::{Codec, Decoded, FrameKind, Head, ReplyTo};
pub(crate) use downstream::Downstream;
pub(crate) use pending_responses::{CallerChannels, PendingResponses};
pub(crate) use upstream::Upstream;

pub(crate) const BOLT: &dyn Codec = &bolt::Bolt { is_v2: false };
pub(crate) const BOLT_V2: &dyn Codec = &bolt::Bolt { is_v2: true };
pub(crate) const DUBBO: &dyn Codec = &dubbo::Dubbo;
pub(crate) const CODECS: [&dyn Codec; 3] = [BOLT, BOLT_V2, DUBBO];

/// Returns the codec with this configuration name.
pub(crate) fn codec_by_name(name: &str) -> Option<&'static dyn Codec> {
    CODECS.into_iter().find(|codec| codec.name() == name)
}
