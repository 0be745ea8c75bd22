//! Conversions between `BigDecimal` and the decimals of other crates. None of them rounds.

use super::ConvertError;
use crate::BigDecimal;

#[cfg(feature = "rust_decimal")]
impl From<rust_decimal::Decimal> for BigDecimal {
    fn from(decimal: rust_decimal::Decimal) -> Self {
        // Every formatted decimal is valid in Java.
        Self::new(decimal.to_string()).unwrap_or_default()
    }
}

#[cfg(feature = "rust_decimal")]
impl TryFrom<&BigDecimal> for rust_decimal::Decimal {
    type Error = ConvertError;

    fn try_from(decimal: &BigDecimal) -> Result<Self, ConvertError> {
        // The crate's own parser of exponents rounds the digits before them.
        let convert = || {
            let (unscaled, scale) = decimal.to_unscaled()?;
            let mut mantissa: i128 = unscaled.parse().ok()?;
            if scale < 0 {
                mantissa = mantissa.checked_mul(10_i128.checked_pow(scale.unsigned_abs())?)?;
            }
            Self::try_from_i128_with_scale(mantissa, scale.max(0).unsigned_abs()).ok()
        };
        convert().ok_or_else(|| ConvertError::new::<Self>(decimal))
    }
}

#[cfg(feature = "bigdecimal")]
impl TryFrom<&bigdecimal::BigDecimal> for BigDecimal {
    type Error = ConvertError;

    fn try_from(decimal: &bigdecimal::BigDecimal) -> Result<Self, ConvertError> {
        let (unscaled, scale) = decimal.as_bigint_and_exponent();
        let scale = i32::try_from(scale).ok();
        scale
            .and_then(|scale| Self::from_unscaled(&unscaled.to_string(), scale))
            .ok_or_else(|| ConvertError::new::<Self>(decimal))
    }
}

#[cfg(feature = "bigdecimal")]
impl TryFrom<&BigDecimal> for bigdecimal::BigDecimal {
    type Error = ConvertError;

    fn try_from(decimal: &BigDecimal) -> Result<Self, ConvertError> {
        let convert = || {
            let (unscaled, scale) = decimal.to_unscaled()?;
            Some(Self::new(unscaled.parse().ok()?, scale.into()))
        };
        convert().ok_or_else(|| ConvertError::new::<Self>(decimal))
    }
}
