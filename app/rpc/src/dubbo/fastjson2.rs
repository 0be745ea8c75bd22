//! Dubbo2 frames in fastjson2. They are converted from and to Hessian as a whole.

use std::borrow::Cow;

use diwan_dubbo::{FASTJSON2, Frame, HEAD_BYTES, HESSIAN2, set_serialization};
use diwan_hessian::{Dialect, Limits};
use diwan_java::fastjson2::{Error, from_hessian, to_hessian};

use crate::form::Form;

/// Returns the body of a frame in Hessian.
pub(super) fn hessian_body<'f>(
    frame: &Frame<'f>,
    limits: Limits,
) -> Result<(Form, Cow<'f, [u8]>), String> {
    match frame.head.serialization {
        HESSIAN2 => Ok((Form::Hessian(Dialect::Final), frame.body.into())),
        FASTJSON2 => match to_hessian(frame.body, limits) {
            Ok(body) => Ok((Form::Fastjson2, body.into())),
            Err(error) => Err(error.to_string()),
        },
        other => Err(format!(
            "unsupported serialization {other}: set prefer-serialization to hessian2"
        )),
    }
}

/// Converts a frame whose body is in Hessian.
pub(super) fn convert_frame(hessian: &[u8]) -> Result<Vec<u8>, Error> {
    let (head, body) = hessian.split_at(HEAD_BYTES);
    let mut frame = head.to_vec();
    from_hessian(body, &mut frame)?;
    set_serialization(&mut frame, FASTJSON2);
    Ok(frame)
}
