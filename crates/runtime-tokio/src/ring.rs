//! Appends that bypass the page cache: they are copied into a ring of reused blocks, and written from there
//! to their segment with `O_DIRECT`.
//!
//! Until a block is in its segment it also has a slot in a mapped file, so it outlives a killed process;
//! [`replay`] writes it to the segments. The file is drawn in the store's `FORMAT.md`. The ring itself is no
//! file: the kernel would write all of it back twice a minute, while syncs wait.
//!
//! *Invariants:*
//! - Each aligned [`BLOCK_LEN`] of a segment goes through the ring or through the page cache, never both.
//! - A block is reused only when all of it is in its segment and no reader holds it. An append waits for a device that
//!   is most of the ring behind, but never for a slow reader: without a free block it goes to the page cache.
//! - An idle ring keeps one block, and those that readers hold. The page cache has the others then.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use memmap2::{MmapOptions, MmapRaw, UncheckedAdvice};

use crate::file::{Aligned, ZEROS, allocate, write_parts};
use crate::sync_thread::ShortSlices;
use crate::{directory, memory};

/// No page of the cache spans a block of the ring and a cached one.
const BLOCK_LEN: usize = memory::HUGE_PAGE;
/// The device's cache is flushed when it has been given so much: it may take no write during a flush, and
/// one of 100 MiB lasts longer than the ring.
const UNFLUSHED_MAX: usize = 3 * BLOCK_LEN;
/// A ring that fills no block for this long gives its memory back.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// Direct writes begin and end at multiples of this, in the file and in memory.
const ALIGNMENT: usize = 4096;
/// A block's entry in the table at the start of the file: length and checksum, then its [`Label`].
const ENTRY_LEN: usize = 64;
const LABEL_LEN: usize = ENTRY_LEN - 8;

/// Where a block belongs: its offset in the segment (8 bytes), and the segment's name, padded with zeros.
type Label = [u8; LABEL_LEN];

/// The ring for the segments of one directory.
pub(crate) struct Ring {
    shared: Arc<Shared>,
    state: Mutex<State>,
    warned: Once,
}

/// What the blocks of a ring share.
struct Shared {
    /// What readers see.
    memory: MmapRaw,
    /// A table, and as many slots as there are blocks.
    file: MmapRaw,
    /// The one that was used last is used next, so that few of them are dirty.
    free_slots: Mutex<Vec<usize>>,
    /// The bytes that were written since the last flush.
    unflushed: AtomicUsize,
}

struct State {
    /// Oldest first.
    blocks: VecDeque<Arc<Block>>,
    /// The numbers of the others, which take no memory.
    unused: Vec<usize>,
    /// To the thread that writes blocks; `None` once the ring is closed.
    writer: Option<mpsc::Sender<Arc<Block>>>,
}

/// Closes its ring when dropped.
pub(crate) struct OpenRing {
    pub(crate) ring: Arc<Ring>,
    path: PathBuf,
    writer: Option<JoinHandle<()>>,
}

impl OpenRing {
    /// Creates the file, with blocks for `len` bytes. They take memory only once they are used.
    pub(crate) fn create(path: &Path, len: u64) -> io::Result<Self> {
        let blocks = (len / BLOCK_LEN as u64).clamp(1, (BLOCK_LEN / ENTRY_LEN) as u64);
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(path)?;
        let started = allocate(&file, 0..(blocks + 1) * BLOCK_LEN as u64).and_then(|()| {
            let shared = Arc::new(Shared {
                memory: MmapOptions::new().len(blocks as usize * BLOCK_LEN).map_anon()?.into(),
                file: MmapOptions::new().map_raw(&file)?,
                free_slots: Mutex::new((0..blocks as usize).rev().collect()),
                unflushed: AtomicUsize::new(0),
            });
            memory::use_huge_pages(&shared.memory, 0);
            memory::use_huge_pages(&shared.file, BLOCK_LEN);
            let (sender, ended) = mpsc::channel::<Arc<Block>>();
            let unused = (0..blocks as usize).rev().collect();
            let state = Mutex::new(State { blocks: VecDeque::new(), unused, writer: Some(sender) });
            let ring = Arc::new(Ring { shared, state, warned: Once::new() });
            let written = ring.clone();
            let write = move || written.keep_writing(&ended, IDLE_AFTER);
            let writer = std::thread::Builder::new().name("hotfire-ring".into()).spawn(write)?;
            Ok(Self { ring, path: path.to_owned(), writer: Some(writer) })
        });
        // The error we have says more than the one we might get here.
        started.inspect_err(|_| drop(std::fs::remove_file(path)))
    }
}

impl Drop for OpenRing {
    fn drop(&mut self) {
        let mut state = locked(&self.ring.state);
        state.end_last();
        state.writer = None;
        // The writer may want it.
        drop(state);
        // If it panicked, its blocks are not written.
        let _ = self.writer.take().map(JoinHandle::join);
        // Otherwise the file stays for the next start.
        if locked(&self.ring.state)
            .blocks
            .iter()
            .all(|block| block.is_written.load(Ordering::Acquire))
            && let Err(error) = remove(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "the next start removes the ring");
        }
    }
}

impl State {
    /// Hands the newest block to the writer: nothing more goes into it.
    fn end_last(&self) {
        if let (Some(last), Some(writer)) = (self.blocks.back(), &self.writer)
            && !last.is_ended.swap(true, Ordering::AcqRel)
        {
            // Without a writer, the next sync writes it.
            let _ = writer.send(last.clone());
        }
    }

    /// The number of a block that can be used: an unused one of the `count`, or the oldest free one.
    fn take_free(&mut self, count: usize) -> Option<usize> {
        // The others are left for readers to hold.
        let unwritten_max = count - count / 8 - 1;
        if let Some(block) = self.blocks.iter().nth_back(unwritten_max) {
            // It keeps its error for the next sync.
            let _ = block.write();
        }
        self.unused.pop().or_else(|| self.take_oldest_free())
    }

    /// Takes the oldest block out that is written and that no reader holds; gives its number.
    fn take_oldest_free(&mut self) -> Option<usize> {
        let is_free = |block: &Arc<Block>| {
            block.is_written.load(Ordering::Acquire) && Arc::strong_count(block) == 1
        };
        let at = self.blocks.iter().position(is_free)?;
        match Arc::try_unwrap(self.blocks.remove(at)?) {
            Ok(block) => Some(block.number),
            // A reader was faster.
            Err(block) => {
                self.blocks.insert(at, block);
                None
            }
        }
    }
}

impl Ring {
    /// Writes the blocks that have ended, until the ring is closed.
    fn keep_writing(&self, ended: &mpsc::Receiver<Arc<Block>>, idle_after: Duration) {
        let _slices = ShortSlices::ask();
        loop {
            match ended.recv_timeout(idle_after) {
                // A block keeps its error for the next sync.
                Ok(block) => drop(block.write()),
                Err(RecvTimeoutError::Timeout) => self.shrink(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Gives back the memory of free blocks and slots. The page cache gets their bytes first: the store reads the
    /// end of its log without asking whether that waits for the device.
    fn shrink(&self) {
        let written: Vec<(PathBuf, Range<usize>)> = (locked(&self.state).blocks.iter())
            .filter(|block| block.is_written.load(Ordering::Acquire))
            .map(|it| (it.segment.clone(), it.start as usize..it.start as usize + it.bytes().len()))
            .collect();
        for (segment, range) in &written {
            // Retention may have taken it.
            let _ = memory::load(segment, range.clone());
        }
        // One at a time: appends wait meanwhile.
        for _ in &written {
            let mut state = locked(&self.state);
            let Some(number) = state.take_oldest_free() else { break };
            give_back(&self.shared.memory, number);
            state.unused.push(number);
        }
        for slot in &*locked(&self.shared.free_slots) {
            give_back(&self.shared.file, slot + 1);
        }
    }

    /// A block for the bytes of `segment` from `start` on; `None` when they go to the page cache.
    fn begin(&self, state: &mut State, segment: &Path, start: u64) -> Option<Arc<Block>> {
        state.end_last();
        let (mut label, name) = ([0; LABEL_LEN], segment.file_name()?.as_bytes());
        label[..8].copy_from_slice(&start.to_be_bytes());
        label.get_mut(8..8 + name.len())?.copy_from_slice(name);
        let file = OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(segment);
        let warn = |error: &io::Error| {
            self.warned.call_once(|| tracing::warn!(%error, "no direct I/O; the CommitLog goes through the page cache"));
        };
        let file = file.inspect_err(warn).ok()?;
        let block = Arc::new(Block {
            shared: self.shared.clone(),
            number: state.take_free(self.shared.memory.len() / BLOCK_LEN)?,
            slot: locked(&self.shared.free_slots)
                .pop()
                .expect("a free block has given its slot back"),
            segment: segment.to_owned(),
            start,
            len: AtomicUsize::new(0),
            pad_to: AtomicUsize::new(0),
            is_ended: AtomicBool::new(false),
            is_written: AtomicBool::new(false),
            progress: Mutex::new(Progress::Open { file, written: 0 }),
        });
        block.set_label(&label);
        state.blocks.push_back(block.clone());
        Some(block)
    }
}

/// One use of a block of the ring.
struct Block {
    shared: Arc<Shared>,
    number: usize,
    /// Its place in the file, until it is written.
    slot: usize,
    segment: PathBuf,
    /// The offset of its first byte in the segment.
    start: u64,
    /// How many bytes it holds. They never change.
    len: AtomicUsize,
    /// Up to where the next write is padded with zeros.
    pad_to: AtomicUsize,
    /// Whether `len` is final.
    is_ended: AtomicBool,
    /// Whether all of it is in the segment, for good.
    is_written: AtomicBool,
    /// Held during a write.
    progress: Mutex<Progress>,
}

enum Progress {
    Open {
        file: File,
        written: usize,
    },
    Done,
    /// Final, as a failed sync is.
    Failed(io::ErrorKind, String),
}

#[expect(unsafe_code, reason = "the ring is a mapping that one thread writes while others read")]
impl Block {
    /// Length and checksum in one word, so that a process that is killed leaves a pair that matches.
    fn entry(&self) -> &AtomicU64 {
        // SAFETY: the word is aligned, within the table of a mapping that lives as long as `self`, and
        // only ever accessed through this.
        unsafe {
            AtomicU64::from_ptr(self.shared.file.as_mut_ptr().add(self.slot * ENTRY_LEN).cast())
        }
    }

    fn set_label(&self, label: &Label) {
        // SAFETY: the bytes are this block's own part of the table, which nobody reads.
        unsafe {
            self.shared
                .file
                .as_mut_ptr()
                .add(self.slot * ENTRY_LEN + 8)
                .cast::<Label>()
                .write(*label)
        };
        self.entry().store(u64::from(crc32fast::hash(label)).to_be(), Ordering::Release);
    }

    fn memory(&self) -> *mut u8 {
        self.shared.memory.as_mut_ptr().wrapping_add(self.number * BLOCK_LEN)
    }

    fn bytes(&self) -> &[u8] {
        // SAFETY: the first `len` bytes were written before `len` was, and not again while `self` lives.
        unsafe { std::slice::from_raw_parts(self.memory(), self.len.load(Ordering::Acquire)) }
    }

    /// Appends; `_state` proves that nobody else does.
    fn push(&self, _state: &mut State, bytes: &[u8]) {
        let len = self.len.load(Ordering::Relaxed);
        assert!(len + bytes.len() <= BLOCK_LEN, "appends are split at the ends of blocks");
        let slot = self.shared.file.as_mut_ptr().wrapping_add((self.slot + 1) * BLOCK_LEN);
        for to in [slot, self.memory()] {
            // SAFETY: the range is within this block and after everything that readers see. A block that has
            // not ended still has its slot.
            unsafe { to.add(len).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        }
        let before = u64::from_be(self.entry().load(Ordering::Relaxed)) as u32;
        let (len, crc) = (len + bytes.len(), crc_onto(before, bytes));
        self.entry().store(((len as u64) << 32 | u64::from(crc)).to_be(), Ordering::Release);
        self.len.store(len, Ordering::Release);
    }
}

impl Block {
    /// Writes what the segment lacks of it.
    fn write(&self) -> io::Result<()> {
        let mut progress = locked(&self.progress);
        let (file, written) = match &mut *progress {
            Progress::Open { file, written } => (file, written),
            Progress::Done => return Ok(()),
            Progress::Failed(kind, cause) => return Err(io::Error::new(*kind, cause.clone())),
        };
        // In this order: the length of an ended block is final.
        let (is_ended, bytes) = (self.is_ended.load(Ordering::Acquire), self.bytes());
        if bytes.len() > *written
            && let Err(error) = self.write_from(file, bytes, *written / ALIGNMENT * ALIGNMENT)
        {
            *progress = Progress::Failed(error.kind(), error.to_string());
            return Err(error);
        }
        *written = bytes.len();
        if is_ended {
            *progress = Progress::Done;
            self.entry().store(0, Ordering::Release);
            locked(&self.shared.free_slots).push(self.slot);
            self.is_written.store(true, Ordering::Release);
        }
        Ok(())
    }

    fn write_from(&self, file: &File, bytes: &[u8], from: usize) -> io::Result<()> {
        let (pages, rest) = bytes[from..].split_at(bytes.len() / ALIGNMENT * ALIGNMENT - from);
        // A copy: the ring's own page has bytes of its last use, and is being appended to.
        let mut last = Aligned([0; ALIGNMENT]);
        last.0[..rest.len()].copy_from_slice(rest);
        let padding = self
            .pad_to
            .swap(0, Ordering::Relaxed)
            .saturating_sub(bytes.len().next_multiple_of(ALIGNMENT));
        let padding = &ZEROS.0[..padding.min(ZEROS.0.len())];
        let parts = [pages, &last.0[..rest.len().next_multiple_of(ALIGNMENT)], padding];
        let at = self.start + from as u64;
        match write_parts(file, at, &parts) {
            // A device with larger sectors.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                write_parts(&OpenOptions::new().write(true).open(&self.segment)?, at, &parts)
            }
            written => written,
        }?;
        let unflushed = &self.shared.unflushed;
        if unflushed.fetch_add(pages.len(), Ordering::Relaxed) + pages.len() >= UNFLUSHED_MAX {
            unflushed.store(0, Ordering::Relaxed);
            file.sync_data()?;
        }
        Ok(())
    }
}

/// Keeps a block from being reused while a slice of it is held.
struct Held(Arc<Block>);

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes()
    }
}

/// What the ring has of one segment.
pub(crate) struct InRing {
    ring: Arc<Ring>,
    path: PathBuf,
    /// By offset in the segment. What is gone from here is in the file.
    blocks: Box<[Mutex<Weak<Block>>]>,
}

impl InRing {
    /// `None` for a segment whose last page a direct write would make longer.
    pub(crate) fn new(ring: Arc<Ring>, path: &Path, len: usize) -> Option<Self> {
        let blocks = (0..len.div_ceil(BLOCK_LEN)).map(|_| Mutex::default()).collect();
        len.is_multiple_of(ALIGNMENT).then(|| Self { ring, path: path.to_owned(), blocks })
    }

    /// `range` split at the ends of blocks, each piece with the block that has it.
    fn pieces(
        &self,
        range: Range<usize>,
    ) -> impl Iterator<Item = (Range<usize>, Option<Arc<Block>>)> {
        let end = if range.is_empty() { 0 } else { range.end.div_ceil(BLOCK_LEN) };
        (range.start / BLOCK_LEN..end).map(move |at| {
            let piece = range.start.max(at * BLOCK_LEN)..range.end.min((at + 1) * BLOCK_LEN);
            (piece, locked(&self.blocks[at]).upgrade())
        })
    }

    /// Appends at `offset`; what finds no block is written to `file`.
    pub(crate) fn append(&self, file: &File, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let mut state = locked(&self.ring.state);
        for (piece, mut block) in self.pieces(offset..offset + bytes.len()) {
            let (bytes, at) =
                (&bytes[piece.start - offset..piece.end - offset], piece.start % BLOCK_LEN);
            if block.is_none() && at == 0 && state.writer.is_some() {
                block = self.ring.begin(&mut state, &self.path, piece.start as u64);
                *locked(&self.blocks[piece.start / BLOCK_LEN]) =
                    block.as_ref().map(Arc::downgrade).unwrap_or_default();
            }
            let Some(block) = block else {
                file.write_all_at(bytes, piece.start as u64)?;
                continue;
            };
            let gap = at.checked_sub(block.bytes().len());
            let gap = gap
                .filter(|_| !block.is_ended.load(Ordering::Acquire))
                .ok_or_else(appended_before)?;
            if gap > 0 {
                block.push(&mut state, &vec![0; gap]);
            }
            block.push(&mut state, bytes);
        }
        Ok(())
    }

    /// Has the next write of the block with `range` go on with zeros to the end of that; false without a block.
    pub(crate) fn pad(&self, range: Range<usize>) -> bool {
        let Some((piece, Some(block))) = self.pieces(range).next() else { return false };
        block.pad_to.store(piece.end - block.start as usize, Ordering::Relaxed);
        true
    }

    /// Refuses a write past the ring to a range that is in it.
    pub(crate) fn check_outside(&self, range: Range<usize>) -> io::Result<()> {
        if self.pieces(range).any(|(_, block)| block.is_some()) {
            Err(appended_before())
        } else {
            Ok(())
        }
    }

    /// The bytes of `range`; `mapped` is the whole file. A copy only where they are in several places.
    pub(crate) fn slice(&self, mapped: &Bytes, range: Range<usize>) -> Bytes {
        let within = range.start % BLOCK_LEN..range.start % BLOCK_LEN + range.len();
        match self.pieces(range.clone()).find_map(|(piece, block)| Some((piece, block?))) {
            None => return mapped.slice(range),
            Some((piece, block)) if piece == range && within.end <= block.bytes().len() => {
                return Bytes::from_owner(Held(block)).slice(within);
            }
            Some(_) => {}
        }
        let mut copy = Vec::with_capacity(range.len());
        for (piece, block) in self.pieces(range.clone()) {
            let bytes = match &block {
                Some(block) => block.bytes().get(piece.start % BLOCK_LEN..).unwrap_or_default(),
                None => &mapped[piece.start..],
            };
            copy.extend_from_slice(&bytes[..piece.len().min(bytes.len())]);
            copy.resize(piece.end - range.start, 0);
        }
        copy.into()
    }

    /// The pieces of `range` that are read from the file.
    pub(crate) fn outside(&self, range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        self.pieces(range).filter_map(|(piece, block)| block.is_none().then_some(piece))
    }

    /// Returns when the device has been given all that was appended in `range`. The caller flushes it.
    pub(crate) fn write(&self, range: Range<usize>) -> io::Result<()> {
        self.pieces(range).filter_map(|(_, block)| block).try_for_each(|block| block.write())?;
        self.ring.shared.unflushed.store(0, Ordering::Relaxed);
        Ok(())
    }
}

/// Writes what a killed process left in the ring at `path` to the segments in `directory`, and removes it.
///
/// After a power loss entries and blocks are of different moments; their checksums then leave them out. If
/// a segment has other bytes than the ring, a broker that knows no ring has gone on with the log: the ring
/// is kept under another name, and the log stays as it is.
pub(crate) fn replay(path: &Path, directory: &Path) -> io::Result<()> {
    let ring = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        ring => ring?,
    };
    let mut fits = true;
    each_block(&ring, directory, |segment, start, bytes| {
        let mut there = vec![0; bytes.len()];
        segment.read_exact_at(&mut there, start)?;
        fits &= there.iter().zip(bytes).all(|(there, byte)| there == byte || *there == 0);
        Ok(())
    })?;
    if !fits {
        let kept = path.with_extension("unused");
        tracing::error!(kept = %kept.display(), "the CommitLog went on without the end that was in its ring; those messages are not in it");
        std::fs::rename(path, kept)?;
        return directory::sync(path.parent().unwrap_or(path));
    }
    each_block(&ring, directory, |segment, start, bytes| {
        segment.write_all_at(bytes, start).and_then(|()| segment.sync_data())
    })?;
    remove(path)
}

/// Gives `each` the segment, the offset there and the bytes of every valid block of a ring's file.
fn each_block(
    ring: &File,
    directory: &Path,
    mut each: impl FnMut(&File, u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    for number in 0..(ring.metadata()?.len() / BLOCK_LEN as u64).saturating_sub(1) {
        let mut entry = [0; ENTRY_LEN];
        ring.read_exact_at(&mut entry, number * ENTRY_LEN as u64)?;
        let word = |at: usize| u64::from_be_bytes(entry.as_chunks().0[at]);
        let (len, crc, start) = (word(0) >> 32, word(0) as u32, word(1));
        if !(1..=BLOCK_LEN as u64).contains(&len) {
            continue;
        }
        let mut bytes = vec![0; len as usize];
        ring.read_exact_at(&mut bytes, (number + 1) * BLOCK_LEN as u64)?;
        let name = entry[16..].split(|byte| *byte == 0).next().unwrap_or_default();
        if crc != crc_onto(crc32fast::hash(&entry[8..]), &bytes) || name.contains(&b'/') {
            continue;
        }
        match OpenOptions::new()
            .read(true)
            .write(true)
            .open(directory.join(OsStr::from_bytes(name)))
        {
            // Retention took it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            segment => each(&segment?, start, &bytes)?,
        }
    }
    Ok(())
}

/// Takes a block that nobody uses out of this process' memory.
fn give_back(mapping: &MmapRaw, number: usize) {
    #[expect(unsafe_code, reason = "this advice turns anonymous memory into zeros")]
    // SAFETY: no `Block` has this part of the mapping, and the caller holds the lock under which one gets it.
    let _ = unsafe {
        mapping.unchecked_advise_range(UncheckedAdvice::DontNeed, number * BLOCK_LEN, BLOCK_LEN)
    };
}

/// Durably: a ring that came back after a power loss would undo a cut of the log.
fn remove(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path)?;
    directory::sync(path.parent().unwrap_or(path))
}

fn crc_onto(before: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    hasher.update(bytes);
    hasher.finalize()
}

fn appended_before() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "what was appended cannot be written again")
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A ring of two blocks, and a segment of eight.
    fn open(directory: &Path) -> (OpenRing, InRing, File) {
        open_with(directory, 2)
    }

    fn open_with(directory: &Path, blocks: u64) -> (OpenRing, InRing, File) {
        let open = OpenRing::create(&directory.join("ring"), blocks * BLOCK_LEN as u64).unwrap();
        let file = File::create_new(directory.join("0")).unwrap();
        file.set_len(8 * BLOCK_LEN as u64).unwrap();
        let segment = InRing::new(open.ring.clone(), &directory.join("0"), 8 * BLOCK_LEN).unwrap();
        (open, segment, file)
    }

    /// Where direct I/O works: a directory for temporary files may be in memory.
    fn directory() -> tempfile::TempDir {
        tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap()
    }

    fn start_of(file: &File) -> [u8; 8] {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, 0).unwrap();
        bytes
    }

    #[test]
    fn a_start_takes_from_the_ring_only_what_is_valid_and_fits_the_log() {
        for (changed, at, expected) in [
            ("ring", 2 * BLOCK_LEN, b"message\0"),
            // As a power loss leaves it: the block, or its label, is of another moment.
            ("ring", BLOCK_LEN + 3, &[0; 8]),
            ("ring", 15, &[0; 8]),
            // Another broker went on.
            ("0", 0, b"\x01\0\0\0\0\0\0\0"),
        ] {
            let directory = directory();
            let (open, segment, file) = open(directory.path());
            segment.append(&file, 0, b"message").unwrap();
            std::mem::forget(open);
            assert_eq!(start_of(&file), [0; 8], "only the ring has it");
            let path = |name| directory.path().join(name);
            OpenOptions::new()
                .write(true)
                .open(path(changed))
                .unwrap()
                .write_all_at(&[1], at as u64)
                .unwrap();
            replay(&path("ring"), directory.path()).unwrap();
            assert_eq!(&start_of(&file), expected, "{changed} at {at}");
            assert_eq!(
                (path("ring").exists(), path("ring.unused").exists()),
                (false, changed == "0")
            );
        }
    }

    #[test]
    fn appends_that_are_faster_than_the_writer_stay_within_the_ring() {
        let directory = directory();
        let (open, segment, file) = open(directory.path());
        // A writer that never gets to it.
        locked(&open.ring.state).writer = Some(mpsc::channel().0);
        for at in (0..8).map(|number| number * BLOCK_LEN) {
            segment.append(&file, at, b"message").unwrap();
            assert_eq!(segment.outside(at..at + 7).count(), 0, "at {at}");
        }
        assert_eq!(&start_of(&file), b"message\0");
    }

    #[test]
    fn while_the_device_keeps_up_the_kernel_has_two_blocks_of_the_file_to_write_back() {
        let directory = directory();
        let (_open, segment, file) = open_with(directory.path(), 8);
        for number in 0..8 {
            segment.append(&file, number * BLOCK_LEN, &[number as u8 + 1]).unwrap();
            segment.write(0..8 * BLOCK_LEN).unwrap();
        }
        let ring = std::fs::read(directory.path().join("ring")).unwrap();
        let used = ring.chunks(BLOCK_LEN).skip(1).filter(|block| block[0] != 0).count();
        assert!(used <= 2, "{used} blocks");
        let read =
            |number| segment.slice(&Bytes::new(), number * BLOCK_LEN..number * BLOCK_LEN + 1)[0];
        assert!((0..8).map(read).eq(1..=8), "readers have all of them");
    }

    #[test]
    fn an_idle_ring_keeps_the_last_block_and_what_readers_hold() {
        let directory = directory();
        let (open, segment, file) = open_with(directory.path(), 4);
        let block = |number: usize| number * BLOCK_LEN..(number + 1) * BLOCK_LEN;
        let fill = |number: usize| {
            segment.append(&file, block(number).start, &vec![number as u8 + 1; BLOCK_LEN]).unwrap();
            segment.write(0..8 * BLOCK_LEN).unwrap();
        };
        (0..4).for_each(fill);
        // The writer lets go of the blocks that it was sent.
        while locked(&open.ring.state).blocks.iter().any(|block| Arc::strong_count(block) > 1) {
            std::thread::yield_now();
        }
        let held = segment.slice(&Bytes::new(), block(1));
        let (sender, ended) = mpsc::channel();
        std::thread::scope(|scope| {
            let ring = &open.ring;
            scope.spawn(move || ring.keep_writing(&ended, Duration::from_millis(1)));
            while locked(&ring.state).unused.is_empty() {
                std::thread::yield_now();
            }
            drop(sender);
        });
        let loaded = |mapping| [0, 1, 2, 3].map(|number| memory::is_loaded(mapping, block(number)));
        assert_eq!(loaded(&open.ring.shared.memory), [false, true, false, true]);
        let mapped = MmapOptions::new().map_raw_read_only(&file).unwrap();
        assert_eq!(loaded(&mapped)[..3], [true; 3], "the page cache has them");
        assert!(segment.outside(0..block(3).end).eq([block(0), block(2)]));
        (4..8).for_each(fill);
        assert!(held.iter().all(|byte| *byte == 2));
        assert_eq!(segment.outside(block(5).start..block(7).end).count(), 0, "it grows again");
        drop(open);
        let written = std::fs::read(directory.path().join("0")).unwrap();
        assert!(written.chunks(BLOCK_LEN).zip(1..).all(|(block, n)| block == vec![n; BLOCK_LEN]));
    }

    #[test]
    fn a_failed_write_fails_every_sync_and_its_bytes_stay() {
        let directory = directory();
        let (open, segment, file) = open(directory.path());
        segment.append(&file, 0, b"message").unwrap();
        let read_only = File::open(directory.path().join("0")).unwrap();
        *locked(&locked(&open.ring.state).blocks[0].progress) =
            Progress::Open { file: read_only, written: 0 };
        for at in (1..8).map(|number| number * BLOCK_LEN) {
            assert!(segment.write(0..7).is_err());
            segment.append(&file, at, b"later").unwrap();
        }
        assert_eq!(segment.slice(&Bytes::new(), 0..7), "message");
        drop(open);
        replay(&directory.path().join("ring"), directory.path()).unwrap();
        assert_eq!(&start_of(&file), b"message\0");
    }
}
