//! Changes the snapshot of a stopped replica so that it still loads, but has another state.

use invariants::disk::DiskImage;
use sim::{Control, Node};

/// The name of a consumer group that no log contains.
pub(super) const MARKER: &str = "InjectedDivergence";
/// The fault class.
pub(super) const CLASS: &str = "divergence";
const FILE: &str = "store/config/subscriptionGroup.json";
/// The start of that file, which the eight digits of its checksum follow.
const PREFIX: &str = r#"{"hotfire":{"checksum":""#;
const TABLE: &str = r#""subscriptionGroupTable":{"#;

/// Adds a group to the snapshot. Returns `None` if the node has no snapshot.
pub(super) fn inject(control: &Control, node: &Node) -> Option<()> {
    let image = control.disk_image(node).cache;
    let text: String = std::str::from_utf8(image.get(FILE)?).ok()?.split_whitespace().collect();
    let (head, groups) = text.strip_prefix(PREFIX)?.get(8..)?.split_once(TABLE)?;
    let comma = if groups.starts_with('}') { "" } else { "," };
    let rest = format!(r#"{head}{TABLE}"{MARKER}":{{"groupName":"{MARKER}"}}{comma}{groups}"#);
    let text = format!("{PREFIX}{:08x}{rest}", crc32fast::hash(rest.as_bytes()));
    // This also completes a pending rename of the file.
    sim::fault::lost_files::remove(control, node, |path| path == FILE);
    control.lay_file(node, FILE, text.as_bytes()).ok()
}

/// Returns true if the snapshot on a disk has the injected group.
pub(super) fn is_on(image: &DiskImage) -> bool {
    image.get(FILE).is_some_and(|text| String::from_utf8_lossy(text).contains(MARKER))
}
