//! Reads a broker's table of topics or groups in pages.

use std::collections::BTreeMap;

use protocol::body::{BodyError, DataVersion};
use protocol::paging::PageFields;
use protocol::{RemotingCommand, RequestCode};

use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::transport::invalid_response;

/// The number of entries in a page.
const PAGE_COUNT: usize = 5_000;
/// The number of attempts to read all pages of one version.
const ATTEMPTS_MAX: usize = 3;

/// The version of a table, and some of its entries.
type Page<T> = (DataVersion, BTreeMap<String, T>);

impl Admin {
    /// Returns one version of a whole table. A table that keeps changing is requested in one response.
    pub(crate) async fn table<T>(
        &self,
        address: &str,
        code: RequestCode,
        fields: PageFields,
        decode: fn(&[u8]) -> Result<Page<T>, BodyError>,
    ) -> Result<BTreeMap<String, T>, ClientError> {
        let (mut table, mut version, mut attempts) = (BTreeMap::new(), None, 0);
        loop {
            let mut request = RemotingCommand::request_without_header(code);
            request.ext_fields.insert(fields.first, table.len().to_string());
            if attempts < ATTEMPTS_MAX {
                request.ext_fields.insert(fields.count_max, PAGE_COUNT.to_string());
            }
            let response = self.0.0.transport.request(address, request).await?;
            let (current, page) =
                decode(&response.body).map_err(|error| invalid_response(address, error))?;
            let total = response.ext_fields.get(fields.total).and_then(|it| it.parse().ok());
            let Some(total) =
                total.filter(|total: &usize| *total > page.len() && attempts < ATTEMPTS_MAX)
            else {
                return Ok(page);
            };
            let before = table.len();
            table.extend(page);
            if *version.get_or_insert(current) != current || table.len() == before {
                (table, version, attempts) = (BTreeMap::new(), None, attempts + 1);
            } else if table.len() >= total {
                return Ok(table);
            }
        }
    }
}
