//! The common interface and write helpers of mapped files ([`crate::segment`]) and sparse files
//! ([`crate::sparse`]). The methods mirror [`runtime::SegmentBackend`].

use std::fs::File;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use crate::memory::Advice;
use crate::platform;

/// The maximum number of parts in one vectored write.
const PARTS_AT_ONCE: usize = 16;

/// The size of the range that is zero-filled ahead of appends; see [`BackingFile::prezero`].
pub(crate) const PREZERO_LEN: usize = 256 << 10;

/// A buffer that is aligned for direct I/O.
#[repr(align(4096))]
pub(crate) struct Aligned<const LEN: usize>(pub(crate) [u8; LEN]);

pub(crate) static ZEROS: Aligned<PREZERO_LEN> = Aligned([0; PREZERO_LEN]);

/// Writes the parts consecutively, starting at `offset`.
///
/// # Errors
/// Returns the I/O error. Some of the data may have been written in that case.
pub(crate) fn write_parts(file: &File, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
    let mut at = offset;
    for some in parts.chunks(PARTS_AT_ONCE) {
        let len = some.iter().map(|part| part.len() as u64).sum::<u64>();
        let written = if some.len() > 1 { write_gathered(file, at, some)? } else { 0 };
        // Write any remainder. Short writes are rare, and happen after a signal or on a nearly full
        // disk.
        let mut skip = written;
        let mut from = at + written;
        for part in some {
            let left = &part[usize::try_from(skip).unwrap_or(usize::MAX).min(part.len())..];
            skip = skip.saturating_sub(part.len() as u64);
            file.write_all_at(left, from)?;
            from += left.len() as u64;
        }
        at += len;
    }
    Ok(())
}

/// Issues one vectored write and returns the number of bytes written.
fn write_gathered(file: &File, offset: u64, parts: &[&[u8]]) -> io::Result<u64> {
    let mut slices = [IoSlice::new(&[]); PARTS_AT_ONCE];
    slices.iter_mut().zip(parts).for_each(|(slice, part)| *slice = IoSlice::new(part));
    let offset = libc::off_t::try_from(offset).map_err(io::Error::other)?;
    #[expect(unsafe_code, reason = "std has no positional vectored write")]
    // SAFETY: `IoSlice` has the layout of `iovec`, and the first `parts.len()` slices borrow live
    // parts.
    let written = unsafe {
        libc::pwritev(file.as_raw_fd(), slices.as_ptr().cast(), parts.len() as libc::c_int, offset)
    };
    match u64::try_from(written) {
        Ok(written) => Ok(written),
        Err(_) => match io::Error::last_os_error() {
            error if error.kind() == io::ErrorKind::Interrupted => Ok(0),
            error => Err(error),
        },
    }
}

/// Allocates disk blocks for `range` if the file system can reserve space. Otherwise a later write
/// can fail with `StorageFull`, as on a copy-on-write file system.
pub(crate) fn allocate_if_supported(file: &File, range: Range<u64>) -> io::Result<()> {
    match allocate(file, range) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(()),
        allocated => allocated,
    }
}

/// Allocates disk blocks for `range` without changing its contents. Returns `Unsupported` if the
/// file system cannot reserve space.
pub(crate) fn allocate(file: &File, range: Range<u64>) -> io::Result<()> {
    let number = |number| {
        let too_long = |_| {
            io::Error::new(io::ErrorKind::InvalidInput, "the offset exceeds the maximum file size")
        };
        libc::off_t::try_from(number).map_err(too_long)
    };
    let (from, len) = (number(range.start)?, number(range.end.saturating_sub(range.start))?);
    if len == 0 {
        return Ok(());
    }
    platform::allocate(file, from, len).map_err(quota_as_full)
}

/// Converts an exceeded quota to `StorageFull`, because callers handle both in the same way.
pub(crate) fn quota_as_full(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::QuotaExceeded => io::Error::new(io::ErrorKind::StorageFull, error),
        _ => error,
    }
}

/// The blocking file operations that back a segment. Clones refer to the same file.
pub(crate) trait BackingFile: Clone + Send + Sync + 'static {
    fn len(&self) -> u64;
    fn write_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()>;
    fn append(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.write_at(offset, parts)
    }
    fn slice(&self, offset: u64, len: u64) -> io::Result<Bytes>;
    /// See [`runtime::SegmentFile::prefetch`].
    fn prefetch(&self, _offset: u64, _len: u64) {}
    /// Blocks the calling thread until `range` is durable.
    fn sync(&self, range: Range<u64>) -> io::Result<()>;
    /// See [`runtime::SegmentFile::allocated`].
    fn allocated(&self) -> u64 {
        self.len()
    }
    /// Allocates blocks up to `to`, blocking the calling thread.
    fn allocate(&self, _to: u64) -> io::Result<()> {
        Ok(())
    }
    fn data_end(&self) -> io::Result<u64>;
    fn advise(&self, advice: Advice, range: Range<u64>);
    /// Reads `range` into memory, blocking the calling thread.
    fn load(&self, _range: Range<u64>) {}
    /// Pre-faults the pages that appends to `range` will need, blocking the calling thread.
    fn prepare(&self, _range: Range<u64>) {}
    /// Writes zeros from `end`, the end of the last append, to the next multiple of
    /// [`PREZERO_LEN`]. The first write to a block changes file system metadata, which an fsync
    /// would otherwise have to wait for.
    fn prezero(&self, _end: u64) {}
    /// Writes zeros to `range`, which must follow the last append and be at most [`PREZERO_LEN`]
    /// long, so that the page cache allocates it in one piece.
    fn create_folio(&self, _range: Range<u64>) {}
    /// Starts writing `range` to the device, which can block the calling thread. The data is not
    /// durable before the next fsync, which also reports any error.
    fn start_write_back(&self, _range: Range<u64>) {}
    /// Returns true if appends go through the page cache, so that [`BackingFile::prepare`] and
    /// [`BackingFile::start_write_back`] are useful.
    fn appends_to_page_cache(&self) -> bool {
        true
    }
    fn is_loaded(&self, range: Range<u64>) -> bool;
    /// Returns `None` if the read would block on the device.
    fn slice_if_loaded(&self, offset: u64, len: u64) -> Option<io::Result<Bytes>> {
        self.is_loaded(offset..offset.saturating_add(len)).then(|| self.slice(offset, len))
    }
    fn pin(&self, pinned: bool) -> io::Result<()>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceeded_quota_is_reported_as_a_full_disk() {
        let kind = |code| quota_as_full(io::Error::from_raw_os_error(code)).kind();
        assert_eq!(kind(libc::EDQUOT), io::ErrorKind::StorageFull);
        assert_eq!(kind(libc::EACCES), io::ErrorKind::PermissionDenied);
    }

    #[test]
    fn any_number_of_parts_is_written_contiguously() {
        let file = tempfile::tempfile().unwrap();
        let parts: Vec<Vec<u8>> =
            (0..50u8).map(|at| vec![at; usize::from(at % 7) * 1000]).collect();
        for count in [0, 1, 2, PARTS_AT_ONCE, PARTS_AT_ONCE + 1, 50] {
            let some: Vec<&[u8]> = parts[..count].iter().map(|part| &part[..]).collect();
            write_parts(&file, 10, &some).unwrap();
            let mut read = vec![0; some.concat().len()];
            file.read_exact_at(&mut read, 10).unwrap();
            assert!(read == some.concat(), "{count} parts");
        }
    }
}
