//! A run: a sorted, immutable list of delay index entries, stored in a file or waiting to be
//! written to one. Entries are always taken from the front, so a single number records the
//! progress.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use runtime::{Disk, SegmentFile};

use super::entry::Entry;

/// The length of a page in bytes: 255 entries, 12 bytes of zeros, and a CRC of the preceding bytes.
pub(super) const PAGE_LEN: u64 = 4096;
/// The number of entries in a page.
pub(super) const PAGE_ENTRIES: u64 = 255;
/// The position of the CRC within a page.
const CRC_AT: usize = PAGE_LEN as usize - 4;
/// The number of pages written at a time.
const PAGES_AT_ONCE: usize = 64;

/// A run and the progress through it.
pub(super) struct Run {
    /// The run's number, which determines its file name.
    pub(super) number: u64,
    /// The number of entries taken so far.
    pub(super) head: u64,
    reader: Reader,
}

/// A cursor over a run. It is cheap to clone.
#[derive(Clone)]
pub(super) struct Reader {
    source: Source,
    /// The total number of entries in the run.
    len: u64,
    /// The index of the next entry.
    at: u64,
    /// The most recently read page, and the index of its first entry.
    page: Vec<Entry>,
    page_at: u64,
}

#[derive(Clone)]
enum Source {
    Memory(Arc<Vec<Entry>>),
    File(SegmentFile),
}

impl Run {
    /// Creates a run that exists only in memory. `entries` must be sorted.
    pub(super) fn in_memory(number: u64, entries: Vec<Entry>) -> Self {
        let len = entries.len() as u64;
        Self { number, head: 0, reader: Reader::new(Source::Memory(Arc::new(entries)), len) }
    }

    /// Creates a run from a file with `len` entries, of which the first `head` have been taken.
    pub(super) fn in_file(number: u64, file: SegmentFile, len: u64, head: u64) -> Self {
        let reader = Reader { at: head, ..Reader::new(Source::File(file), len) };
        Self { number, head, reader }
    }

    /// Returns the total number of entries, including the taken ones.
    pub(super) fn len(&self) -> u64 {
        self.reader.len
    }

    /// Returns the number of remaining entries.
    pub(super) fn left(&self) -> u64 {
        self.len() - self.head
    }

    /// Returns the entries if they have not been written to a file yet.
    pub(super) fn unwritten(&self) -> Option<Arc<Vec<Entry>>> {
        match &self.reader.source {
            Source::Memory(entries) => Some(entries.clone()),
            Source::File(_) => None,
        }
    }

    /// Switches the run to reading from `file`, to which it has been written.
    pub(super) fn written(&mut self, file: SegmentFile) {
        self.reader.source = Source::File(file);
    }

    /// Returns the first remaining entry.
    ///
    /// # Errors
    /// Returns an error if the page is corrupt or cannot be read.
    pub(super) fn first(&mut self) -> io::Result<Option<Entry>> {
        self.reader.at = self.head;
        self.reader.peek()
    }

    /// Returns the part of the file that is read when up to `count` entries are taken at `now_ms`.
    pub(super) fn due_pages(&self, now_ms: u64, count: u64) -> Option<(SegmentFile, Range<u64>)> {
        let Reader { source: Source::File(file), page, page_at, len, .. } = &self.reader else {
            return None;
        };
        let page_end = page_at + page.len() as u64;
        let has_head = (*page_at..page_end).contains(&self.head);
        if has_head && page.last()?.due_ms > now_ms {
            return None;
        }
        let first = if has_head { page_end } else { self.head };
        let end = (*len).min(self.head + count + 1);
        let pages = first / PAGE_ENTRIES..end.div_ceil(PAGE_ENTRIES);
        (first < end).then(|| (file.clone(), pages.start * PAGE_LEN..pages.end * PAGE_LEN))
    }

    /// Returns a cursor over the remaining entries.
    pub(super) fn reader(&self) -> Reader {
        Reader { at: self.head, ..self.reader.clone() }
    }

    /// Skips all entries before `first`, or all entries if it is `None`.
    pub(super) fn skip_to(&mut self, first: Option<Entry>) -> io::Result<()> {
        self.head = match first {
            Some(first) => self.lower_bound(&first)?,
            None => self.len(),
        };
        Ok(())
    }

    /// Returns true if `entry` is among the remaining entries.
    pub(super) fn holds(&mut self, entry: &Entry) -> io::Result<bool> {
        self.reader.at = self.lower_bound(entry)?;
        Ok(self.reader.peek()? == Some(*entry))
    }

    /// Returns a cursor over the remaining entries that are not less than `first`.
    pub(super) fn reader_from(&mut self, first: &Entry) -> io::Result<Reader> {
        let at = self.lower_bound(first)?;
        Ok(Reader { at, ..self.reader.clone() })
    }

    /// Returns the index of the first remaining entry that is not less than `first`.
    fn lower_bound(&mut self, first: &Entry) -> io::Result<u64> {
        let (mut low, mut high) = (self.head, self.len());
        while low < high {
            let middle = low + (high - low) / 2;
            self.reader.at = middle;
            match self.reader.peek()? {
                Some(entry) if entry < *first => low = middle + 1,
                _ => high = middle,
            }
        }
        Ok(low)
    }

    /// Returns true if a remaining page has a wrong checksum. A read error may be temporary.
    pub(super) fn has_corrupt_page(&self) -> bool {
        let mut reader = self.reader();
        (self.head / PAGE_ENTRIES..self.len().div_ceil(PAGE_ENTRIES)).any(|page| {
            reader.at = page * PAGE_ENTRIES;
            reader.peek().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData)
        })
    }

    /// Skips the rest of the current page, which is corrupt.
    pub(super) fn skip_page(&mut self) {
        self.head = ((self.head / PAGE_ENTRIES + 1) * PAGE_ENTRIES).min(self.len());
    }
}

impl Reader {
    fn new(source: Source, len: u64) -> Self {
        Self { source, len, at: 0, page: Vec::new(), page_at: 0 }
    }

    /// Returns the number of remaining entries.
    pub(super) fn left(&self) -> u64 {
        self.len - self.at
    }

    /// Loads the page of the next entry, so that [`Reader::peek`] does not block.
    pub(super) async fn load_page(&mut self) -> io::Result<()> {
        if let Source::File(file) = &self.source
            && self.at < self.len
            && !self.has_page()
        {
            let bytes = file.read(self.at / PAGE_ENTRIES * PAGE_LEN, PAGE_LEN).await?;
            self.set_page(&bytes)?;
        }
        Ok(())
    }

    fn has_page(&self) -> bool {
        (self.page_at..self.page_at + self.page.len() as u64).contains(&self.at)
    }

    /// Decodes the page of the next entry.
    fn set_page(&mut self, bytes: &[u8]) -> io::Result<()> {
        let first = self.at / PAGE_ENTRIES * PAGE_ENTRIES;
        self.page = decode_page(bytes, (self.len - first).min(PAGE_ENTRIES) as usize)?;
        self.page_at = first;
        Ok(())
    }

    /// Returns the next entry without advancing.
    pub(super) fn peek(&mut self) -> io::Result<Option<Entry>> {
        if self.at >= self.len {
            return Ok(None);
        }
        let file = match &self.source {
            Source::Memory(entries) => return Ok(entries.get(self.at as usize).copied()),
            Source::File(file) => file,
        };
        if !self.has_page() {
            let bytes = file.slice(self.at / PAGE_ENTRIES * PAGE_LEN, PAGE_LEN)?;
            self.set_page(&bytes)?;
        }
        Ok(self.page.get((self.at - self.page_at) as usize).copied())
    }

    /// Returns the next entry and advances.
    pub(super) fn next(&mut self) -> io::Result<Option<Entry>> {
        let entry = self.peek()?;
        self.at += 1;
        Ok(entry)
    }
}

/// Writes sorted entries into a file, page by page.
pub(super) struct Writer {
    file: SegmentFile,
    pages: Vec<u8>,
    page: Vec<Entry>,
    /// The file position of the next write.
    at: u64,
    written: u64,
}

impl Writer {
    /// Returns the file length for a run of `len` entries.
    fn file_len(len: u64) -> u64 {
        len.div_ceil(PAGE_ENTRIES).max(1) * PAGE_LEN
    }

    /// Creates a file with space for `len` entries.
    pub(super) async fn create(disk: &Disk, path: &str, len: u64) -> io::Result<Self> {
        let file = disk.create_sparse(path, Self::file_len(len)).await?;
        Ok(Self { file, pages: Vec::new(), page: Vec::new(), at: 0, written: 0 })
    }

    pub(super) fn put(&mut self, entry: Entry) -> io::Result<()> {
        self.page.push(entry);
        self.written += 1;
        if self.page.len() as u64 == PAGE_ENTRIES {
            self.end_page()?;
        }
        Ok(())
    }

    fn end_page(&mut self) -> io::Result<()> {
        if !self.page.is_empty() {
            self.pages.extend_from_slice(&encode_page(&self.page));
            self.page.clear();
        }
        if self.pages.len() >= PAGES_AT_ONCE * PAGE_LEN as usize {
            self.write()?;
        }
        Ok(())
    }

    fn write(&mut self) -> io::Result<()> {
        self.file.write_at(self.at, &[&self.pages])?;
        self.at += self.pages.len() as u64;
        self.pages.clear();
        Ok(())
    }

    /// Writes the remaining pages and fsyncs the file. Returns the file and its number of entries.
    pub(super) async fn finish(mut self) -> io::Result<(SegmentFile, u64)> {
        self.end_page()?;
        self.write()?;
        self.file.sync(0..self.file.len()).await?;
        Ok((self.file, self.written))
    }
}

/// Returns true if `file` is long enough for `len` entries. It may be longer, because a merge drops
/// done entries.
pub(super) fn is_long_enough(file: &SegmentFile, len: u64) -> bool {
    file.len() >= Writer::file_len(len)
}

fn encode_page(entries: &[Entry]) -> Vec<u8> {
    let mut page = Vec::with_capacity(PAGE_LEN as usize);
    entries.iter().for_each(|entry| page.extend_from_slice(&entry.encode()));
    page.resize(CRC_AT, 0);
    let crc = crc32fast::hash(&page);
    page.extend_from_slice(&crc.to_be_bytes());
    page
}

fn decode_page(page: &[u8], count: usize) -> io::Result<Vec<Entry>> {
    let corrupt = || io::Error::new(io::ErrorKind::InvalidData, "page checksum mismatch");
    let (content, crc) = page.split_at_checked(CRC_AT).ok_or_else(corrupt)?;
    if crc != crc32fast::hash(content).to_be_bytes() {
        return Err(corrupt());
    }
    let (entries, _) = content.as_chunks();
    Ok(entries.iter().take(count).map(Entry::decode).collect())
}
