//! Queries how a running name server protects its route table, without changing anything.

use std::time::Duration;

use broker::{AuthFailure, ClusterSecret, authenticate_to_namesrv, is_rocketmq_namesrv};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, ClientConfig, RemotingError};
use runtime::Runtime;

/// The timeout for each request.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The security settings of a name server.
pub(crate) struct NamesrvSecurity {
    /// The result of the handshake with the broker's secret.
    pub(crate) authentication: Result<(), AuthFailure>,
    /// True if the name server rejects brokers without its secret.
    pub(crate) enforces_secret: bool,
    /// True if administrative writes require an account.
    pub(crate) has_acl: bool,
}

/// Returns the security settings of the name server at `address`. `secret` is the broker's secret.
pub(crate) async fn query(
    runtime: &Runtime,
    address: &str,
    secret: Option<&ClusterSecret>,
) -> Result<NamesrvSecurity, String> {
    let client = Client::new(runtime.into(), None, ClientConfig::default());
    let security = async {
        let request = RemotingCommand::request_without_header(RequestCode::GET_NAMESRV_CONFIG);
        let config = client.request(address, request, TIMEOUT).await?.body;
        let has_acl = String::from_utf8_lossy(&config).lines().any(|line| line == "aclEnable=true");
        // RocketMQ has no secret, and version 4 would never respond to the handshake.
        if is_rocketmq_namesrv(&config) {
            let authentication = Err(AuthFailure::Missing);
            return Ok(NamesrvSecurity { authentication, enforces_secret: false, has_acl });
        }
        // This handshake is abandoned, so its nonce need not be random.
        let request = RemotingCommand::request_without_header(RequestCode::CLUSTER_AUTH_CHALLENGE);
        let challenge = client.request(address, request.with_body(vec![0; 32]), TIMEOUT).await?;
        let enforces_secret = challenge.response_code() == ResponseCode::SUCCESS
            && challenge.ext_fields.get("enforced") == Some("true");
        let authentication = match secret {
            Some(secret) => {
                authenticate_to_namesrv(&client, address, secret, &runtime.rng, TIMEOUT).await?
            }
            None => Err(AuthFailure::Missing),
        };
        Ok(NamesrvSecurity { authentication, enforces_secret, has_acl })
    };
    let security: Result<_, RemotingError> = security.await;
    client.shutdown().await;
    security.map_err(|error| error.to_string())
}
