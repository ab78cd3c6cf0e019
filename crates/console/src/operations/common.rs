//! The parts that several operations share: outcomes, paging, sorting and confirmation.

use serde::Serialize;
use serde_json::{Map, Value};

use crate::context::Context;
use crate::error::{Error, Result};
use crate::fields::{invalid, link};
use crate::history::Series;
use crate::locale::Text;

/// The default number of rows on a page of a list.
const ROWS_DEFAULT: u32 = 100;
/// The maximum number of rows on a page of a list.
const ROWS_MAX: u32 = 1_000;

/// The result of a successful action.
#[derive(Serialize)]
pub(crate) struct Outcome {
    pub(crate) message: Text,
    /// The URL that a browser opens next.
    #[serde(skip)]
    pub(crate) next_page: String,
    #[serde(flatten)]
    details: Map<String, Value>,
}

impl Outcome {
    pub(super) fn new(message: Text, next_page: impl Into<String>) -> Self {
        Self { message, next_page: next_page.into(), details: Map::new() }
    }

    /// Adds a field to the JSON response.
    pub(super) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.details.insert(name.to_owned(), value.into());
        self
    }
}

/// One page of a list.
#[derive(Serialize)]
pub(crate) struct Paged<T> {
    /// The number of items on all pages.
    pub(crate) total: usize,
    /// The one-based page number.
    pub(crate) page: usize,
    pub(crate) pages: usize,
    pub(crate) items: Vec<T>,
}

impl<T> Paged<T> {
    /// Converts the items on the page that the parameters `page` and `limit` select.
    pub(super) fn select<S>(
        cx: &Context,
        all: Vec<S>,
        convert: impl FnMut(S) -> T,
    ) -> Result<Self> {
        let page = match cx.fields.get("page").map(|text| (text, text.parse::<usize>())) {
            None => 1,
            Some((_, Ok(page @ 1..))) => page,
            Some((text, _)) => {
                return Err(invalid("page", text, t!("a positive integer", "正整数")));
            }
        };
        let limit = cx.fields.number("limit", 1..=ROWS_MAX)?.unwrap_or(ROWS_DEFAULT) as usize;
        let total = all.len();
        let items = all.into_iter().skip((page - 1).saturating_mul(limit)).take(limit);
        Ok(Self { total, page, pages: total.div_ceil(limit), items: items.map(convert).collect() })
    }
}

/// The order of a list, from a parameter such as `sort=name` or `sort=-lag`.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct Sort {
    pub(crate) column: &'static str,
    pub(crate) descending: bool,
}

impl Sort {
    pub(super) fn parse(cx: &Context, columns: &[&'static str], default: &str) -> Result<Self> {
        let text = cx.fields.get("sort").unwrap_or(default);
        let name = text.strip_prefix('-').unwrap_or(text);
        match columns.iter().find(|column| **column == name) {
            Some(column) => Ok(Self { column, descending: name != text }),
            None => Err(invalid("sort", text, Text::verbatim(columns.join(", ")))),
        }
    }

    /// Sorts items that are already in the order of their names. Unknown values come last.
    pub(super) fn apply<T>(self, items: &mut [T], value: impl Fn(&T) -> Option<i64>) {
        let sign = if self.descending { -1 } else { 1 };
        match self.column {
            "name" if self.descending => items.reverse(),
            "name" => {}
            _ => items
                .sort_by_cached_key(|it| value(it).map_or(i64::MAX, |it| it.saturating_mul(sign))),
        }
    }
}

/// Converts a rate to an integer by which rates can be sorted.
pub(super) fn rate_key(rate: f64) -> i64 {
    (rate * 1_000.0) as i64
}

/// Returns a predicate for the names that contain the parameter `q`, ignoring case.
pub(super) fn name_filter(cx: &Context) -> impl Fn(&str) -> bool + use<> {
    let wanted = cx.fields.get("q").unwrap_or_default().to_lowercase();
    move |name| wanted.is_empty() || name.to_lowercase().contains(&wanted)
}

/// The time range of a chart.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChartRange {
    pub(crate) from_ms: u64,
    pub(crate) to_ms: u64,
}

impl ChartRange {
    /// The values of the parameter `range`, with their lengths in minutes.
    pub(crate) const CHOICES: [(&str, u64); 4] = [("5m", 5), ("30m", 30), ("1h", 60), ("6h", 360)];

    /// Parses the parameter `range`. The default is the longest range that the recorded history
    /// fills at least by half, up to one hour.
    pub(super) fn parse(cx: &Context) -> Result<Self> {
        let to_ms = cx.now_ms();
        let default = match cx
            .history
            .total_lag()
            .front()
            .map(|(at, _)| to_ms.saturating_sub(*at) / 60_000)
        {
            None | Some(..15) => 5,
            Some(..30) => 30,
            Some(_) => 60,
        };
        let minutes = cx.fields.choice("range", &Self::CHOICES)?.unwrap_or(default);
        Ok(Self { from_ms: to_ms.saturating_sub(minutes * 60_000), to_ms })
    }

    /// Removes the samples outside this range.
    pub(super) fn clip(self, mut series: Series) -> Series {
        series.retain(|(at, _)| (self.from_ms..=self.to_ms).contains(at));
        series
    }
}

/// Converts a timestamp from the wire protocol, in which 0 and negative values mean "none".
pub(super) fn timestamp(ms: i64) -> Option<u64> {
    u64::try_from(ms).ok().filter(|ms| *ms > 0)
}

/// Formats the release of a RocketMQ client from its version number.
pub(super) fn client_version(version: i32) -> Option<String> {
    let (major, minor, patch) = protocol::version::release(version)?;
    Some(format!("{major}.{minor}.{patch}"))
}

/// Returns the parameter `name` after checking that the parameter `confirm` repeats it.
pub(super) fn confirmed_name(cx: &Context) -> Result<&str> {
    let name = cx.fields.required("name")?;
    if cx.fields.get("confirm") == Some(name) {
        return Ok(name);
    }
    let error = Error::bad_request(t!(
        "the confirmation does not match {name}; nothing was deleted",
        "确认内容与 {name} 不一致，未删除任何内容"
    ));
    // A form has its own instruction, and does not show the field's name.
    let hint = t!("Repeat the name in the field \"confirm\".", "请在确认框中再次输入名称。");
    Err(if cx.is_api { error.hint(hint) } else { error })
}

/// Adds the `candidates` that resemble `name` to a Not Found error, as links to `path`.
pub(super) fn suggest<'a>(
    mut error: Error,
    (path, parameter): (&str, &str),
    name: &str,
    candidates: impl Iterator<Item = &'a str>,
) -> Error {
    let similar = hotfire_client::similar_names(name, candidates).into_iter();
    error.suggestions = similar.map(|it| (it.to_owned(), link(path, &[(parameter, it)]))).collect();
    error
}
