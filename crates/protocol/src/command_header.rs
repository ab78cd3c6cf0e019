//! Typed custom headers, and the macro that declares them.

use crate::ext_fields::ExtFields;
use crate::request_code::RequestCode;

/// A typed representation of a command's extension fields.
pub trait CommandHeader: Sized {
    /// Writes the header's fields to `to`.
    fn encode(&self, to: &mut ExtFields);

    /// Writes the fields with the names that requests of `code` use. Only send requests have two
    /// sets of names, so the default implementation calls `encode`.
    fn encode_for(&self, _code: RequestCode, to: &mut ExtFields) {
        self.encode(to);
    }

    /// Decodes the header, ignoring unknown fields.
    ///
    /// # Errors
    /// Returns an error if a required field is missing or a value is invalid.
    fn decode(from: &ExtFields) -> Result<Self, HeaderError>;
}

/// An error from decoding a custom header. Servers should respond with `SYSTEM_ERROR` and use this
/// error as the remark.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HeaderError {
    /// A required field is missing.
    #[error("the required header field {field} is missing")]
    Missing {
        /// The field's name on the wire.
        field: &'static str,
    },
    /// A field's value cannot be parsed as the field's type.
    #[error("invalid value {value:?} for header field {field}; expected {expected}")]
    Invalid {
        /// The field's name on the wire.
        field: &'static str,
        /// The received value, truncated to 100 characters.
        value: String,
        /// A description of the expected type.
        expected: &'static str,
    },
}

/// A type that can be used as a header field.
pub trait FieldValue: Sized {
    /// Writes `self` as the field `name`. An absent optional value writes nothing.
    fn write(&self, name: &'static str, to: &mut ExtFields);
    /// Reads the field `name`.
    ///
    /// # Errors
    /// Returns an error if the value is invalid, or if the field is missing and not an `Option`.
    fn read(name: &'static str, from: &ExtFields) -> Result<Self, HeaderError>;
}

fn required<'a>(name: &'static str, from: &'a ExtFields) -> Result<&'a str, HeaderError> {
    from.get(name).ok_or(HeaderError::Missing { field: name })
}

fn invalid(field: &'static str, value: &str, expected: &'static str) -> HeaderError {
    HeaderError::Invalid { field, value: value.chars().take(100).collect(), expected }
}

impl FieldValue for String {
    fn write(&self, name: &'static str, to: &mut ExtFields) {
        to.set(name, self);
    }

    fn read(name: &'static str, from: &ExtFields) -> Result<Self, HeaderError> {
        required(name, from).map(str::to_owned)
    }
}

impl FieldValue for bool {
    fn write(&self, name: &'static str, to: &mut ExtFields) {
        to.set(name, if *self { "true" } else { "false" });
    }

    /// Parses like Java's `Boolean.parseBoolean`, which treats anything but "true" as false. "1" is
    /// also true, because C++ clients send it.
    fn read(name: &'static str, from: &ExtFields) -> Result<Self, HeaderError> {
        required(name, from).map(|text| text.eq_ignore_ascii_case("true") || text == "1")
    }
}

macro_rules! number_field {
    ($($number:ty: $set:ident, $expected:literal);*) => {$(
        impl FieldValue for $number {
            fn write(&self, name: &'static str, to: &mut ExtFields) {
                to.$set(name, (*self).into());
            }

            fn read(name: &'static str, from: &ExtFields) -> Result<Self, HeaderError> {
                let text = required(name, from)?;
                text.parse().map_err(|_| invalid(name, text, $expected))
            }
        }
    )*};
}

number_field!(
    i32: set_integer, "a 32-bit integer";
    i64: set_integer, "a 64-bit integer";
    f64: set_decimal, "a decimal number"
);

impl<T: FieldValue> FieldValue for Option<T> {
    fn write(&self, name: &'static str, to: &mut ExtFields) {
        if let Some(value) = self {
            value.write(name, to);
        }
    }

    /// Returns `None` for a missing field. An empty value, which C++ clients send, is also `None`
    /// if it is not valid for `T`.
    fn read(name: &'static str, from: &ExtFields) -> Result<Self, HeaderError> {
        match from.get(name) {
            None => Ok(None),
            Some("") => Ok(T::read(name, from).ok()),
            Some(_) => T::read(name, from).map(Some),
        }
    }
}

/// Reads a field, returning `absent` if it is missing.
pub(crate) fn read_or<T: FieldValue>(
    name: &'static str,
    from: &ExtFields,
    absent: T,
) -> Result<T, HeaderError> {
    Ok(Option::<T>::read(name, from)?.unwrap_or(absent))
}

/// Declares a header struct and implements [`CommandHeader`] for it. Each field specifies its wire
/// name, optionally followed by `or VALUE`, the default for a missing field.
macro_rules! command_header {
    ($(#[$meta:meta])* $name:ident {
        $($(#[$field_meta:meta])* $field:ident: $kind:ty = $wire:literal $(or $absent:expr)?,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Debug, Default)]
        pub struct $name {
            $($(#[$field_meta])* pub $field: $kind,)*
        }

        impl $crate::command_header::CommandHeader for $name {
            fn encode(&self, _to: &mut $crate::ext_fields::ExtFields) {
                $($crate::command_header::FieldValue::write(&self.$field, $wire, _to);)*
            }

            fn decode(
                _from: &$crate::ext_fields::ExtFields,
            ) -> Result<Self, $crate::command_header::HeaderError> {
                Ok(Self {
                    $($field: $crate::command_header::read_field!(
                        $kind, $wire, _from $(, $absent)?
                    ),)*
                })
            }
        }
    };
}

/// Reads one field for [`command_header!`], with an optional default value.
macro_rules! read_field {
    ($kind:ty, $wire:literal, $from:expr) => {
        <$kind as $crate::command_header::FieldValue>::read($wire, $from)?
    };
    ($kind:ty, $wire:literal, $from:expr, $absent:expr) => {
        $crate::command_header::read_or::<$kind>($wire, $from, $absent)?
    };
}

pub(crate) use {command_header, read_field};
