//! Decoding of integers from any of the database's numeric types.

use std::error::Error;

use tokio_postgres::types::{FromSql, Type};

/// An integer read from a `smallint`, `integer`, `bigint` or `decode_numeric` column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AnyInteger(pub(super) i64);

impl<'a> FromSql<'a> for AnyInteger {
    fn from_sql(sql_type: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        let number = match *sql_type {
            Type::INT2 => i16::from_sql(sql_type, raw)?.into(),
            Type::INT4 => i32::from_sql(sql_type, raw)?.into(),
            Type::NUMERIC => {
                decode_numeric(raw).ok_or("numeric value is not an integer or exceeds 64 bits")?
            }
            _ => i64::from_sql(sql_type, raw)?,
        };
        Ok(Self(number))
    }

    fn accepts(sql_type: &Type) -> bool {
        matches!(
            *sql_type,
            Type::INT2 | Type::INT4 | Type::INT8 | Type::NUMERIC
        )
    }
}

/// Decodes a binary `decode_numeric` as an integer. The format is the digit count, the weight of
/// the first digit, the sign and the scale, followed by base-10,000 digits
/// (postgres/postgres:src/backend/utils/adt/numeric.c, `numeric_send`).
fn decode_numeric(raw: &[u8]) -> Option<i64> {
    let (words, []) = raw.as_chunks::<2>() else {
        return None;
    };

    let mut words = words.iter().map(|word| i16::from_be_bytes(*word));
    let count = words.next()?;
    let weight = words.next()?;
    let sign = words.next()?;
    let _scale = words.next()?;

    let mut number = 0_i64;
    let mut digits = words.take(usize::try_from(count).ok()?);
    for _ in 0..=weight {
        let digit = digits.next().unwrap_or(0);
        number = number.checked_mul(10_000)?.checked_add(digit.into())?;
    }

    if digits.any(|digit| digit != 0) {
        return None;
    }
    match sign {
        0 => Some(number),
        0x4000 => Some(-number),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_is_decoded_only_if_it_is_an_integer() {
        let decode = |words: &[i16]| {
            let raw: Vec<u8> = words.iter().flat_map(|word| word.to_be_bytes()).collect();
            decode_numeric(&raw)
        };

        assert_eq!(decode(&[0, 0, 0, 0]), Some(0));
        assert_eq!(decode(&[1, 0, 0, 0, 7]), Some(7));
        assert_eq!(decode(&[2, 1, 0, 0, 1, 2345]), Some(12_345));
        // 20,000: the trailing zero digit is omitted.
        assert_eq!(decode(&[1, 1, 0, 0, 2]), Some(20_000));
        assert_eq!(decode(&[1, 0, 0x4000, 0, 7]), Some(-7));
        // The inputs are 0.5, NaN, a value above 64 bits and a truncated value.
        assert_eq!(decode(&[1, -1, 0, 1, 5000]), None);
        assert_eq!(decode(&[0, 0, i16::MIN | 0x4000, 0]), None);
        assert_eq!(decode(&[1, 9, 0, 0, 9999]), None);
        assert_eq!(decode(&[1, 0]), None);
    }
}
