//! Recognises the encoding of a received snapshot.

use ha::SnapshotReader;

use super::SnapshotError;
use super::compat::chunks;
use super::received::Received;
use super::stream::{Decoder, MAGIC};

impl Received {
    /// Decodes a snapshot that was not split into chunks.
    pub(crate) async fn from_whole(snapshot: &[u8]) -> Result<Self, SnapshotError> {
        let Some(lines) = snapshot.strip_prefix(MAGIC) else {
            return chunks::decode(serde_json::from_slice(snapshot)?).await;
        };
        let mut decoder = Decoder::default();
        decoder.push(lines)?;
        decoder.finish()
    }

    /// Reads and decodes all chunks of a snapshot.
    pub(crate) async fn from_chunks(from: &mut SnapshotReader) -> Result<Self, SnapshotError> {
        let first = from.next_chunk().await?.unwrap_or_default();
        if first != MAGIC {
            return chunks::receive(first, from).await;
        }
        let mut decoder = Decoder::default();
        while let Some(chunk) = from.next_chunk().await? {
            decoder.push(&chunk)?;
        }
        decoder.finish()
    }
}
