//! Resolves the paths of the store's components and of the ACL file from RocketMQ's keys.

use std::path::{Path, PathBuf};

use store::StorePaths;

use crate::config::{ConfigError, Settings};

/// The default store directory.
const DATA_DEFAULT: &str = "./hotfire-data";

/// Returns the store's root directory: `--data`, else `storePathRootDir`, else the default.
pub(crate) fn data_dir(flag: Option<PathBuf>, settings: &Settings) -> PathBuf {
    flag.unwrap_or_else(|| match settings.text("storePathRootDir") {
        root if root.is_empty() => PathBuf::from(DATA_DEFAULT),
        root => PathBuf::from(root),
    })
}

/// Returns the paths of the components that are configured outside their default location under
/// `root`. Relative paths are resolved against the working directory.
pub(crate) fn store_paths(settings: &Settings, root: &Path) -> Result<StorePaths, ConfigError> {
    let path = |key: &str, name: &str| {
        let text = settings.text(key);
        if text.is_empty() {
            return Ok(None);
        }
        if text.contains(',') {
            let expected = "expected a single path; lists are not supported";
            return Err(settings.refuse(key, expected));
        }
        let refuse = |_| settings.refuse(key, "expected a path");
        let path = std::path::absolute(&text).map_err(refuse)?;
        // A path that equals the default location needs no override.
        let is_below = std::path::absolute(root.join(name)).is_ok_and(|usual| usual == path);
        Ok((!is_below).then(|| path.to_string_lossy().into_owned()))
    };
    Ok(StorePaths {
        commit_log: path("storePathCommitLog", "commitlog")?,
        queues: path("storePathConsumeQueue", "consumequeue")?,
        index: path("storePathIndex", "index")?,
        checkpoint: path("storeCheckpoint", "checkpoint")?,
        abort: path("abortFile", "abort")?,
    })
}

/// Returns the path of the ACL file, or `None` if ACLs are disabled. The default is `plain_acl.yml`
/// next to the configuration file, as in RocketMQ's `conf/` directory.
pub(crate) fn acl_file(settings: &Settings, config: Option<&Path>) -> Option<String> {
    let beside = || config.and_then(Path::parent).unwrap_or(Path::new("")).join("plain_acl.yml");
    let file = Some(settings.text("aclFile")).filter(|file| !file.is_empty());
    let file = file.map_or_else(beside, PathBuf::from);
    let file = std::path::absolute(&file).unwrap_or(file);
    settings.flag("aclEnable").then(|| file.to_string_lossy().into_owned())
}

/// Returns the directories outside the store's root that the runtime's disk must be able to access.
pub(crate) fn directories(paths: &StorePaths, acl_file: &Option<String>) -> Vec<PathBuf> {
    let directories = [&paths.commit_log, &paths.queues, &paths.index].into_iter().flatten();
    let files = [&paths.checkpoint, &paths.abort, acl_file].into_iter().flatten();
    let beside = files.filter_map(|file| Path::new(file).parent());
    directories.map(PathBuf::from).chain(beside.map(Path::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Role, load};

    fn paths(set: &[&str]) -> Result<StorePaths, ConfigError> {
        let set: Vec<String> = set.iter().map(ToString::to_string).collect();
        store_paths(&load(Role::Broker, None, &set)?, Path::new("/srv/store"))
    }

    #[test]
    fn the_data_directory_is_the_flag_then_the_key_then_the_default() {
        let none = load(Role::Broker, None, &[]).unwrap();
        let set = ["storePathRootDir=/srv/store".to_owned()];
        let key = load(Role::Broker, None, &set).unwrap();
        assert_eq!(data_dir(None, &none), Path::new(DATA_DEFAULT));
        assert_eq!(data_dir(None, &key), Path::new("/srv/store"));
        assert_eq!(data_dir(Some("d".into()), &key), Path::new("d"));
    }

    #[test]
    fn only_non_default_paths_are_overrides() {
        assert_eq!(paths(&[]).unwrap(), StorePaths::default());
        let usual = ["storePathCommitLog=/srv/store/commitlog/", "abortFile=/srv/store/abort"];
        assert_eq!(paths(&usual).unwrap(), StorePaths::default());
        let paths = paths(&["storePathCommitLog=/fast/log", "storeCheckpoint=/run/cp"]).unwrap();
        assert_eq!(paths.commit_log.as_deref(), Some("/fast/log"));
        assert_eq!(directories(&paths, &None), [Path::new("/fast/log"), Path::new("/run")]);
    }

    #[test]
    fn path_list_is_rejected_with_the_key_name() {
        let refused = paths(&["storePathCommitLog=/a,/b"]).unwrap_err().to_string();
        assert!(refused.contains("storePathCommitLog"), "{refused}");
    }
}
