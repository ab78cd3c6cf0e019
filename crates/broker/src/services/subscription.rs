//! Tag and SQL92 message filters.

use std::collections::BTreeSet;
use std::sync::Arc;

use filter::Expression;
use message::record::View;
use protocol::body::SubscriptionData;
use protocol::limits::{self, LimitError};
use protocol::{Cause, ResponseCode};

use crate::base::{BrokerConfig, Refusal};

/// A consumer's message filter for one topic.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Filter {
    /// Selects messages by tag.
    Tags(TagFilter),
    /// Selects messages by an SQL92 expression on their properties.
    Properties(Arc<Sql>),
    /// Selects the messages that any active filter of a mixed group matches.
    Any(Arc<[Filter]>),
}

/// An SQL92 expression with its source. Expressions that differ only in spacing are equal.
#[derive(Debug)]
pub(crate) struct Sql {
    pub(crate) expression: Expression,
    text: String,
}

impl PartialEq for Sql {
    fn eq(&self, other: &Self) -> bool {
        self.expression == other.expression
    }
}

impl Filter {
    /// Parses an expression of the given type. An absent or empty type means a tag expression.
    pub(crate) fn parse(kind: Option<&str>, expression: &str) -> Result<Self, Refusal> {
        let parse_failed = |remark| Refusal::new(ResponseCode::SUBSCRIPTION_PARSE_FAILED, remark);
        check_len(expression.len()).map_err(|error| parse_failed(error.to_string()))?;
        match kind {
            kind if is_tag_type(kind) => TagFilter::parse(expression)
                .map(Self::Tags)
                .map_err(|_| parse_failed("parse the consumer's subscription failed".to_owned())),
            Some(SubscriptionData::SQL92) => match Expression::parse(expression) {
                Ok(condition) => Ok(Self::Properties(Arc::new(Sql {
                    expression: condition,
                    text: expression.to_owned(),
                }))),
                Err(error) => Err(parse_failed(format!("invalid SQL92 expression {error}"))),
            },
            kind => Err(unsupported(kind.unwrap_or_default())),
        }
    }

    /// Returns true if a message with this tags code may match.
    pub(crate) fn matches_code(&self, tags_code: i64) -> bool {
        match self {
            Self::Tags(tags) => tags.matches_code(tags_code),
            Self::Properties(_) => true,
            Self::Any(all) => all.iter().any(|filter| filter.matches_code(tags_code)),
        }
    }

    /// Returns true if `others` are known to match every message that this filter matches.
    pub(crate) fn is_covered_by(&self, others: &[Self]) -> bool {
        if others.contains(self) || others.contains(&Self::Tags(TagFilter::All)) {
            return true;
        }
        let is_listed =
            |tag: &String| others.iter().filter_map(Self::tags).any(|tags| tags.contains(tag));
        self.tags().is_some_and(|tags| tags.iter().all(is_listed))
    }

    fn tags(&self) -> Option<&BTreeSet<String>> {
        match self {
            Self::Tags(TagFilter::Tags { tags, .. }) if !tags.is_empty() => Some(tags),
            _ => None,
        }
    }

    /// Returns the form in which the replicated state stores a consumer's filter.
    pub(crate) fn encode(&self) -> String {
        let text = self.to_string();
        match self {
            Self::Tags(own @ TagFilter::Tags { codes, .. })
                if TagFilter::parse(&text).as_ref() != Ok(own) =>
            {
                format!("CODES:{}", serde_json::json!(**codes))
            }
            Self::Properties(_) => format!("SQL92:{text}"),
            _ => format!("TAG:{text}"),
        }
    }

    /// Parses the result of [`Filter::encode`].
    pub(crate) fn decode(stored: &str) -> Option<Self> {
        match stored.split_once(':')? {
            ("CODES", list) => {
                let codes = Arc::new(serde_json::from_str(list).ok()?);
                Some(Self::Tags(TagFilter::Tags { codes, tags: Arc::default() }))
            }
            (kind, expression) => Self::parse(Some(kind), expression).ok(),
        }
    }
}

impl std::fmt::Display for Filter {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tags(TagFilter::All) => to.write_str("*"),
            Self::Tags(TagFilter::Tags { codes, tags }) if tags.is_empty() => {
                write!(to, "tag codes {codes:?}")
            }
            Self::Tags(TagFilter::Tags { tags, .. }) => {
                to.write_str(&Vec::from_iter(tags.iter().map(String::as_str)).join("||"))
            }
            Self::Properties(sql) => to.write_str(&sql.text),
            Self::Any(all) => {
                to.write_str(&Vec::from_iter(all.iter().map(Self::to_string)).join(", "))
            }
        }
    }
}

fn check_len(len: usize) -> Result<(), LimitError> {
    LimitError::check("the filter expression", len, "bytes", filter::LEN_MAX)
}

/// Checks the size of a subscription before the broker stores the subscription.
pub(crate) fn check_limits(data: &SubscriptionData) -> Result<(), LimitError> {
    limits::check_name("the subscribed topic", &data.topic)?;
    limits::check_name("the expression type", &data.expression_type)?;
    check_len(data.sub_string.len())?;
    // Clients derive both sets from the expression, so the same limit applies to the sets.
    check_len(data.tags_set.iter().map(String::len).sum())?;
    LimitError::check("the subscription", data.code_set.len(), "tag codes", filter::LEN_MAX)
}

/// Returns RocketMQ's error for an unsupported or disabled filter type.
pub(crate) fn unsupported(kind: &str) -> Refusal {
    let remark = format!("The broker does not support consumer to filter message by {kind}");
    Refusal { cause: Some(Cause::UnsupportedFilter), ..Refusal::system(remark) }
}

/// Filters by the tags code in the queue entry, and then by the record's tag, because two tags can
/// have the same code. A matching message is never dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TagFilter {
    /// Matches every message.
    All,
    /// Matches messages with one of these codes and, if the tags are known, one of these tags.
    Tags {
        /// Java's hash codes of the tags.
        codes: Arc<BTreeSet<i32>>,
        /// The tags. The set is empty if the client sent only codes.
        tags: Arc<BTreeSet<String>>,
    },
}

/// The error for an expression that contains no tag, such as `||`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unparsable;

impl TagFilter {
    /// Parses a tag expression. `*` and the empty string match everything, and `TagA || TagB`
    /// matches either tag.
    pub(crate) fn parse(expression: &str) -> Result<Self, Unparsable> {
        if expression.is_empty() || expression == "*" {
            return Ok(Self::All);
        }
        let tags: BTreeSet<String> = expression
            .split("||")
            .map(str::trim)
            .filter(|tag| !tag.is_empty())
            .map(str::to_owned)
            .collect();
        let codes = Arc::new(tags.iter().map(|tag| message::java_hash(tag)).collect());
        if tags.is_empty() { Err(Unparsable) } else { Ok(Self::Tags { codes, tags: tags.into() }) }
    }

    /// Builds the filter from a heartbeat's subscription. It matches everything if there are no
    /// codes, and ignores the tags if they do not hash to the codes.
    pub(crate) fn of_subscription(
        expression: &str,
        codes: BTreeSet<i32>,
        tags: BTreeSet<String>,
    ) -> Self {
        if expression == "*" || codes.is_empty() {
            return Self::All;
        }
        let of_tags: BTreeSet<i32> = tags.iter().map(|tag| message::java_hash(tag)).collect();
        let is_plain = |tag: &String| {
            !tag.is_empty() && tag != "*" && tag.trim() == tag && !tag.contains("||")
        };
        let tags =
            if of_tags == codes && tags.iter().all(is_plain) { tags } else { BTreeSet::new() };
        Self::Tags { codes: codes.into(), tags: tags.into() }
    }

    /// Returns true if a message with this tags code may match.
    pub(crate) fn matches_code(&self, tags_code: i64) -> bool {
        match self {
            Self::All => true,
            Self::Tags { codes, .. } => codes.contains(&(tags_code as i32)),
        }
    }

    /// Returns true if the filter must also inspect the record.
    pub(crate) fn needs_record(&self) -> bool {
        matches!(self, Self::Tags { tags, .. } if !tags.is_empty())
    }

    /// Returns true if the record's tag matches, given that its tags code does.
    pub(crate) fn matches_record(&self, record: &View<'_>) -> bool {
        match self {
            Self::Tags { tags, .. } if !tags.is_empty() => {
                let tag = record.property("TAGS").and_then(|tag| std::str::from_utf8(tag).ok());
                tag.is_some_and(|tag| tags.contains(tag))
            }
            _ => true,
        }
    }
}

/// Returns true if the expression type is absent, empty or `TAG`.
pub(crate) fn is_tag_type(expression_type: Option<&str>) -> bool {
    expression_type.is_none_or(|name| name.is_empty() || name == "TAG")
}

/// Rejects SQL92 filters if `enablePropertyFilter` is off.
pub(crate) fn allowed(config: &BrokerConfig, filter: Filter) -> Result<Filter, Refusal> {
    match filter {
        Filter::Properties(_) if !config.property_filter => {
            Err(unsupported(SubscriptionData::SQL92))
        }
        filter => Ok(filter),
    }
}

#[cfg(test)]
mod tests {
    use message::record::Fields;
    use message::{PhysicalOffset, QueueOffset, SysFlag};

    use super::*;

    #[test]
    fn tag_expression_matches_only_its_tags() {
        let filter = TagFilter::parse(" TagA || TagB||").expect("it names tags");
        assert!(filter.matches_code(2_598_919));
        assert!(filter.matches_code(2_598_920));
        assert!(!filter.matches_code(2_598_922));
        assert!(!filter.matches_code(0));
    }

    #[test]
    fn star_and_empty_expression_match_all() {
        assert_eq!(TagFilter::parse("*"), Ok(TagFilter::All));
        assert_eq!(TagFilter::parse(""), Ok(TagFilter::All));
        assert!(TagFilter::All.matches_code(7));
    }

    #[test]
    fn an_expression_without_a_tag_is_refused() {
        assert_eq!(TagFilter::parse(" || "), Err(Unparsable));
    }

    #[test]
    fn expression_is_parsed_according_to_its_type() {
        assert!(matches!(Filter::parse(None, "A || B"), Ok(Filter::Tags(_))));
        let sql = Filter::parse(Some("SQL92"), "a > 5").expect("a condition");
        assert!(sql.matches_code(7));
        let refused = Filter::parse(Some("SQL92"), "a > ").expect_err("half a condition");
        assert_eq!(refused.code, ResponseCode::SUBSCRIPTION_PARSE_FAILED);
        assert!(refused.remark.contains("at character 5"), "{}", refused.remark);
        assert!(Filter::parse(Some("XPATH"), "a").is_err());
    }

    #[test]
    fn a_negative_code_survives_its_widening() {
        let filter = TagFilter::of_subscription("x", [-5].into(), [].into());
        assert!(filter.matches_code(-5));
        assert!(!filter.matches_code(5));
    }

    #[test]
    fn subscription_without_codes_matches_all() {
        assert_eq!(TagFilter::of_subscription("TagA", [].into(), [].into()), TagFilter::All);
        assert_eq!(TagFilter::of_subscription("*", [1].into(), [].into()), TagFilter::All);
    }

    #[test]
    fn hash_collision_is_resolved_by_record_tag() {
        // Java's hash codes of these two are equal.
        assert_eq!(message::java_hash("Aa"), message::java_hash("BB"));
        let record = |properties: &[u8]| {
            let host = std::net::SocketAddr::from(([10, 0, 0, 1], 1));
            let fields = Fields {
                queue_id: 0,
                flag: 0,
                queue_offset: QueueOffset(0),
                physical_offset: PhysicalOffset(0),
                sys_flag: SysFlag(0),
                born_timestamp: 0,
                born_host: host,
                store_timestamp: 0,
                store_host: host,
                reconsume_times: 0,
                prepared_transaction_offset: PhysicalOffset(0),
                body_crc: 0,
                body: b"",
                topic: "T",
                properties: &[properties],
            };
            fields.encode()
        };
        let filter = TagFilter::parse("Aa").expect("it names a tag");
        let wants = |filter: &TagFilter, properties: &[u8]| {
            let record = record(properties);
            let view = View::parse(&record).expect("it was just made");
            filter.matches_record(&view)
        };
        assert!(filter.needs_record());
        assert!(wants(&filter, b"KEYS\x01k\x02TAGS\x01Aa"));
        assert!(!wants(&filter, b"TAGS\x01BB"));
        let codes = TagFilter::of_subscription("Aa", [message::java_hash("Aa")].into(), [].into());
        assert!(!codes.needs_record() && wants(&codes, b"TAGS\x01BB"), "tags not known");
    }
}
