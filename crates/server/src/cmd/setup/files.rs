//! Writes files and directories atomically, and readable only by their owner.

use std::fs::{DirBuilder, DirEntry, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use serde::de::DeserializeOwned;
use tls::CertificateNames;

use crate::cmd::common::text_file;
use crate::failure::Failure;

pub(crate) const BROKER_CONF: &str = "broker.conf";
pub(crate) const NAMESRV_CONF: &str = "namesrv.conf";
pub(crate) const GATEWAY_CONF: &str = "gateway.conf";
pub(crate) const ACCOUNTS: &str = "plain_acl.yml";
pub(crate) const CLUSTER_ID: &str = "cluster.id";
pub(super) const CLUSTER_SECRET: &str = "cluster.secret";
pub(super) const CA_CERTIFICATE: &str = "ca.pem";
/// A host's certificate and key. One file prevents a mismatch during a renewal.
pub(super) const IDENTITY: &str = "node.pem";

/// The maximum size of a file, in bytes.
const FILE_SIZE_MAX: u64 = 1 << 20;

/// The names and contents of a directory's files.
pub(super) type Contents = Vec<(&'static str, String)>;

pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    text_file::read(path, FILE_SIZE_MAX).map_err(Failure::usage_error)
}

/// Reads a file, or returns `None` if it does not exist.
pub(super) fn read_optional(path: &Path) -> Result<Option<String>, Failure> {
    if matches!(path.try_exists(), Ok(false)) { Ok(None) } else { read(path).map(Some) }
}

pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    serde_json::from_str(&read(path)?).map_err(|error| {
        Failure::from_error(format!("failed to read {}", path.display()), &error).usage_error()
    })
}

/// Returns the host and the aliases in the certificate of the node in the working directory.
pub(crate) fn certificate_names() -> Vec<String> {
    let pem = read(Path::new(IDENTITY)).unwrap_or_default();
    CertificateNames::read(&pem).map(|names| names.hosts).unwrap_or_default()
}

/// Creates a directory with these files, or replaces those of its files that differ, in order.
pub(super) fn update_directory(path: &Path, contents: &Contents) -> Result<(), Failure> {
    if !path.exists() {
        return create_directory(path, contents);
    }
    for (name, text) in contents {
        let file = path.join(name);
        if !read(&file).is_ok_and(|saved| saved == *text) {
            write(&file, text)?;
        }
    }
    Ok(())
}

/// Returns true for the staged files and directories that an interrupted command leaves.
pub(super) fn is_staged(entry: &DirEntry) -> bool {
    entry.file_name().to_string_lossy().starts_with(".tmp")
}

/// Creates or replaces a file.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    in_parent(path, |parent| {
        let mut file = tempfile::NamedTempFile::new_in(parent)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    })
}

/// Creates a directory with all of its files. Fails if the directory already has files.
pub(super) fn create_directory(path: &Path, contents: &Contents) -> Result<(), Failure> {
    in_parent(path, |parent| {
        let staged = tempfile::Builder::new()
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        for (name, text) in contents {
            write(&staged.path().join(name), text)
                .map_err(|failure| io::Error::other(failure.summary()))?;
        }
        std::fs::rename(staged.path(), path)
    })
}

/// Creates the parent of `path`, applies `change` to it, and flushes it.
fn in_parent(path: &Path, change: impl FnOnce(&Path) -> io::Result<()>) -> Result<(), Failure> {
    let parent = path.parent().unwrap_or(path);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(parent)
        .and_then(|()| change(parent))
        .and_then(|()| File::open(parent)?.sync_all())
        .map_err(|error| Failure::from_error(format!("failed to write {}", path.display()), &error))
}
