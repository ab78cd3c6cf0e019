//! What the two kinds of files offer: mapped ones ([`crate::segment`]) and those with holes
//! ([`crate::sparse`]), and how both are written. The verbs are those of the door, [`runtime::SegmentBackend`].

use std::fs::File;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use crate::memory::Advice;

/// So many parts go to the kernel in one call.
const PARTS_AT_ONCE: usize = 16;

/// So many bytes are written through at once: see [`MachineFile::write_through`].
pub(crate) const THROUGH_LEN: usize = 256 << 10;

/// Bytes that direct I/O takes.
#[repr(align(4096))]
pub(crate) struct Aligned<const LEN: usize>(pub(crate) [u8; LEN]);

pub(crate) static ZEROS: Aligned<THROUGH_LEN> = Aligned([0; THROUGH_LEN]);

/// Writes the parts one behind the other from `offset` on.
///
/// # Errors
/// What the operating system says; a part of them may stand there then.
pub(crate) fn write_parts(file: &File, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
    let mut at = offset;
    for some in parts.chunks(PARTS_AT_ONCE) {
        let len = some.iter().map(|part| part.len() as u64).sum::<u64>();
        let written = if some.len() > 1 { write_gathered(file, at, some)? } else { 0 };
        // Seldom more than nothing is left: when a signal came, or the disk is nearly full.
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

/// Writes as much of the parts as the kernel takes at once, and says how much it was.
fn write_gathered(file: &File, offset: u64, parts: &[&[u8]]) -> io::Result<u64> {
    let mut slices = [IoSlice::new(&[]); PARTS_AT_ONCE];
    slices.iter_mut().zip(parts).for_each(|(slice, part)| *slice = IoSlice::new(part));
    let offset = libc::off_t::try_from(offset).map_err(io::Error::other)?;
    #[expect(unsafe_code, reason = "std writes several parts at the file's own position only")]
    // SAFETY: an IoSlice is an iovec, and the first `parts.len()` of them are borrowed parts.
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

/// Gives these bytes of the file real blocks; what they hold stays.
pub(crate) fn allocate(file: &File, range: Range<u64>) -> io::Result<()> {
    let number = |number| {
        let too_long = |_| io::Error::new(io::ErrorKind::InvalidInput, "longer than a file can be");
        libc::off_t::try_from(number).map_err(too_long)
    };
    let (from, len) = (number(range.start)?, number(range.end.saturating_sub(range.start))?);
    if len == 0 {
        return Ok(());
    }
    loop {
        #[expect(unsafe_code, reason = "std has no form of it")]
        // SAFETY: it takes numbers only, and the descriptor is open while `file` is borrowed.
        let code = unsafe { libc::posix_fallocate(file.as_raw_fd(), from, len) };
        match code {
            0 => return Ok(()),
            libc::EINTR => {}
            // A quota is a disk that is full for this user.
            libc::EDQUOT => return Err(io::Error::from_raw_os_error(libc::ENOSPC)),
            code => return Err(io::Error::from_raw_os_error(code)),
        }
    }
}

/// A file of this machine behind the door's segments. Clones are the same file.
pub(crate) trait MachineFile: Clone + Send + Sync + 'static {
    fn len(&self) -> u64;
    fn write_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()>;
    fn append(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.write_at(offset, parts)
    }
    fn slice(&self, offset: u64, len: u64) -> io::Result<Bytes>;
    /// Waits until the range has reached the device, where the caller is.
    fn sync(&self, range: Range<u64>) -> io::Result<()>;
    /// See [`runtime::SegmentFile::allocated`].
    fn allocated(&self) -> u64 {
        self.len()
    }
    /// Waits until there are blocks up to `to`, where the caller is.
    fn allocate(&self, _to: u64) -> io::Result<()> {
        Ok(())
    }
    fn data_end(&self) -> io::Result<u64>;
    fn advise(&self, advice: Advice, range: Range<u64>);
    /// Reads `range` into memory, where the caller is.
    fn load(&self, _range: Range<u64>) {}
    /// Makes the pages that appends to `range` will need, where the caller is.
    fn prepare(&self, _range: Range<u64>) {}
    /// Has zeros written from `end`, where the last append ended, to the next multiple of [`THROUGH_LEN`]. A
    /// block's first write changes the file system's own records, and a sync has to wait for those, too.
    fn write_through(&self, _end: u64) {}
    /// Whether [`MachineFile::prepare`] is of use.
    fn appends_to_page_cache(&self) -> bool {
        true
    }
    fn is_loaded(&self, range: Range<u64>) -> bool;
    fn pin(&self, pinned: bool) -> io::Result<()>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_stand_one_behind_the_other_however_many_there_are() {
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
