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

pub(super) fn violation(details: String) -> BrokenInvariant {
    BrokenInvariant {
        id: CLAIM.0.to_owned(),
        sentence: CLAIM.1.to_owned(),
        details,
        events: Vec::new(),
    }
}

/// Returns the messages that were read back from the event `first` on, each with its broker name.
pub(super) fn readable(operator: &mut Operator<'_>, first: usize) -> BTreeMap<Identity, String> {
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

/// Checks the messages, their delivery, and the created topics and groups after the final read.
pub(super) async fn check(operator: &mut Operator<'_>) -> Step {
    let readable = readable(operator, 0);
    let mut set_aside = BTreeSet::new();
    if operator.findings().await?.contains(&Finding::DataSetAside) {
        set_aside.extend(
            operator
                .site
                .brokers()
                .iter()
                .flat_map(|node| messages(operator.control.hidden_files(node))),
        );
    }
    for episode in operator
        .site
        .episodes
        .iter()
        .filter(|episode| episode.findings.contains(&Finding::SeveralMasters))
    {
        set_aside.extend(
            episode
                .copies
                .iter()
                .flat_map(|node| messages(operator.control.disk_image(node).cache)),
        );
    }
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
    let kept =
        acknowledged.iter().map(|(sent, _)| *sent).filter(|sent| readable.contains_key(&sent.id));
    check_delivery(history, &Vec::from_iter(kept))?;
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
    episode.period.contains(&at_ms)
        && episode.mistaken.iter().any(|address| sent.kind == Kind::Half || Some(*address) == host)
}

/// Returns the messages in the CommitLog segments among `files`.
fn messages(files: DiskImage) -> impl Iterator<Item = Identity> {
    let records = files.into_iter().flat_map(|file| LogScan::of(&[file].into()).records);
    records.filter_map(|record| record.id)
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

/// Checks the topics and groups that were created while all brokers had their own files and stores.
async fn check_definitions(operator: &mut Operator<'_>) -> Step {
    let mut created = Vec::new();
    for event in operator.director.observer.watch().history().events() {
        let is_during = |episode: &Episode| {
            !episode.mistaken.is_empty() && episode.period.contains(&event.at_ms)
        };
        if let What::Created { broker_name, table, name } = &event.what
            && !operator.site.episodes.iter().any(is_during)
        {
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
