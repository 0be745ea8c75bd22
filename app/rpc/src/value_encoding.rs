//! The forms in which Java values reach a typed decoder.

use diwan_wire_hessian::{Decoder, Dialect, Limits};

/// The origin of consecutive Hessian values, which decides how leniently they are decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueEncoding {
    /// Hessian as the peer has sent it.
    Hessian(Dialect),
    /// Values from JSON or from a generic call, which may lack their Java classes.
    #[cfg(any(feature = "dubbo", feature = "triple", feature = "rest"))]
    Plain,
    /// Values that were converted from fastjson2.
    #[cfg(any(feature = "dubbo", feature = "triple"))]
    Fastjson2,
}

impl ValueEncoding {
    #[inline]
    pub(crate) fn decoder(self, bytes: &[u8], limits: Limits) -> Decoder<'_> {
        match self {
            Self::Hessian(dialect) => Decoder::with(bytes, Some(dialect), limits),
            #[cfg(any(feature = "dubbo", feature = "triple", feature = "rest"))]
            Self::Plain => {
                let mut decoder = Decoder::with(bytes, Some(Dialect::Final), limits);
                decoder.convert_text_with(diwan_wire_java::convert_text);
                decoder
            }
            #[cfg(any(feature = "dubbo", feature = "triple"))]
            Self::Fastjson2 => diwan_wire_java::fastjson2::decoder(bytes, limits),
        }
    }
}
