//! The files in `config/`, and their decoding from the disk or from a transfer.

use std::collections::BTreeMap;
use std::fmt::Display;

use md5::{Digest, Md5};
use protocol::body::BodyError;
use runtime::Disk;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use state::{
    Delays, Fences, Groups, LockOwners, LostTails, Offsets, Overrides, PopState, QueueTable,
    Quotas, RequestModes, Retention, State, Table, Topics, UNKNOWN, pop_slices,
};
use store::state_files::OMITTED_LEASES;

use crate::base::{BrokerConfig, Role, StartError, table_file};
use crate::log::lineage::Gap;
use crate::log::mark::{self, Hashes, Mark};
use crate::snapshot::manifest::find_altered;

pub(crate) const TOPICS_FILE: &str = "topics.json";
pub(crate) const GROUPS_FILE: &str = "subscriptionGroup.json";
pub(crate) const OFFSETS_FILE: &str = "consumerOffset.json";
pub(crate) const DELAYS_FILE: &str = "delayOffset.json";
pub(crate) const MODES_FILE: &str = "messageRequestMode.json";
pub(crate) const CHECKS_FILE: &str = "transactionChecks.json";
pub(crate) const MANIFEST_FILE: &str = "snapshot.json";
pub(crate) const TIER_FILE: &str = "tier.json";
pub(super) const LEASE_FILE_PREFIX: &str = "popLeases-";

/// The files that have a mark, in the order of [`state::Positions::all`].
pub(super) const MARKED_FILES: [&str; 3] = [TOPICS_FILE, GROUPS_FILE, OFFSETS_FILE];

/// Returns the hashes of the parts of `state` that the file `name` contains.
pub(super) fn hashes_of(state: &State, name: &str) -> Hashes {
    let file_of = |part: &str| match part {
        "topics" => TOPICS_FILE,
        "groups" => GROUPS_FILE,
        "offsets" | "pops" => OFFSETS_FILE,
        "tier" => TIER_FILE,
        "modes" | "checks" | "locks" | "overrides" | "quotas" | "retention" => MANIFEST_FILE,
        _ => "",
    };
    let parts = state.partial_digest(&Default::default(), |part| file_of(part) == name);
    parts.into_iter().map(|(part, hash)| (part, format!("{hash:x}"))).collect()
}

/// Decodes a lease file, after verifying it against its name.
fn decode_leases(name: &str, text: &[u8]) -> Result<QueueTable<PopState>, String> {
    let hash = u128::from_be_bytes(Md5::digest(text).into());
    if format!("{LEASE_FILE_PREFIX}{hash:032x}.json") != name {
        return Err("its checksum does not match".into());
    }
    pop_slices::from_json(text).map_err(|error| error.to_string())
}

/// Decodes a file that has no fields apart from its mark.
fn decode_mark<E: DeserializeOwned>(text: &[u8]) -> Result<Mark<E>, String> {
    mark::read(text)?.ok_or("it has no checksum".to_owned())
}

/// The extra state in the mark of [`MANIFEST_FILE`].
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Manifest {
    pub(super) base: Option<u64>,
    pub(super) has_gap: bool,
    /// The cause of the gap, which older versions omit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) gap: Option<Gap>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_mirror: bool,
    /// The position in the mark of each file that is valid up to the manifest's position.
    pub(super) files: BTreeMap<String, u64>,
    pub(super) extras: Extras,
}

/// The replicated state that has no marked file.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Extras {
    pub(super) overrides: Overrides,
    pub(super) locks: LockOwners,
    pub(super) log_start: Option<u64>,
    #[serde(skip_serializing_if = "Quotas::is_empty")]
    pub(super) quotas: Quotas,
    #[serde(skip_serializing_if = "LostTails::is_empty")]
    pub(super) lost_tails: LostTails,
    #[serde(skip_serializing_if = "Retention::is_empty")]
    pub(super) retention: Retention,
    #[serde(skip_serializing_if = "state::Filters::is_empty")]
    pub(super) filters: state::Filters,
    #[serde(skip_serializing_if = "state::Skips::is_empty")]
    pub(super) skips: state::Skips,
    #[serde(skip_serializing_if = "state::Deferrals::is_empty")]
    pub(super) deferrals: state::Deferrals,
    #[serde(skip_serializing_if = "state::DeadLetters::is_empty")]
    pub(super) dead_letters: state::DeadLetters,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) record_version: Option<u32>,
    /// The lowest valid version of [`TIER_FILE`], if the store has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tier_version: Option<u64>,
    /// Takes precedence over [`MODES_FILE`], whose loss could not be detected. Older versions omit it.
    pub(super) request_modes: Option<RequestModes>,
    /// Takes precedence over [`CHECKS_FILE`] in the same way.
    pub(super) checks: Option<Table<u64, u32>>,
    /// The contents of [`DELAYS_FILE`], which has no checksum of its own. Older versions omit it.
    pub(super) delays: Option<String>,
}

/// The files that never have a mark, unless they are missing.
pub(super) struct Unmarked {
    pub(super) request_modes: Option<RequestModes>,
    pub(super) checks: Option<Table<u64, u32>>,
    pub(super) delays: Option<Delays>,
}

/// The extra state in the mark of [`OFFSETS_FILE`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ExtraOffsets {
    pub(super) pending_resets: QueueTable,
    /// Older versions omit the fences.
    pub(super) fences: Option<Fences>,
    /// The commits that this replica accepted as a follower.
    pub(super) local: QueueTable,
    /// With a `lease_file`, this is `null`, which older versions reject instead of losing leases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pops: Option<Option<QueueTable<PopState>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lease_file: Option<String>,
}

/// A decoded snapshot.
pub(crate) struct Decoded {
    pub(crate) state: State,
    pub(super) local_commits: QueueTable,
    /// The position of each of [`MARKED_FILES`], or `None` if the file is missing.
    pub(super) found: [Option<u64>; 3],
    pub(super) manifest: Manifest,
    pub(super) manifest_position: Option<u64>,
    /// True if [`DELAYS_FILE`] or its backup exists.
    pub(super) has_delays: bool,
    /// True if [`TIER_FILE`] is missing or outdated, or if the export omitted the leases.
    pub(super) is_incomplete: bool,
    /// The parts of the state that differ from the state from which their files were written.
    pub(super) altered: Vec<String>,
}

/// The location of a snapshot's files.
pub(crate) enum Source<'a> {
    Disk(&'a Disk, &'a BrokerConfig),
    /// The contents of all files by name, as the leader has sent them.
    Transfer(&'a BTreeMap<String, String>),
}

/// Returns true if the configuration implies another replica, which can replace a lost file.
pub(crate) fn has_replicas(config: &BrokerConfig) -> bool {
    config.peers.is_some() || config.role != Role::AsyncMaster
}

impl Source<'_> {
    /// Decodes the snapshot, or returns an error that names a corrupt file.
    pub(crate) async fn read_all(&self) -> Result<Decoded, StartError> {
        let recorded = &mut Hashes::new();
        let (topics, deletions, topics_at) =
            self.marked(TOPICS_FILE, Topics::from_json, recorded).await?;
        let (groups, (), groups_at) = self.marked(GROUPS_FILE, Groups::from_json, recorded).await?;
        let (offsets, local_commits, lacks_leases, offsets_at) = self.offsets(recorded).await?;
        let mark: Option<Mark<Manifest>> = self.read(MANIFEST_FILE, decode_mark).await?;
        let manifest_hashes = mark.as_ref().map(|it| it.digest.clone()).unwrap_or_default();
        let (manifest_position, manifest) = mark.map(|it| (it.position, it.extra)).unzip();
        let (found, manifest) = ([topics_at, groups_at, offsets_at], manifest.unwrap_or_default());
        let mut state = State::default();
        (state.topics, state.groups) = (topics.with_deletions(deletions), groups);
        state.offsets = offsets;
        let Unmarked { request_modes, checks, mut delays } = self.read_unmarked().await?;
        state.request_modes = request_modes.unwrap_or_default();
        state.checks = checks.unwrap_or_default();
        // A manual edit of another table must neither shorten the retention nor lift the quotas.
        state.retention = manifest.extras.retention.clone();
        state.filters = manifest.extras.filters.clone();
        state.skips = manifest.extras.skips.clone();
        state.deferrals = manifest.extras.deferrals.clone();
        state.dead_letters = manifest.extras.dead_letters.clone();
        state.quotas = manifest.extras.quotas.clone();
        // RocketMQ always rewrites the offsets, so a mark there shows that only an operator has written.
        if offsets_at != Some(UNKNOWN) {
            let Extras {
                overrides, locks, log_start, request_modes, checks, record_version, ..
            } = manifest.extras.clone();
            (state.overrides, state.locks, state.log_start) = (overrides, locks, log_start);
            let checked = manifest.extras.delays.as_ref();
            delays = checked.and_then(|text| Delays::from_json(text.as_bytes()).ok()).or(delays);
            state.lost_tails = manifest.extras.lost_tails.clone();
            state.record_version = record_version.unwrap_or(0);
            state.request_modes = request_modes.unwrap_or(state.request_modes);
            state.checks = checks.unwrap_or(state.checks);
            recorded.extend(manifest_hashes);
        }
        let tier = self.tier(manifest.extras.tier_version, recorded).await?;
        let is_incomplete = tier.is_none() || lacks_leases;
        state.tier = tier.unwrap_or_default();
        let has_delays = delays.is_some();
        state.delays = delays.unwrap_or_default();
        Ok(Decoded {
            altered: find_altered(&state, recorded),
            state,
            local_commits,
            found,
            manifest,
            manifest_position,
            has_delays,
            is_incomplete,
        })
    }

    pub(super) async fn read_unmarked(&self) -> Result<Unmarked, StartError> {
        Ok(Unmarked {
            request_modes: self.read(MODES_FILE, RequestModes::from_json).await?,
            checks: self.read(CHECKS_FILE, |text| serde_json::from_slice(text)).await?,
            delays: self.read(DELAYS_FILE, Delays::from_json).await?,
        })
    }

    /// Returns the tier, or `None` if its file is missing or older than `version_min`.
    async fn tier(
        &self,
        version_min: Option<u64>,
        recorded: &mut Hashes,
    ) -> Result<Option<state::Tier>, StartError> {
        let file = match self {
            Self::Transfer(_) if version_min.is_none() => None,
            _ => self.read(TIER_FILE, decode_mark::<state::Tier>).await?,
        };
        if file.as_ref().map(|it| it.extra.version) < version_min {
            if matches!(self, Self::Disk(_, config) if has_replicas(config)) {
                tracing::error!(
                    "config/tier.json is missing or outdated; this replica needs a snapshot"
                );
                return Ok(None);
            }
            let cause = "it is missing or older than snapshot.json, so the tiered messages cannot \
                         be found (run `hotfire store restore --take-over` on an empty store)";
            return Err(StartError::disk(self.path(TIER_FILE))(std::io::Error::other(cause)));
        }
        let (tier, hashes) = file.map(|it| (it.extra, it.digest)).unwrap_or_default();
        recorded.extend(hashes);
        Ok(Some(tier))
    }

    /// Returns the offsets, the replica's own commits, whether the leases were omitted, and the
    /// table's position.
    async fn offsets(
        &self,
        recorded: &mut Hashes,
    ) -> Result<(Offsets, QueueTable, bool, Option<u64>), StartError> {
        let mut hashes = Hashes::new();
        let (offsets, extra, position) =
            self.marked(OFFSETS_FILE, Offsets::from_json, &mut hashes).await?;
        let ExtraOffsets { pending_resets, fences, local, pops, lease_file } = extra;
        let lacks_leases = lease_file.as_deref() == Some(OMITTED_LEASES);
        let pops = match &lease_file {
            Some(_) if lacks_leases => {
                tracing::warn!("config/ lacks the POP leases; their messages are delivered again");
                hashes.remove("pops");
                QueueTable::default()
            }
            None => pops.flatten().unwrap_or_default(),
            Some(name) => match self.read(name, |text| decode_leases(name, text)).await? {
                Some(pops) => pops,
                // The table counts as lost, so the log or another replica supplies it.
                None if matches!(self, Self::Disk(_, config) if has_replicas(config)) => {
                    return Ok(Default::default());
                }
                None => {
                    let cause = format!(
                        "its lease file {name} is missing (to redeliver the leased messages \
                         instead, remove the key \"hotfire\" from the file)"
                    );
                    return Err(StartError::Table { path: self.path(OFFSETS_FILE), cause });
                }
            },
        };
        recorded.extend(hashes);
        let last_change = position.filter(|at| *at != UNKNOWN).unwrap_or(0);
        let fences = fences.unwrap_or_else(|| Fences::unknown_before(last_change));
        Ok((Offsets { pending_resets, pops, fences, ..offsets }, local, lacks_leases, position))
    }

    /// Returns a table, the extra state in its mark, and its position unless the file is missing.
    /// Adds the hashes in the mark to `recorded`.
    async fn marked<T: Default, E: Default + DeserializeOwned>(
        &self,
        name: &str,
        parse: fn(&[u8]) -> Result<T, BodyError>,
        recorded: &mut Hashes,
    ) -> Result<(T, E, Option<u64>), StartError> {
        match self
            .read(name, |text| parse(&mark::strip(text)).map(|table| (table, mark::read(text))))
            .await?
        {
            None => Ok(Default::default()),
            Some((table, Ok(None))) => Ok((table, E::default(), Some(UNKNOWN))),
            Some((table, Ok(Some(Mark { position, extra, digest, .. })))) => {
                recorded.extend(digest);
                Ok((table, extra, Some(position)))
            }
            // An edit is indistinguishable from corruption, so using the backup could undo an edit.
            Some((_, Err(cause))) => {
                let cause = format!(
                    "{cause} (to keep a manual edit, remove the key \"hotfire\" from the file; to \
                     rebuild the file from its backup and the log, delete the file)"
                );
                Err(StartError::Table { path: self.path(name), cause })
            }
        }
    }

    async fn read<T, E: Display>(
        &self,
        name: &str,
        parse: impl Fn(&[u8]) -> Result<T, E>,
    ) -> Result<Option<T>, StartError> {
        let text = match self {
            Self::Disk(disk, _) => return table_file::load(disk, &self.path(name), parse).await,
            Self::Transfer(files) => files.get(name).ok_or("it is missing".to_owned()),
        };
        let table = text.and_then(|text| parse(text.as_bytes()).map_err(|it| it.to_string()));
        table.map(Some).map_err(|cause| StartError::Table { path: self.path(name), cause })
    }

    fn path(&self, name: &str) -> String {
        match self {
            Self::Disk(_, config) => config.table_path(name),
            Self::Transfer(_) => format!("the leader's {name}"),
        }
    }
}
