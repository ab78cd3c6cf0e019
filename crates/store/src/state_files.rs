//! The names and checksums of the files in `state/`. The broker defines their contents.

use std::io;

use bytes::Bytes;
use runtime::Disk;
use serde::de::DeserializeOwned;
use twox_hash::XxHash64;

use crate::checked_file::{self, CheckError, Checked};
use crate::error::if_exists;
use crate::layout::join;

/// The directory of the snapshot, relative to the store's root.
pub const DIRECTORY: &str = "state";
/// The manifest of the current generation.
pub const MANIFEST: &str = "manifest";
/// The manifest of the previous generation.
pub const PREVIOUS_MANIFEST: &str = "manifest.prev";
/// The file that lets a broker without a valid generation start from the exports in `config/`.
pub const IMPORT_MARKER: &str = "import-exports";
/// The lease file to which an export without its leases refers. The file never exists, so older
/// versions cannot mistake that export for a complete one.
pub const OMITTED_LEASES: &str = "popLeases-omitted.json";
const COPY_SUFFIX: &str = ".copy";

/// Returns the hash that identifies the contents of a file.
pub fn hash(contents: &[u8]) -> String {
    format!("{:016x}", XxHash64::oneshot(0, contents))
}

/// Returns the names of a part's file and of its copy.
pub fn file_names(part: &str, hash: &str) -> [String; 2] {
    [format!("{part}-{hash}"), format!("{part}-{hash}{COPY_SUFFIX}")]
}

/// Returns true if `name` is that of a part's file, of its copy, or of their temporary files.
pub fn is_part(name: &str) -> bool {
    let name = name.trim_end_matches(".tmp").trim_end_matches(COPY_SUFFIX);
    name.rsplit_once('-')
        .is_some_and(|(_, hash)| hash.len() == 16 && u64::from_str_radix(hash, 16).is_ok())
}

/// Reads a manifest, which is valid only with a checksum.
///
/// # Errors
/// Returns an error if the file exists but cannot be read.
pub async fn read_manifest<T: DeserializeOwned>(disk: &Disk, path: &str) -> io::Result<Checked<T>> {
    let Some(text) = if_exists(disk.read(path).await)? else { return Ok(Checked::Missing) };
    if !checked_file::verify(&text).unwrap_or(false) {
        return Ok(Checked::Corrupt(CheckError::Hash));
    }
    Ok(checked_file::decode(&text).map_or_else(Checked::Corrupt, Checked::Valid))
}

/// Reads the file of a part, and verifies that its hash is `expected`.
///
/// # Errors
/// Returns an error if the file exists but cannot be read.
pub async fn read_part(disk: &Disk, path: &str, expected: &str) -> io::Result<Checked<Bytes>> {
    Ok(match if_exists(disk.read(path).await)? {
        Some(contents) if hash(&contents) == expected => Checked::Valid(contents),
        Some(_) => Checked::Corrupt(CheckError::Hash),
        None => Checked::Missing,
    })
}

/// Durably creates [`IMPORT_MARKER`] in `directory`.
pub(crate) async fn allow_import(disk: &Disk, directory: &str) -> io::Result<()> {
    disk.create_dir(directory).await?;
    disk.replace(&join(directory, IMPORT_MARKER), &[]).await
}
