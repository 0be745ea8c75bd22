//! Finds the values that a constructor without parameters gives to fields, such as
//! `int pageSize = 20` (Java Virtual Machine Specification, chapter 6).

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::constants::{ByteReader, Constant, ConstantPool};

const LOAD_THIS: u8 = 0x2a;
const DUPLICATE: u8 = 0x59;
const GET_STATIC: u8 = 0xb2;
const PUT_FIELD: u8 = 0xb5;
const INVOKE_VIRTUAL: u8 = 0xb6;
const INVOKE_SPECIAL: u8 = 0xb7;
const INVOKE_STATIC: u8 = 0xb8;
const NEW: u8 = 0xbb;

/// The initial value of a field.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum InitialValue {
    Null,
    /// An integer, a boolean or a character.
    Integer(i64),
    Real(f64),
    Text(String),
    /// A static field, by its class and its name.
    Static(String, String),
    EmptyCollection,
    /// The result of any other expression.
    Computed,
}

impl InitialValue {
    /// Returns the value for a field of the class `declared`, if it is a constant.
    pub(super) fn to_json(&self, declared: &str) -> Option<Json> {
        Some(match (self, declared) {
            (Self::Integer(number), "boolean" | "java.lang.Boolean") => json!(*number != 0),
            (Self::Integer(number), "char" | "java.lang.Character") => {
                json!(char::from_u32(*number as u32)?)
            }
            (Self::Integer(number), _) => json!(number),
            (Self::Real(number), _) => json!(number),
            (Self::Text(text), "java.lang.String") => json!(text),
            (Self::EmptyCollection, "java.util.Map" | "java.util.HashMap") => json!({}),
            (Self::EmptyCollection, "java.util.List" | "java.util.ArrayList" | "java.util.Set") => {
                json!([])
            }
            (Self::Static(class, name), _) if class == declared => {
                match (declared, name.as_str()) {
                    ("java.lang.Boolean", _) => json!(name == "TRUE"),
                    ("java.math.BigDecimal" | "java.math.BigInteger", "ZERO") => json!(0),
                    ("java.math.BigDecimal" | "java.math.BigInteger", "ONE") => json!(1),
                    _ => json!({"$enum": format!("{class}.{name}")}),
                }
            }
            _ => return None,
        })
    }
}

/// An opcode and its first two operand bytes.
type Instruction = (u8, u16);

/// Returns the length of an instruction's operands, or `None` for one that ends the search.
fn operand_length(opcode: u8) -> Option<usize> {
    Some(match opcode {
        0x10 | 0x12 | 0x15..=0x19 | 0x36..=0x3a | 0xa9 | 0xbc => 1,
        0x11 | 0x13 | 0x14 | 0x84 | 0x99..=0xa8 | 0xb2..=0xb8 => 2,
        0xbb | 0xbd | 0xc0 | 0xc1 | 0xc6 | 0xc7 => 2,
        0xc5 => 3,
        0xb9 | 0xba | 0xc8 | 0xc9 => 4,
        0xaa | 0xab | 0xc4 => return None,
        _ => 0,
    })
}

/// Returns the initial value of each field that the code assigns.
pub(super) fn read_initial_values(
    mut code: ByteReader<'_>,
    constants: &ConstantPool<'_>,
) -> BTreeMap<String, InitialValue> {
    let mut fields = BTreeMap::new();
    let mut statement: Vec<Instruction> = Vec::new();

    while let Some(opcode) = code.read_u8()
        && let Some(operands) = operand_length(opcode).and_then(|count| code.take(count))
    {
        let operand = operands
            .iter()
            .take(2)
            .fold(0, |sum, byte| sum << 8 | u16::from(*byte));
        if opcode == INVOKE_VIRTUAL
            && let Some(field) = constants
                .member_at(operand)
                .and_then(|(_, method)| field_of_setter(method))
        {
            fields.insert(field, InitialValue::Computed);
        }
        if opcode != PUT_FIELD {
            statement.push((opcode, operand));
            continue;
        }

        // An assignment loads `this`, computes the value and then stores it in the field.
        let start = statement
            .iter()
            .rposition(|(opcode, _)| *opcode == LOAD_THIS);
        let value = start.and_then(|start| evaluate_expression(&statement[start + 1..], constants));
        if let Some((_, name)) = constants.member_at(operand) {
            fields.insert(name.to_owned(), value.unwrap_or(InitialValue::Computed));
        }
        statement.clear();
    }
    fields
}

fn field_of_setter(method: &str) -> Option<String> {
    let (first_letter, rest) = method.strip_prefix("set")?.split_at_checked(1)?;
    Some(first_letter.to_lowercase() + rest)
}

fn evaluate_expression(
    expression: &[Instruction],
    constants: &ConstantPool<'_>,
) -> Option<InitialValue> {
    match *expression {
        [(GET_STATIC, field)] => {
            let (class, name) = constants.member_at(field)?;
            Some(InitialValue::Static(class, name.to_owned()))
        }
        [(INVOKE_STATIC, method)] => {
            let (class, name) = constants.member_at(method)?;
            let is_empty =
                class.starts_with("java.util.") && (name == "of" || name.starts_with("empty"));
            is_empty.then_some(InitialValue::EmptyCollection)
        }
        [(NEW, class), (DUPLICATE, _), (INVOKE_SPECIAL, _)] => {
            let class = constants.class_at(class)?;
            let is_collection = ["List", "Set", "Map"]
                .iter()
                .any(|kind| class.ends_with(kind));
            (class.starts_with("java.util.") && is_collection)
                .then_some(InitialValue::EmptyCollection)
        }
        [push, (INVOKE_STATIC, method)] => {
            let (class, name) = constants.member_at(method)?;
            let is_boxing = class.starts_with("java.lang.") && name == "valueOf";
            evaluate_literal(push, constants).filter(|_| is_boxing)
        }
        [push] => evaluate_literal(push, constants),
        _ => None,
    }
}

fn evaluate_literal(
    (opcode, operand): Instruction,
    constants: &ConstantPool<'_>,
) -> Option<InitialValue> {
    Some(match opcode {
        0x01 => InitialValue::Null,
        0x02..=0x08 => InitialValue::Integer(i64::from(opcode) - 0x03),
        0x09..=0x0a => InitialValue::Integer(i64::from(opcode) - 0x09),
        0x0b..=0x0d => InitialValue::Real(f64::from(opcode - 0x0b)),
        0x0e..=0x0f => InitialValue::Real(f64::from(opcode - 0x0e)),
        0x10 => InitialValue::Integer((operand as i8).into()),
        0x11 => InitialValue::Integer(operand.cast_signed().into()),
        0x12..=0x14 => match constants.get(operand)? {
            Constant::Integer(number) => InitialValue::Integer(number),
            Constant::Real(number) => InitialValue::Real(number),
            Constant::Named(text) => InitialValue::Text(constants.text_at(text)?.to_owned()),
            _ => return None,
        },
        _ => return None,
    })
}
