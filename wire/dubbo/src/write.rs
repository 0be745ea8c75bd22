use diwan_wire_hessian::{Dialect, Encoder};

use crate::{FASTJSON2, HEAD_BYTES, HESSIAN2, Head, Kind, Status};

/// Appends an error response to request `id`. `text` becomes the message of the caller's exception.
///
/// The response uses the caller's serialization if this crate supports it, and otherwise Hessian 2,
/// which every peer supports. Each response declares its own serialization.
pub fn write_error(out: &mut Vec<u8>, serialization: u8, id: u64, status: Status, text: &str) {
    let serialization = match serialization {
        FASTJSON2 => FASTJSON2,
        _ => HESSIAN2,
    };

    let head = Head {
        kind: Kind::Response {
            status: status as u8,
        },
        serialization,
        id,
    };

    write_frame(out, head, |out| {
        if serialization == HESSIAN2 {
            return Encoder::new(Dialect::Final, out).str(text);
        }

        // Layout: length of the whole value, UTF-8 string tag, four-byte int length, bytes.
        let text = text.as_bytes();
        out.extend_from_slice(&(text.len() as u32 + 6).to_be_bytes());
        out.extend_from_slice(&[122, 72]);
        out.extend_from_slice(&(text.len() as u32).to_be_bytes());
        out.extend_from_slice(text);
    });
}

/// Appends a heartbeat request.
pub fn write_heartbeat(out: &mut Vec<u8>, id: u64) {
    let kind = Kind::Event { two_way: true };
    write_event(out, kind, HESSIAN2, id, b"N");
}

/// Appends the event after which a consumer sends no new requests on this connection.
pub fn write_readonly(out: &mut Vec<u8>, id: u64) {
    let kind = Kind::Event { two_way: false };
    write_event(out, kind, HESSIAN2, id, b"\x01R");
}

/// Appends an event or an event response.
///
/// A heartbeat response can reuse the request's body, because both are the serialization's null.
pub fn write_event(out: &mut Vec<u8>, kind: Kind, serialization: u8, id: u64, body: &[u8]) {
    let head = Head {
        kind,
        serialization,
        id,
    };
    write_frame(out, head, |out| out.extend_from_slice(body));
}

pub(crate) fn write_frame(out: &mut Vec<u8>, head: Head, write_body: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    head.write(out);
    write_body(out);
    let length = (out.len() - start - HEAD_BYTES) as u32;
    out[start + 12..start + HEAD_BYTES].copy_from_slice(&length.to_be_bytes());
}
