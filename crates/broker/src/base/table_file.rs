//! Reads and atomically replaces the `config/*.json` files. As in RocketMQ, the previous version is
//! kept as `.bak`.
//!
//! | `X.json` | `X.json.bak` | Result of loading |
//! |---|---|---|
//! | valid | any | `X.json` |
//! | missing | valid | `.bak`, because a replacement was interrupted after the rename |
//! | corrupt | valid | `.bak`; the corrupt file is renamed to `X.json.damaged` |
//! | missing | missing | an empty table, because nothing was ever written |
//! | otherwise | | startup fails, so that offsets are never lost silently |

use std::fmt::Display;
use std::io::{self, ErrorKind};

use bytes::Bytes;
use runtime::Disk;

use crate::base::error::StartError;

/// Replaces the file at `path` durably. At every moment either the file or its `.bak` is a complete
/// version, and `.bak` holds the previous version.
pub(crate) async fn replace(disk: &Disk, path: &str, text: &[u8]) -> io::Result<()> {
    disk.replace_keeping(path, &backup(path), text).await
}

/// Loads the table at `path`, falling back to its backup. Returns `None` if neither exists.
pub(crate) async fn load<T, E: Display>(
    disk: &Disk,
    path: &str,
    parse: impl Fn(&[u8]) -> Result<T, E>,
) -> Result<Option<T>, StartError> {
    let text = read(disk, path).await?;
    let corruption = match text.as_deref().map(&parse) {
        Some(Ok(table)) => return Ok(Some(table)),
        Some(Err(error)) => Some(error.to_string()),
        None => None,
    };
    let backup = backup(path);
    match (read(disk, &backup).await?.as_deref().map(&parse), corruption) {
        (None, None) => Ok(None),
        (Some(Ok(table)), corruption) => {
            let cause = corruption.as_deref().unwrap_or("it is missing");
            tracing::warn!(path, cause, "failed to load a metadata file; using its backup");
            if corruption.is_some() {
                // Otherwise the next replacement would overwrite the valid backup with the corrupt
                // file.
                set_aside(disk, path).await?;
            }
            Ok(Some(table))
        }
        (None, Some(cause)) => Err(StartError::Table { path: path.to_owned(), cause }),
        (Some(Err(error)), corruption) => {
            let main = corruption.unwrap_or_else(|| "it is missing".to_owned());
            let cause = format!("{main}; {backup} is also corrupt: {error}");
            Err(StartError::Table { path: path.to_owned(), cause })
        }
    }
}

/// Returns the path of the backup file.
pub(crate) fn backup(path: &str) -> String {
    format!("{path}.bak")
}

pub(crate) async fn read(disk: &Disk, path: &str) -> Result<Option<Bytes>, StartError> {
    match disk.read(path).await {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(StartError::Disk { path: path.to_owned(), source }),
    }
}

pub(crate) async fn set_aside(disk: &Disk, path: &str) -> Result<(), StartError> {
    let moved = disk.rename(path, &format!("{path}.damaged")).await;
    moved.map_err(StartError::disk(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(text: &[u8]) -> Result<u32, String> {
        let text = std::str::from_utf8(text).map_err(|error| error.to_string())?;
        text.parse().map_err(|_| format!("{text:?} is no number"))
    }

    /// Loads a table from these file contents. Returns the result and the names of the remaining
    /// files.
    fn loaded(main: Option<&str>, backup: Option<&str>) -> (Result<Option<u32>, String>, String) {
        let world = sim::World::new(1);
        let node = world.node("broker");
        world.block_on(async {
            let disk = world.runtime(&node).disk;
            disk.create_dir("config").await.expect("the disk has space");
            for (name, text) in [("config/n.json", main), ("config/n.json.bak", backup)] {
                if let Some(text) = text {
                    disk.write(name, text.as_bytes()).await.expect("the disk has space");
                }
            }
            let loaded = load(&disk, "config/n.json", number).await;
            let names = disk.list("config").await.expect("it is there");
            let names: Vec<String> = names.into_iter().map(|entry| entry.name).collect();
            (loaded.map_err(|error| error.to_string()), names.join(" "))
        })
    }

    #[test]
    fn backup_is_used_only_if_file_is_missing_or_corrupt() {
        assert_eq!(loaded(Some("2"), Some("1")).0, Ok(Some(2)));
        assert_eq!(loaded(Some("2"), Some("x")).0, Ok(Some(2)));
        assert_eq!(loaded(None, Some("1")).0, Ok(Some(1)));
        let corrupt = loaded(Some(""), Some("1"));
        assert_eq!(corrupt, (Ok(Some(1)), "n.json.bak n.json.damaged".to_owned()));
        assert_eq!(loaded(None, None).0, Ok(None));
    }

    #[test]
    fn corrupt_file_is_never_treated_as_empty() {
        for (main, backup) in [(Some("x"), None), (None, Some("x")), (Some(""), Some(""))] {
            let error = loaded(main, backup).0.expect_err("a corrupt table is an error");
            assert!(error.contains("n.json is corrupt"), "{error}");
        }
    }

    const TABLE: &str = "config/n.json";
    /// More than two disk pages, so that a crash can leave a partial file.
    const DIGITS: usize = 9_000;

    fn version(number: u32) -> String {
        format!("{number:0>DIGITS$}")
    }

    /// Loads the table as startup would, and panics if it is corrupt.
    async fn loaded_from(world: &sim::World, node: &sim::Node) -> Option<u32> {
        let disk = world.runtime(node).disk;
        let whole = |text: &[u8]| {
            if text.len() == DIGITS { number(text) } else { Err("a part".to_owned()) }
        };
        load(&disk, TABLE, whole).await.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Explores every crash during three replacements: a kill after each disk operation, each
    /// prefix of the unsynced writes, and random subsets of them. Startup must find either the last
    /// durable version or the one being written, and a further replacement must succeed.
    ///
    /// The test fails if the file is written in place, or if it is renamed without an fsync of the
    /// file or the directory.
    #[test]
    fn replacement_is_atomic_across_every_crash() {
        let world = sim::World::new(3);
        let node = world.node("broker");
        world.block_on(async {
            let disk = world.runtime(&node).disk;
            disk.create_dir("config").await.expect("the disk has space");
            replace(&disk, TABLE, version(1).as_bytes()).await.expect("the disk has space");
            world.record_crashes(&node);
            let mut done = vec![(0, 1)];
            for number in 2..=4 {
                replace(&disk, TABLE, version(number).as_bytes())
                    .await
                    .expect("the disk has space");
                done.push((world.recorded_operations(&node), number));
            }
            let crashes = world.recorded_crashes(&node);
            let rng = world.stream("samples");
            let mut images = 0;
            for at in 0..=crashes.operations() {
                let durable = done.iter().filter(|(when, _)| *when <= at).map(|(_, n)| *n).max();
                let durable = durable.expect("the first was there before");
                let mut wrecks = vec![crashes.killed(at)];
                wrecks.extend(crashes.prefixes(at));
                wrecks.extend((0..3).map(|_| crashes.sample(at, &rng)));
                for wreck in &wrecks {
                    images += 1;
                    let heir = world.node("heir");
                    world.restart_on(&heir, wreck);
                    let found = loaded_from(&world, &heir).await.expect("the table is not lost");
                    let when = crashes.operation(at);
                    assert!((durable..=durable + 1).contains(&found), "{found} after {when}");
                    let disk = world.runtime(&heir).disk;
                    replace(&disk, TABLE, version(9).as_bytes()).await.expect("the disk has space");
                    world.power_fail(&heir);
                    world.restart(&heir);
                    assert_eq!(loaded_from(&world, &heir).await, Some(9), "replaced after {when}");
                }
            }
            assert!(images > 100, "{images} images");
        });
    }
}
