//! Encoding and decoding helpers shared by all JSON bodies.
//!
//! Decoding is lenient: non-standard JSON is normalized, null fields are treated as missing, and
//! integers may be written as numbers or as strings.

use bytes::Bytes;
use serde::de::{DeserializeOwned, Deserializer, Error};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::body::error::BodyError;
use crate::lenient;
use crate::scalar::Scalar;

/// Implements `encode` and `decode` for the given body types.
macro_rules! json_body {
    ($($kind:ident),*) => {$(
        impl $kind {
            /// Encodes the body as compact, standard JSON.
            pub fn encode(&self) -> bytes::Bytes {
                $crate::body::json::write(self)
            }

            /// Decodes the body, accepting fastjson's non-standard syntax.
            ///
            /// # Errors
            /// Returns an error if the input is not a valid body of this type.
            pub fn decode(from: &[u8]) -> Result<Self, $crate::body::error::BodyError> {
                $crate::body::json::read_object(from, stringify!($kind))
            }
        }
    )*};
}

pub(crate) use json_body;

pub(crate) fn write<T: Serialize>(body: &T) -> Bytes {
    let text = serde_json::to_vec(body);
    Bytes::from(text.expect("bodies have string keys and finite depth, so they serialise"))
}

pub(crate) fn read<T: DeserializeOwned>(from: &[u8], kind: &'static str) -> Result<T, BodyError> {
    let wrap = |source| BodyError::Json { kind, source };
    let text = lenient::text(from);
    let mut value: Value = match serde_json::from_str(&text) {
        Ok(value) => value,
        Err(error) => lenient::normalize(&text)
            .and_then(|normalized| serde_json::from_str(&normalized).ok())
            .ok_or_else(|| wrap(error))?,
    };
    drop_nulls(&mut value);
    T::deserialize(value).map_err(wrap)
}

/// Decodes a body that must be a JSON object. Arrays are rejected explicitly, because serde would
/// accept an array as a struct and decode `[]` as all defaults.
pub(crate) fn read_object<T: DeserializeOwned>(
    from: &[u8],
    kind: &'static str,
) -> Result<T, BodyError> {
    let first = from.iter().find(|byte| !byte.is_ascii_whitespace());
    if first == Some(&b'[') {
        let source = serde_json::Error::custom("expected an object, found an array");
        return Err(BodyError::Json { kind, source });
    }
    read(from, kind)
}

/// Removes nulls recursively. The parser's depth limit of 128 bounds the recursion.
fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => {
            items.retain(|item| !item.is_null());
            items.iter_mut().for_each(drop_nulls);
        }
        _ => {}
    }
}

/// Deserializes an integer from a number or a string. C++ clients write 64-bit integers as strings.
pub(crate) fn integer<'de, D: Deserializer<'de>, T: TryFrom<i64>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let scalar = Scalar::deserialize(deserializer)?;
    let whole = scalar.integer().and_then(|whole| T::try_from(whole).ok());
    whole.ok_or_else(|| D::Error::custom("expected an integer"))
}

/// Deserializes a string, converting other values to their string form.
pub(crate) fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(Scalar::deserialize(deserializer)?.into_text().unwrap_or_default())
}

/// Deserializes an optional string, converting other values to their string form.
pub(crate) fn some_text<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    Ok(Scalar::deserialize(deserializer)?.into_text())
}

/// Deserializes a Java enum by name or by ordinal, falling back to `unknown`.
pub(crate) fn ordinal<'de, D: Deserializer<'de>, T: Copy>(
    deserializer: D,
    names: &[(&str, T)],
    unknown: T,
) -> Result<T, D::Error> {
    let scalar = Scalar::deserialize(deserializer)?;
    let by_ordinal = || scalar.integer().and_then(|at| names.get(usize::try_from(at).ok()?));
    let found = match &scalar {
        Scalar::Text(name) => names.iter().find(|(known, _)| known == name).or_else(by_ordinal),
        _ => by_ordinal(),
    };
    Ok(found.map_or(unknown, |(_, value)| *value))
}
