//! Probes the connection to a name server between two registrations. A host that has rebooted resets
//! the connection only when it receives data, and a partition never does.

use std::time::Duration;

use protocol::body::DataVersion;
use protocol::header::QueryDataVersionRequestHeader;
use protocol::known_brokers::LACKS_QUORUM_FIELD;
use protocol::{RemotingCommand, RequestCode};

use crate::services::cluster::name_servers::NameServer;
use crate::services::cluster::registration::{Registrar, advertised_address};

const INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until the future is dropped.
pub(super) async fn keep_probing(service: &Registrar, server: &NameServer) {
    loop {
        service.clock.sleep(INTERVAL).await;
        let Some(connection) = server.connection() else { continue };
        let header = QueryDataVersionRequestHeader {
            broker_name: service.name.clone(),
            broker_addr: advertised_address(&service.config(), &service.advertised),
            cluster_name: service.cluster.clone(),
            broker_id: service.role.id,
        };
        // No table has this version, so the probe does not renew the registration.
        let version = DataVersion { counter: i64::MIN, ..DataVersion::default() };
        let mut request = RemotingCommand::request(RequestCode::QUERY_DATA_VERSION, &header)
            .with_body(version.encode());
        request
            .ext_fields
            .insert(LACKS_QUORUM_FIELD, service.lacks_majority().is_some().to_string());
        let is_silent = connection.request(request, TIMEOUT).await.is_err();
        if is_silent && server.is_responsive() {
            server.silences.raise_to(server.silences.reached() + 1);
        }
        *server.silent_connection.lock() = is_silent.then(|| connection.id());
    }
}
