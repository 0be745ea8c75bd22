//! The canonical one-line description of a value, for comparing implementations in different
//! languages.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::{Kind, Value, ValueRef};

/// A pending output step.
enum OutputStep<'v> {
    Value(ValueRef<'v>),
    Field(&'v str),
    Text(&'static str),
}

impl Value<'_> {
    /// Returns the value's type and content as one line of ASCII.
    ///
    /// - `N` is null, and `T` and `F` are booleans.
    /// - `i1` is an int, `l1` a long, and `t0` a date in milliseconds.
    /// - `d3ff0000000000000` is a double, given by its bits. Any NaN is `d7ff8000000000000`, and
    ///   -0.0 is printed as 0.0.
    /// - `"text"` is a string, and `b00ff` a byte array.
    /// - `L"class"[..]` is a list, `M"class"{key=value}` a map, and `O"class"{"field"=value}` an
    ///   object. An absent class is omitted.
    /// - `@0` refers to an earlier container, counted from 0 in output order.
    ///
    /// In strings, printable ASCII other than `"` and `\` is printed literally. Every other UTF-16
    /// unit is printed as `\u` and four lower-case hex digits.
    pub fn describe(&self) -> String {
        let mut out = String::new();
        let mut numbers: BTreeMap<u32, usize> = BTreeMap::new();
        let mut steps = vec![OutputStep::Value(self.root())];
        while let Some(step) = steps.pop() {
            match step {
                OutputStep::Text(text) => out.push_str(text),
                OutputStep::Field(name) => write_quoted(&mut out, name.encode_utf16()),
                OutputStep::Value(node) => describe_node(&mut out, node, &mut numbers, &mut steps),
            }
        }
        out
    }
}

fn describe_node<'v>(
    out: &mut String,
    node: ValueRef<'v>,
    numbers: &mut BTreeMap<u32, usize>,
    steps: &mut Vec<OutputStep<'v>>,
) {
    // Writing to a String cannot fail.
    let _ = match node.kind() {
        Kind::Null => write!(out, "N"),
        Kind::Bool(value) => write!(out, "{}", if value { 'T' } else { 'F' }),
        Kind::Int(value) => write!(out, "i{value}"),
        Kind::Long(value) => write!(out, "l{value}"),
        Kind::Double(value) if value.is_nan() => write!(out, "d7ff8000000000000"),
        // Adding 0.0 turns -0.0 into 0.0 and leaves all other values unchanged.
        Kind::Double(value) => write!(out, "d{:016x}", (value + 0.0).to_bits()),
        Kind::Date(value) => write!(out, "t{value}"),
        Kind::Str(text) => return write_quoted(out, text.encode_utf16()),
        Kind::Utf16(units) => return write_quoted(out, units.iter().copied()),
        Kind::Bytes(bytes) => {
            out.push('b');
            bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}"))
        }
        Kind::List | Kind::Map | Kind::Object => {
            return describe_container(out, node, numbers, steps);
        }
    };
}

/// Writes the start of a container, and pushes its content onto `steps`. A container that has
/// already been written appears as `@` and its number.
fn describe_container<'v>(
    out: &mut String,
    node: ValueRef<'v>,
    numbers: &mut BTreeMap<u32, usize>,
    steps: &mut Vec<OutputStep<'v>>,
) {
    let next_number = numbers.len();
    let number = *numbers.entry(node.index()).or_insert(next_number);
    if number != next_number {
        let _ = write!(out, "@{number}");
        return;
    }

    let (letter, open, close) = match node.kind() {
        Kind::List => ('L', '[', "]"),
        Kind::Map => ('M', '{', "}"),
        _ => ('O', '{', "}"),
    };
    out.push(letter);
    if let Some(class) = node.class_name() {
        write_quoted(out, class.encode_utf16());
    }
    out.push(open);

    // `steps` is a stack, so the new steps are reversed below.
    let first_new_step = steps.len();
    let comma = |first: bool| OutputStep::Text(if first { "" } else { "," });
    for (index, item) in node.items().enumerate() {
        steps.extend([comma(index == 0), OutputStep::Value(item)]);
    }
    for (index, (key, value)) in node.entries().enumerate() {
        steps.extend([
            comma(index == 0),
            OutputStep::Value(key),
            OutputStep::Text("="),
            OutputStep::Value(value),
        ]);
    }
    for (index, (name, value)) in node.fields().enumerate() {
        steps.extend([
            comma(index == 0),
            OutputStep::Field(name),
            OutputStep::Text("="),
            OutputStep::Value(value),
        ]);
    }

    steps.push(OutputStep::Text(close));
    steps[first_new_step..].reverse();
}

fn write_quoted(out: &mut String, units: impl Iterator<Item = u16>) {
    out.push('"');
    for unit in units {
        match u8::try_from(unit) {
            Ok(byte @ 0x20..=0x7e) if byte != b'"' && byte != b'\\' => out.push(char::from(byte)),
            _ => {
                let _ = write!(out, "\\u{unit:04x}");
            }
        }
    }
    out.push('"');
}
