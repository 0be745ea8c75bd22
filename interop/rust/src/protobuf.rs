//! The `com.diwan.interop.PbKitchen` service. Its messages are written out from
//! `interop/proto/pb_kitchen.proto` and not generated.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

/// `CookRequest` and `CookReply`, which have the same fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Cook {
    /// A string field.
    #[prost(string, tag = "1")]
    pub dish: String,
    /// An `int32` field.
    #[prost(int32, tag = "2")]
    pub portions: i32,
    /// A `bytes` field.
    #[prost(bytes = "vec", tag = "3")]
    pub raw: Vec<u8>,
    /// A repeated string field.
    #[prost(string, repeated, tag = "4")]
    pub notes: Vec<String>,
    /// A map field.
    #[prost(map = "string, int64", tag = "5")]
    pub counts: HashMap<String, i64>,
    /// A `double` field.
    #[prost(double, tag = "6")]
    pub weight_kg: f64,
    /// An enum field.
    #[prost(enumeration = "Heat", tag = "7")]
    pub heat: i32,
    /// A nested message field.
    #[prost(message, optional, boxed, tag = "8")]
    pub side: Option<Box<Cook>>,
}

/// A test enum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Heat {
    /// The default value.
    Cold = 0,
    /// The middle value.
    Warm = 1,
    /// The highest value.
    Hot = 2,
}

/// The error of `refuse`. With protocol buffers, only its message is transmitted.
#[derive(Clone, Debug)]
pub struct NotCooked(pub String);

impl fmt::Display for NotCooked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A test service that uses protocol buffers.
#[diwan::service(
    interface = "com.diwan.interop.PbKitchen",
    version = "1.0",
    codecs(protobuf)
)]
pub trait PbKitchen {
    /// Transforms every field as the proto file specifies. For example, it reverses `dish` and
    /// increments `portions`.
    async fn cook(&self, request: Cook) -> Cook;
    /// Always fails with the message `no DISH`.
    async fn refuse(&self, request: Cook) -> Result<Cook, NotCooked>;
    /// Waits `portions` milliseconds and then responds like `cook`.
    async fn slow(&self, request: Cook) -> Cook;
}

/// The implementation of the `PbKitchen` service.
#[derive(Clone, Copy, Debug)]
pub struct PbService;

impl PbKitchen for PbService {
    async fn cook(&self, request: Cook) -> Cook {
        transform_cook_request(request)
    }

    async fn refuse(&self, request: Cook) -> Result<Cook, NotCooked> {
        Err(NotCooked(format!("no {}", request.dish)))
    }

    async fn slow(&self, request: Cook) -> Cook {
        let delay_ms = u64::try_from(request.portions).unwrap_or_default();
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        transform_cook_request(request)
    }
}

pub(crate) fn transform_cook_request(mut request: Cook) -> Cook {
    request.dish = request.dish.chars().rev().collect();
    request.portions = request.portions.wrapping_add(1);
    request.raw.iter_mut().for_each(|byte| *byte ^= 0x5a);
    request.notes.reverse();
    request.counts.values_mut().for_each(|count| *count += 1);
    request.weight_kg /= 2.0;
    request.heat = (request.heat + 1).min(2);
    request.side = request
        .side
        .map(|side| Box::new(transform_cook_request(*side)));
    request
}
