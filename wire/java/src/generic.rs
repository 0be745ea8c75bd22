//! Values of Dubbo's generic calls, in which an application's object is a map with the key `class`
//! (`apache/dubbo:dubbo-common/src/main/java/org/apache/dubbo/common/utils/PojoUtils.java`).

use diwan_wire_hessian::{Encoder, Kind, ValueRef};

use crate::json::time::from_handle;

const CLASS_KEY: &str = "class";
const DEPTH_MAX: usize = 128;
/// Limit on the size of a converted value. A shared part is copied for each reference to it, so a
/// small input could otherwise produce a huge output.
const BYTES_MAX: usize = 64 << 20;
/// Size that is charged for each value, in addition to its strings and bytes.
const VALUE_BYTES: usize = 16;

/// The value contains a cycle, or is too large once its shared parts are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the value has a cycle, or is too deep or too large for a generic call")]
pub struct TooComplex;

/// Writes `value` with each object of an application's class replaced by a map, and each local date
/// and time by a string.
pub fn generalize(value: ValueRef<'_>, encoder: &mut Encoder<'_>) -> Result<(), TooComplex> {
    GenericConverter::new(false).write_value(value, encoder, 0)
}

/// Writes `value` with each map that names its class replaced by an object.
pub fn realize(value: ValueRef<'_>, encoder: &mut Encoder<'_>) -> Result<(), TooComplex> {
    GenericConverter::new(true).write_value(value, encoder, 0)
}

struct GenericConverter {
    to_objects: bool,
    bytes_left: usize,
}

fn is_jdk_class(class: &str) -> bool {
    class.starts_with("java.") || class.contains("com.caucho.hessian.")
}

impl GenericConverter {
    fn new(to_objects: bool) -> Self {
        Self {
            to_objects,
            bytes_left: BYTES_MAX,
        }
    }

    fn charge_bytes(&mut self, bytes: usize) -> Result<(), TooComplex> {
        let remaining = self.bytes_left.checked_sub(VALUE_BYTES + bytes);
        self.bytes_left = remaining.ok_or(TooComplex)?;
        Ok(())
    }

    /// Writes a value recursively, converting between objects and their generic form. Fails if the
    /// value is too deep or exceeds the byte budget.
    fn write_value(
        &mut self,
        value: ValueRef<'_>,
        encoder: &mut Encoder<'_>,
        depth: usize,
    ) -> Result<(), TooComplex> {
        if depth > DEPTH_MAX {
            return Err(TooComplex);
        }

        let value = value.unboxed();
        let class = value.class_name();
        self.charge_bytes(value.as_str().or(class).map_or(0, str::len))?;
        match value.kind() {
            Kind::Null => encoder.null(),
            Kind::Bool(flag) => encoder.bool(flag),
            Kind::Int(number) => encoder.int(number),
            Kind::Long(number) => encoder.long(number),
            Kind::Double(number) => encoder.double(number),
            Kind::Date(ms) => encoder.date_ms(ms),
            Kind::Str(text) => encoder.str(text),
            Kind::Utf16(units) => {
                self.charge_bytes(3 * units.len())?;
                encoder.str_utf16(units);
            }
            Kind::Bytes(bytes) => {
                self.charge_bytes(bytes.len())?;
                encoder.bytes(bytes);
            }
            Kind::List => {
                // The receiver of a generic result does not have the class of the elements.
                let is_application_array =
                    |class: &str| class.starts_with('[') && class.contains('.');
                let class = class.map(|class| {
                    if is_application_array(class) {
                        "[object"
                    } else {
                        class
                    }
                });
                encoder.list_begin(class, value.len());
                for item in value.items() {
                    self.write_value(item, encoder, depth + 1)?;
                }
                encoder.list_end();
            }
            Kind::Map => self.write_map(value, encoder, depth + 1)?,
            Kind::Object => {
                let class = class.unwrap_or_default();
                // In the generic form, a local date or time is a string.
                if let Some(("$localDate" | "$localDateTime" | "$localTime", text)) =
                    from_handle(class, value).filter(|_| !self.to_objects)
                {
                    encoder.str(&text);
                    return Ok(());
                }

                let as_object = self.to_objects || is_jdk_class(class);
                self.write_fields(
                    class,
                    value.fields().collect(),
                    as_object,
                    encoder,
                    depth + 1,
                )?;
            }
        }
        Ok(())
    }

    fn write_map(
        &mut self,
        map: ValueRef<'_>,
        encoder: &mut Encoder<'_>,
        depth: usize,
    ) -> Result<(), TooComplex> {
        let class = map.get(CLASS_KEY).and_then(ValueRef::as_str);
        if let Some(class) = class.filter(|class| self.to_objects && class.contains('.')) {
            let fields = map.entries().filter_map(|(key, value)| {
                Some((key.as_str().filter(|key| *key != CLASS_KEY)?, value))
            });
            self.charge_bytes(class.len() + map.len())?;
            return self.write_fields(class, fields.collect(), true, encoder, depth);
        }

        encoder.map_begin(map.class_name());
        for (key, value) in map.entries() {
            self.write_value(key, encoder, depth)?;
            self.write_value(value, encoder, depth)?;
        }
        encoder.map_end();
        Ok(())
    }

    fn write_fields(
        &mut self,
        class: &str,
        fields: Vec<(&str, ValueRef<'_>)>,
        as_object: bool,
        encoder: &mut Encoder<'_>,
        depth: usize,
    ) -> Result<(), TooComplex> {
        let names: Vec<&str> = fields.iter().map(|(name, _)| *name).collect();
        self.charge_bytes(names.iter().map(|name| name.len()).sum())?;

        if as_object {
            encoder.object_dyn(class, &names);
        } else {
            encoder.map_begin(None);
            encoder.str(CLASS_KEY);
            encoder.str(class);
        }

        for (name, value) in fields {
            if !as_object {
                encoder.str(name);
            }
            self.write_value(value, encoder, depth)?;
        }
        if !as_object {
            encoder.map_end();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use diwan_wire_hessian::{Builder, Decoder, Dialect, Value};

    use super::*;

    type Convert = fn(ValueRef<'_>, &mut Encoder<'_>) -> Result<(), TooComplex>;

    fn convert_and_decode(
        value: &Value<'_>,
        convert: Convert,
    ) -> Result<Value<'static>, TooComplex> {
        let mut bytes = Vec::new();
        convert(value.root(), &mut Encoder::new(Dialect::Final, &mut bytes))?;
        let mut decoder = Decoder::with(&bytes, Some(Dialect::Final), Default::default());
        Ok(decoder.value().unwrap().into_owned())
    }

    #[test]
    fn object_round_trips_through_its_generic_map() {
        let price = Value::object("java.math.BigDecimal", [("value", Value::str("1.50"))]);
        let order = Value::object("com.x.Order", [("price", price.clone())]);
        let map = convert_and_decode(&order, generalize).unwrap();
        let entries = [
            (Value::str("class"), Value::str("com.x.Order")),
            (Value::str("price"), price),
        ];
        assert_eq!(map, Value::map(None, entries));
        assert_eq!(convert_and_decode(&map, realize).unwrap(), order);
    }

    #[test]
    fn cycles_and_reference_bombs_are_rejected() {
        let mut builder = Builder::new();
        let cycle = builder.reserve();
        let list = builder.list(None, &[cycle]);
        builder.put(cycle, list);
        assert_eq!(
            convert_and_decode(&builder.finish(cycle), realize),
            Err(TooComplex)
        );

        let mut builder = Builder::new();
        let mut node = builder.bytes(vec![0; 1 << 16]);
        for _ in 0..60 {
            node = builder.list(None, &[node, node]);
        }
        assert_eq!(
            convert_and_decode(&builder.finish(node), realize),
            Err(TooComplex)
        );
    }
}
