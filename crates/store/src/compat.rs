//! Deprecated aliases for the released names of renamed items.

#![expect(missing_docs, reason = "each deprecation note names the documented item")]

use crate::{Corruption, Part, ReplicateError, ReplicationMode, Store};

#[deprecated = "use `ReplicationMode`"]
pub type Copies = ReplicationMode;
#[deprecated = "use `ReplicateError`"]
pub type CopyError = ReplicateError;
#[deprecated = "use `Corruption`"]
pub type Damage = Corruption;

impl Store {
    #[deprecated = "use `acknowledgeable`"]
    pub fn promised(&self) -> &runtime::sync::Watermark {
        self.acknowledgeable()
    }
    #[deprecated = "use `advance_commit_point`"]
    pub fn agree(&self, to: u64) {
        self.advance_commit_point(to);
    }
    #[deprecated = "use `replicated_to`"]
    pub fn copied_to(&self) -> u64 {
        self.replicated_to()
    }
    #[deprecated = "use `append_replicated`"]
    pub async fn append_copied(&self, part: &Part) -> Result<(), ReplicateError> {
        self.append_replicated(part).await
    }
    #[deprecated = "use `truncate_at_next_open`"]
    pub async fn cut_at_next_open(&self, to: u64) -> std::io::Result<()> {
        self.truncate_at_next_open(to).await
    }
    #[deprecated = "use `corruptions`"]
    pub fn damages(&self) -> tokio::sync::mpsc::Receiver<Corruption> {
        self.corruptions()
    }
}
