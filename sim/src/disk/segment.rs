//! The simulated implementation of `SegmentBackend`, a memory-mapped file.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use runtime::{Boxed, SegmentBackend};

use super::error;
use super::file::Inode;
use super::machine::NodeDisk;
use super::page::PAGE;
use super::{sync, writeback};
use crate::incident::IncidentKind;
use crate::journal::FileOperation;

/// A mapped file that belongs to the process that opened it.
pub(crate) struct SimSegment {
    pub(crate) disk: NodeDisk,
    pub(crate) epoch: u64,
    pub(crate) file: Arc<Inode>,
    pub(crate) path: String,
    pub(crate) len: u64,
    /// The number of bytes that this process knows to be allocated.
    pub(crate) allocated: AtomicU64,
}

impl SimSegment {
    fn guard(&self) -> io::Result<()> {
        if self.disk.epoch() == self.epoch { Ok(()) } else { Err(error::fenced(&self.path)) }
    }

    /// Fails unless the range is within both the segment and the file's current length.
    fn within(&self, offset: u64, len: u64) -> io::Result<()> {
        let size = self.len.min(self.file.content().len());
        match offset.checked_add(len) {
            Some(end) if end <= size => Ok(()),
            _ => Err(error::past_the_end(&self.path, offset, len, size)),
        }
    }
}

impl SimSegment {
    /// Returns how many of `len` bytes can be written to allocated blocks at `offset`. A full
    /// copy-on-write disk accepts only the rest of the first page.
    fn overwritable(&self, offset: u64, len: u64) -> u64 {
        let state = self.disk.state();
        match state.settings.copy_on_write && self.disk.available(&state) < len {
            true => len.min(offset.next_multiple_of(super::page::PAGE) - offset),
            false => len,
        }
    }

    fn grow(&self, offset: u64, len: u64) -> u64 {
        self.disk.grow(&self.disk.state(), &self.file, offset, len)
    }
}

impl Drop for SimSegment {
    fn drop(&mut self) {
        self.file.closed();
    }
}

impl SegmentBackend for SimSegment {
    fn len(&self) -> u64 {
        self.len
    }

    fn write_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.guard()?;
        let len: u64 = parts.iter().map(|part| part.len() as u64).sum();
        self.within(offset, len)?;
        let chance = self.disk.state().settings.write_error;
        if self.disk.fails_with_chance(chance) {
            return Err(self.disk.shared().injected(IncidentKind::Write, &self.path));
        }
        let sparse = self.file.content().is_sparse();
        if !sparse && offset + len > self.allocated() {
            return Err(error::without_blocks(&self.path, offset, len));
        }
        let fits = if sparse { self.grow(offset, len) } else { self.overwritable(offset, len) };
        let mut content = self.file.content();
        let mut at = offset;
        for part in parts {
            let left = (offset + fits - at).min(part.len() as u64);
            content.write(at, &part[..left as usize]);
            at += left;
        }
        drop(content);
        self.disk.shared().record("write", [offset, fits], format_args!("{}", self.path));
        let bytes = || Bytes::from(parts.concat()).slice(..fits as usize);
        self.disk.shared().journal(&self.path, || FileOperation::Write(offset, bytes()));
        self.disk.record_snapshot("write", &self.path);
        writeback::schedule(&self.disk);
        if fits < len {
            self.disk.shared().note(IncidentKind::NoSpace, &self.path);
            return Err(error::full(&self.path, len - fits, 0));
        }
        Ok(())
    }

    fn slice(&self, offset: u64, len: u64) -> io::Result<Bytes> {
        self.guard()?;
        self.within(offset, len)?;
        let chance = self.disk.state().settings.read_error;
        let mut content = self.file.content();
        content.load(&(offset..offset + len));
        if !content.is_readable(offset, len) || self.disk.fails_with_chance(chance) {
            return Err(self.disk.shared().injected(IncidentKind::Read, &self.path));
        }
        Ok(content.read(offset, len).into())
    }

    fn sync(&self, range: Range<u64>) -> Boxed<'_, io::Result<()>> {
        Box::pin(async move {
            self.guard()?;
            self.within(range.start, range.end.saturating_sub(range.start))?;
            sync::sync(&self.disk, &self.file, &self.path, range).await?;
            self.guard()
        })
    }

    fn allocated(&self) -> u64 {
        self.allocated.load(Ordering::Relaxed)
    }

    fn allocate(&self, to: u64) -> Boxed<'_, io::Result<()>> {
        Box::pin(async move {
            self.guard()?;
            if to <= self.allocated() {
                return Ok(());
            }
            let (before, after) = self.disk.draw_latency(&self.path);
            self.disk.wait(before).await;
            self.guard()?;
            {
                let state = self.disk.state();
                let space_used = self.file.content().space_used();
                self.disk.check_space(&state, &self.path, to.saturating_sub(space_used))?;
                self.file.content().set_blocks(to.max(space_used));
                self.file.charge(to.max(space_used));
            }
            self.disk.shared().record("allocate", [to, 0], format_args!("{}", self.path));
            self.disk.wait(after).await;
            self.allocated.fetch_max(to, Ordering::Relaxed);
            self.guard()
        })
    }

    fn data_end(&self) -> io::Result<u64> {
        self.guard()?;
        Ok(self.file.content().data_end().min(self.len))
    }

    // Only residency is modelled: a released page is not resident until it is accessed or loaded.

    fn populate(&self, _range: Range<u64>) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    fn load(&self, range: Range<u64>) -> Boxed<'_, ()> {
        Box::pin(async move {
            let (before, after) = self.disk.draw_latency(&self.path);
            self.disk.wait(before + after).await;
            self.file.content().load(&range);
        })
    }

    fn is_loaded(&self, range: Range<u64>) -> bool {
        // The kernel can also evict pages on its own.
        self.file.content().is_loaded(&range) && !runtime::buggify!("disk.cold")
    }

    fn release(&self, range: Range<u64>) {
        self.file.content().release(range);
    }

    fn reload(&self, range: Range<u64>) -> Boxed<'_, ()> {
        let mut content = self.file.content();
        if !content.is_intact() {
            (range.start.div_ceil(PAGE)..range.end / PAGE).for_each(|page| content.reload(page));
        }
        Box::pin(std::future::ready(()))
    }

    fn peek(&self, range: Range<u64>) -> Option<Bytes> {
        let (content, len) = (self.file.content(), range.end.checked_sub(range.start)?);
        (content.is_intact() && range.end <= content.len())
            .then(|| content.read(range.start, len).into())
    }

    fn is_durable(&self, range: Range<u64>) -> Option<bool> {
        let content = self.file.content();
        content.is_intact().then(|| range.is_empty() || content.is_durable(&range))
    }

    fn pin(&self, _pinned: bool) -> io::Result<()> {
        self.guard()
    }
}
