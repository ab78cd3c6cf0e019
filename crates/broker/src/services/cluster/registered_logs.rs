//! Queries the name servers for the logs that the masters of a broker name have registered.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::header::{GetKvConfigRequestHeader, GetKvConfigResponseHeader};
use protocol::known_brokers::{KnownLog, LOGS};
use protocol::{RemotingCommand, RequestCode};
use remoting::Client;

/// How long a broker waits for the name servers.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the logs of `name`, newest first, from each name server that responds.
pub(crate) async fn query(client: &Client, namesrvs: &[String], name: &str) -> Vec<Vec<KnownLog>> {
    let header = GetKvConfigRequestHeader { namespace: LOGS.into(), key: name.to_owned() };
    let request = RemotingCommand::request(RequestCode::GET_KV_CONFIG, &header);
    let mut requests = Vec::new();
    for namesrv in namesrvs {
        requests.push(client.request(namesrv, request.clone(), QUERY_TIMEOUT));
    }
    let parse = |response: RemotingCommand| {
        let header = response.header::<GetKvConfigResponseHeader>().ok();
        KnownLog::parse_all(&header.and_then(|header| header.value).unwrap_or_default())
    };
    join_all(requests).await.into_iter().flatten().map(parse).collect()
}
