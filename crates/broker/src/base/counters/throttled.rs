//! Counts the requests that quotas have delayed or rejected. This module performs no I/O.

use std::collections::BTreeMap;

use protocol::body::{Quota, QuotaKind};

/// The maximum number of names of each kind. Further tenants are counted under `*`.
const NAMES_MAX: usize = 10_000;

/// The effect of a quota on a request.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    Delayed,
    Rejected,
}

/// The throttled requests of one tenant.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) delayed: u64,
    pub(crate) rejected: u64,
}

/// The throttled requests since startup, by kind and name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Throttled(pub(crate) BTreeMap<QuotaKind, BTreeMap<String, Counts>>);

impl Throttled {
    pub(crate) fn record(&mut self, kind: QuotaKind, name: &str, action: Action) {
        let names = self.0.entry(kind).or_default();
        let new_name = if names.len() < NAMES_MAX { name } else { Quota::DEFAULT };
        let counts = match names.get_mut(name) {
            Some(counts) => counts,
            None => names.entry(new_name.to_owned()).or_default(),
        };
        match action {
            Action::Delayed => counts.delayed += 1,
            Action::Rejected => counts.rejected += 1,
        }
    }
}
