//! Typed access to the fields of one rule.

use serde_json::{Map, Value as Json};

use super::{RuleError, RuleKind};

/// The fields of a rule, or of an object inside it. As in fastjson, null means absent, and a number
/// or a flag may be given as a string.
///
/// Each accessor fails if the field has the wrong type or is out of range. A field's name may be a
/// path, such as `clusterConfig.flowId`. Only its last part is looked up.
#[derive(Clone, Copy)]
pub struct Fields<'a> {
    kind: RuleKind,
    index: usize,
    object: &'a Map<String, Json>,
}

/// Returns whether a rule only counts the calls that it would block.
pub fn is_shadow(rule: &Json) -> bool {
    as_flag(&rule["shadow"]) == Some(true)
}

/// Returns whether a token server enforces a rule.
pub fn is_cluster(rule: &Json) -> bool {
    as_flag(&rule["clusterMode"]) == Some(true)
}

pub(super) fn as_flag(value: &Json) -> Option<bool> {
    value.as_bool().or_else(|| value.as_str()?.parse().ok())
}

pub(super) fn as_number(value: &Json) -> Option<f64> {
    let number = value
        .as_f64()
        .or_else(|| value.as_str()?.trim().parse().ok());
    number.filter(|number: &f64| number.is_finite())
}

/// Converts a value without the loss of precision that a detour through `f64` would cause.
pub(super) fn as_long(value: &Json) -> Option<i64> {
    const EXACT_MAX: f64 = (1u64 << 53) as f64;
    let long = value.as_i64();
    long.or_else(|| value.as_str()?.trim().parse().ok())
        .or_else(|| {
            let number = as_number(value)?;
            (number.fract() == 0.0 && number.abs() <= EXACT_MAX).then_some(number as i64)
        })
}

impl<'a> Fields<'a> {
    /// Wraps the rule at `index` of a list. Fails if the rule is not an object.
    pub fn new(kind: RuleKind, index: usize, rule: &'a Json) -> Result<Self, RuleError> {
        let object = rule.as_object().ok_or_else(|| RuleError {
            kind: kind.name(),
            index,
            field: "",
            why: "the rule must be a JSON object".into(),
        })?;
        Ok(Self {
            kind,
            index,
            object,
        })
    }

    /// Creates an error about a field of this rule.
    pub fn error(&self, field: &'static str, reason: impl ToString) -> RuleError {
        RuleError {
            kind: self.kind.name(),
            index: self.index,
            field,
            why: reason.to_string(),
        }
    }

    /// Creates the error for a required field that is absent.
    pub fn missing(&self, field: &'static str) -> RuleError {
        self.error(field, "required field is missing")
    }

    /// Returns a field's value, unless it is absent or null.
    pub fn get(&self, field: &str) -> Option<&'a Json> {
        let name = field.rsplit_once('.').map_or(field, |(_, name)| name);
        self.object.get(name).filter(|value| !value.is_null())
    }

    fn convert_field<T>(
        &self,
        field: &'static str,
        expected: &str,
        convert: impl FnOnce(&'a Json) -> Option<T>,
    ) -> Result<Option<T>, RuleError> {
        let convert = |value| {
            convert(value).ok_or_else(|| self.error(field, format!("{value} is not {expected}")))
        };
        self.get(field).map(convert).transpose()
    }

    /// Reads a nested object.
    pub fn object(&self, field: &'static str) -> Result<Option<Self>, RuleError> {
        let object = self.convert_field(field, "an object", Json::as_object)?;
        Ok(object.map(|object| Self { object, ..*self }))
    }

    /// Reads a list of nested objects. An absent list is empty.
    pub fn objects(&self, field: &'static str) -> Result<Vec<Self>, RuleError> {
        let objects = self.convert_field(field, "a list of objects", |list| {
            let nested = |item: &'a Json| item.as_object().map(|object| Self { object, ..*self });
            list.as_array()?.iter().map(nested).collect()
        });
        Ok(objects?.unwrap_or_default())
    }

    /// Reads a finite number.
    pub fn number(&self, field: &'static str) -> Result<Option<f64>, RuleError> {
        self.convert_field(field, "a number", as_number)
    }

    /// Reads a 64-bit integer.
    pub fn long(&self, field: &'static str) -> Result<Option<i64>, RuleError> {
        self.convert_field(field, "an integer", as_long)
    }

    /// Reads a number that must be at least `min`.
    pub fn number_at_least(
        &self,
        field: &'static str,
        default: f64,
        min: f64,
    ) -> Result<f64, RuleError> {
        let number = self.number(field)?.unwrap_or(default);
        if number >= min {
            Ok(number)
        } else {
            Err(self.error(field, format!("{number} is less than {min}")))
        }
    }

    /// Reads a 32-bit integer that must be at least `min`.
    pub fn integer(&self, field: &'static str, default: i32, min: i32) -> Result<i32, RuleError> {
        let number = self.number_at_least(field, f64::from(default), f64::from(min))?;
        if number.fract() == 0.0 && number <= f64::from(i32::MAX) {
            Ok(number as i32)
        } else {
            Err(self.error(field, format!("{number} is not a 32-bit integer")))
        }
    }

    /// Reads a constant of an enumeration, which must be between 0 and `max`.
    pub fn enum_constant(
        &self,
        field: &'static str,
        default: i32,
        max: i32,
    ) -> Result<i32, RuleError> {
        match self.integer(field, default, 0)? {
            choice if choice <= max => Ok(choice),
            other => Err(self.error(field, format!("expected 0 to {max}, found {other}"))),
        }
    }

    /// Reads a 32-bit integer that must be at least 1.
    pub fn positive_integer(&self, field: &'static str, default: u32) -> Result<u32, RuleError> {
        let default = i32::try_from(default).unwrap_or(i32::MAX);
        Ok(self.integer(field, default, 1)?.unsigned_abs())
    }

    /// Reads a boolean.
    pub fn flag(&self, field: &'static str, default: bool) -> Result<bool, RuleError> {
        let flag = self.convert_field(field, "true or false", as_flag)?;
        Ok(flag.unwrap_or(default))
    }

    /// Reads a string. A blank string counts as absent.
    pub fn text(&self, field: &'static str) -> Result<Option<&'a str>, RuleError> {
        let text = self.convert_field(field, "a string", Json::as_str)?;
        Ok(text.filter(|text| !text.trim().is_empty()))
    }

    /// Reads a string that must be present.
    pub fn required_text(&self, field: &'static str) -> Result<String, RuleError> {
        let text = self.text(field)?;
        text.map(str::to_owned).ok_or_else(|| self.missing(field))
    }
}
