//! Runtime values, and RocketMQ's rules for comparing values of different types.
//!
//! Every property is a string. When it is compared with a number, it is converted to *that number's
//! type*. If the conversion fails, evaluation is aborted and the message does not match, regardless
//! of the rest of the expression.
//!
//! | Property `a` | Condition | Result |
//! |---|---|---|
//! | `5` | `a = 5`, `a = 5.0`, `a > 4` | true |
//! | `5.0` | `a = 5.0` | true |
//! | `5.0` | `a = 5`, `a > 4` | aborted: `5.0` is not an integer |
//! | `x` | `a = 5 OR a = 'x'` | aborted |
//! | `x` | `a = 'x' OR a = 5` | true: `OR` short-circuits |
//! | `9`, with property `b` = `10` | `a < b` | true: both are converted to floating point |

use std::cmp::Ordering;

/// A value produced during evaluation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
    Text(&'a str),
}

/// A failed type conversion. It aborts the evaluation, and the message does not match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConversionError;

/// Compares two values after converting them to a common type. A boolean and a number compare as
/// `Less` in either order.
pub(crate) fn compare(left: Value<'_>, right: Value<'_>) -> Result<Ordering, ConversionError> {
    use Value::{Bool, Double, Int, Long, Text};
    Ok(match (left, right) {
        (Bool(left), Bool(right)) => left.cmp(&right),
        (Text(left), Text(right)) => left.cmp(right),
        (Int(left), Int(right)) => left.cmp(&right),
        (Int(left), Long(right)) => i64::from(left).cmp(&right),
        (Long(left), Int(right)) => left.cmp(&i64::from(right)),
        (Long(left), Long(right)) => left.cmp(&right),
        (Double(left), Double(right)) => decimal_order(left, right),
        (Double(left), Int(right)) => decimal_order(left, f64::from(right)),
        (Int(left), Double(right)) => decimal_order(f64::from(left), right),
        (Double(left), Long(right)) => decimal_order(left, right as f64),
        (Long(left), Double(right)) => decimal_order(left as f64, right),
        (Text(left), Int(right)) => whole::<i32>(left)?.cmp(&right),
        (Int(left), Text(right)) => left.cmp(&whole(right)?),
        (Text(left), Long(right)) => whole::<i64>(left)?.cmp(&right),
        (Long(left), Text(right)) => left.cmp(&whole(right)?),
        (Text(left), Double(right)) => decimal_order(decimal(left)?, right),
        (Double(left), Text(right)) => decimal_order(left, decimal(right)?),
        (Text(left), Bool(right)) => left.eq_ignore_ascii_case("true").cmp(&right),
        (Bool(_), Text(_)) => return Err(ConversionError),
        (Bool(_), _) | (_, Bool(_)) => Ordering::Less,
    })
}

/// Compares two values for `<`, `<=`, `>` and `>=`. Unlike [`compare`], it converts two strings to
/// floating-point numbers.
pub(crate) fn compare_order(
    left: Value<'_>,
    right: Value<'_>,
) -> Result<Ordering, ConversionError> {
    match (left, right) {
        (Value::Text(left), Value::Text(right)) => {
            Ok(decimal_order(decimal(left)?, decimal(right)?))
        }
        _ => compare(left, right),
    }
}

/// Negates a number. Returns `None` for other types.
pub(crate) fn negate(value: Value<'_>) -> Option<Value<'_>> {
    match value {
        Value::Int(value) => Some(Value::Int(value.wrapping_neg())),
        Value::Long(value) => Some(Value::Long(value.wrapping_neg())),
        Value::Double(value) => Some(Value::Double(-value)),
        Value::Bool(_) | Value::Text(_) => None,
    }
}

fn whole<T: std::str::FromStr>(text: &str) -> Result<T, ConversionError> {
    text.parse().map_err(|_| ConversionError)
}

/// Parses a string like Java's `Double.parseDouble`, but without hexadecimal support.
fn decimal(text: &str) -> Result<f64, ConversionError> {
    let text = text.trim_matches(|letter: char| letter <= ' ');
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(unsigned, "NaN" | "Infinity") {
        return text.parse().map_err(|_| ConversionError);
    }
    let digits = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    // Rust also parses words such as "inf" and "nan", which Java rejects.
    let is_plain = |letter: char| letter.is_ascii_digit() || "+-.eE".contains(letter);
    if digits.chars().all(is_plain) {
        digits.parse().map_err(|_| ConversionError)
    } else {
        Err(ConversionError)
    }
}

/// Orders like Java's `Double.compare`: NaN is the greatest value, and -0 is less than 0.
fn decimal_order(left: f64, right: f64) -> Ordering {
    match (left.is_nan(), right.is_nan()) {
        (false, false) => left.total_cmp(&right),
        (left, right) => left.cmp(&right),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_converted_to_the_other_operands_type() {
        let text = Value::Text;
        for (left, right, expected) in [
            (text("5"), Value::Int(5), Ok(Ordering::Equal)),
            (text("5"), Value::Double(5.0), Ok(Ordering::Equal)),
            (text(" 5.5d "), Value::Double(5.0), Ok(Ordering::Greater)),
            (text("5.0"), Value::Int(5), Err(ConversionError)),
            (text("3000000000"), Value::Int(5), Err(ConversionError)),
            (text("3000000000"), Value::Long(5), Ok(Ordering::Greater)),
            (text("inf"), Value::Double(5.0), Err(ConversionError)),
            (text("-Infinity"), Value::Double(5.0), Ok(Ordering::Less)),
            (text("NaN"), Value::Double(5.0), Ok(Ordering::Greater)),
            (text("TRUE"), Value::Bool(true), Ok(Ordering::Equal)),
            (Value::Bool(true), text("true"), Err(ConversionError)),
            (Value::Bool(true), Value::Int(1), Ok(Ordering::Less)),
        ] {
            assert_eq!(compare(left, right), expected, "{left:?} {right:?}");
        }
        assert_eq!(compare(text("9"), text("10")), Ok(Ordering::Greater));
        assert_eq!(compare_order(text("9"), text("10")), Ok(Ordering::Less));
        assert_eq!(compare_order(text("a"), text("b")), Err(ConversionError));
    }

    #[test]
    fn only_numbers_can_be_negated() {
        assert_eq!(negate(Value::Long(3)), Some(Value::Long(-3)));
        assert_eq!(negate(Value::Text("3")), None);
    }
}
