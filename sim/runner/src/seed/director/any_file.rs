//! Damages one file of a stopped store. The file comes from the directory listing, so a new kind of
//! file is covered without a change here.

use std::collections::BTreeMap;
use std::ops::Range;

use invariants::disk::DiskImage;
use invariants::ledger::Fault;
use runtime::Rng;
use sim::Node;
use sim::fault::lost_files;

use super::super::corruption::pick;
use super::Director;
use super::operations::{RECOGNITION_TIME, RESTART_DOWNTIME};

const ROOT: &str = "store/";
const LOG: &str = "store/commitlog/";
const SECTOR_LEN: usize = 512;
/// The files whose contents only another replica can supply.
const IRREPLACEABLE: [&str; 5] =
    [LOG, "store/expired.json", "store/replication.json", "store/cut-to", "store/rebuild-queues"];

impl Director {
    /// Kills a broker, and changes one digit in a file, zeroes one of its sectors or deletes it.
    pub(super) fn damage_any_file(&mut self, node: &Node) {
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
        let Some(path) = choose(&files, &self.rng) else { return };
        let mut bytes = files[path].to_vec();
        let changed = damage(&mut bytes, &self.rng);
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
        let Some(path) = self.operations.damaged_files.get(node) else { return };
        let is_named =
            |start: &&str| path.starts_with(start) && error.contains(start.trim_end_matches('/'));
        if IRREPLACEABLE.iter().any(is_named)
            && self.observer.permits(node.name(), &Fault::DiskLost)
        {
            self.operations.damaged_files.remove(node);
            self.lose_disk(node);
        }
    }
}

/// Chooses a directory of the root or the root itself, and then a file, because most files are queues.
fn choose<'a>(files: &'a DiskImage, rng: &Rng) -> Option<&'a String> {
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

/// Changes `bytes` and returns the changed range, or `None` if the file must be deleted instead.
fn damage(bytes: &mut [u8], rng: &Rng) -> Option<Range<usize>> {
    let is_text = bytes.is_ascii() && !bytes.contains(&0);
    let is_target =
        |at: &usize| if is_text { bytes[*at].is_ascii_digit() } else { bytes[*at] != 0 };
    let at = *pick(&Vec::from_iter((0..bytes.len()).filter(is_target)), rng)?;
    match rng.below(3) {
        0 => None,
        1 => {
            let start = at - at % SECTOR_LEN;
            let sector = start..bytes.len().min(start + SECTOR_LEN);
            bytes[sector.clone()].fill(0);
            Some(sector)
        }
        _ => {
            let step = 1 + rng.below(9) as u8;
            bytes[at] =
                if is_text { b'0' + (bytes[at] - b'0' + step) % 10 } else { bytes[at] ^ step };
            Some(at..at + 1)
        }
    }
}
