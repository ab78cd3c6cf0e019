//! A command's extension fields (`extFields`), which make up its custom header.

use core::fmt::NumBuffer;
use std::fmt::Write;
use std::ops::Range;

/// The initial capacities, in fields and in bytes, which are enough for most headers.
const INITIAL_FIELD_CAPACITY: usize = 16;
const INITIAL_BYTE_CAPACITY: usize = 320;

/// A string map that preserves insertion order. Inserting an existing name replaces its value.
///
/// Lookup is linear, because real headers have at most about 30 fields. [`ExtFields::COUNT_MAX`]
/// limits the number that a decoder accepts.
#[derive(Clone, Default)]
pub struct ExtFields {
    /// Contains all inserted names and values, in one allocation.
    text: String,
    fields: Vec<Field>,
    /// Has the [`bit_of`] each inserted name, so that most missing names need no search.
    bits: u64,
}

/// The ranges of a name and its value in the text.
#[derive(Clone)]
struct Field {
    bit: u64,
    name: Range<usize>,
    value: Range<usize>,
}

/// Returns a number with one bit, which differs between most names of a header.
#[inline]
fn bit_of(name: &[u8]) -> u64 {
    let byte = |at: usize| usize::from(name.get(at).copied().unwrap_or_default());
    let hash = 7 * name.len() + 3 * byte(0) + byte(name.len().wrapping_sub(1));
    1 << (hash % 64)
}

impl ExtFields {
    /// The maximum number of fields in a decoded header.
    pub const COUNT_MAX: usize = 1024;

    /// Creates an empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty map whose fields are parts of `text`; see [`ExtFields::set_parts`].
    pub(crate) fn within(text: &str) -> Self {
        let fields = Vec::with_capacity(INITIAL_FIELD_CAPACITY);
        Self { text: text.to_owned(), fields, bits: 0 }
    }

    /// Returns the value of `name`.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.position(name.as_bytes()).map(|at| &self.text[self.fields[at].value.clone()])
    }

    /// Sets the value of `name`. An existing field keeps its position.
    pub fn insert(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.set(&name.into(), &value.into());
    }

    /// Sets a field like [`ExtFields::insert`], but from borrowed strings.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.set_with(name, |text| text.push_str(value));
    }

    /// Sets a field to a formatted number without allocating a temporary `String`.
    pub(crate) fn set_decimal(&mut self, name: &str, value: f64) {
        self.set_with(name, |text| {
            write!(text, "{value}").expect("writing to a String cannot fail")
        });
    }

    /// Sets a field to an integer, without the cost of a formatter.
    pub(crate) fn set_integer(&mut self, name: &str, value: i64) {
        self.set(name, value.format_into(&mut NumBuffer::new()));
    }

    fn set_with(&mut self, name: &str, push_value: impl FnOnce(&mut String)) {
        if self.fields.capacity() == 0 {
            self.fields = Vec::with_capacity(INITIAL_FIELD_CAPACITY);
            self.text = String::with_capacity(INITIAL_BYTE_CAPACITY);
        }
        let start = self.text.len();
        self.text.push_str(name);
        push_value(&mut self.text);
        self.set_parts(start..start + name.len(), start + name.len()..self.text.len());
    }

    /// Sets a field whose name and value are already in the text, at character boundaries.
    #[inline]
    pub(crate) fn set_parts(&mut self, name: Range<usize>, value: Range<usize>) {
        let bytes = &self.text.as_bytes()[name.clone()];
        if let Some(at) = self.position(bytes) {
            self.fields[at].value = value;
            return;
        }
        let bit = bit_of(bytes);
        self.bits |= bit;
        self.fields.push(Field { bit, name, value });
    }

    /// Removes `name` and returns its value.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        let field = self.fields.remove(self.position(name.as_bytes())?);
        Some(self.text[field.value].to_owned())
    }

    /// Iterates over the names and values in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fields.iter().cloned().map(|field| (&self.text[field.name], &self.text[field.value]))
    }

    /// Returns the number of fields.
    pub fn len(&self) -> usize {
        self.fields.len()
    }

    /// Returns true if there are no fields.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    #[inline]
    fn position(&self, name: &[u8]) -> Option<usize> {
        let bit = bit_of(name);
        if self.bits & bit == 0 {
            return None;
        }
        let text = self.text.as_bytes();
        self.fields.iter().position(|field| field.bit == bit && text[field.name.clone()] == *name)
    }
}

impl PartialEq for ExtFields {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for ExtFields {}

impl std::fmt::Debug for ExtFields {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_tuple("ExtFields").field(&self.iter().collect::<Vec<_>>()).finish()
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for ExtFields {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(fields: I) -> Self {
        let mut all = Self::new();
        for (name, value) in fields {
            all.insert(name, value);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::ExtFields;

    #[test]
    fn names_are_unique_and_order_is_preserved() {
        let mut fields: ExtFields = [("b", "1"), ("a", "2"), ("b", "3")].into_iter().collect();
        assert_eq!(fields.iter().collect::<Vec<_>>(), [("b", "3"), ("a", "2")]);
        assert_eq!((fields.get("a"), fields.get("c"), fields.len()), (Some("2"), None, 2));
        assert_eq!(fields.remove("b").as_deref(), Some("3"));
        assert_eq!(fields.remove("b"), None);
        assert!(!fields.is_empty());
        assert_eq!(
            fields,
            [("a", "2")].into_iter().collect(),
            "removed fields do not affect equality"
        );
    }
}
