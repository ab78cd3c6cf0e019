//! Executes the steps of many accounts with one CHANGE_ACCOUNTS request for each replica.

use protocol::permission_check::{REQUESTS_MAX, encode};
use protocol::{RemotingCommand, RequestCode};

use super::step::{Change, Step};
use crate::error::ClientError;
use crate::operators::accounts::{
    creation_request, deletion_request, grant_requests, update_requests,
};
use crate::operators::admin::Admin;

/// The maximum total length of the bodies in one batch, which must fit into a frame.
const BODIES_LEN_MAX: usize = 1 << 20;

/// Sends the steps to one replica. Without steps, it only tests whether the replica supports batches.
pub(super) async fn send(admin: &Admin, address: &str, steps: &[&Step]) -> Result<(), ClientError> {
    let requests = Vec::from_iter(steps.iter().flat_map(|step| requests_of(step)));
    let batch = RemotingCommand::request_without_header(RequestCode::CHANGE_ACCOUNTS);
    admin.get(address, batch.with_body(encode(&requests))).await.map(drop)
}

/// The size of the largest request of a batch, or an upper bound.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    requests: usize,
    bodies_len: usize,
}

impl Size {
    /// Returns the size of one account's steps, of which each goes to another replica.
    pub(super) fn of<'a>(steps: impl Iterator<Item = &'a Step>) -> Self {
        let mut largest = Self::default();
        for requests in steps.map(requests_of) {
            let bodies_len = requests.iter().map(|request| request.body.len()).sum();
            largest.requests = largest.requests.max(requests.len());
            largest.bodies_len = largest.bodies_len.max(bodies_len);
        }
        largest
    }

    /// Returns the sum, if it fits into one batch.
    pub(super) fn checked_add(self, other: Self) -> Option<Self> {
        let requests = self.requests + other.requests;
        let bodies_len = self.bodies_len + other.bodies_len;
        let fits = requests <= REQUESTS_MAX && bodies_len <= BODIES_LEN_MAX;
        fits.then_some(Self { requests, bodies_len })
    }
}

fn requests_of(step: &Step) -> Vec<RemotingCommand> {
    let name = &step.name;
    match &step.change {
        Change::Account { after: None, .. } => vec![deletion_request(name)],
        Change::Account { before: None, edit, .. } => {
            let mut requests = vec![creation_request(name, edit)];
            requests.extend(grant_requests(name, &edit.grant));
            requests
        }
        Change::Account { edit, .. } => update_requests(name, edit),
        _ => Vec::new(),
    }
}
