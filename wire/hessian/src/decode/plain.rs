//! Values in the forms that JSON and Dubbo's generic calls use, which have no Java classes.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::Decoder;
use crate::error::{Error, Result};
use crate::types::BigDecimal;
use crate::value::Kind;

impl<'de> Decoder<'de> {
    /// Also accepts values that have lost their Java class: a string for an enum constant, a string
    /// or a number for a `BigDecimal` or `BigInteger`, a `BigDecimal` for a `double`, milliseconds
    /// for a `Date`, and Base64 for bytes.
    pub fn accept_plain_values(&mut self) {
        self.accepts_plain = true;
    }

    /// Reads the next value as a string, if plain values are accepted and it is a string or a
    /// number.
    #[inline]
    pub(crate) fn classless_text(&mut self) -> Result<Option<String>> {
        if self.accepts_plain {
            self.next_as_text()
        } else {
            Ok(None)
        }
    }

    #[cold]
    fn next_as_text(&mut self) -> Result<Option<String>> {
        let start = self.position;
        if let Ok(Some(text)) = self.str() {
            return Ok(Some(text.into_owned()));
        }
        self.rewind(start);
        if self.double().is_err() {
            // A long that has no exact double is still a number.
            self.rewind(start);
            if self.long().is_err() {
                self.rewind(start);
                return Ok(None);
            }
        }
        self.rewind(start);
        let text = match self.value()?.kind() {
            Kind::Int(number) => Some(number.to_string()),
            Kind::Long(number) => Some(number.to_string()),
            Kind::Double(number) => Some(number.to_string()),
            _ => None,
        };
        if text.is_none() {
            self.rewind(start);
        }
        Ok(text)
    }

    /// Reads a double, which may be a `BigDecimal` if plain values are accepted.
    #[inline]
    pub(crate) fn plain_double(&mut self) -> Result<f64> {
        let start = self.position;
        match self.double() {
            Err(error @ Error::Tag { .. }) if self.accepts_plain => {
                self.rewind(start);
                let decimal = self.get::<BigDecimal>().ok();
                decimal
                    .and_then(|decimal| decimal.as_str().parse().ok())
                    .ok_or(error)
            }
            read => read,
        }
    }

    /// Reads bytes, which may be a Base64 string if plain values are accepted. Null is empty.
    #[inline]
    pub(crate) fn owned_bytes(&mut self) -> Result<Vec<u8>> {
        let offset = self.position;
        match self.classless_text()? {
            None => Ok(self.bytes()?.map(Cow::into_owned).unwrap_or_default()),
            Some(text) => STANDARD.decode(&text).map_err(|_| Error::Invalid {
                offset,
                wanted: "Base64",
                text: text.into(),
            }),
        }
    }
}
