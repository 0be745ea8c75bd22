//! Fuzz target of this crate.

use crate::{Body, argument_text, read, read_reply};

/// Decodes the input as a response and as a sequence of requests.
pub fn fuzz_tokens(mut data: &[u8]) {
    let _ = read_reply(data);
    let _ = data.get(2..).and_then(read_reply);
    while let Ok(Some((request, length))) = read(data) {
        if let Body::Param { values, .. } = &request.body {
            for value in values {
                let _ = argument_text(value);
            }
        }
        data = &data[length..];
    }
}

/// Returns the seed corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let ping = b"\0\x14\0\0\0\x07\0\0\0\0\x0bdiwan-check".to_vec();
    let flow = b"\0\x12\0\0\0\x01\x01\0\0\0\0\0\0\x23\x29\0\0\0\x01\x01".to_vec();
    let mut param = b"\0\x20\0\0\0\x01\x02\0\0\0\0\0\0\x23\x8d\0\0\0\x01\0\0\0\x02".to_vec();
    for (text, class) in [("a", "java.lang.String"), ("7", "int")] {
        param.extend(crate::argument(text, class).unwrap_or_default());
    }
    let mut answer = Vec::new();
    crate::write_answer(&mut answer, (7, 1), crate::Status::Ok, 3, 0);
    let all = [&ping[..], &flow, &param].concat();
    vec![ping, flow, param, answer, all]
}
