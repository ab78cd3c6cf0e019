//! Damages one file of a stopped store. The file comes from the directory listing, so a new kind of
//! file is covered without a change here.

use std::collections::BTreeMap;
use std::ops::Range;

use invariants::disk::DiskImage;
use invariants::ledger::Fault;
use runtime::Rng;
use sim::Node;
use sim::fault::lost_files;
use sim_capsule::{Damage, Strike};

use super::super::corruption::pick;
use super::Director;
use super::files::QUEUES;
use super::operations::{RECOGNITION_TIME, RESTART_DOWNTIME};

const ROOT: &str = "store/";
const LOG: &str = "store/commitlog/";
const TABLES: &str = "store/config/";
const MANIFEST: &str = "store/state/manifest";
const SECTOR_LEN: usize = 512;
/// The files whose contents only another replica can supply.
const IRREPLACEABLE: [&str; 5] =
    [LOG, "store/expired.json", "store/replication.json", "store/cut-to", "store/rebuild-queues"];

impl Director {
    /// Kills a broker, and changes one digit in a file, zeroes one of its sectors or deletes it.
    pub(super) fn damage_any_file(&mut self, node: &Node, strike: &Strike) {
        let has_budget = self.observer.permits(node.name(), &Fault::DiskLost);
        let is_member = !self.has_static_role(node);
        // Outside a group, the budget is one file, because a second could be that file's copy.
        let is_first = !self.operations.damaged_files.contains_key(node);
        let is_permitted = if is_member { has_budget } else { is_first };
        if !is_permitted {
            return;
        }
        // A lost tail of the log looks like a disk snapshot, which only a peer can recognise.
        let has_peers = is_member && self.is_undisturbed();
        self.end(node, Fault::ProcessKill);
        self.ended_for(node, RESTART_DOWNTIME);
        let mut files = self.control.disk_image(node).cache;
        files.retain(|path, _| {
            has_peers || !IRREPLACEABLE.iter().any(|start| path.starts_with(start))
        });
        if !has_peers && self.has_unsaved_expired_offsets(node.name()) {
            files.retain(|path, _| !path.contains(QUEUES));
        }
        // The fault has its own stream, so a recorded target changes no other random choice.
        let rng = self.control.stream(&format!("fault/file/{}/{:?}", strike.node, strike.at));
        let Some(path) = choose(&files, strike.recorded_file(), &rng) else { return };
        let mut bytes = files[path].to_vec();
        let recorded = strike.target.as_ref().and_then(|target| target.damage);
        let damage = recorded.unwrap_or_else(|| draw_damage(&bytes, &rng));
        if let Some(index) = strike.index {
            let target = self.record_target(index, node);
            target.file = Some(path.clone());
            target.damage = Some(damage);
        }
        let changed = apply(damage, &mut bytes);
        self.log(
            node,
            &match &changed {
                Some(range) => format!("has corrupt bytes {range:?} in {path}"),
                None => format!("loses {path}"),
            },
        );
        self.observer.count("damaged_file");
        self.observer.lost_file(node.name(), path.trim_end_matches(".bak"));
        self.operations.damaged_files.insert(node.clone(), path.clone());
        let identities = self.control.file_identities(node);
        lost_files::remove(&self.control, node, |other| other == path);
        if changed.is_some() {
            self.control.lay_file(node, path, &bytes).expect("the path comes from this disk");
            self.control.set_file_identities(node, &identities);
        }
        if let Some(range) = changed.or(path.starts_with(LOG).then_some(0..bytes.len())) {
            let fault = Fault::BitRot {
                path: path.clone(),
                offset: range.start as u64,
                len: range.len() as u64,
            };
            self.observer.fault(node.name(), fault);
        }
        if is_member {
            self.observer.reserve_token(node.name(), RESTART_DOWNTIME);
        }
        if path.starts_with(LOG) {
            self.operations.snapshot_until = self.control.elapsed() + RECOGNITION_TIME;
        }
        self.record_lost_edits(node);
    }

    /// Replaces the store of a member that refuses to start and names its irreplaceable damaged file.
    pub(super) fn replace_refused_store(&mut self, node: &Node, error: &str) {
        let path = self.operations.damaged_files.get(node).map_or("", String::as_str);
        let is_named =
            |start: &&str| path.starts_with(start) && error.contains(start.trim_end_matches('/'));
        // Without its checkpoint, a replica cannot know how much of a corrupt log it must repair.
        let lacks_checkpoint = error.contains("durable up to 0;")
            && self.observer.watch().ledger().log_rot(node.name()).is_some();
        if (IRREPLACEABLE.iter().any(is_named) || lacks_checkpoint)
            && self.observer.permits(node.name(), &Fault::DiskLost)
        {
            self.operations.damaged_files.remove(node);
            self.lose_disk(node);
        }
    }

    /// Removes a damaged table of RocketMQ if the startup error requests that. Until a new store has
    /// saved its first snapshot, such a table has no copy.
    pub(super) fn remove_refused_table(&mut self, node: &Node, error: &str) {
        let Some(path) = self.operations.damaged_files.get(node) else { return };
        if !path.starts_with(TABLES) || !error.starts_with(&format!("{path} is corrupt")) {
            return;
        }
        let files = self.control.disk_image(node).cache;
        if !files.contains_key(MANIFEST) && !files.contains_key(&format!("{path}.bak")) {
            lost_files::remove(&self.control, node, |other| other == path);
            self.log(node, &format!("has {path} moved away"));
        }
    }
}

/// Chooses a directory of the root or the root itself, and then a file, because most files are queues.
///
/// A replay chooses the recorded file, or else the most similar path, because many names end with an
/// offset, a time or a hash.
fn choose<'a>(files: &'a DiskImage, recorded: Option<&str>, rng: &Rng) -> Option<&'a String> {
    if let Some(recorded) = recorded {
        let common_len = |path: &&String| {
            path.bytes().zip(recorded.bytes()).take_while(|(left, right)| left == right).count()
        };
        // Of several equal matches, this returns the first path, so a file precedes its backup.
        return files.keys().rev().filter(|path| path.starts_with(ROOT)).max_by_key(common_len);
    }
    let mut by_directory = BTreeMap::<_, Vec<_>>::new();
    for path in files.keys() {
        if let Some(name) = path.strip_prefix(ROOT) {
            by_directory
                .entry(name.split_once('/').map(|(first, _)| first))
                .or_default()
                .push(path);
        }
    }
    let directories = Vec::from_iter(by_directory.into_values());
    pick(pick(&directories, rng)?, rng).copied()
}

fn is_text(bytes: &[u8]) -> bool {
    bytes.is_ascii() && !bytes.contains(&0)
}

/// Returns the offsets of the digits of a text file, or of the nonzero bytes of a binary file.
fn data_offsets(bytes: &[u8]) -> Vec<usize> {
    let is_text = is_text(bytes);
    let is_data = |at: &usize| if is_text { bytes[*at].is_ascii_digit() } else { bytes[*at] != 0 };
    (0..bytes.len()).filter(is_data).collect()
}

fn draw_damage(bytes: &[u8], rng: &Rng) -> Damage {
    let Some(offset) = pick(&data_offsets(bytes), rng).copied() else { return Damage::Delete };
    match rng.below(3) {
        0 => Damage::Delete,
        1 => Damage::ZeroSector { offset },
        _ => Damage::ChangeByte { offset, step: 1 + rng.below(9) as u8 },
    }
}

/// Changes `bytes` and returns the changed range, or `None` if the file must be deleted instead.
fn apply(damage: Damage, bytes: &mut [u8]) -> Option<Range<usize>> {
    let offsets = data_offsets(bytes);
    let next = |offset: usize| offsets.iter().find(|at| **at >= offset).or(offsets.last()).copied();
    match damage {
        Damage::ZeroSector { offset } => {
            let start = next(offset)? / SECTOR_LEN * SECTOR_LEN;
            let sector = start..bytes.len().min(start + SECTOR_LEN);
            bytes[sector.clone()].fill(0);
            Some(sector)
        }
        Damage::ChangeByte { offset, step } => {
            let at = next(offset)?;
            let old = bytes[at];
            bytes[at] =
                if is_text(bytes) { b'0' + (old - b'0' + step % 10) % 10 } else { old ^ step };
            Some(at..at + 1)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_chooses_the_recorded_file_or_its_successor() {
        let paths =
            ["store/a.json", "store/a.json.bak", "store/state/groups-7", "store/state/topics-9"];
        let files = DiskImage::from_iter(paths.map(|path| (path.to_owned(), Default::default())));
        let chosen = |recorded| choose(&files, Some(recorded), &Rng::from_seed([1; 32])).unwrap();
        for path in paths {
            assert_eq!(chosen(path), path);
        }
        assert_eq!(chosen("store/state/topics-2"), "store/state/topics-9");
    }

    #[test]
    fn recorded_damage_applies_to_a_file_with_other_contents() {
        let mut text = *b"{a:1,b:9}";
        assert_eq!(apply(Damage::ChangeByte { offset: 4, step: 3 }, &mut text), Some(7..8));
        assert_eq!(&text, b"{a:1,b:2}");
        assert_eq!(apply(Damage::ZeroSector { offset: 900 }, &mut text), Some(0..9));
        assert_eq!(text, [0; 9]);
    }
}
