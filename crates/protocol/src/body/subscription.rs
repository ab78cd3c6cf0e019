//! The wire format of a subscription.

use std::collections::BTreeSet;

use serde::de::Deserializer;
use serde::{Deserialize, Serialize};

use crate::body::json::{integer, json_body, text};
use crate::scalar::Scalar;

/// A consumer group's subscription to one topic.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubscriptionData {
    /// Always false, because class filters were removed from RocketMQ.
    pub class_filter_mode: bool,
    /// The Java `hashCode` of each tag.
    #[serde(deserialize_with = "codes")]
    pub code_set: BTreeSet<i32>,
    /// The expression type: `TAG` or `SQL92`. The ali-ons client omits it.
    #[serde(deserialize_with = "text")]
    pub expression_type: String,
    /// The filter expression. `*` matches all messages.
    #[serde(deserialize_with = "text")]
    pub sub_string: String,
    /// The time at which the subscription was created or last changed, in milliseconds since the
    /// Unix epoch. The highest version wins.
    #[serde(deserialize_with = "integer")]
    pub sub_version: i64,
    /// The subscribed tags.
    pub tags_set: BTreeSet<String>,
    /// The topic name.
    #[serde(deserialize_with = "text")]
    pub topic: String,
}

impl SubscriptionData {
    /// The expression that matches all messages.
    pub const ALL: &'static str = "*";
    /// The expression type for tags separated by `||`.
    pub const TAG: &'static str = "TAG";
    /// The expression type for SQL92 conditions on properties.
    pub const SQL92: &'static str = "SQL92";

    /// Creates a subscription from `*` or from tags separated by `||`. Returns `None` if the
    /// expression contains only separators and whitespace.
    pub fn for_tags(topic: &str, expression: &str) -> Option<Self> {
        let base = Self { topic: topic.to_owned(), ..Self::default() };
        if expression.is_empty() || expression == Self::ALL {
            return Some(base);
        }
        let tags = expression.split("||").map(str::trim).filter(|tag| !tag.is_empty());
        let tags_set: BTreeSet<String> = tags.map(str::to_owned).collect();
        let code_set = tags_set.iter().map(|tag| message::java_hash(tag)).collect();
        let sub_string = expression.to_owned();
        (!tags_set.is_empty()).then_some(Self { code_set, sub_string, tags_set, ..base })
    }
}

/// Defaults to the `*` tag expression with an empty topic name.
impl Default for SubscriptionData {
    fn default() -> Self {
        Self {
            class_filter_mode: false,
            code_set: BTreeSet::new(),
            expression_type: Self::TAG.to_owned(),
            sub_string: Self::ALL.to_owned(),
            sub_version: 0,
            tags_set: BTreeSet::new(),
            topic: String::new(),
        }
    }
}

fn codes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeSet<i32>, D::Error> {
    let codes = Vec::<Scalar>::deserialize(deserializer)?;
    let code = |scalar: &Scalar| scalar.integer().and_then(|whole| i32::try_from(whole).ok());
    Ok(codes.iter().filter_map(code).collect())
}

/// The response body of `QUERY_SUBSCRIPTION_BY_CONSUMER` (RocketMQ 5.x).
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QuerySubscriptionResponseBody {
    /// The consumer group name.
    #[serde(deserialize_with = "text")]
    pub group: String,
    /// The group's subscription, or `None` if no consumer is connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription_data: Option<SubscriptionData>,
    /// The topic name.
    #[serde(deserialize_with = "text")]
    pub topic: String,
}

json_body!(SubscriptionData, QuerySubscriptionResponseBody);

#[cfg(test)]
mod tests {
    use super::SubscriptionData;

    #[test]
    fn tags_are_split_trimmed_and_hashed() {
        let both = SubscriptionData::for_tags("t", " TagB||TagA ||").expect("two tags");
        assert_eq!(both.tags_set.iter().collect::<Vec<_>>(), ["TagA", "TagB"]);
        assert_eq!(both.code_set.into_iter().collect::<Vec<_>>(), [2_598_919, 2_598_920]);
        assert_eq!(SubscriptionData::for_tags("t", "").expect("all").sub_string, "*");
        assert_eq!(SubscriptionData::for_tags("t", "|| ||"), None);
    }
}
