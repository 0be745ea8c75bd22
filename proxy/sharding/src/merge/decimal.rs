//! Arithmetic for SQL DECIMAL values, whose 65 digits exceed Rust's integer types.

use std::cmp::Ordering;
use std::fmt;

/// An arbitrary-precision decimal. For example, `-12.50` has the digits 1250 and scale 2.
#[derive(Clone, Debug, Default)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// Decimal digits, most significant first, without leading zeros.
    digits: Vec<u8>,
    scale: usize,
}

/// Number of decimal digits per word in the server's representation.
const DIGITS_PER_WORD: usize = 9;
/// Number of decimals that division and AVG add: the default `div_precision_increment`.
pub(crate) const DIV_PRECISION_INCREMENT: usize = 4;
/// Maximum number of digits of a divisor, so that long division fits in 128 bits.
const DIVISOR_DIGITS_MAX: usize = 37;
/// Maximum number of digits accepted. No server produces longer numbers.
const DIGITS_MAX: usize = 1000;

impl Decimal {
    /// Parses a number such as `-12.50`, or returns `None` if it is malformed.
    pub(crate) fn read(text: &[u8]) -> Option<Self> {
        let (is_negative, text) = match text.split_first()? {
            (b'-', rest) => (true, rest),
            (b'+', rest) => (false, rest),
            _ => (false, text),
        };

        let point = text.iter().position(|&byte| byte == b'.');
        let scale = point.map_or(0, |point| text.len() - point - 1);
        let count = text.len() - usize::from(point.is_some());
        let is_digit = |(index, byte): (usize, &u8)| byte.is_ascii_digit() || Some(index) == point;
        if count == 0 || count > DIGITS_MAX || !text.iter().enumerate().all(is_digit) {
            return None;
        }

        let digits = text
            .iter()
            .filter(|&&byte| byte != b'.')
            .map(|byte| byte - b'0');
        Some(Self::new(is_negative, digits.collect(), scale))
    }

    fn new(is_negative: bool, mut digits: Vec<u8>, scale: usize) -> Self {
        let zeros = digits.iter().take_while(|&&digit| digit == 0).count();
        digits.drain(..zeros);
        Self {
            is_negative: is_negative && !digits.is_empty(),
            digits,
            scale,
        }
    }

    /// Returns the digits at a larger scale, zero-padded to at least `length`.
    fn digits_at_scale(&self, scale: usize, length: usize) -> Vec<u8> {
        let digit_count = self.digits.len() + scale - self.scale;
        let mut digits = vec![0; length.saturating_sub(digit_count)];
        digits.extend(&self.digits);
        digits.resize(length.max(digit_count), 0);
        digits
    }

    fn aligned_digits(&self, other: &Self) -> (Vec<u8>, Vec<u8>, usize) {
        let scale = self.scale.max(other.scale);
        let length = |number: &Self| number.digits.len() + scale - number.scale;
        let length = length(self).max(length(other));
        (
            self.digits_at_scale(scale, length),
            other.digits_at_scale(scale, length),
            scale,
        )
    }

    pub(crate) fn add(&self, other: &Self) -> Self {
        let (mut left, mut right, scale) = self.aligned_digits(other);
        if self.is_negative == other.is_negative {
            let mut carry = 0;
            for (left, right) in left.iter_mut().zip(&right).rev() {
                let sum = *left + right + carry;
                (*left, carry) = (sum % 10, sum / 10);
            }
            left.insert(0, carry);
            return Self::new(self.is_negative, left, scale);
        }

        let is_swapped = left < right;
        if is_swapped {
            std::mem::swap(&mut left, &mut right);
        }

        let mut borrow = 0;
        for (left, right) in left.iter_mut().zip(&right).rev() {
            let subtrahend = right + borrow;
            borrow = u8::from(*left < subtrahend);
            *left = *left + 10 * borrow - subtrahend;
        }
        Self::new(self.is_negative != is_swapped, left, scale)
    }

    pub(crate) fn negated(&self) -> Self {
        Self::new(!self.is_negative, self.digits.clone(), self.scale)
    }

    pub(crate) fn multiply(&self, other_digit: &Self) -> Self {
        let mut product = vec![0u32; self.digits.len() + other_digit.digits.len()];
        for (index, digit) in self.digits.iter().enumerate().rev() {
            for (other_index, other_digit) in other_digit.digits.iter().enumerate().rev() {
                let position = index + other_index + 1;
                let sum = product[position] + u32::from(*digit) * u32::from(*other_digit);
                product[position] = sum % 10;
                product[position - 1] += sum / 10;
            }
        }

        let digits = product.into_iter().map(|digit| digit as u8).collect();
        let is_negative = self.is_negative != other_digit.is_negative;
        Self::new(is_negative, digits, self.scale + other_digit.scale)
    }

    /// Returns the value rounded or padded to `scale` decimals.
    pub(crate) fn with_scale(&self, scale: usize) -> Self {
        self.clone().rounded(scale)
    }

    pub(crate) fn scale(&self) -> usize {
        self.scale
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.digits.is_empty()
    }

    /// Divides with the server's intermediate precision, truncating at a multiple of nine decimals.
    /// Returns `None` if the divisor is zero or too long. Source: MariaDB/server:strings/decimal.c,
    /// do_div_mod
    pub(crate) fn divide(&self, denominator: &Self) -> Option<Self> {
        if denominator.is_zero() || denominator.digits.len() > DIVISOR_DIGITS_MAX {
            return None;
        }

        let word_aligned_scale = |number: &Self| number.scale.next_multiple_of(DIGITS_PER_WORD);
        let operand_scale = word_aligned_scale(self) + word_aligned_scale(denominator);
        let extra_scale =
            DIV_PRECISION_INCREMENT.saturating_sub(operand_scale - self.scale - denominator.scale);
        let quotient_scale = (operand_scale + extra_scale).next_multiple_of(DIGITS_PER_WORD);

        let add = |number, digit: &u8| number * 10 + u128::from(*digit);
        let mut remainder = 0u128;
        let divisor = denominator.digits.iter().fold(0u128, add);
        let mut quotient = self.digits_at_scale(quotient_scale + denominator.scale, 0);
        for digit in &mut quotient {
            remainder = add(remainder, digit);
            *digit = (remainder / divisor) as u8;
            remainder %= divisor;
        }

        let is_negative = self.is_negative != denominator.is_negative;
        Some(Self::new(is_negative, quotient, quotient_scale))
    }

    fn rounded(mut self, scale: usize) -> Self {
        let dropped_digits = self.scale.saturating_sub(scale);
        if dropped_digits == 0 {
            let digits = self.digits_at_scale(scale, 0);
            return Self::new(self.is_negative, digits, scale);
        }

        let missing = (dropped_digits + 1).saturating_sub(self.digits.len());
        self.digits.splice(0..0, vec![0; missing]);
        let end = self.digits.len() - dropped_digits;
        let rounds_up = self.digits[end] >= 5;
        self.digits.truncate(end);

        let rounded = Self::new(self.is_negative, self.digits, scale);
        if rounds_up {
            rounded.add(&Self::new(self.is_negative, vec![1], scale))
        } else {
            rounded
        }
    }

    pub(crate) fn to_f64(&self) -> f64 {
        self.to_string().parse().unwrap_or_default()
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.digits_at_scale(self.scale, self.scale + 1);
        let point = digits.len() - self.scale;
        if self.is_negative {
            f.write_str("-")?;
        }

        for (index, digit) in digits.iter().enumerate() {
            if index == point {
                f.write_str(".")?;
            }
            write!(f, "{digit}")?;
        }
        Ok(())
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let (left, right, _) = self.aligned_digits(other);
        match (self.is_negative, other.is_negative) {
            (false, true) => Ordering::Greater,
            (true, false) => Ordering::Less,
            (false, false) => left.cmp(&right),
            (true, true) => right.cmp(&left),
        }
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Decimal {}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_decimal(text: &str) -> Decimal {
        Decimal::read(text.as_bytes()).unwrap()
    }

    #[test]
    fn sums_and_quotients_match_mariadb() {
        let sums = [
            ("1", "2", "3"),
            ("99.95", "0.05", "100.00"),
            ("-1.5", "1", "-0.5"),
            ("1", "-1.00", "0.00"),
            ("0.001", "-1", "-0.999"),
            (
                "99999999999999999999999999999999999999999999999999",
                "1",
                "100000000000000000000000000000000000000000000000000",
            ),
        ];
        for (left, right, sum) in sums {
            assert_eq!(
                parse_decimal(left).add(&parse_decimal(right)).to_string(),
                sum,
                "{left} + {right}"
            );
            assert_eq!(
                parse_decimal(right).add(&parse_decimal(left)).to_string(),
                sum,
                "{right} + {left}"
            );
        }

        // The expected values are AVG results of MariaDB 10.11.
        let quotients = [
            ("2", "3", 4, "0.6667"),
            ("-2", "3", 4, "-0.6667"),
            ("2.00", "3", 6, "0.666667"),
            ("2.0000", "3", 8, "0.66666667"),
            ("2.00000", "3", 9, "0.666666666"),
            ("2.000000", "3", 10, "0.6666666667"),
            ("2.00000000", "3", 12, "0.666666666667"),
            ("2.00000000000000", "3", 18, "0.666666666666666666"),
            ("10", "4", 4, "2.5000"),
            ("1", "20000", 4, "0.0001"),
            ("0", "7", 4, "0.0000"),
            ("1.5", "-0.25", 5, "-6.00000"),
        ];
        for (number, divisor, scale, quotient) in quotients {
            let divisor = parse_decimal(divisor);
            let actual = parse_decimal(number)
                .divide(&divisor)
                .unwrap()
                .with_scale(scale);
            assert_eq!(actual.to_string(), quotient, "{number} / {divisor}");
        }

        // Division fails for a divisor of zero, and for one with too many digits.
        assert!(parse_decimal("1").divide(&parse_decimal("0.00")).is_none());
        assert!(
            parse_decimal("1")
                .divide(&parse_decimal(&"9".repeat(38)))
                .is_none()
        );
    }

    #[test]
    fn multiplication_keeps_all_digits() {
        let products = [
            ("12", "12", "144"),
            ("-1.5", "0.2", "-0.30"),
            (
                "99999999999999999999",
                "99999999999999999999",
                "9999999999999999999800000000000000000001",
            ),
            ("0.00", "-7", "0.00"),
        ];
        for (left, right, product) in products {
            assert_eq!(
                parse_decimal(left)
                    .multiply(&parse_decimal(right))
                    .to_string(),
                product
            );
        }

        assert_eq!(parse_decimal("0").with_scale(2).to_string(), "0.00");
        assert_eq!(parse_decimal("-1.005").with_scale(2).to_string(), "-1.01");
    }

    #[test]
    fn numbers_are_ordered_by_value() {
        let ordered = [
            "-10", "-9.5", "-0.1", "0", "0.05", "0.5", "3", "10", "10.01",
        ];
        for pair in ordered.windows(2) {
            assert!(parse_decimal(pair[0]) < parse_decimal(pair[1]), "{pair:?}");
        }
        assert_eq!(parse_decimal("1.50"), parse_decimal("001.5"));
        for text in ["", "-", ".", "1e5", "1.2.3", "a"] {
            assert!(Decimal::read(text.as_bytes()).is_none(), "{text}");
        }
    }
}
