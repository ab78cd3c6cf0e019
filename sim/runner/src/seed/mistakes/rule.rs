//! The one rule that judges all mistakes.
//!
//! Only a broker with a wrong file or store may have its own acknowledgements set aside. Otherwise
//! setting a healthy log aside would hide the bugs that the mistakes are meant to find.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use hotfire_client::health::Kind as Finding;
use invariants::disk::{DiskImage, LogScan};
use invariants::history::{History, Kind, Sent, Table, What};
use invariants::identity::Identity;
use invariants::outcome::Class;

use super::operator::{Operator, Step};
use super::site::Episode;
use crate::outcome::BrokenInvariant;

pub(crate) const CLAIM: (&str, &str) = (
    "KEPT",
    "After one unconfirmed mistake has been corrected, everything acknowledged is still readable and \
     delivered, or set aside and reported.",
);

/// The messages that a read has returned, each with its broker name.
pub(super) type Readable = BTreeMap<Identity, String>;

pub(crate) fn violation(details: String) -> BrokenInvariant {
    BrokenInvariant {
        id: CLAIM.0.to_owned(),
        sentence: CLAIM.1.to_owned(),
        details,
        events: Vec::new(),
    }
}

/// Returns the messages that were read back from the event `first` on.
pub(super) fn readable(operator: &mut Operator<'_>, first: usize) -> Readable {
    operator.director.observer.catch_up();
    let mut readable = BTreeMap::new();
    for event in &operator.director.observer.watch().history().events()[first..] {
        if let What::ReadBack { queue, seen } = &event.what {
            readable
                .extend(seen.iter().filter_map(|read| Some((read.id?, queue.broker_name.clone()))));
        }
    }
    readable
}

/// Records the messages that `cluster check` lets the operator recover after the current mistake.
pub(super) async fn collect_set_aside(operator: &mut Operator<'_>) -> Step {
    let mut set_aside = Vec::new();
    let findings = operator.findings().await?;
    for node in operator.site.brokers() {
        // The finding must name the directory in its command.
        let is_reported = |path: &str| {
            let own = findings
                .iter()
                .filter(|finding| finding.broker == operator.site.broker(&node).name());
            let mut words = own.flat_map(|finding| finding.fix.split([' ', '`']));
            words.any(|word| word.contains("set-aside/") && path.starts_with(word))
        };
        let mut files = operator.control.hidden_files(&node);
        files.retain(|path, _| is_reported(path));
        set_aside.extend(messages(files));
    }
    if operator.episode.findings.contains(&Finding::SeveralMasters) {
        let disks =
            operator.episode.copies.iter().map(|node| operator.control.disk_image(node).cache);
        set_aside.extend(disks.flat_map(messages));
    }
    operator.episode.set_aside = set_aside;
    Ok(())
}

/// Returns true if every acknowledged message is among the `readable` messages.
pub(super) fn is_complete(operator: &Operator<'_>, readable: &Readable) -> bool {
    let acknowledged = acknowledged(operator.director.observer.watch().history());
    acknowledged.iter().all(|(sent, _)| readable.contains_key(&sent.id))
}

/// Checks the messages, their delivery, and the created topics and groups after the final read.
/// `recovered` are the messages of the other histories in the bucket.
pub(super) async fn check(
    operator: &mut Operator<'_>,
    readable: &Readable,
    recovered: Readable,
) -> Step {
    let mut set_aside = BTreeSet::from_iter(recovered.into_keys());
    set_aside.extend(operator.site.episodes.iter().flat_map(|episode| &episode.set_aside));
    let history = operator.director.observer.watch().history();
    let acknowledged = acknowledged(history);
    operator.director.kept_checks = acknowledged.len() as u64;
    for (sent, at_ms) in acknowledged.iter().filter(|(sent, _)| !readable.contains_key(&sent.id)) {
        let is_mistaken =
            operator.site.episodes.iter().any(|episode| is_from_mistaken(episode, sent, *at_ms));
        runtime::sometimes!("runner: the message of a mistaken broker was set aside", is_mistaken);
        let fate = match (is_mistaken, set_aside.contains(&sent.id)) {
            (true, true) => continue,
            (false, true) => "was set aside, although a correct broker had acknowledged it",
            (_, false) => "is neither readable nor set aside and reported",
        };
        let at_s =
            operator.control.elapsed().as_secs() - (operator.control.now_true_ms() - at_ms) / 1_000;
        return Err(format!(
            "{} {fate}\n{:?}, acknowledged at {at_s} s: {:?}",
            sent.id,
            sent.kind,
            sent.placed()
        ));
    }
    let kept = history.all_sent().filter(|sent| readable.contains_key(&sent.id));
    check_delivery(history, &Vec::from_iter(kept))?;
    check_replicas(operator)?;
    check_definitions(operator).await
}

/// Returns the sends that must reach their topics, each with the true time of its acknowledgement.
fn acknowledged(history: &History) -> Vec<(&Sent, u64)> {
    let mut times = BTreeMap::new();
    for event in history.events() {
        match &event.what {
            What::SendEnded { id, .. }
                if history.sent(*id).is_some_and(|sent| sent.kind != Kind::Half) =>
            {
                times.insert(*id, event.at_ms)
            }
            What::Decided { id, commits: true, is_first: true } => times.insert(*id, event.at_ms),
            What::Recalled { id, .. } => times.remove(id),
            _ => None,
        };
    }
    let guaranteed = history.all_sent().filter(|sent| sent.class() == Class::Ok && sent.waits);
    guaranteed.filter_map(|sent| Some((sent, *times.get(&sent.id)?))).collect()
}

/// Returns true if a broker with a wrong file or store acknowledged `sent` at `at_ms`. The response to
/// a send names its broker's address, but the response to a commit does not.
fn is_from_mistaken(episode: &Episode, sent: &Sent, at_ms: u64) -> bool {
    let host = sent
        .placed()
        .and_then(|placed| u32::from_str_radix(placed.offset_message_id.get(..8)?, 16).ok());
    let host = host.map(|bits| Ipv4Addr::from(bits).into());
    let name = sent.placed().map(|placed| placed.queue.broker_name.as_str()).unwrap_or_default();
    let is_own_commit =
        sent.kind == Kind::Half && episode.names.iter().any(|own| name.starts_with(own));
    episode.period.contains(&at_ms)
        && (is_own_commit || host.is_some_and(|host| episode.mistaken.contains(&host)))
}

/// Returns the messages in the CommitLog segments among `files`.
fn messages(files: DiskImage) -> impl Iterator<Item = Identity> {
    let records = files.into_iter().flat_map(|file| LogScan::of(&[file].into()).records);
    records.filter_map(|record| record.id)
}

/// Checks that a failover would lose nothing, because all replicas have the same records.
fn check_replicas(operator: &Operator<'_>) -> Step {
    let mut first_copies = BTreeMap::new();
    for node in operator.site.brokers() {
        let log = LogScan::of(&operator.control.disk_image(&node).cache);
        if !log.is_valid() {
            return Err(format!("the log of {node} is corrupt at offset {}", log.end));
        }
        for record in log.records {
            let key = (operator.site.broker(&node).name(), record.address);
            if *first_copies.entry(key).or_insert(record.bytes.clone()) != record.bytes {
                return Err(format!(
                    "{node} differs from its replicas at offset {}",
                    record.address
                ));
            }
        }
    }
    Ok(())
}

/// Checks that each group has received the `kept` messages that match its subscription.
fn check_delivery(history: &History, kept: &[&Sent]) -> Step {
    let mut delivered = BTreeSet::new();
    let mut subscriptions = BTreeMap::new();
    for event in history.events() {
        match &event.what {
            What::Delivered { group, seen, .. } => _ = delivered.insert((group, seen.id)),
            What::Subscribed { group, topic, tags } => {
                _ = subscriptions.entry((group, topic)).or_insert((event.index, tags))
            }
            _ => {}
        }
    }
    for ((group, topic), (since, tags)) in subscriptions {
        for sent in kept.iter().filter(|sent| sent.topic == *topic && sent.started > since) {
            let has_tag = tags
                .as_ref()
                .is_none_or(|tags| sent.tag.as_ref().is_some_and(|tag| tags.contains(tag)));
            if has_tag && !delivered.contains(&(group, Some(sent.id))) {
                return Err(format!("{group} skipped {}\n{:?}", sent.id, sent.placed()));
            }
        }
    }
    Ok(())
}

/// Checks the topics and groups that were created while their brokers had the right files and stores.
async fn check_definitions(operator: &mut Operator<'_>) -> Step {
    let mut created = Vec::new();
    for event in operator.director.observer.watch().history().events() {
        let What::Created { broker_name, table, name } = &event.what else { continue };
        let is_during = |episode: &Episode| {
            episode.names.contains(broker_name) && episode.period.contains(&event.at_ms)
        };
        if !operator.site.episodes.iter().any(is_during) {
            created.push((broker_name.clone(), matches!(table, Table::Topics), name.clone()));
        }
    }
    operator
        .run(&|client| {
            let created = created.clone();
            Box::pin(async move {
                for master in client.admin().all_masters().await? {
                    let topics = client.admin().topics_at(&master.address).await?;
                    let groups = client.admin().groups_at(&master.address).await?;
                    for (broker, is_topic, name) in &created {
                        let exists = if *is_topic {
                            topics.contains_key(name)
                        } else {
                            groups.contains_key(name)
                        };
                        if *broker == master.name && !exists {
                            return Err(
                                format!("{broker} has lost the definition of {name}").into()
                            );
                        }
                    }
                }
                Ok(())
            })
        })
        .await
}
