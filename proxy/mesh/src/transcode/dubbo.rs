//! The Dubbo frames of transcoded requests
//! (`apache/dubbo:dubbo-rpc/dubbo-rpc-dubbo/src/main/java/org/apache/dubbo/rpc/protocol/dubbo/DubboCodec.java`).

use diwan_dubbo::{Decoded, HESSIAN2, Kind, Status, write_event};
use diwan_hessian::{Decoder, Dialect, Encode as _, Encoder, Limits, array_of};

use super::java::{Invocation, Returned};
use super::{Transcoded, undecodable};
use crate::failure::Failure;
use crate::rpc::DUBBO;

pub(super) fn request(call: &Invocation<'_>) -> Transcoded {
    let method = call.method;
    let version = method.version.as_deref().unwrap_or("0.0.0");
    // The descriptor of a class is that of its array without the bracket.
    let descriptors = call
        .arguments
        .iter()
        .map(|(_, class)| array_of(class)[1..].replace('.', "/"));
    let mut body = Vec::new();
    let mut encoder = Encoder::new(Dialect::Final, &mut body);
    for word in [
        "2.0.2",
        &method.service,
        version,
        &method.name,
        &descriptors.collect::<String>(),
    ] {
        encoder.str(word);
    }
    call.arguments
        .iter()
        .for_each(|(value, _)| value.encode(&mut encoder));
    let timeout = call.timeout_ms.to_string();
    let own = [
        ("path", &*method.service),
        ("interface", &method.service),
        ("version", version),
        ("timeout", &timeout),
    ];
    let forwarded = call
        .attachments
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    encoder.map_begin(None);
    for (key, value) in forwarded
        .chain(own)
        .chain(method.group.as_deref().map(|group| ("group", group)))
    {
        encoder.str(key);
        encoder.str(value);
    }
    encoder.map_end();
    drop(encoder);
    let mut frame = Vec::new();
    write_event(
        &mut frame,
        Kind::Request { two_way: true },
        HESSIAN2,
        0,
        &body,
    );
    Transcoded::Call {
        codec: DUBBO,
        service: method.service.clone(),
        frame,
    }
}

pub(super) fn response(bytes: &[u8]) -> Result<Returned<'_>, Failure> {
    let Decoded::Frame { frame, .. } =
        diwan_dubbo::decode(bytes, usize::MAX).map_err(undecodable)?
    else {
        return Err(undecodable("the frame is incomplete"));
    };
    let mut decoder = Decoder::with(frame.body, Some(Dialect::Final), Limits::default());
    let returned = match frame.head.kind {
        // The flags 3 to 5 mean the same as 0 to 2, with attachments after the value.
        Kind::Response { status } if status == Status::Ok as u8 => {
            decoder.int().and_then(|flag| match flag % 3 {
                0 => decoder.get().map(Returned::Exception),
                1 => decoder.get().map(|value| Returned::Value(Some(value))),
                _ => Ok(Returned::Value(None)),
            })
        }
        kind => {
            let code = match kind {
                Kind::Response { status: 30 | 31 } => 504,
                Kind::Response { status: 40 } => 400,
                Kind::Response { status: 100 } => 503,
                _ => 502,
            };
            decoder
                .str()
                .map(|message| Returned::Error(code, message.unwrap_or_default().into_owned()))
        }
    };
    returned.map_err(undecodable)
}
