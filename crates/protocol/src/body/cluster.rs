//! The clusters and brokers registered with a name server.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::body::json::json_body;
use crate::body::route::BrokerData;

/// The response body of `GET_BROKER_CLUSTER_INFO`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterInfo {
    /// The brokers, keyed by broker name.
    pub broker_addr_table: BTreeMap<String, BrokerData>,
    /// The broker names, keyed by cluster name.
    pub cluster_addr_table: BTreeMap<String, BTreeSet<String>>,
}

json_body!(ClusterInfo);
