//! Opens a store directory for the `store` subcommands.

use std::path::Path;

use runtime::Runtime;
use runtime_tokio::TokioRuntime;
use store::StorePaths;
use store::inspect::{InspectError, Survey};

use crate::config::paths::{directories, store_paths};
use crate::config::{self, ConfigArgs, Role};
use crate::failure::Failure;

/// The store's root, relative to the root of the runtime's disk.
const ROOT: &str = "";
/// The name of the lock file, which is locked by the process that has the store open.
pub(super) const LOCK: &str = "lock";

/// Opens an existing store directory. Also returns the paths of any store components that the
/// broker configuration places elsewhere.
pub(super) fn open(dir: &Path, config: &ConfigArgs) -> Result<(Runtime, StorePaths), Failure> {
    let settings = config::load(Role::Broker, config.file.as_deref(), &config.set)?;
    let paths = store_paths(&settings, dir)?;
    let failed = |error: &dyn std::error::Error| {
        Failure::from_error(format!("failed to read {}", dir.display()), error)
            .remedy("pass the store's root directory (storePathRootDir)")
            .usage_error()
    };
    match std::fs::metadata(dir) {
        Ok(metadata) if metadata.is_dir() => {
            let runtime = TokioRuntime::open_with(dir, &directories(&paths, &None));
            Ok((runtime.map_err(|error| failed(&error))?, paths))
        }
        Ok(_) => Err(failed(&std::io::Error::other("not a directory"))),
        Err(error) => Err(failed(&error)),
    }
}

/// Lists the store's files.
pub(super) async fn survey(
    (runtime, paths): &(Runtime, StorePaths),
    dir: &Path,
) -> Result<Survey, Failure> {
    let survey = Survey::of_parts(&runtime.disk, ROOT, paths).await;
    survey.map_err(|error| failed(dir, &error))
}

/// Creates the failure for a store that could not be read.
pub(super) fn failed(dir: &Path, error: &InspectError) -> Failure {
    Failure::from_error(format!("failed to read the store in {}", dir.display()), error)
        .usage_error()
}
