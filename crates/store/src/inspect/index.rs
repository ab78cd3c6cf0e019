//! Checks the IndexFiles against the log: every key has an entry, every entry has a key, and every
//! hash chain is intact.
//!
//! Index entries are in log order, so the log and the index are each read once, in step. The check
//! uses four bytes of memory per slot of the current file, for at most [`SLOTS_MAX`] slots.
//!
//! ```text
//! header 40: begin time 8 │ end time 8 │ begin offset 8 │ end offset 8 │ slots 4 │ next entry 4
//! slots × 4: the newest entry of the chain, 0 for none
//! entries × 20, the first unused: key hash 4 │ log offset 8 │ seconds after begin 4 │ previous 4
//! ```

use message::record::View;
use message::{TransactionType, java_hash, property};
use runtime::{Disk, Entry as File};

use super::finding::{Finding, Findings, Kind, Severity};
use super::trust::Trust;
use super::window::Window;
use crate::index::{ENTRY_LEN, HEADER_LEN, SLOT_LEN};
use crate::layout::{u32_at, u64_at};

/// RocketMQ's default number of slots, and the resulting file length.
const SLOTS_STANDARD: u64 = 5_000_000;
const LEN_STANDARD: u64 = 420_000_040;
/// The maximum number of slots held in memory.
pub(super) const SLOTS_MAX: u64 = 1 << 28;

/// Statistics about the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) files: u64,
    /// The number of entries whose record exists.
    pub(super) entries: u64,
    /// The number of entries whose record retention has deleted.
    pub(super) gone: u64,
}

/// A decoded index entry and its number.
#[derive(Clone, Copy)]
struct Entry {
    number: u64,
    hash: u32,
    at: u64,
    seconds: i32,
    previous: u32,
}

/// The IndexFile that is currently being read.
struct Open {
    path: String,
    window: Window,
    slots: u64,
    begin_ms: u64,
    begin_at: u64,
    end_at: u64,
    /// The number after that of the file's last entry.
    count: u64,
    /// The number of the next entry.
    next: u64,
    /// The newest entry of each slot so far.
    newest: Vec<u32>,
    /// The log offset of the last entry's record.
    last_at: u64,
}

/// A cursor over all IndexFiles that advances in step with the log.
pub(super) struct Index<'a> {
    disk: &'a Disk,
    files: std::slice::Iter<'a, File>,
    slots: Option<u64>,
    trust: Trust,
    log_start: u64,
    open: Option<Open>,
    pending: Option<Entry>,
    /// A reusable buffer for the string that is hashed, `topic#key`.
    key: String,
    hashes: Vec<(u32, bool)>,
    /// Whether a file could not be checked. Missing keys are not reported in that case.
    is_partial: bool,
    /// Whether a read of an IndexFile has failed.
    pub(super) is_unreadable: bool,
    pub(super) counts: Counts,
}

impl<'a> Index<'a> {
    /// Creates a cursor over `files`, which are sorted by name. `slots` is the number of slots per
    /// file, if known.
    pub(super) fn new(
        disk: &'a Disk,
        files: &'a [File],
        slots: Option<u64>,
        trust: Trust,
        log_start: u64,
    ) -> Self {
        let counts = Counts { files: files.len() as u64, ..Counts::default() };
        Self {
            disk,
            files: files.iter(),
            slots,
            trust,
            log_start,
            open: None,
            pending: None,
            key: String::new(),
            hashes: Vec::new(),
            is_partial: false,
            is_unreadable: false,
            counts,
        }
    }

    /// Compares a record of the log with the index.
    pub(super) async fn record(&mut self, view: &View<'_>, findings: &mut Findings) {
        if self.counts.files == 0 {
            return;
        }
        self.hash_keys(view);
        let (at, time) = (view.physical_offset.0, view.store_timestamp);
        self.pass_until(at, findings).await;
        while let Some(entry) = self.peek(findings).await.filter(|entry| entry.at == at) {
            self.pending = None;
            let known = self.hashes.iter_mut().find(|(hash, _)| *hash == entry.hash);
            match known {
                Some((_, seen)) => {
                    *seen = true;
                    self.counts.entries += 1;
                    self.check_seconds(&entry, time, findings);
                }
                None => {
                    let what =
                        format!("the hash of entry {} matches no key of its record", entry.number);
                    self.add(Kind::IndexEntry, &entry, what, findings);
                }
            }
        }
        let missing = self.hashes.iter().filter(|(_, seen)| !seen).count();
        if missing > 0 && !self.is_partial {
            let severity = self.trust.index_severity(at, time);
            let keys = self.hashes.len();
            let what =
                format!("missing {missing} of {keys} keys of the record at {at} ({})", view.topic);
            let (kind, file) = (Kind::IndexMissing, "index".to_owned());
            findings.add(Finding { severity, kind, file, at: None, what });
        }
    }

    /// Checks the remaining entries, which point beyond the last record of the log.
    pub(super) async fn finish(&mut self, findings: &mut Findings) {
        self.pass_until(u64::MAX, findings).await;
    }

    /// Consumes the entries that point below `at`, and reports those that match no record.
    async fn pass_until(&mut self, at: u64, findings: &mut Findings) {
        while let Some(entry) = self.peek(findings).await.filter(|entry| entry.at < at) {
            self.pending = None;
            if entry.at < self.log_start {
                self.counts.gone += 1;
            } else {
                let (number, at) = (entry.number, entry.at);
                let what =
                    format!("entry {number} points to {at}, where there is no matching record");
                self.add(Kind::IndexEntry, &entry, what, findings);
            }
        }
    }

    /// Computes the hashes of all keys of a record.
    fn hash_keys(&mut self, view: &View<'_>) {
        self.hashes.clear();
        if view.sys_flag.transaction() == TransactionType::Rollback {
            return;
        }
        let unique = view.property(property::UNIQ_KEY).into_iter();
        let keys = view.property(property::KEYS).into_iter();
        let keys = keys.flat_map(|keys| keys.split(|byte| *byte == b' '));
        for key in unique.chain(keys).filter(|key| !key.is_empty()) {
            self.key.clear();
            self.key.push_str(view.topic);
            self.key.push('#');
            self.key.push_str(&String::from_utf8_lossy(key));
            // `i32::MIN` has no absolute value, so RocketMQ uses 0 instead.
            let hash = java_hash(&self.key).checked_abs().unwrap_or(0) as u32;
            if !self.hashes.iter().any(|(known, _)| *known == hash) {
                self.hashes.push((hash, false));
            }
        }
    }

    fn check_seconds(&self, entry: &Entry, time_ms: u64, findings: &mut Findings) {
        let begin_ms = self.open.as_ref().map_or(0, |open| open.begin_ms);
        let seconds = (time_ms.saturating_sub(begin_ms) / 1000).min(i32::MAX as u64);
        if begin_ms > 0 && i64::from(entry.seconds) != seconds as i64 {
            let (number, said) = (entry.number, entry.seconds);
            let what = format!("entry {number} has a time offset of {said} s, expected {seconds}");
            self.add(Kind::IndexEntry, entry, what, findings);
        }
    }

    /// Returns the next entry across all files without consuming it.
    async fn peek(&mut self, findings: &mut Findings) -> Option<Entry> {
        while self.pending.is_none() {
            if self.open.is_none() {
                let file = self.files.next()?;
                self.open = self.open_file(file, findings).await;
            }
            let Some(open) = &mut self.open else { continue };
            if open.next >= open.count {
                let open = self.open.take()?;
                self.end_file(open, findings);
                continue;
            }
            match open.take() {
                Ok((entry, broken)) => {
                    self.pending = Some(entry);
                    if let Some(what) = broken {
                        self.add(Kind::IndexChain, &entry, what, findings);
                    }
                }
                Err(error) => {
                    let path = open.path.clone();
                    self.give_up(path, Kind::Unread, error.to_string(), findings);
                    self.open = None;
                }
            }
        }
        self.pending
    }

    async fn open_file(&mut self, file: &File, findings: &mut Findings) -> Option<Open> {
        let path = file.name.clone();
        let read = match Window::open(self.disk, &path).await {
            Ok(mut window) => window.get(0, HEADER_LEN).map(|header| (window, header)),
            Err(error) => Err(error),
        };
        let (window, header) = match read {
            Ok(read) => read,
            Err(error) => {
                self.give_up(path, Kind::Unread, error.to_string(), findings);
                return None;
            }
        };
        let len = window.len();
        let Some(slots) = self.slots.or_else(|| slots_of(len)).filter(|slots| fits(*slots, len))
        else {
            let what = format!("cannot infer the slot count from a length of {len} bytes");
            self.give_up(path, Kind::IndexLayout, what, findings);
            return None;
        };
        let (count, room) = (u64::from(u32_at(&header, 36)), (len - HEADER_LEN - slots * 4) / 20);
        if count > room.max(1) {
            let what = format!("the header's entry count is {count}, but the capacity is {room}");
            self.give_up(path, Kind::IndexHeader, what, findings);
            return None;
        }
        Some(Open {
            path,
            window,
            slots,
            begin_ms: u64_at(&header, 0),
            begin_at: u64_at(&header, 16),
            end_at: u64_at(&header, 24),
            count,
            next: 1,
            newest: vec![0; slots as usize],
            last_at: 0,
        })
    }

    /// Checks a file's header and slots against its entries, after all entries have been read.
    fn end_file(&mut self, mut open: Open, findings: &mut Findings) {
        let severity = if self.trust.rebuilds_slots(&open.path) {
            Severity::Note
        } else if self.trust.unclean {
            self.trust.index_severity(open.last_at, u64::MAX)
        } else {
            Severity::Error
        };
        let mut add = |kind, at, what| {
            let file = open.path.clone();
            findings.add(Finding { severity, kind, file, at: Some(at), what });
        };
        if open.count > 1 && open.end_at != open.last_at {
            let (says, last) = (open.end_at, open.last_at);
            add(
                Kind::IndexHeader,
                24,
                format!("the header's end offset is {says}, but the last entry points to {last}"),
            );
        }
        for slot in 0..open.slots {
            let at = HEADER_LEN + slot * SLOT_LEN;
            let newest = open.newest[slot as usize];
            match open.window.get(at, SLOT_LEN).map(|bytes| u32_at(&bytes, 0)) {
                Ok(found) if found == newest => {}
                Ok(found) => {
                    let what = format!("slot {slot} points to entry {found}, expected {newest}");
                    add(Kind::IndexChain, at, what);
                }
                Err(error) => {
                    return self.give_up(open.path, Kind::Unread, error.to_string(), findings);
                }
            }
        }
    }

    fn give_up(&mut self, file: String, kind: Kind, what: String, findings: &mut Findings) {
        self.is_partial = true;
        self.is_unreadable |= kind == Kind::Unread;
        let severity = match kind {
            Kind::Unread => Severity::Error,
            Kind::IndexLayout => Severity::Note,
            _ if self.trust.unclean => Severity::Note,
            _ => Severity::Error,
        };
        findings.add(Finding { severity, kind, file, at: None, what });
    }

    fn add(&self, kind: Kind, entry: &Entry, what: String, findings: &mut Findings) {
        let Some(open) = &self.open else { return };
        // Recovery discards entries that the checkpoint does not cover, so problems in those are
        // only notes.
        let severity = match self.trust.index_severity(entry.at, u64::MAX) {
            Severity::Warning => Severity::Error,
            other => other,
        };
        let at = Some(HEADER_LEN + open.slots * SLOT_LEN + entry.number * ENTRY_LEN);
        findings.add(Finding { severity, kind, file: open.path.clone(), at, what });
    }
}

impl Open {
    /// Reads the next entry. Also returns a description of the problem if its chain link or order
    /// is wrong.
    fn take(&mut self) -> std::io::Result<(Entry, Option<String>)> {
        let at = HEADER_LEN + self.slots * SLOT_LEN + self.next * ENTRY_LEN;
        let bytes = self.window.get(at, ENTRY_LEN)?;
        let entry = Entry {
            number: self.next,
            hash: u32_at(&bytes, 0),
            at: u64_at(&bytes, 4),
            seconds: u32_at(&bytes, 12) as i32,
            previous: u32_at(&bytes, 16),
        };
        let newest = &mut self.newest[(u64::from(entry.hash) % self.slots) as usize];
        let expected = std::mem::replace(newest, entry.number as u32);
        let broken = if entry.previous != expected {
            let previous = entry.previous;
            Some(format!("entry {} links to entry {previous}, expected {expected}", entry.number))
        } else if entry.at < self.last_at {
            Some(format!(
                "entry {} points to an older record than the previous entry",
                entry.number
            ))
        } else if entry.number == 1 && entry.at != self.begin_at {
            let (says, begins) = (self.begin_at, entry.at);
            Some(format!("the header's begin offset is {says}, expected {begins}"))
        } else {
            None
        };
        self.last_at = entry.at;
        self.next += 1;
        Ok((entry, broken))
    }
}

/// Infers the number of slots from a file's length: either RocketMQ's default, or a quarter of the
/// number of entries.
fn slots_of(len: u64) -> Option<u64> {
    if len == LEN_STANDARD {
        return Some(SLOTS_STANDARD);
    }
    let rest = len.checked_sub(HEADER_LEN)?;
    let unit = SLOT_LEN + 4 * ENTRY_LEN;
    rest.is_multiple_of(unit).then_some(rest / unit)
}

/// Returns true if a file of `len` bytes can have `slots` slots.
fn fits(slots: u64, len: u64) -> bool {
    let entries = len.checked_sub(HEADER_LEN + slots.min(SLOTS_MAX) * SLOT_LEN);
    (1..=SLOTS_MAX).contains(&slots) && entries.is_some_and(|len| len.is_multiple_of(ENTRY_LEN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_count_is_inferred_from_the_file_length() {
        assert_eq!(slots_of(LEN_STANDARD), Some(SLOTS_STANDARD));
        assert_eq!(slots_of(40 + 84 * 100), Some(100));
        assert_eq!(slots_of(40 + 16 * 4 + 20 * 20), None);
        assert!(fits(16, 40 + 16 * 4 + 20 * 20) && !fits(15, 40 + 16 * 4 + 20 * 20));
        assert!(!fits(0, 140) && !fits(u64::MAX, 140));
    }
}
