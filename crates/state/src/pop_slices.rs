//! Splits the POP state into slices of bounded size, because it can contain millions of leases.

use serde::{Deserialize, Serialize};

use crate::lease_table::{COLUMNS, from_row, to_row};
use crate::{PopState, QueueKey, QueueTable, Table};

/// The first line of a file of slices. Every file of a snapshot is a JSON object.
const HEAD: &[u8] = br#"{"slices":["#;

/// A queue's state without its leases, and some of those leases. Each lease is a row of differences
/// from the previous row. Only the first slice of a queue contains the names of the consumers.
#[derive(Serialize, Deserialize)]
struct Slice(QueueKey, PopState, Vec<[i64; COLUMNS]>);

/// Returns the slices of `pops` in order, each with at most `leases_max` leases.
fn slices(pops: &QueueTable<PopState>, leases_max: usize) -> impl Iterator<Item = Slice> + use<> {
    let queues: Vec<_> = pops.entries().map(|(key, state)| (key, state.clone())).collect();
    queues.into_iter().flat_map(move |(key, mut state)| {
        let (leases, mut from) = (std::mem::take(&mut state.leases), Some(0));
        std::iter::from_fn(move || {
            let (mut rest, mut previous) = (leases.iter_from(from?), [0; COLUMNS]);
            let rows = rest.by_ref().take(leases_max).map(to_row).map(|row| {
                let base = std::mem::replace(&mut previous, row);
                std::array::from_fn(|at| row[at].wrapping_sub(base[at]) as i64)
            });
            let slice = Slice(key.clone(), state.clone(), rows.collect());
            (from, state.consumers) = (rest.next().map(|(offset, _)| offset), Table::default());
            Some(slice)
        })
    })
}

/// Encodes `pops` lazily, as slices for [`merge`].
pub fn encode(
    pops: &QueueTable<PopState>,
    leases_max: usize,
) -> Box<dyn Iterator<Item = Vec<u8>> + Send> {
    let encode = |slice| serde_json::to_vec(&slice).expect("the keys are integers");
    Box::new(slices(pops, leases_max).map(encode))
}

/// Adds an encoded slice to `pops`.
pub fn merge(pops: &mut QueueTable<PopState>, slice: &[u8]) -> serde_json::Result<()> {
    let Slice(key, head, rows) = serde_json::from_slice(slice)?;
    let (mut state, mut row) = (pops.get_in(&key).cloned().unwrap_or(head), [0_u64; COLUMNS]);
    let leases = rows.into_iter().map(|differences| {
        row = std::array::from_fn(|at| row[at].wrapping_add_signed(differences[at]));
        from_row(row)
    });
    state.leases.edit(&Vec::from_iter(leases), &[]);
    pops.insert_in(&key, state);
    Ok(())
}

/// Decodes a lease file of an older version, which has one slice per line or the table's own JSON form.
pub fn from_json(text: &[u8]) -> serde_json::Result<QueueTable<PopState>> {
    if !text.starts_with(HEAD) {
        return serde_json::from_slice(text);
    }
    let mut pops = QueueTable::default();
    for line in
        text.split(|byte| *byte == b'\n').filter(|line| matches!(line.first(), Some(b' ' | b',')))
    {
        merge(&mut pops, &line[1..])?;
    }
    Ok(pops)
}

/// Encodes `pops` lazily, as the lines of a JSON object with an array of slices.
pub fn json_fragments(
    pops: &QueueTable<PopState>,
    leases_max: usize,
) -> Box<dyn Iterator<Item = Vec<u8>> + Send> {
    let line = |(at, slice): (usize, Vec<u8>)| {
        [if at == 0 { b"\n " } else { b"\n," }, &slice[..]].concat()
    };
    let lines = encode(pops, leases_max).enumerate().map(line);
    Box::new([HEAD.to_vec()].into_iter().chain(lines).chain([b"\n]}".to_vec()]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Lease, queue_key};

    #[test]
    fn slices_and_fragments_rebuild_the_table() {
        let mut pops = QueueTable::<PopState>::default();
        for (group, id, count) in [("g", 0, 7), ("g", 1, 0), ("h\"", 0, 6), ("i", 2, 1)] {
            let leases = (0..count)
                .map(|at| (at * 2, Lease { holder: (9 - at).into(), ..Lease::default() }))
                .collect();
            let consumers = [(1, "a\n".to_owned())].into_iter().collect();
            pops.insert_in(
                &queue_key("T", group, id),
                PopState { leases, consumers, ..PopState::new(1, 20) },
            );
            let mut merged = QueueTable::default();
            encode(&pops, 3).for_each(|slice| merge(&mut merged, &slice).unwrap());
            assert_eq!(merged, pops);
            let text: Vec<u8> = json_fragments(&pops, 3).flatten().collect();
            assert_eq!(from_json(&text).unwrap(), pops);
            assert!(serde_json::from_slice::<serde_json::Value>(&text).unwrap().is_object());
        }
        assert_eq!(encode(&pops, 3).count(), 7);
    }
}
