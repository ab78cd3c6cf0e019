//! A command's custom header: names and values, both strings, in the order they were written.

use std::fmt::{Display, Write};
use std::ops::Range;

/// Room for the fields of most headers, and for their bytes.
const USUAL_COUNT: usize = 16;
const USUAL_LEN: usize = 320;

/// Insertion-ordered names and values. A name stands once: inserting it again replaces the value.
///
/// Lookup is linear: real headers have at most some thirty fields, and [`ExtFields::COUNT_MAX`]
/// bounds what a decoder accepts.
#[derive(Clone, Default)]
pub struct ExtFields {
    /// All that was inserted, in one allocation.
    text: String,
    /// Where each name and its value are in `text`.
    fields: Vec<(Range<usize>, Range<usize>)>,
}

impl ExtFields {
    /// The most fields that a decoded header may have.
    pub const COUNT_MAX: usize = 1024;

    /// No fields.
    pub fn new() -> Self {
        Self::default()
    }

    /// The value of `name`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.position(name).map(|at| &self.text[self.fields[at].1.clone()])
    }

    /// Sets `name`, replacing an earlier value in its place.
    pub fn insert(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.set(&name.into(), &value.into());
    }

    /// [`ExtFields::insert`] of texts that are borrowed.
    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.set_with(name, |text| text.push_str(value));
    }

    /// The same for a number, which needs no `String` of its own.
    pub(crate) fn set_number(&mut self, name: &str, value: impl Display) {
        self.set_with(name, |text| write!(text, "{value}").expect("a String takes any text"));
    }

    fn set_with(&mut self, name: &str, push_value: impl FnOnce(&mut String)) {
        if self.fields.is_empty() {
            self.fields.reserve(USUAL_COUNT);
            self.text.reserve(USUAL_LEN);
        }
        let start = self.text.len();
        push_value(&mut self.text);
        let value = start..self.text.len();
        match self.position(name) {
            Some(at) => self.fields[at].1 = value,
            None => {
                let name = self.push(name);
                self.fields.push((name, value));
            }
        }
    }

    /// Removes `name` and tells its value.
    pub fn remove(&mut self, name: &str) -> Option<String> {
        let (_, value) = self.fields.remove(self.position(name)?);
        Some(self.text[value].to_owned())
    }

    /// Names and values in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.fields.iter().cloned().map(|(name, value)| (&self.text[name], &self.text[value]))
    }

    /// How many fields there are.
    pub fn len(&self) -> usize {
        self.fields.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    fn position(&self, name: &str) -> Option<usize> {
        let text = self.text.as_bytes();
        let is_it = |known: &Range<usize>| {
            known.end - known.start == name.len() && &text[known.clone()] == name.as_bytes()
        };
        self.fields.iter().position(|(known, _)| is_it(known))
    }

    fn push(&mut self, text: &str) -> Range<usize> {
        self.text.push_str(text);
        self.text.len() - text.len()..self.text.len()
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
    fn a_name_stands_once_and_order_is_kept() {
        let mut fields: ExtFields = [("b", "1"), ("a", "2"), ("b", "3")].into_iter().collect();
        assert_eq!(fields.iter().collect::<Vec<_>>(), [("b", "3"), ("a", "2")]);
        assert_eq!((fields.get("a"), fields.get("c"), fields.len()), (Some("2"), None, 2));
        assert_eq!(fields.remove("b").as_deref(), Some("3"));
        assert_eq!(fields.remove("b"), None);
        assert!(!fields.is_empty());
        assert_eq!(fields, [("a", "2")].into_iter().collect(), "what is gone makes no difference");
    }
}
