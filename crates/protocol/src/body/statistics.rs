//! Broker statistics over fixed time windows.

use serde::{Deserialize, Serialize};

use crate::body::json::{integer, json_body};

/// The response body of `VIEW_BROKER_STATS_DATA`: one statistic over three time windows.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BrokerStatsData {
    /// The values for the last day.
    pub stats_day: BrokerStatsItem,
    /// The values for the last hour.
    pub stats_hour: BrokerStatsItem,
    /// The values for the last minute.
    pub stats_minute: BrokerStatsItem,
}

/// The values of a statistic in one time window.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerStatsItem {
    /// The average value per recorded event.
    pub avgpt: f64,
    /// The sum of the recorded values.
    #[serde(deserialize_with = "integer")]
    pub sum: i64,
    /// The rate per second.
    pub tps: f64,
}

json_body!(BrokerStatsData, BrokerStatsItem);
