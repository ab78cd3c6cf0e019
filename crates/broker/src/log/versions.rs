//! Keeps new kinds of change out of the log until every replica can apply them.

use crate::base::Refusal;
use crate::log::replica::Replica;

impl Replica {
    /// Returns true if this leader may append changes that need record version `version`.
    pub(crate) fn supports_version(&self, version: u32) -> bool {
        self.check_version(version).is_ok()
    }

    /// Checks that this leader may append changes that need record version `version`.
    ///
    /// # Errors
    /// Returns an error that names a replica that is older, or whose version is unknown.
    pub(crate) fn check_version(&self, version: u32) -> Result<(), Refusal> {
        let Some(ha) = self.ha.as_ref().filter(|_| version > 1) else { return Ok(()) };
        // Every replica has reported a version that the log contains, so a new leader need not
        // wait for a replica that is down.
        let is_in_use = self.state().record_version >= version;
        for (address, reported) in ha.record_versions() {
            let cause = match reported {
                Some(reported) if reported < version => "runs an older version; upgrade it",
                None if !is_in_use => "has not reported its version; start it or remove it",
                _ => continue,
            };
            return Err(Refusal::system(format!(
                "the change requires record version {version}, but the replica {address} {cause}"
            )));
        }
        Ok(())
    }
}
