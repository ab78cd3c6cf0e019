//! Derives the name servers from the membership, in a group whose hosts each run a name server.
//!
//! *Invariant:* a stored address alone never adds a name server. The member must also have connected
//! from that address, which the members of a copied store's original group do not do.

use std::collections::BTreeMap;

use protocol::replication::Standing;

use crate::base::config::namesrv_list;
use crate::log::Replica;

/// Returns `namesrvAddr`, with the current members' hosts in place of those in `dLegerPeers`.
pub(crate) fn entries(replica: &Replica) -> Vec<String> {
    derive(replica).unwrap_or_else(|| replica.config().namesrv.clone())
}

fn derive(replica: &Replica) -> Option<Vec<String>> {
    let config = replica.config();
    let port = config.member_namesrv_port()?;
    let peers = config.peers.as_ref()?;
    let election = replica.ha.as_ref()?.election()?;
    let listed = &config.namesrv;
    let configured = |id: &u64| namesrv_list::beside(peers.addresses.get(id)?, port);

    let mut current = BTreeMap::from([(peers.own, configured(&peers.own)?)]);
    for member in election.members() {
        // A learner that is not a standby is usually a plain broker without a name server.
        let is_learner = member.standing == Some(Standing::Learner) && config.site.is_empty();
        let is_confirmed = !is_learner && election.has_connected(&member);
        let entry = namesrv_list::beside(&member.address, port)
            .filter(|entry| is_confirmed || listed.contains(entry))
            .or_else(|| configured(&member.id).filter(|entry| listed.contains(entry)));
        current.extend(entry.map(|entry| (member.id, entry)));
    }

    let mut own_group = Vec::from_iter(peers.addresses.keys().filter_map(configured));
    own_group.extend(current.values().cloned());
    let start = listed.iter().position(|entry| own_group.contains(entry)).unwrap_or(0);
    let (before, rest) = listed.split_at(start);
    let after = rest.iter().filter(|entry| !own_group.contains(entry));
    let mut entries = Vec::from_iter(before.iter().chain(current.values()).chain(after).cloned());
    if !config.site.is_empty() {
        // The list begins with the node's own site, which serves its lookups.
        entries
            .sort_by_key(|entry| listed.iter().position(|own| own == entry).unwrap_or(usize::MAX));
    }
    Some(entries)
}
