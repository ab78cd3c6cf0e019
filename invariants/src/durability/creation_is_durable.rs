//! D12: a topic or group whose creation was acknowledged survives every crash.

use crate::disk::NodeDisk;
use crate::history::{Event, Table, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::Fault;
use crate::world::{Recovery, World};

/// Checks invariant D12; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct CreationIsDurable {
    created: Vec<Created>,
}

#[derive(Debug)]
struct Created {
    event: usize,
    broker_name: String,
    table: Table,
    name: String,
}

const CLAIM: Claim = Claim {
    id: "D12",
    sentence: "A topic or group whose creation was acknowledged is in its broker's table after any \
               crash.",
    source: "RocketMQ #5905 (tables truncated by a crash); hotfire persists a table before it \
             acknowledges a change",
    limits: "Checks the files as a startup finds them, using the .bak file if a table is missing. \
             Skips nodes with a lost or corrupt disk.",
};

impl Invariant for CreationIsDurable {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        let What::Created { broker_name, table, name } = &event.what else { return };
        let (broker_name, name) = (broker_name.clone(), name.clone());
        self.created.push(Created { event: event.index, broker_name, table: *table, name });
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, found: &mut Found) {
        let disk = &recovery.before;
        let lost = |fault: &Fault| matches!(fault, Fault::DiskLost | Fault::BitRot { .. });
        if world.ledger.of(&disk.node).any(|entry| lost(&entry.fault)) {
            return;
        }
        let topics = text_of(disk, "topics.json");
        let groups = text_of(disk, "subscriptionGroup.json");
        for created in &self.created {
            let broker = world.cluster.get(&created.broker_name);
            let server = broker.map(|broker| broker.served_by(u64::MAX, world.ledger));
            if server.is_none_or(|copy| copy.node != disk.node) {
                continue;
            }
            let (file, text) = match created.table {
                Table::Topics => ("topics.json", &topics),
                Table::Groups => ("subscriptionGroup.json", &groups),
            };
            let holds = text.contains(&format!("\"{}\"", created.name));
            found.check(holds, [created.event], || {
                format!("{file} does not contain {}, whose creation was acknowledged", created.name)
            });
        }
    }
}

/// Returns the contents of a metadata table, or of its `.bak` file if the table is missing.
fn text_of(disk: &NodeDisk, name: &str) -> String {
    let find = |end: &str| disk.image.iter().find(|(path, _)| path.ends_with(end));
    let text = find(&format!("/config/{name}")).or_else(|| find(&format!("/config/{name}.bak")));
    text.map(|(_, bytes)| String::from_utf8_lossy(bytes).into_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::promise::Flush;
    use crate::testing::{Run, disk, queue};

    fn create(run: &mut Run, table: Table, name: &str) -> usize {
        let (broker_name, name) = (queue().broker_name, name.to_owned());
        run.event(What::Created { broker_name, table, name })
    }

    /// Returns a disk whose topic table and group table both contain `text`.
    fn with(text: &str) -> NodeDisk {
        let mut disk = disk(&[]);
        for name in ["topics.json", "subscriptionGroup.json.bak"] {
            disk.image.insert(format!("store/config/{name}"), text.as_bytes().to_vec().into());
        }
        disk
    }

    #[test]
    fn persisted_creation_or_lost_disk_passes() {
        let mut run = Run::new(CreationIsDurable::default(), Flush::Sync);
        run.fault(Fault::Started);
        create(&mut run, Table::Topics, "new");
        create(&mut run, Table::Groups, "new");
        run.restart(Fault::PowerLoss, with("{\"new\":{}}"), disk(&[]));
        run.fault(Fault::DiskLost);
        run.restart(Fault::PowerLoss, disk(&[]), disk(&[]));
        run.assert_green();
    }

    #[test]
    fn lost_creation_fails() {
        for table in [Table::Topics, Table::Groups] {
            let mut run = Run::new(CreationIsDurable::default(), Flush::Sync);
            run.fault(Fault::Started);
            let event = create(&mut run, table, "new");
            run.restart(Fault::ProcessKill, with("{\"newer\":{}}"), disk(&[]));
            run.assert_red(&[event]);
        }
    }
}
