//! Raw disk images, which the invariants inspect without using product code.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::machine::NodeDisk;
use super::tree::Target;

/// The contents of every file on a node's disk, keyed by path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskImages {
    /// The contents that a process started now would read.
    pub cache: BTreeMap<String, Bytes>,
    /// The durable contents, which is the minimum that survives a power failure.
    pub durable: BTreeMap<String, Bytes>,
}

impl NodeDisk {
    /// Returns the current cached and durable images. Does not affect the run.
    pub(crate) fn images(&self) -> DiskImages {
        let state = self.state();
        let mut images = DiskImages::default();
        let mut cached: BTreeMap<u64, Bytes> = BTreeMap::new();
        for (path, target) in state.tree.cached() {
            if let Target::File(file) = target {
                let content = file.content();
                let bytes = Bytes::from(content.cache().read(0, content.cache().len()));
                cached.insert(file.id, bytes.clone());
                images.cache.insert(path.clone(), bytes);
            }
        }
        for (path, target) in state.tree.durable() {
            if let Target::File(file) = target {
                let content = file.content();
                let (cache, durable) = (content.cache(), content.durable());
                // Most files are fully synced, so both images can share one buffer.
                let same = durable.is_shared(cache).then(|| cached.get(&file.id)).flatten();
                let bytes = same.cloned();
                let bytes = bytes.unwrap_or_else(|| durable.read(0, durable.len()).into());
                images.durable.insert(path.clone(), bytes);
            }
        }
        images
    }
}
