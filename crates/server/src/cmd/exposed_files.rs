//! Finds the files with secrets that every local user can read, for `hotfire doctor`.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::config::Settings;
use crate::term::escape;

/// The keys that name a file with a secret.
const FILE_KEYS: [&str; 3] = ["clusterSecretFile", "tls.server.keyPath", "tls.client.keyPath"];
/// The parts of the names of the keys whose value is a secret.
const SECRET_WORDS: [&str; 2] = ["secret", "password"];

/// The directories of a store that contain secret keys.
pub(super) struct StoreDirectories<'a> {
    pub(super) root: &'a Path,
    pub(super) commit_log: &'a Path,
}

/// Returns the configuration files that contain secrets.
pub(super) fn secret_files(
    settings: &Settings,
    config: Option<&Path>,
    acl_file: Option<&str>,
) -> Vec<PathBuf> {
    let (mut files, mut has_secret) = (Vec::new(), false);
    for (key, ..) in settings.set() {
        let name = key.name.to_lowercase();
        if FILE_KEYS.contains(&key.name) || name.contains("secret") && name.ends_with("file") {
            files.push(PathBuf::from(settings.text(key.name)));
        } else {
            has_secret |= SECRET_WORDS.iter().any(|word| name.contains(word));
        }
    }
    files.extend(config.filter(|_| has_secret).map(Path::to_owned));
    if let Some(main) = acl_file {
        files.extend([main.into(), format!("{main}.bak").into()]);
        files.push(Path::new(main).with_file_name("acl"));
    }
    files
}

/// Returns the exposed paths, and the shell command that makes them private.
pub(super) fn find(store: &StoreDirectories<'_>, files: &[PathBuf]) -> Option<(String, String)> {
    let is_log_exposed = is_exposed(store.commit_log);
    let is_log_inside = store.commit_log.starts_with(store.root);
    let mut exposed: Vec<&Path> = Vec::new();
    let are_tables_exposed =
        ["config", "state"].iter().any(|name| is_exposed(&store.root.join(name)));
    if are_tables_exposed || is_log_exposed && is_log_inside {
        exposed.push(store.root);
    }
    exposed.extend((is_log_exposed && !is_log_inside).then_some(store.commit_log));
    exposed.extend(files.iter().map(PathBuf::as_path).filter(|it| is_exposed(it)));
    if exposed.is_empty() {
        return None;
    }
    let mut command = format!("chmod o-rwx {}", quote_all(&exposed));
    // The broker must still be able to read a file that another user owns.
    if let Ok(broker) = fs::metadata(store.root).map(|it| it.uid()) {
        let is_foreign = |path: &&Path| fs::metadata(path).is_ok_and(|it| it.uid() != broker);
        let foreign: Vec<&Path> = exposed.iter().copied().filter(is_foreign).collect();
        if broker != 0 && !foreign.is_empty() {
            command = format!("chown {broker} {} && {command}", quote_all(&foreign));
        }
    }
    let names: Vec<String> = exposed.iter().map(|it| it.display().to_string()).collect();
    Some((names.join(", "), command))
}

/// Returns true if other users can read the file `path`, or a file in the directory `path`.
fn is_exposed(path: &Path) -> bool {
    let allows = |path: &Path, bit: u32| fs::metadata(path).is_ok_and(|it| it.mode() & bit != 0);
    let is_readable = |file: &Path| {
        file.canonicalize().is_ok_and(|file| {
            allows(&file, 0o004) && file.ancestors().skip(1).all(|it| allows(it, 0o001))
        })
    };
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| is_readable(&entry.path())),
        Err(_) => is_readable(path),
    }
}

/// Returns the absolute paths as arguments of a shell command.
fn quote_all(paths: &[&Path]) -> String {
    let quote = |path: &&Path| {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
        escape::shell_word(&path.to_string_lossy())
    };
    paths.iter().map(quote).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_suggested_command_protects_the_exposed_files() {
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let at = |name: &str| directory.path().join(name);
        let chmod =
            |name, mode| fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
        fs::create_dir_all(at("it's a store/config")).unwrap();
        for (name, mode) in [("it's a store/config/a", 0o644), ("acl", 0o644), ("key", 0o640)] {
            fs::write(at(name), "").unwrap();
            chmod(name, mode);
        }
        ["it's a store", "it's a store/config"].into_iter().for_each(|name| chmod(name, 0o755));
        let (root, files) = (at("it's a store"), ["acl", "key", "missing"].map(at));
        let store = StoreDirectories { root: &root, commit_log: &root.join("commitlog") };
        chmod("", 0o700);
        assert_eq!(find(&store, &files), None);
        chmod("", 0o711);
        let (names, command) = find(&store, &files).unwrap();
        assert_eq!(names, format!("{}, {}", root.display(), at("acl").display()));
        assert!(
            std::process::Command::new("sh").args(["-c", &command]).status().unwrap().success()
        );
        assert_eq!(find(&store, &files), None);
    }
}
