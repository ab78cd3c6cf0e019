//! The committed owners of queue locks. The leader keeps the lease times in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::hash::Hashed;
use crate::{LockedQueue, Table};

/// The client that owns each locked queue.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "Listed", into = "Listed")]
pub struct LockOwners {
    owners: Table<(String, LockedQueue), Arc<str>>,
    /// The number of promotions that this table is known to be complete for. A promoted slave may
    /// lack the last grants of its master.
    pub promotions: u64,
}

/// The JSON form of [`LockOwners`], which lists the queues of each client in each group.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Listed {
    owners: BTreeMap<String, BTreeMap<String, Vec<LockedQueue>>>,
    promotions: u64,
}

impl LockOwners {
    /// Makes `client` the owner of `queues`.
    pub(crate) fn lock(&mut self, group: &str, client: &str, queues: &[LockedQueue]) {
        let client = Arc::<str>::from(client);
        queues.iter().for_each(|it| self.owners.insert((group.into(), it.clone()), client.clone()));
    }

    /// Returns the locked queues of one group, with their owners.
    pub fn of(&self, group: &str) -> impl Iterator<Item = (&LockedQueue, &Arc<str>)> {
        let later = self.owners.range((group.to_owned(), LockedQueue::default())..);
        later
            .take_while(move |((name, _), _)| name == group)
            .map(|((_, queue), owner)| (queue, owner))
    }

    /// Frees `queues`.
    pub(crate) fn unlock(&mut self, group: &str, queues: &[LockedQueue]) {
        for queue in queues {
            self.owners.remove(&(group.to_owned(), queue.clone()));
        }
    }

    /// Returns the group, queue and owner of each lock.
    pub fn all(&self) -> impl Iterator<Item = (&str, &LockedQueue, &Arc<str>)> {
        self.owners.iter().map(|((group, queue), client)| (group.as_str(), queue, client))
    }
}

impl Hashed for LockOwners {
    fn hashed(&self) -> u64 {
        (&self.owners, self.promotions).hashed()
    }
}

impl From<Listed> for LockOwners {
    fn from(listed: Listed) -> Self {
        let mut owners = Self { promotions: listed.promotions, ..Self::default() };
        for (group, clients) in listed.owners {
            for (client, queues) in clients {
                owners.lock(&group, &client, &queues);
            }
        }
        owners
    }
}

impl From<LockOwners> for Listed {
    fn from(owners: LockOwners) -> Self {
        let mut listed = Self { promotions: owners.promotions, ..Self::default() };
        for (group, queue, client) in owners.all() {
            let clients = listed.owners.entry(group.to_owned()).or_default();
            clients.entry(client.to_string()).or_default().push(queue.clone());
        }
        listed
    }
}
