//! The encoding of a snapshot for other replicas and for the backup.
//!
//! ```text
//! hotfire-state
//! CRC-32 PART LINE        for each line of each part
//! CRC-32 manifest JSON
//! ```
//!
//! Both sides process one line at a time, because a state can have millions of leases.

use bytes::Bytes;
use ha::SnapshotChunks;
use state::{State, parts};
use store::checked_file::CheckError;
use store::state_files::MANIFEST;

use super::SnapshotError;
use super::manifest::{Manifest, find_altered};
use super::received::Received;
use crate::log::machine::Snapshot;

/// The first chunk, which no older encoding starts with.
pub(super) const MAGIC: &[u8] = b"hotfire-state\n";
/// The first record version whose replicas read this encoding.
pub(super) const SINCE_VERSION: u32 = 4;

/// Returns the maximum length of a chunk.
pub(super) fn chunk_len_max() -> usize {
    if runtime::buggify!("broker: snapshot chunks are small") { 1 << 10 } else { 256 << 10 }
}

/// Returns the chunks of a snapshot, which are encoded on demand.
pub(super) fn encode(snapshot: &Snapshot) -> SnapshotChunks {
    let manifest = serde_json::to_vec(&Manifest::of(snapshot)).expect("the keys are strings");
    let parts = parts::split(&snapshot.state, None).into_iter();
    let lines = parts.flat_map(|part| part.lines.map(move |line| encode_line(&part.name, &line)));
    let len_max = chunk_len_max();
    let chunks = lines.chain([encode_line(MANIFEST, &manifest)]).flat_map(move |line| {
        let starts = (0..line.len()).step_by(len_max);
        starts.map(move |start| line.slice(start..line.len().min(start + len_max)))
    });
    Box::new([Bytes::from_static(MAGIC)].into_iter().chain(chunks))
}

fn encode_line(name: &str, contents: &[u8]) -> Bytes {
    let head = format!("{} {name} ", checksum(name, contents));
    [head.as_bytes(), contents, b"\n"].concat().into()
}

fn checksum(name: &str, contents: &[u8]) -> String {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(name.as_bytes());
    hasher.update(contents);
    format!("{:08x}", hasher.finalize())
}

/// Decodes the bytes after [`MAGIC`].
#[derive(Default)]
pub(super) struct Decoder {
    state: State,
    manifest: Option<Manifest>,
    incomplete_line: Vec<u8>,
}

impl Decoder {
    pub(super) fn push(&mut self, mut bytes: &[u8]) -> Result<(), SnapshotError> {
        while let Some(end) = memchr::memchr(b'\n', bytes) {
            let mut line = std::mem::take(&mut self.incomplete_line);
            line.extend(&bytes[..end]);
            self.decode_line(&line)?;
            bytes = &bytes[end + 1..];
        }
        self.incomplete_line.extend(bytes);
        Ok(())
    }

    fn decode_line(&mut self, line: &[u8]) -> Result<(), SnapshotError> {
        let mut fields = line.splitn(3, |byte| *byte == b' ');
        let stored = fields.next().unwrap_or_default();
        let name = String::from_utf8_lossy(fields.next().unwrap_or_default()).into_owned();
        let contents = fields.next().unwrap_or_default();
        if stored != checksum(&name, contents).as_bytes() {
            // The name of a corrupt line could be any text, including a secret key.
            return Err(SnapshotError::Corrupt { name: "a part".into(), cause: CheckError::Hash });
        }
        if name == MANIFEST {
            self.manifest = Some(serde_json::from_slice(contents)?);
            return Ok(());
        }
        parts::merge(&mut self.state, &name, contents)
            .map_err(|cause| SnapshotError::Part { name, cause })
    }

    pub(super) fn finish(self) -> Result<Received, SnapshotError> {
        let manifest =
            self.manifest.ok_or_else(|| SnapshotError::Missing("its manifest".into()))?;
        manifest.check_version()?;
        let altered = find_altered(&self.state, &manifest.digest);
        Received::new(self.state, manifest.lineage(), altered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> Result<Received, SnapshotError> {
        let mut decoder = Decoder::default();
        bytes.chunks(7).try_for_each(|chunk| decoder.push(chunk))?;
        decoder.finish()
    }

    #[test]
    fn stream_is_decoded_completely_or_not_at_all() {
        let mut state = State::default();
        state.log_start = Some(4_096);
        let snapshot = Snapshot { state: state.into(), ..Snapshot::default() };
        let bytes: Vec<u8> = encode(&snapshot).skip(1).flatten().collect();
        assert_eq!(decode(&bytes).unwrap().state.log_start, Some(4_096));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(decode(&changed).is_err() && decode(&bytes[..at]).is_err(), "byte {at}");
        }
    }
}
