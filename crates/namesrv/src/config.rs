//! The name server's configuration, with RocketMQ's defaults.

use std::time::Duration;

use cluster_auth::ClusterSecret;
use remoting::ServerConfig;

/// Configuration of a name server.
#[derive(Clone, Debug)]
pub struct NamesrvConfig {
    /// The listen address as `HOST:PORT`. Port 0 picks a free port. Default: `0.0.0.0:9876`.
    pub listen: String,
    /// A broker expires after this long without a registration, even if its connection is still
    /// open. Default: 120 s; brokers register every 30 s.
    pub broker_silence_max: Duration,
    /// The maximum delay between a broker's expiry and its removal from the table. Default: 10 s.
    pub scan_interval: Duration,
    /// The path of the key-value configuration file, relative to the node's root.
    pub kv_config_path: String,
    /// Whether a route includes the topic's entry in [`ORDER_TOPIC_CONFIG`]. Default: false.
    pub order_message_enable: bool,
    /// All settings under their RocketMQ names, as reported to admin tools.
    pub properties: Vec<(String, String)>,
    /// The connection limits.
    pub server: ServerConfig,
    /// `clusterSecret`: the secret that brokers must have to register. Default: none.
    pub cluster_secret: Option<ClusterSecret>,
    /// `aclFile`, with `aclEnable`: the path of the main ACL file. If it is set, administrative
    /// writes require an account with the permission. Default: none.
    pub acl_file: Option<String>,
    /// The checks that apply with `acl_file`. Default: all.
    pub enforcement: acl::Enforcement,
}

/// The key-value namespace that maps each ordered topic to its queues. Every broker receives the
/// whole namespace when it registers.
pub const ORDER_TOPIC_CONFIG: &str = "ORDER_TOPIC_CONFIG";

impl Default for NamesrvConfig {
    fn default() -> Self {
        Self {
            listen: "0.0.0.0:9876".to_owned(),
            broker_silence_max: Duration::from_secs(120),
            scan_interval: Duration::from_secs(10),
            kv_config_path: "namesrv/kvConfig.json".to_owned(),
            order_message_enable: false,
            properties: Vec::new(),
            server: ServerConfig::default(),
            cluster_secret: None,
            acl_file: None,
            enforcement: acl::Enforcement::default(),
        }
    }
}
