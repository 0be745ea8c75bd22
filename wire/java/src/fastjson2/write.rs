//! Writes a Hessian value as JSONB.

use std::collections::HashMap;

use diwan_wire_hessian::{
    BigDecimal, BigInteger, ENUM_MARKER, Instant, Kind, LocalDate, LocalDateTime, LocalTime,
    SqlTimestamp, ValueRef,
};

use super::{DEPTH_MAX, Error, classes, path, tag, times};
use crate::json::time::from_handle;

/// Maximum size of a value. A shared object is written each time, so a small value can be large.
const BYTES_MAX: usize = 256 << 20;

pub(super) fn write_jsonb_value(value: ValueRef<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
    let mut writer = JsonbWriter {
        out,
        symbols: HashMap::new(),
        open: Vec::new(),
        path: "$".to_owned(),
    };
    writer.write_value(value)
}

struct JsonbWriter<'v, 'o> {
    out: &'o mut Vec<u8>,
    symbols: HashMap<String, i32>,
    /// The containers that are being written, each with the length of its path.
    open: Vec<(ValueRef<'v>, usize)>,
    /// The path of the current value.
    path: String,
}

impl<'v> JsonbWriter<'v, '_> {
    fn write_tagged(&mut self, tag: u8, bytes: &[u8]) {
        self.out.push(tag);
        self.out.extend_from_slice(bytes);
    }

    fn write_int(&mut self, number: i32) {
        match number {
            -16..=47 => self.out.push(number as u8),
            -2048..=2047 => self.write_tagged((0x38 + (number >> 8)) as u8, &[number as u8]),
            _ => self.write_tagged(tag::INT, &number.to_be_bytes()),
        }
    }

    fn write_long(&mut self, number: i64) {
        match i32::try_from(number) {
            Ok(narrow) => self.write_tagged(tag::NARROW_LONG, &narrow.to_be_bytes()),
            Err(_) => self.write_tagged(tag::LONG, &number.to_be_bytes()),
        }
    }

    fn write_length(&mut self, tag: u8, length: usize) -> Result<(), Error> {
        self.out.push(tag);
        self.write_int(length.try_into().map_err(|_| Error::TooLarge)?);
        Ok(())
    }

    fn write_length_prefixed(&mut self, tag: u8, bytes: &[u8]) -> Result<(), Error> {
        self.write_length(tag, bytes.len())?;
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    fn write_string(&mut self, text: &str) -> Result<(), Error> {
        if !text.is_ascii() {
            return self.write_length_prefixed(tag::UTF8, text.as_bytes());
        }
        if text.len() >= usize::from(tag::LATIN1 - tag::SHORT_LATIN1) {
            return self.write_length_prefixed(tag::LATIN1, text.as_bytes());
        }

        self.write_tagged(tag::SHORT_LATIN1 + text.len() as u8, text.as_bytes());
        Ok(())
    }

    /// Writes a class name after [`tag::TYPED`], or a field name after [`tag::SYMBOL`].
    fn write_symbol(&mut self, tag: u8, name: &str) -> Result<(), Error> {
        self.out.push(tag);
        let next_number = self.symbols.len() as i32;
        let number = self.symbols.get(name).copied();
        if number.is_none() {
            self.write_string(name)?;
            self.symbols.insert(name.to_owned(), next_number);
        }

        self.write_int(number.unwrap_or(next_number));
        Ok(())
    }

    fn write_value(&mut self, value: ValueRef<'v>) -> Result<(), Error> {
        if self.out.len() > BYTES_MAX {
            return Err(Error::TooLarge);
        }

        match value.kind() {
            Kind::Null => self.out.push(tag::NULL),
            Kind::Bool(flag) => self.out.push(tag::FALSE + u8::from(flag)),
            Kind::Int(number) => self.write_int(number),
            Kind::Long(number) => self.write_long(number),
            Kind::Double(number) => self.write_tagged(tag::DOUBLE, &number.to_be_bytes()),
            Kind::Date(unix_ms) => {
                self.write_tagged(tag::DATE_MILLISECONDS, &unix_ms.to_be_bytes())
            }
            Kind::Str(text) => self.write_string(text)?,
            Kind::Utf16(units) => {
                let bytes: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
                self.write_length_prefixed(tag::UTF16_LE, &bytes)?;
            }
            Kind::Bytes(bytes) => self.write_length_prefixed(tag::BINARY, bytes)?,
            Kind::Object if self.try_write_built_in(value)? => {}
            Kind::List | Kind::Map | Kind::Object => self.write_container(value)?,
        }
        Ok(())
    }

    fn write_container(&mut self, value: ValueRef<'v>) -> Result<(), Error> {
        if let Some((_, length)) = self.open.iter().find(|(open, _)| open.ptr_eq(value)) {
            let path = self.path[..*length].to_owned();
            self.out.push(tag::REFERENCE);
            return self.write_string(&path);
        }
        if self.open.len() == DEPTH_MAX as usize {
            return Err(Error::TooDeep(DEPTH_MAX));
        }

        self.open.push((value, self.path.len()));
        match value.kind() {
            Kind::List => self.write_list(value)?,
            Kind::Map => self.write_map(value)?,
            _ => self.write_object(value)?,
        }
        self.open.pop();
        Ok(())
    }

    /// Writes a value of the current container, after `extend_path` has added its place to the
    /// path.
    fn write_child(
        &mut self,
        value: ValueRef<'v>,
        extend_path: impl FnOnce(&mut String),
    ) -> Result<(), Error> {
        let length = self.path.len();
        extend_path(&mut self.path);
        self.write_value(value)?;
        self.path.truncate(length);
        Ok(())
    }

    fn write_list(&mut self, list: ValueRef<'v>) -> Result<(), Error> {
        let class = list.class_name();
        if let Some(class) = class.filter(|class| !class.ends_with(classes::STACK_FRAME_CLASS)) {
            self.write_symbol(tag::TYPED, &classes::jsonb_list_class(class))?;
        }
        if list.len() < usize::from(tag::ARRAY - tag::SHORT_ARRAY) {
            self.out.push(tag::SHORT_ARRAY + list.len() as u8);
        } else {
            self.write_length(tag::ARRAY, list.len())?;
        }

        for (index, item) in list.items().enumerate() {
            self.write_child(item, |path| path::push_index(path, index))?;
        }
        Ok(())
    }

    fn write_map(&mut self, map: ValueRef<'v>) -> Result<(), Error> {
        if let Some(class) = map.class_name() {
            self.write_symbol(tag::TYPED, class)?;
        }
        self.out.push(tag::OBJECT);

        for (key, value) in map.entries() {
            self.write_value(key)?;

            let number = key.as_i64().map(|number| number.to_string());
            let constant = key.get("name").and_then(ValueRef::as_str);
            let text = key.as_str().or(number.as_deref()).or(constant);
            self.write_child(value, |path| path::push_key(path, text.unwrap_or_default()))?;
        }
        self.out.push(tag::OBJECT_END);
        Ok(())
    }

    fn write_object(&mut self, object: ValueRef<'v>) -> Result<(), Error> {
        let class = object.class_name().unwrap_or_default();
        let is_frame = class == classes::STACK_FRAME_CLASS;
        if !is_frame {
            self.write_symbol(tag::TYPED, &java_class_for_handle(class))?;
        }
        self.out.push(tag::OBJECT);

        for (name, value) in object.fields() {
            let name = match name {
                // In Java, an exception without a cause is its own cause.
                "cause" if value.ptr_eq(object) => continue,
                "declaringClass" if is_frame => "className",
                name => name,
            };
            self.write_symbol(tag::SYMBOL, name)?;
            self.write_child(value, |path| path::push_key(path, name))?;
        }
        self.out.push(tag::OBJECT_END);
        Ok(())
    }

    /// Writes an object for which JSONB has a type of its own. Returns false for any other.
    fn try_write_built_in(&mut self, object: ValueRef<'v>) -> Result<bool, Error> {
        let class = object.class_name().unwrap_or_default();
        if let Some((marker, text)) = from_handle(class, object) {
            return self.try_write_time(marker, &text);
        }
        if class == "java.lang.Class" || object.get(ENUM_MARKER).is_some() {
            self.write_symbol(tag::TYPED, class)?;
            let name = object.get("name").and_then(ValueRef::as_str);
            return self.write_string(name.unwrap_or_default()).map(|()| true);
        }

        match (class, object.get("value").map(ValueRef::kind)) {
            ("java.lang.Byte", Some(Kind::Int(number))) => {
                self.write_tagged(tag::BYTE, &[number as u8])
            }
            ("java.lang.Short", Some(Kind::Int(number))) => {
                self.write_tagged(tag::SHORT, &(number as i16).to_be_bytes());
            }
            ("java.lang.Float", Some(Kind::Double(number))) => {
                self.write_tagged(tag::FLOAT, &(number as f32).to_be_bytes());
            }
            ("java.lang.Character", Some(Kind::Str(text))) => {
                self.write_length(tag::CHAR, text.encode_utf16().next().unwrap_or(0).into())?;
            }
            ("java.math.BigDecimal", Some(Kind::Str(text))) => self.write_decimal(text)?,
            ("java.math.BigInteger", _) => self.write_big_integer(&read_big_integer(object))?,
            ("java.sql.Date" | "java.sql.Time" | "java.sql.Timestamp", Some(Kind::Date(ms))) => {
                let nanos = object.get("nanos").and_then(ValueRef::as_i64).unwrap_or(0);
                self.write_sql_date(class, ms, nanos.rem_euclid(1_000_000) as i32)?;
            }
            (_, Some(Kind::Str(text))) if class.ends_with("hessian.io.LocaleHandle") => {
                self.write_string(text)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn write_big_integer(&mut self, number: &BigInteger) -> Result<(), Error> {
        self.write_length_prefixed(tag::BIG_INTEGER, &number.to_signed_bytes_be())
    }

    fn write_decimal(&mut self, text: &str) -> Result<(), Error> {
        let parts = BigDecimal::new(text).and_then(|decimal| decimal.to_unscaled());
        let (unscaled, scale) = parts.ok_or(Error::Unsupported("an invalid decimal"))?;

        self.out.push(tag::DECIMAL);
        self.write_int(scale);
        match unscaled.parse() {
            Ok(small) => self.write_long(small),
            Err(_) => self.write_big_integer(&unscaled.parse().map_err(|_| Error::TooLarge)?)?,
        }
        Ok(())
    }

    fn write_sql_date(&mut self, class: &str, unix_ms: i64, nanos: i32) -> Result<(), Error> {
        if class == "java.sql.Date" {
            self.write_tagged(tag::DATE_MILLISECONDS, &unix_ms.to_be_bytes());
            return Ok(());
        }

        let local =
            times::local_time_at(&SqlTimestamp { unix_ms, nanos }.into()).ok_or(INVALID_TIME)?;
        if class == "java.sql.Time" {
            let time = local.time;
            return self.write_string(&format!(
                "{:02}:{:02}:{:02}",
                time.hour, time.minute, time.second
            ));
        }
        self.write_date_time(tag::LOCAL_DATE_TIME, &local)
    }

    /// Writes a `java.time` value, given its JSON marker and its ISO 8601 string. Returns false if
    /// JSONB has it as an ordinary object.
    fn try_write_time(&mut self, marker: &str, text: &str) -> Result<bool, Error> {
        match marker {
            "$localDate" => {
                self.out.push(tag::LOCAL_DATE);
                self.write_local_date(&parse_time_value(text)?)?;
            }
            "$localTime" => {
                self.out.push(tag::LOCAL_TIME);
                self.write_local_time(&parse_time_value(text)?);
            }
            "$localDateTime" => {
                self.write_date_time(tag::LOCAL_DATE_TIME, &parse_time_value(text)?)?
            }
            "$offsetTime" => {
                return self.try_write_time("$zonedDateTime", &format!("1970-01-01T{text}"));
            }
            "$offsetDateTime" | "$zonedDateTime" => {
                let zoned: diwan_wire_hessian::ZonedDateTime = parse_time_value(text)?;
                self.write_date_time(tag::ZONED_DATE_TIME, &zoned.date_time)?;
                self.write_string(&zoned.zone_id)?;
            }
            "$instant" => {
                let instant: Instant = parse_time_value(text)?;
                self.out.push(tag::INSTANT);
                self.write_long(instant.seconds);
                self.write_int(instant.nanos);
            }
            "$year" | "$yearMonth" | "$monthDay" => return Ok(false),
            _ => self.write_string(text)?,
        }

        Ok(true)
    }

    fn write_date_time(&mut self, tag: u8, local: &LocalDateTime) -> Result<(), Error> {
        self.out.push(tag);
        self.write_local_date(&local.date)?;
        self.write_local_time(&local.time);
        Ok(())
    }

    fn write_local_date(&mut self, date: &LocalDate) -> Result<(), Error> {
        let year = i16::try_from(date.year).map_err(|_| INVALID_TIME)?;
        self.out.extend(year.to_be_bytes());
        self.out.extend([date.month as u8, date.day as u8]);
        Ok(())
    }

    fn write_local_time(&mut self, time: &LocalTime) {
        self.out
            .extend([time.hour, time.minute, time.second].map(|part| part as u8));
        self.write_int(time.nano);
    }
}

const INVALID_TIME: Error = Error::Unsupported("a time that is invalid or after the year 32767");

fn parse_time_value<T: std::str::FromStr>(text: &str) -> Result<T, Error> {
    text.parse().map_err(|_| INVALID_TIME)
}

/// Returns the class that a Hessian handle stands for, or any other class unchanged.
fn java_class_for_handle(class: &str) -> String {
    let handle = class
        .split_once("hessian.io.java8.")
        .map(|(_, handle)| handle);
    match handle.and_then(|handle| handle.strip_suffix("Handle")) {
        Some(name) => format!("java.time.{name}"),
        None => class.to_owned(),
    }
}

fn read_big_integer(object: ValueRef<'_>) -> BigInteger {
    let limbs = object
        .get("mag")
        .into_iter()
        .flat_map(ValueRef::items)
        .map(|limb| limb.as_i64().unwrap_or(0) as u32);
    let is_negative = object.get("signum").and_then(ValueRef::as_i64) < Some(0);
    BigInteger::from_magnitude(is_negative, limbs.collect())
}
