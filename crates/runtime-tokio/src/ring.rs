//! Direct I/O for appends. Data is copied into a ring of reusable blocks, and written from there to
//! its segment with `O_DIRECT`, bypassing the page cache.
//!
//! Until a block is written to its segment, it is also kept in a slot of a mapped file, so that it
//! survives a process crash. [`replay`] writes such blocks to the segments. The store's `FORMAT.md`
//! describes the file. The ring itself is anonymous memory, because the kernel would write back a
//! file-backed ring twice a minute and delay fsyncs.
//!
//! *Invariants:*
//! - Each aligned [`BLOCK_LEN`] range of a segment goes through either the ring or the page cache,
//!   never both.
//! - A block is reused only when it is fully written to its segment and no reader holds it. An
//!   append waits if the device lags by most of the ring, but never for a slow reader: without a
//!   free block, it falls back to the page cache.
//! - An idle ring keeps one block, plus the blocks that readers hold. The data of the other blocks
//!   is then in the page cache.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Once, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use memmap2::{MmapOptions, MmapRaw, UncheckedAdvice};
use runtime::sync::Mutex;

use crate::file::{Aligned, ZEROS, allocate, write_parts};
use crate::sync_thread::ShortSlices;
use crate::{directory, memory, platform};

/// The block size equals the huge page size, so that no cache page spans both a ring block and a
/// cached range.
const BLOCK_LEN: usize = memory::HUGE_PAGE;
/// The device's write cache is flushed after this many bytes. A device may accept no writes during
/// a flush, and flushing 100 MiB takes longer than filling the ring.
const UNFLUSHED_MAX: usize = 3 * BLOCK_LEN;
/// The ring releases its memory after this long without filling a block.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// The alignment of direct writes, both in the file and in memory.
const ALIGNMENT: usize = 4096;
/// The size of a block's entry in the table at the start of the file: the length, the checksum, and
/// the [`Label`].
const ENTRY_LEN: usize = 64;
const LABEL_LEN: usize = ENTRY_LEN - 8;

/// A block's destination: its offset in the segment (8 bytes), and the segment's file name, padded
/// with zeros.
type Label = [u8; LABEL_LEN];

/// The ring for the segments of one directory.
pub(crate) struct Ring {
    shared: Arc<Shared>,
    state: Mutex<State>,
    warned: Once,
}

/// The mappings and counters shared by all blocks of a ring.
struct Shared {
    /// The ring's anonymous memory, from which readers are served.
    memory: MmapRaw,
    /// The mapped file: the entry table, followed by one slot per block.
    file: MmapRaw,
    /// The free slots, reused in LIFO order to keep few of them dirty.
    free_slots: Mutex<Vec<usize>>,
    /// The number of bytes written since the last device flush.
    unflushed: AtomicUsize,
}

struct State {
    /// The blocks in use, oldest first.
    blocks: VecDeque<Arc<Block>>,
    /// The numbers of the unused blocks, which occupy no memory.
    unused: Vec<usize>,
    /// The channel to the writer thread, or `None` once the ring is closed.
    writer: Option<mpsc::Sender<Arc<Block>>>,
}

/// Owns a ring and closes it on drop.
pub(crate) struct OpenRing {
    pub(crate) ring: Arc<Ring>,
    path: PathBuf,
    writer: Option<JoinHandle<()>>,
}

impl OpenRing {
    /// Creates the ring file with blocks for `len` bytes. Blocks occupy memory only once they are
    /// used.
    pub(crate) fn create(path: &Path, len: u64) -> io::Result<Self> {
        let blocks = (len / BLOCK_LEN as u64).clamp(1, (BLOCK_LEN / ENTRY_LEN) as u64);
        let file =
            crate::permissions::private(path).read(true).write(true).create_new(true).open(path)?;
        let started = allocate(&file, 0..(blocks + 1) * BLOCK_LEN as u64).and_then(|()| {
            let shared = Arc::new(Shared {
                memory: MmapOptions::new().len(blocks as usize * BLOCK_LEN).map_anon()?.into(),
                file: MmapOptions::new().map_raw(&file)?,
                free_slots: Mutex::new((0..blocks as usize).rev().collect()),
                unflushed: AtomicUsize::new(0),
            });
            memory::use_huge_pages(&shared.memory, 0);
            memory::use_huge_pages(&shared.file, BLOCK_LEN);
            let (sender, sealed) = mpsc::channel::<Arc<Block>>();
            let unused = (0..blocks as usize).rev().collect();
            let state = Mutex::new(State { blocks: VecDeque::new(), unused, writer: Some(sender) });
            let ring = Arc::new(Ring { shared, state, warned: Once::new() });
            let written = ring.clone();
            let write = move || written.run_writer(&sealed, IDLE_AFTER);
            let writer = std::thread::Builder::new().name("hotfire-ring".into()).spawn(write)?;
            Ok(Self { ring, path: path.to_owned(), writer: Some(writer) })
        });
        // Ignore a cleanup failure, because the original error is more informative.
        started.inspect_err(|_| drop(std::fs::remove_file(path)))
    }
}

impl Drop for OpenRing {
    fn drop(&mut self) {
        let mut state = self.ring.state.lock();
        state.seal_last();
        state.writer = None;
        // Release the lock before joining, because the writer thread may need it.
        drop(state);
        // If the writer panicked, its blocks remain unwritten.
        let _ = self.writer.take().map(JoinHandle::join);
        // Remove the file only if all blocks are written. Otherwise the next startup replays it.
        if self
            .ring
            .state
            .lock()
            .blocks
            .iter()
            .all(|block| block.is_written.load(Ordering::Acquire))
            && let Err(error) = remove(&self.path)
        {
            tracing::warn!(
                path = %self.path.display(),
                %error,
                "failed to remove the direct I/O ring; the next startup removes it"
            );
        }
    }
}

impl State {
    /// Seals the newest block and sends it to the writer thread.
    fn seal_last(&self) {
        if let (Some(last), Some(writer)) = (self.blocks.back(), &self.writer)
            && !last.is_sealed.swap(true, Ordering::AcqRel)
        {
            // If the writer has exited, the next fsync writes the block.
            let _ = writer.send(last.clone());
        }
    }

    /// Returns the number of a block to use, out of `count`: an unused block, or else the oldest
    /// reusable block.
    fn take_free(&mut self, count: usize) -> Option<usize> {
        // Limit the unwritten blocks, so that the rest stay available for readers to hold.
        let unwritten_max = count - count / 8 - 1;
        if let Some(block) = self.blocks.iter().nth_back(unwritten_max) {
            // The block stores any error and reports it at the next fsync.
            let _ = block.write();
        }
        self.unused.pop().or_else(|| self.take_oldest_free())
    }

    /// Removes the oldest block that is written and not held by a reader, and returns its number.
    fn take_oldest_free(&mut self) -> Option<usize> {
        let is_free = |block: &Arc<Block>| {
            block.is_written.load(Ordering::Acquire) && Arc::strong_count(block) == 1
        };
        let at = self.blocks.iter().position(is_free)?;
        match Arc::try_unwrap(self.blocks.remove(at)?) {
            Ok(block) => Some(block.number),
            // A reader acquired the block in the meantime.
            Err(block) => {
                self.blocks.insert(at, block);
                None
            }
        }
    }
}

impl Ring {
    /// Writes sealed blocks until the ring is closed.
    fn run_writer(&self, sealed: &mpsc::Receiver<Arc<Block>>, idle_after: Duration) {
        let _slices = ShortSlices::request();
        loop {
            match sealed.recv_timeout(idle_after) {
                // The block stores any error and reports it at the next fsync.
                Ok(block) => drop(block.write()),
                Err(RecvTimeoutError::Timeout) => self.shrink(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Releases the memory of free blocks and slots. Their data is first loaded into the page
    /// cache, because the store reads the tail of its log without checking whether that would
    /// block.
    fn shrink(&self) {
        let written: Vec<(PathBuf, Range<usize>)> = (self.state.lock().blocks.iter())
            .filter(|block| block.is_written.load(Ordering::Acquire))
            .map(|it| (it.segment.clone(), it.start as usize..it.start as usize + it.bytes().len()))
            .collect();
        for (segment, range) in &written {
            // Retention may have deleted the segment.
            let _ = memory::load(segment, range.clone());
        }
        // Release one block per lock acquisition, because appends wait for the lock.
        for _ in &written {
            let mut state = self.state.lock();
            let Some(number) = state.take_oldest_free() else { break };
            release_block(&self.shared.memory, number);
            state.unused.push(number);
        }
        for slot in &*self.shared.free_slots.lock() {
            release_block(&self.shared.file, slot + 1);
        }
    }

    /// Starts a block for `segment` at offset `start`. Returns `None` if the data must go through
    /// the page cache instead.
    fn begin(&self, state: &mut State, segment: &Path, start: u64) -> Option<Arc<Block>> {
        state.seal_last();
        let (mut label, name) = ([0; LABEL_LEN], segment.file_name()?.as_bytes());
        label[..8].copy_from_slice(&start.to_be_bytes());
        label.get_mut(8..8 + name.len())?.copy_from_slice(name);
        let file = platform::open_direct(OpenOptions::new().write(true), segment);
        let warn = |error: &io::Error| {
            self.warned.call_once(|| {
                tracing::warn!(
                    %error,
                    "direct I/O is unavailable; the CommitLog uses the page cache"
                );
            });
        };
        let file = file.inspect_err(warn).ok()?;
        let block = Arc::new(Block {
            shared: self.shared.clone(),
            number: state.take_free(self.shared.memory.len() / BLOCK_LEN)?,
            slot: self.shared.free_slots.lock().pop().expect("a free block has released its slot"),
            segment: segment.to_owned(),
            start,
            len: AtomicUsize::new(0),
            pad_to: AtomicUsize::new(0),
            is_sealed: AtomicBool::new(false),
            is_written: AtomicBool::new(false),
            progress: Mutex::new(Progress::Open { file, written: 0 }),
        });
        block.set_label(&label);
        state.blocks.push_back(block.clone());
        Some(block)
    }
}

/// One use of a ring block, for one range of a segment.
struct Block {
    shared: Arc<Shared>,
    number: usize,
    /// The block's slot in the ring file, which it holds until it is written.
    slot: usize,
    segment: PathBuf,
    /// The segment offset of the block's first byte.
    start: u64,
    /// The number of bytes appended. Appended bytes never change.
    len: AtomicUsize,
    /// The offset up to which the next write is padded with zeros.
    pad_to: AtomicUsize,
    /// True once the block is sealed and `len` is final.
    is_sealed: AtomicBool,
    /// True once the sealed block is fully written to the segment.
    is_written: AtomicBool,
    /// The write progress. The lock is held during a write.
    progress: Mutex<Progress>,
}

enum Progress {
    Open {
        file: File,
        written: usize,
    },
    Done,
    /// A write failed. The failure is permanent, like a failed fsync.
    Failed(io::ErrorKind, String),
}

#[expect(unsafe_code, reason = "the ring is a mapping that one thread writes while others read")]
impl Block {
    /// Returns the word that stores the length and the checksum. They share one word so that they
    /// still match after a crash.
    fn entry(&self) -> &AtomicU64 {
        // SAFETY: the word is aligned, lies within the table of a mapping that outlives `self`, and
        // is only accessed through this method.
        unsafe {
            AtomicU64::from_ptr(self.shared.file.as_mut_ptr().add(self.slot * ENTRY_LEN).cast())
        }
    }

    fn set_label(&self, label: &Label) {
        // SAFETY: the bytes belong to this block's own table entry, which has no readers.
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
        // SAFETY: the first `len` bytes were written before `len` was published, and do not change
        // while `self` lives.
        unsafe { std::slice::from_raw_parts(self.memory(), self.len.load(Ordering::Acquire)) }
    }

    /// Appends `bytes`. `_state` proves that the caller holds the lock, so there is no concurrent
    /// append.
    fn push(&self, _state: &mut State, bytes: &[u8]) {
        let len = self.len.load(Ordering::Relaxed);
        assert!(len + bytes.len() <= BLOCK_LEN, "appends are split at the ends of blocks");
        let slot = self.shared.file.as_mut_ptr().wrapping_add((self.slot + 1) * BLOCK_LEN);
        for to in [slot, self.memory()] {
            // SAFETY: the range is within this block and after all data that readers can see. An
            // unsealed block still owns its slot.
            unsafe { to.add(len).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        }
        let before = u64::from_be(self.entry().load(Ordering::Relaxed)) as u32;
        let (len, crc) = (len + bytes.len(), crc_onto(before, bytes));
        self.entry().store(((len as u64) << 32 | u64::from(crc)).to_be(), Ordering::Release);
        self.len.store(len, Ordering::Release);
    }
}

impl Block {
    /// Writes the block's unwritten bytes to the segment.
    fn write(&self) -> io::Result<()> {
        let mut progress = self.progress.lock();
        let (file, written) = match &mut *progress {
            Progress::Open { file, written } => (file, written),
            Progress::Done => return Ok(()),
            Progress::Failed(kind, cause) => return Err(io::Error::new(*kind, cause.clone())),
        };
        // Load the sealed flag before the length, because the length is final only once the block
        // is sealed.
        let (is_sealed, bytes) = (self.is_sealed.load(Ordering::Acquire), self.bytes());
        if bytes.len() > *written
            && let Err(error) = self.write_from(file, bytes, *written / ALIGNMENT * ALIGNMENT)
        {
            *progress = Progress::Failed(error.kind(), error.to_string());
            return Err(error);
        }
        *written = bytes.len();
        if is_sealed {
            *progress = Progress::Done;
            self.entry().store(0, Ordering::Release);
            self.shared.free_slots.lock().push(self.slot);
            self.is_written.store(true, Ordering::Release);
        }
        Ok(())
    }

    fn write_from(&self, file: &File, bytes: &[u8], from: usize) -> io::Result<()> {
        let (pages, rest) = bytes[from..].split_at(bytes.len() / ALIGNMENT * ALIGNMENT - from);
        // Copy the last partial page, because the ring's page contains stale bytes and is still
        // being appended to.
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
            // The device needs a larger alignment, so fall back to a buffered write.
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

/// Prevents a block from being reused while a slice of it is held.
struct BlockRef(Arc<Block>);

impl AsRef<[u8]> for BlockRef {
    fn as_ref(&self) -> &[u8] {
        self.0.bytes()
    }
}

/// The part of one segment that is in the ring.
pub(crate) struct RingView {
    ring: Arc<Ring>,
    path: PathBuf,
    /// The blocks, indexed by segment offset. Ranges without a live block are read from the file.
    blocks: Box<[Mutex<Weak<Block>>]>,
}

impl RingView {
    /// Returns `None` if `len` is not aligned, because a direct write of the last page would extend
    /// the segment.
    pub(crate) fn new(ring: Arc<Ring>, path: &Path, len: usize) -> Option<Self> {
        let blocks = (0..len.div_ceil(BLOCK_LEN)).map(|_| Mutex::default()).collect();
        len.is_multiple_of(ALIGNMENT).then(|| Self { ring, path: path.to_owned(), blocks })
    }

    /// Splits `range` at block boundaries, and pairs each piece with its ring block, if any.
    fn pieces(
        &self,
        range: Range<usize>,
    ) -> impl Iterator<Item = (Range<usize>, Option<Arc<Block>>)> {
        let end = if range.is_empty() { 0 } else { range.end.div_ceil(BLOCK_LEN) };
        (range.start / BLOCK_LEN..end).map(move |at| {
            let piece = range.start.max(at * BLOCK_LEN)..range.end.min((at + 1) * BLOCK_LEN);
            (piece, self.blocks[at].lock().upgrade())
        })
    }

    /// Appends `bytes` at `offset`. Data for which no block is available is written to `file`.
    pub(crate) fn append(&self, file: &File, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.ring.state.lock();
        for (piece, mut block) in self.pieces(offset..offset + bytes.len()) {
            let (bytes, at) =
                (&bytes[piece.start - offset..piece.end - offset], piece.start % BLOCK_LEN);
            if block.is_none() && at == 0 && state.writer.is_some() {
                block = self.ring.begin(&mut state, &self.path, piece.start as u64);
                *self.blocks[piece.start / BLOCK_LEN].lock() =
                    block.as_ref().map(Arc::downgrade).unwrap_or_default();
            }
            let Some(block) = block else {
                file.write_all_at(bytes, piece.start as u64)?;
                continue;
            };
            let gap = at.checked_sub(block.bytes().len());
            let gap = gap
                .filter(|_| !block.is_sealed.load(Ordering::Acquire))
                .ok_or_else(appended_before)?;
            if gap > 0 {
                block.push(&mut state, &vec![0; gap]);
            }
            block.push(&mut state, bytes);
        }
        Ok(())
    }

    /// Makes the next write of the block containing `range` pad with zeros to the end of `range`.
    /// Returns false if the range is not in the ring.
    pub(crate) fn pad(&self, range: Range<usize>) -> bool {
        let Some((piece, Some(block))) = self.pieces(range).next() else { return false };
        block.pad_to.store(piece.end - block.start as usize, Ordering::Relaxed);
        true
    }

    /// Returns an error if `range` overlaps the ring, where it must not be overwritten directly.
    pub(crate) fn check_outside(&self, range: Range<usize>) -> io::Result<()> {
        if self.pieces(range).any(|(_, block)| block.is_some()) {
            Err(appended_before())
        } else {
            Ok(())
        }
    }

    /// Returns the bytes of `range`, using `read_file` for the pieces that are not in the ring. The
    /// bytes are copied only if they span several sources.
    pub(crate) fn slice(
        &self,
        range: Range<usize>,
        read_file: impl Fn(Range<usize>) -> io::Result<Bytes>,
    ) -> io::Result<Bytes> {
        let within = range.start % BLOCK_LEN..range.start % BLOCK_LEN + range.len();
        match self.pieces(range.clone()).find_map(|(piece, block)| Some((piece, block?))) {
            None => return read_file(range),
            Some((piece, block)) if piece == range && within.end <= block.bytes().len() => {
                return Ok(Bytes::from_owner(BlockRef(block)).slice(within));
            }
            Some(_) => {}
        }
        let mut copy = Vec::with_capacity(range.len());
        for (piece, block) in self.pieces(range.clone()) {
            let bytes = match &block {
                Some(block) => block.bytes().get(piece.start % BLOCK_LEN..).unwrap_or_default(),
                None => &read_file(piece.clone())?,
            };
            copy.extend_from_slice(&bytes[..piece.len().min(bytes.len())]);
            copy.resize(piece.end - range.start, 0);
        }
        Ok(copy.into())
    }

    /// Returns the pieces of `range` that are not in the ring and must be read from the file.
    pub(crate) fn outside(&self, range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        self.pieces(range).filter_map(|(piece, block)| block.is_none().then_some(piece))
    }

    /// Writes all data appended in `range` to the device. The caller must then flush the device.
    pub(crate) fn write(&self, range: Range<usize>) -> io::Result<()> {
        self.pieces(range).filter_map(|(_, block)| block).try_for_each(|block| block.write())?;
        self.ring.shared.unflushed.store(0, Ordering::Relaxed);
        Ok(())
    }
}

/// Writes the blocks that a crashed process left in the ring file at `path` to the segments in
/// `directory`, and removes the file.
///
/// After a power loss, entries and blocks can be inconsistent, and their checksums exclude them. If
/// a segment conflicts with the ring, a broker without ring support has continued the log. The ring
/// file is then renamed, and the log is left unchanged.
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
        tracing::error!(
            kept = %kept.display(),
            "failed to replay the direct I/O ring: the CommitLog was continued without it; the \
             ring's messages are missing from the log"
        );
        std::fs::rename(path, kept)?;
        return directory::sync(path.parent().unwrap_or(path));
    }
    each_block(&ring, directory, |segment, start, bytes| {
        segment.write_all_at(bytes, start).and_then(|()| segment.sync_data())
    })?;
    remove(path)
}

/// Calls `each` with the segment, the segment offset and the bytes of every valid block in a ring
/// file.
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
            // Retention has deleted the segment.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            segment => each(&segment?, start, &bytes)?,
        }
    }
    Ok(())
}

/// Releases the memory of an unused block.
fn release_block(mapping: &MmapRaw, number: usize) {
    #[expect(unsafe_code, reason = "this advice turns anonymous memory into zeros")]
    // SAFETY: no `Block` uses this part of the mapping, and the caller holds the lock that is
    // needed to acquire it.
    let _ = unsafe {
        mapping.unchecked_advise_range(UncheckedAdvice::DontNeed, number * BLOCK_LEN, BLOCK_LEN)
    };
}

/// Removes the ring file durably. If it reappeared after a power loss, it could undo a log
/// truncation.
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
    io::Error::new(io::ErrorKind::InvalidInput, "appended data cannot be overwritten")
}

#[cfg(test)]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod tests {
    use super::*;

    /// Opens a ring of two blocks and a segment of eight blocks.
    fn open(directory: &Path) -> (OpenRing, RingView, File) {
        open_with(directory, 2)
    }

    fn open_with(directory: &Path, blocks: u64) -> (OpenRing, RingView, File) {
        let open = OpenRing::create(&directory.join("ring"), blocks * BLOCK_LEN as u64).unwrap();
        let file = File::create_new(directory.join("0")).unwrap();
        file.set_len(8 * BLOCK_LEN as u64).unwrap();
        let segment =
            RingView::new(open.ring.clone(), &directory.join("0"), 8 * BLOCK_LEN).unwrap();
        (open, segment, file)
    }

    /// Creates a directory that supports direct I/O. The default temporary directory may be in
    /// memory.
    fn directory() -> tempfile::TempDir {
        tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap()
    }

    fn from_ring(segment: &RingView, range: Range<usize>) -> Bytes {
        segment.slice(range, |range| panic!("{range:?} is not in the ring")).unwrap()
    }

    fn start_of(file: &File) -> [u8; 8] {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, 0).unwrap();
        bytes
    }

    #[test]
    fn replay_applies_only_valid_blocks_that_match_the_log() {
        for (changed, at, expected) in [
            ("ring", 2 * BLOCK_LEN, b"message\0"),
            // As after a power loss, the block or its label does not match the checksum.
            ("ring", BLOCK_LEN + 3, &[0; 8]),
            ("ring", 15, &[0; 8]),
            // Another broker has continued the log.
            ("0", 0, b"\x01\0\0\0\0\0\0\0"),
        ] {
            let directory = directory();
            let (open, segment, file) = open(directory.path());
            segment.append(&file, 0, b"message").unwrap();
            std::mem::forget(open);
            assert_eq!(start_of(&file), [0; 8], "the data is only in the ring");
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
        // Replace the writer with one that never writes.
        open.ring.state.lock().writer = Some(mpsc::channel().0);
        for at in (0..8).map(|number| number * BLOCK_LEN) {
            segment.append(&file, at, b"message").unwrap();
            assert_eq!(segment.outside(at..at + 7).count(), 0, "at {at}");
        }
        assert_eq!(&start_of(&file), b"message\0");
    }

    #[test]
    fn at_most_two_slots_are_dirty_while_the_device_keeps_up() {
        let directory = directory();
        let (_open, segment, file) = open_with(directory.path(), 8);
        for number in 0..8 {
            segment.append(&file, number * BLOCK_LEN, &[number as u8 + 1]).unwrap();
            segment.write(0..8 * BLOCK_LEN).unwrap();
        }
        let ring = std::fs::read(directory.path().join("ring")).unwrap();
        let used = ring.chunks(BLOCK_LEN).skip(1).filter(|block| block[0] != 0).count();
        assert!(used <= 2, "{used} blocks");
        let read = |number| from_ring(&segment, number * BLOCK_LEN..number * BLOCK_LEN + 1)[0];
        assert!((0..8).map(read).eq(1..=8), "all blocks are readable");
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
        // Wait until the writer has dropped its references to the blocks.
        while open.ring.state.lock().blocks.iter().any(|block| Arc::strong_count(block) > 1) {
            std::thread::yield_now();
        }
        let held = from_ring(&segment, block(1));
        let (sender, sealed) = mpsc::channel();
        std::thread::scope(|scope| {
            let ring = &open.ring;
            scope.spawn(move || ring.run_writer(&sealed, Duration::from_millis(1)));
            while ring.state.lock().unused.is_empty() {
                std::thread::yield_now();
            }
            drop(sender);
        });
        let loaded = |mapping| [0, 1, 2, 3].map(|number| memory::is_loaded(mapping, block(number)));
        assert_eq!(loaded(&open.ring.shared.memory), [false, true, false, true]);
        let mapped = MmapOptions::new().map_raw_read_only(&file).unwrap();
        assert_eq!(loaded(&mapped)[..3], [true; 3], "the blocks are in the page cache");
        assert!(segment.outside(0..block(3).end).eq([block(0), block(2)]));
        (4..8).for_each(fill);
        assert!(held.iter().all(|byte| *byte == 2));
        assert_eq!(
            segment.outside(block(5).start..block(7).end).count(),
            0,
            "the ring grows again"
        );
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
        *open.ring.state.lock().blocks[0].progress.lock() =
            Progress::Open { file: read_only, written: 0 };
        for at in (1..8).map(|number| number * BLOCK_LEN) {
            assert!(segment.write(0..7).is_err());
            segment.append(&file, at, b"later").unwrap();
        }
        assert_eq!(from_ring(&segment, 0..7), "message");
        drop(open);
        replay(&directory.path().join("ring"), directory.path()).unwrap();
        assert_eq!(&start_of(&file), b"message\0");
    }
}
