//! Splits the POP state into slices of bounded size, because it can contain millions of leases.

use serde::{Deserialize, Serialize};

use crate::{Lease, PopState, QueueKey, QueueTable, Table};

/// A queue's state without its leases, and some of those leases.
#[derive(Serialize, Deserialize)]
struct Slice(QueueKey, PopState, Vec<(u64, Lease)>);

/// Returns the slices of `pops` in order, each with at most `leases_max` leases.
fn slices(pops: &QueueTable<PopState>, leases_max: usize) -> impl Iterator<Item = Slice> + use<> {
    let queues: Vec<_> = pops.entries().map(|(key, state)| (key, state.clone())).collect();
    queues.into_iter().flat_map(move |(key, mut state)| {
        let (leases, mut from) = (std::mem::take(&mut state.leases), Some(0));
        std::iter::from_fn(move || {
            let mut rest = leases.range(from?..).map(|(offset, lease)| (*offset, *lease));
            let slice = Slice(key.clone(), state.clone(), rest.by_ref().take(leases_max).collect());
            from = rest.next().map(|(offset, _)| offset);
            Some(slice)
        })
    })
}

fn push_json(to: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(to, value).expect("the keys are valid in JSON");
}

/// Encodes `pops` lazily, as slices for [`merge`].
pub fn encode(
    pops: &QueueTable<PopState>,
    leases_max: usize,
) -> Box<dyn Iterator<Item = Vec<u8>> + Send> {
    let encode = |slice| serde_json::to_vec(&slice).expect("a slice contains no map");
    Box::new(slices(pops, leases_max).map(encode))
}

/// Adds an encoded slice to `pops`.
pub fn merge(pops: &mut QueueTable<PopState>, slice: &[u8]) -> serde_json::Result<()> {
    let Slice(key, mut state, leases) = serde_json::from_slice(slice)?;
    state.leases = pops.get_in(&key).map_or_else(Table::default, |known| known.leases.clone());
    leases.into_iter().for_each(|(offset, lease)| state.leases.insert(offset, lease));
    pops.insert_in(&key, state);
    Ok(())
}

/// Encodes `pops` lazily, as fragments whose concatenation is the table's JSON form.
pub fn json_fragments(
    pops: &QueueTable<PopState>,
    leases_max: usize,
) -> Box<dyn Iterator<Item = Vec<u8>> + Send> {
    let mut open: Option<QueueKey> = None;
    let fragments = slices(pops, leases_max).map(move |Slice(key, state, leases)| {
        let (mut text, mut separator) = (Vec::new(), ",");
        if open.as_ref() != Some(&key) {
            if open.as_ref().is_some_and(|open| open.0 == key.0) {
                text.extend(b"}},");
            } else {
                text.extend(if open.is_some() { "}}}," } else { "{" }.bytes());
                push_json(&mut text, &key.0);
                text.extend(b":{");
            }
            text.extend(format!("\"{}\":", key.1).bytes());
            push_json(&mut text, &state);
            // Reopen the state's object to add the leases.
            text.pop();
            text.extend(br#","leases":{"#);
            (open, separator) = (Some(key), "");
        }
        for (offset, lease) in leases {
            text.extend(std::mem::replace(&mut separator, ",").bytes().chain(*b"\""));
            push_json(&mut text, &offset);
            text.extend(b"\":");
            push_json(&mut text, &lease);
        }
        text
    });
    Box::new(fragments.chain([if pops.is_empty() { "{}" } else { "}}}}" }.into()]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue_key;

    #[test]
    fn slices_and_fragments_rebuild_the_table() {
        let mut pops = QueueTable::<PopState>::default();
        for (group, id, count) in [("g", 0, 7), ("g", 1, 0), ("h\"", 0, 6), ("i", 2, 1)] {
            let leases = (0..count).map(|at| (at * 2, Lease::default())).collect();
            pops.insert_in(&queue_key("T", group, id), PopState { leases, ..PopState::new(1, 20) });
            let mut merged = QueueTable::default();
            encode(&pops, 3).for_each(|slice| merge(&mut merged, &slice).unwrap());
            assert_eq!(merged, pops);
            let text: Vec<u8> = json_fragments(&pops, 3).flatten().collect();
            assert_eq!(serde_json::from_slice::<QueueTable<PopState>>(&text).unwrap(), pops);
        }
        assert_eq!(encode(&pops, 3).count(), 7);
    }
}
