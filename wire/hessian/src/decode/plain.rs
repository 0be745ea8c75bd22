//! Values in the forms that JSON and Dubbo's generic calls use, which have no Java classes.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{Decode, Decoder};
use crate::error::{Error, Result};
use crate::types::BigDecimal;
use crate::value::{Kind, Value, ValueRef};

/// Converts a string to a value of a Java class, or returns `None` if the string is invalid.
pub type TextConverter = fn(class: &str, text: &str) -> Option<Value<'static>>;

/// Converts a date or time to a value of a Java class, or returns `None` if it needs no conversion
/// or has none.
pub type ValueAdapter = fn(class: &str, value: ValueRef<'_>) -> Option<Value<'static>>;

impl<'de> Decoder<'de> {
    /// Also accepts values that have lost their Java class: a string for an enum constant, a string
    /// or a number for a `BigDecimal` or `BigInteger`, a `BigDecimal` for a `double`, milliseconds
    /// for a `Date`, and Base64 for bytes.
    pub fn accept_plain_values(&mut self) {
        self.accepts_plain = true;
    }

    /// Accepts plain values, and also strings in place of numbers, booleans, dates and times.
    pub fn convert_text_with(&mut self, converter: TextConverter) {
        self.accepts_plain = true;
        self.text_converter = Some(converter);
    }

    /// Accepts a body that was converted from a format which leaves types to the receiver, such as
    /// fastjson2. An enum constant may be its ordinal, an omitted field is zero or null, and
    /// `adapter` converts dates and times.
    pub fn accept_schemaless_values(&mut self, adapter: ValueAdapter) {
        self.accepts_plain = true;
        self.value_adapter = Some(adapter);
    }

    #[inline]
    pub(crate) fn is_schemaless(&self) -> bool {
        self.value_adapter.is_some()
    }

    /// Reads a date or time of the Java type `class` from a schemaless body.
    #[cold]
    pub(crate) fn read_adapted_time<T: for<'a> Decode<'a>>(
        &mut self,
        class: &'static str,
    ) -> Result<T> {
        let offset = self.position;
        let value = self.value()?;
        let adapted = self
            .value_adapter
            .and_then(|adapt| adapt(class, value.root()));

        let typed = adapted.as_ref().unwrap_or(&value).to_typed();
        typed.map_err(|_| Error::Invalid {
            offset,
            wanted: class,
            text: value.as_str().or(value.class_name()).unwrap_or("?").into(),
        })
    }

    /// Reads a value of the Java type `class` with `read`, or converts it from a string.
    #[inline]
    pub(crate) fn read_or_convert<T: for<'a> Decode<'a>>(
        &mut self,
        class: &'static str,
        read: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let start = self.position;
        match read(self) {
            Err(error) if self.text_converter.is_some() => {
                self.reread_as_converted_text(start, class, error)
            }
            Err(error) if self.is_schemaless() => self.reread_as_boxed(start, error),
            result => result,
        }
    }

    /// Reads a scalar that has kept its boxed class. Returns `error` for any other value.
    #[cold]
    fn reread_as_boxed<T: for<'a> Decode<'a>>(&mut self, start: usize, error: Error) -> Result<T> {
        self.rewind(start);
        self.value()?.to_typed().map_err(|_| error)
    }

    #[cold]
    fn reread_as_converted_text<T: for<'a> Decode<'a>>(
        &mut self,
        start: usize,
        class: &'static str,
        error: Error,
    ) -> Result<T> {
        if !matches!(error, Error::Tag { offset, .. } if offset == start) {
            return Err(error);
        }

        self.rewind(start);
        match self.next_as_text()? {
            Some(text) => self.convert_text(start, class, &text),
            None => Err(error),
        }
    }

    /// Converts `text`, which was read at `offset`, to a value of the Java type `class`.
    pub(crate) fn convert_text<T: for<'a> Decode<'a>>(
        &self,
        offset: usize,
        class: &'static str,
        text: &str,
    ) -> Result<T> {
        let invalid_error = || Error::Invalid {
            offset,
            wanted: class,
            text: text.into(),
        };

        let value = self.text_converter.and_then(|convert| convert(class, text));
        value
            .ok_or_else(invalid_error)?
            .to_typed()
            .map_err(|_| invalid_error())
    }

    /// Adds the name of a field to an error in its value, if plain values are accepted. Their sender
    /// has not seen the bytes, so an offset does not help it.
    #[cold]
    pub(crate) fn add_field_context(&self, name: &[u8], error: Error) -> Error {
        if !self.accepts_plain {
            return error;
        }

        let name = String::from_utf8_lossy(name);
        match error {
            Error::Field { path, reason } => Error::Field {
                path: format!("{name}.{path}").into(),
                reason,
            },
            reason => Error::Field {
                path: name.into(),
                reason: Box::new(reason),
            },
        }
    }

    /// Reads the next value as a string, if plain values are accepted and it is a string or a
    /// number.
    #[inline]
    pub(crate) fn read_plain_text(&mut self) -> Result<Option<String>> {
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
    pub(crate) fn read_plain_double(&mut self) -> Result<f64> {
        let start = self.position;
        match self.double() {
            Err(error @ Error::Tag { .. }) if self.accepts_plain => {
                self.rewind(start);
                self.next_as_double().ok_or(error)
            }
            result => result,
        }
    }

    /// Reads a boxed number, a `BigDecimal` or its text. The value is decoded only once, because a
    /// second attempt would register its class and its reference number again.
    #[cold]
    fn next_as_double(&mut self) -> Option<f64> {
        let value = self.value().ok()?;
        if let Some(number) = value.as_f64() {
            return Some(number);
        }

        let from_text = value.as_str().and_then(BigDecimal::new);
        let decimal = from_text.or_else(|| value.to_typed().ok())?;
        decimal.as_str().parse().ok()
    }

    /// Reads bytes, which may be a Base64 string if plain values are accepted. Null is empty.
    #[inline]
    pub(crate) fn read_owned_bytes(&mut self) -> Result<Vec<u8>> {
        let offset = self.position;
        match self.read_plain_text()? {
            None => Ok(self.bytes()?.map(Cow::into_owned).unwrap_or_default()),
            Some(text) => STANDARD.decode(&text).map_err(|_| Error::Invalid {
                offset,
                wanted: "Base64",
                text: text.into(),
            }),
        }
    }
}
