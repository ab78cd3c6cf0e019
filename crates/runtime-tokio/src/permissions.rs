//! The permissions of new and replaced files. A store contains secret keys and messages, so other
//! users get no access unless the operator grants it.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::Path;

const SET_GROUP_ID: u32 = 0o2000;
const OWNER: u32 = 0o700;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
const READ_WRITE: u32 = 0o666;

/// Returns the highest permissions of the new directory `path`. With the set-group-ID bit, the
/// operator shares a directory's new entries with its group.
fn directory_mode(path: &Path) -> u32 {
    let shared = path.parent().and_then(|parent| fs::metadata(parent).ok()).map(|it| it.mode());
    OWNER | shared.filter(|mode| mode & SET_GROUP_ID != 0).map_or(0, |mode| mode & GROUP)
}

/// Returns options that give the file `path` private permissions if they create it.
pub(crate) fn private(path: &Path) -> OpenOptions {
    let mut options = File::options();
    options.mode(directory_mode(path) & READ_WRITE);
    options
}

/// Creates a directory with private permissions.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(directory_mode(path)).create(path)
}

/// Gives a temporary file the owner, the group and the permissions of the file `to`, which it is
/// about to replace. A backup follows its original, which may have been restricted since.
pub(crate) fn inherit(temporary: &Path, to: &Path) -> io::Result<()> {
    let is_temporary = temporary.extension().is_some_and(|it| it == "tmp");
    let Some(to) = to.to_str().filter(|_| is_temporary) else { return Ok(()) };
    // `Disk::replace_keeping` has already renamed the original to its backup.
    let original = to.strip_suffix(".bak").unwrap_or(to);
    let model = fs::metadata(original).or_else(|_| fs::metadata(format!("{original}.bak")));
    let Ok(model) = model else { return Ok(()) };
    let (own, mut mode) = (fs::metadata(temporary)?, model.mode() & 0o777);
    if own.gid() != model.gid() && chown(temporary, None, Some(model.gid())).is_err() {
        // The permissions of the original group must not pass to another group.
        mode = (mode & !GROUP) | ((mode & OTHERS) << 3);
    }
    if own.mode() & 0o777 != mode {
        // Some file systems have no permissions. The file stays private in that case.
        let _ = fs::set_permissions(temporary, Permissions::from_mode(mode));
    }
    if own.uid() != model.uid() {
        // Only root can do this, for example when it repairs the store of a service user.
        let _ = chown(temporary, Some(model.uid()), None);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TokioRuntime;

    #[tokio::test]
    async fn new_files_are_private_and_replaced_files_keep_their_permissions() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join("store").join(name);
        let mode = |name: &str| fs::metadata(at(name)).unwrap().mode() & 0o777;
        let chmod =
            |name, mode| fs::set_permissions(at(name), Permissions::from_mode(mode)).unwrap();
        let disk = TokioRuntime::open(&at("")).unwrap().disk;
        disk.create_dir("config").await.unwrap();
        disk.replace("config/a", b"1").await.unwrap();
        disk.create_segment("segment", 4_096).await.unwrap();
        assert_eq!(["", "config", "config/a", "segment"].map(mode), [0o700, 0o700, 0o600, 0o600]);

        // The usual umask would remove the group's write permission.
        for chosen in [0o664, 0o400] {
            chmod("config/a", chosen);
            disk.replace("config/a.bak", b"1").await.unwrap();
            assert_eq!(mode("config/a.bak"), chosen);
            disk.replace("config/a", b"2").await.unwrap();
            disk.replace_keeping("config/a", "config/a.bak", b"3").await.unwrap();
            assert_eq!(["config/a", "config/a.bak"].map(mode), [chosen; 2]);
        }

        chmod("config", 0o2755);
        assert_eq!(["config/b", "b"].map(|it| directory_mode(&at(it))), [0o750, 0o700]);
    }
}
