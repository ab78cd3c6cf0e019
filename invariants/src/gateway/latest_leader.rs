//! G5: a gateway does not use a deposed leader that a name server still lists.

use std::collections::BTreeMap;

use crate::history::{GatewayOp, ListedMaster, RESUME_MS_MAX, RequestKind, SessionOp};
use crate::prelude::*;
use crate::world::SETTLE_MS;

/// The time in which a gateway acts on a new epoch or confirmation of a listed master, in ms. Three
/// probes can time out first.
const REVIEW_MS_MAX: u64 = 12_000;

/// The gateway's node and the broker name.
type Port = (String, String);

/// The masters of one broker name, as one gateway has read them.
#[derive(Debug, Default)]
struct View {
    /// The master and the index of its event, by name server.
    masters: BTreeMap<String, (ListedMaster, usize)>,
    /// The time by which the gateway must have acted on all changes, in ms of true time.
    due_ms: u64,
}

/// Checks invariant G5; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct LatestLeader {
    views: BTreeMap<Port, View>,
    sessions: BTreeMap<u64, Port>,
    /// The connection and id of a request that is about to be forwarded to a follower.
    fallback: Option<(u64, i32)>,
}

const CLAIM: Claim = Claim {
    id: "G5",
    sentence: "While name servers list different elected leaders, a gateway uses the leader with \
               the latest epoch.",
    source: "docs/internals/failover.md",
    limits: "Checks pulls, because they show whether the gateway uses a follower on purpose. The \
             leader must have confirmed its quorum to a name server that the gateway can reach.",
};

impl Invariant for LatestLeader {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::Gateway(GatewayOp::Listed { gateway, namesrv, broker, master }) => {
                let view = self.views.entry((gateway.clone(), broker.clone())).or_default();
                view.update(namesrv, master.as_ref(), event);
            }
            What::Gateway(GatewayOp::Session(connection, op)) => match op {
                SessionOp::Accepted { gateway, broker, .. } => {
                    self.sessions.insert(*connection, (gateway.clone(), broker.clone()));
                }
                SessionOp::MarkedAsFallback(opaque) => self.fallback = Some((*connection, *opaque)),
                SessionOp::Forwarded { opaque, kind: RequestKind::Pull(_), node, .. } => {
                    if self.fallback.take() != Some((*connection, *opaque))
                        && let Some(port) = self.sessions.get(connection)
                        && let Some(view) = self.views.get(port)
                    {
                        view.check_pull(world, &port.0, node, event, found);
                    }
                }
                _ => {}
            },
            _ => {}
        }
    }
}

impl View {
    fn update(&mut self, namesrv: &str, master: Option<&ListedMaster>, event: &Event) {
        let delay_ms = match (self.masters.remove(namesrv), master) {
            (Some((old, _)), Some(new)) if old.node == new.node => {
                let has_only_aged = old.epoch == new.epoch && !new.is_confirmed;
                if has_only_aged { 0 } else { REVIEW_MS_MAX }
            }
            _ => RESUME_MS_MAX,
        };
        self.due_ms = self.due_ms.max(event.at_ms + delay_ms);
        if let Some(master) = master {
            self.masters.insert(namesrv.to_owned(), (master.clone(), event.index));
        }
    }

    /// Checks a pull that `gateway` has forwarded to `node`.
    fn check_pull(
        &self,
        world: &World<'_>,
        gateway: &str,
        node: &str,
        event: &Event,
        found: &mut Found,
    ) {
        let latest = self.masters.iter().max_by_key(|(_, (master, _))| master.epoch);
        let Some((namesrv, (leader, listed))) = latest else { return };
        let masters = || self.masters.values().map(|(master, _)| master);
        let has_rival = masters().any(|master| master.node != leader.node);
        let do_epochs_decide = masters().all(|master| {
            master.epoch.is_some() && (master.node == leader.node) == (master.epoch == leader.epoch)
        });
        if !(has_rival && do_epochs_decide && leader.is_confirmed) || event.at_ms < self.due_ms {
            return;
        }
        let may_lack_list = world.ledger.down(namesrv).is_some()
            || world.ledger.entries().iter().any(|entry| {
                (entry.node == gateway || entry.node == *namesrv)
                    && can_affect_listing(&entry.fault)
                    && entry.ends_ms().saturating_add(SETTLE_MS) >= event.at_ms
            });
        if !may_lack_list {
            found.check(leader.node == node, [*listed, event.index], || {
                format!("a pull was forwarded to {node}, but {namesrv} lists {}", leader.node)
            });
        }
    }
}

/// Returns false for the routine events of a broker that shares its node with a name server.
fn can_affect_listing(fault: &Fault) -> bool {
    !matches!(
        fault,
        Fault::Deleted(_) | Fault::RoleChanged | Fault::Leads { .. } | Fault::SteppedDown { .. }
    )
}
