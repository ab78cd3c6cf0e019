//! Request parameters, parsed from a query string or a form body.

use text::Position;

use crate::response::PageError;

/// Name-value pairs in the order in which they were sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    /// Parses a URL-encoded query string or form body. Invalid UTF-8 is replaced with U+FFFD.
    pub(crate) fn parse(encoded: &[u8]) -> Self {
        Self(form_urlencoded::parse(encoded).into_owned().collect())
    }

    /// Returns the first non-blank value of the field, trimmed.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).map(str::trim).find(|value| !value.is_empty())
    }

    /// Returns the first value of the field without trimming it, or an empty string if the field is
    /// absent.
    pub(crate) fn verbatim(&self, name: &str) -> &str {
        self.all(name).next().unwrap_or_default()
    }

    /// Returns all values of the field.
    pub(crate) fn all<'a, 'n>(
        &'a self,
        name: &'n str,
    ) -> impl Iterator<Item = &'a str> + use<'a, 'n> {
        self.0.iter().filter(move |(field, _)| field == name).map(|(_, value)| value.as_str())
    }

    /// Returns the value of a required field. `label` names the field in the error message.
    pub(crate) fn required(&self, name: &str, label: &str) -> Result<&str, PageError> {
        self.get(name).ok_or_else(|| {
            PageError::bad_request(format!("{label} is required")).hint("go back and enter a value")
        })
    }

    /// Parses the field as a position in a topic: a timestamp, `first` or `last`. Timestamps
    /// without a time zone are UTC, like all times in the console.
    pub(crate) fn position(&self, name: &str, now_ms: u64) -> Result<Option<Position>, PageError> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let invalid =
            |cause| PageError::bad_request(format!("invalid time or position {text:?}: {cause}"));
        Position::in_utc(text, now_ms).map(Some).map_err(invalid)
    }

    /// Returns the zero-based page index. The `page` parameter itself is one-based.
    pub(crate) fn page(&self) -> Result<usize, PageError> {
        let Some(text) = self.get("page") else { return Ok(0) };
        match text.parse::<usize>() {
            Ok(page @ 1..) => Ok(page - 1),
            _ => Err(PageError::bad_request(format!("invalid page number {text:?}"))
                .hint("use a page number of 1 or higher")),
        }
    }
}

/// Builds a relative URL with `fields` as its query string.
pub(crate) fn link(path: &str, fields: &[(&str, &str)]) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(fields);
    format!("{path}?{}", query.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_parameters_round_trip() {
        let name = "a&b=<c> %é+/..";
        let link = link("/topic", &[("name", name), ("q", "")]);
        let (path, query) = link.split_once('?').expect("the link has a query string");
        assert_eq!(path, "/topic");
        assert!(query.bytes().all(|byte| byte.is_ascii_graphic() && !b"<>\"'".contains(&byte)));
        let fields = Fields::parse(query.as_bytes());
        assert_eq!((fields.get("name"), fields.get("q")), (Some(name), None));
    }

    #[test]
    fn page_parameter_is_one_based() {
        let page = |text: &str| Fields::parse(text.as_bytes()).page().ok();
        assert_eq!(["", "page=1", "page=3"].map(page), [Some(0), Some(0), Some(2)]);
        assert_eq!(["page=0", "page=-1", "page=x"].map(page), [None, None, None]);
    }
}
