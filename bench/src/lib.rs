//! The service and the requests that the RPC benchmarks share.

use diwan::hessian::{Decode, Decoder, Dialect, Encoder};
pub use diwan_echo::{
    Address, BusinessException, Echo, EchoClient, EchoServer, EchoService, Order,
};
use diwan_wire_bolt::{Decoded, FrameTooLarge, FrameWriter, Head, decode, write_entry};

pub mod counting;
pub mod null_server;

/// A request frame with the sample order, recorded from SOFARPC's Java client 5.13.2.
const ORDER_FRAME: &[u8] = include_bytes!("../frames/bolt-order.bin");

/// Returns the sample order that all benchmarks use, as the Java client sent it.
///
/// # Panics
///
/// Panics if the recorded frame does not contain an order.
pub fn recorded_order() -> Order {
    let Ok(Decoded::Frame { frame, .. }) = decode(ORDER_FRAME, 1 << 20) else {
        panic!("the recording is not a valid frame");
    };
    let mut decoder = Decoder::new(frame.content);
    let order = decoder.skip().and_then(|()| Order::decode(&mut decoder));
    order.expect("the recording must contain a request and an order")
}

/// Encodes a request frame for a method with one `long` parameter.
///
/// # Errors
///
/// Fails if a name is too long for a frame.
pub fn encode_long_request(service: &str, method: &str) -> Result<Vec<u8>, FrameTooLarge> {
    let mut out = Vec::new();
    let class = "com.alipay.sofa.rpc.core.request.SofaRequest";
    let mut writer = FrameWriter::begin(&mut out, Head::request(1, 1, 3000), class.as_bytes());
    writer.header(|out| write_entry(out, "service", service));

    let mut encoder = Encoder::new(Dialect::Draft, writer.content());
    encoder.object_dyn(class, &["methodName", "methodArgSigs"]);
    encoder.str(method);
    encoder.list_begin(Some("[string"), 1);
    encoder.str("long");
    encoder.list_end();
    encoder.long(42);

    writer.finish()?;
    Ok(out)
}
