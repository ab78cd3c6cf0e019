//! The encoding of a snapshot for another replica.
//!
//! A chunk is a file name, a newline and the next bytes of that file. The files omit the POP state,
//! which follows in slices under an empty name. Older versions exchange one JSON object instead,
//! which maps each name to the whole file.

use std::collections::BTreeMap;

use bytes::Bytes;
use ha::{SnapshotChunks, SnapshotReader};
use state::{Positions, QueueTable, UNKNOWN, pop_slices};

use crate::log::files::{Decoded, Source};
use crate::log::lease_file::SLICE_LEASES_MAX;
use crate::log::verify;

/// The maximum number of file bytes in a chunk.
const CHUNK_LEN_MAX: usize = 256 << 10;

/// The contents of a snapshot's files, by name.
pub(super) type Files = BTreeMap<String, String>;

/// A snapshot from another replica.
pub(crate) struct Received {
    pub(super) decoded: Decoded,
    pub(super) files: Files,
}

impl Received {
    /// Decodes the snapshot of an older version.
    pub(crate) async fn from_whole(snapshot: &[u8]) -> Result<Self, String> {
        Self::from_files(serde_json::from_slice(snapshot).map_err(text)?).await
    }

    async fn from_files(files: Files) -> Result<Self, String> {
        let decoded = Source::Transfer(&files).read_all().await.map_err(text)?;
        if verify::has_mismatch(&decoded.altered) {
            return Err(format!(
                "its {} do not match its digest; restart the replica that sent it",
                decoded.altered.join(" and ")
            ));
        }
        Ok(Self { decoded, files })
    }

    pub(crate) fn state(&self) -> &state::State {
        &self.decoded.state
    }

    pub(super) fn positions(&self) -> Positions {
        let [topics, groups, offsets] = self.decoded.found.map(|at| at.unwrap_or(UNKNOWN));
        let rest = self.decoded.manifest_position.unwrap_or(UNKNOWN);
        Positions { topics, groups, offsets, rest }
    }
}

/// Returns the chunks of `files`, followed by those of `pops`.
pub(super) fn split(files: Files, pops: &QueueTable<state::PopState>) -> SnapshotChunks {
    let (len_max, leases_max) = match runtime::buggify!("broker: snapshot chunks are small") {
        true => (1 << 10, 3),
        false => (CHUNK_LEN_MAX, SLICE_LEASES_MAX),
    };
    let chunk = |name: &str, data: &[u8]| Bytes::from([name.as_bytes(), b"\n", data].concat());
    let files = files.into_iter().flat_map(move |(name, text)| {
        let starts = (0..text.len()).step_by(len_max);
        starts.map(move |at| chunk(&name, &text.as_bytes()[at..text.len().min(at + len_max)]))
    });
    Box::new(files.chain(pop_slices::encode(pops, leases_max).map(move |it| chunk("", &it))))
}

/// Reads and decodes all chunks of a snapshot.
pub(crate) async fn receive(from: &mut SnapshotReader) -> Result<Received, String> {
    let (mut parts, mut pops) = (BTreeMap::<String, Vec<u8>>::new(), QueueTable::default());
    while let Some(chunk) = from.next_chunk().await.map_err(text)? {
        let at = memchr::memchr(b'\n', &chunk).ok_or("a chunk has no name")?;
        match (str::from_utf8(&chunk[..at]).map_err(text)?, &chunk[at + 1..]) {
            ("", slice) => pop_slices::merge(&mut pops, slice).map_err(text)?,
            (name, data) => parts.entry(name.to_owned()).or_default().extend(data),
        }
    }
    let mut files = Files::new();
    for (name, data) in parts {
        files.insert(name, String::from_utf8(data).map_err(text)?);
    }
    let mut received = Received::from_files(files).await?;
    received.decoded.state.offsets.pops = pops;
    Ok(received)
}

pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}
