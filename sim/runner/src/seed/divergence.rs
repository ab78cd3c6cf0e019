//! Changes the snapshot of a stopped replica so that it still loads, but has another state.

use invariants::disk::{DiskImage, Generation};
use sim::{Control, Node};
use store::{checked_file, state_files};

/// The name of a consumer group that no log contains.
pub(super) const MARKER: &str = "InjectedDivergence";
/// The fault class.
pub(super) const CLASS: &str = "divergence";
const MANIFEST: &str = "store/state/manifest";
const TABLE: &str = r#""subscriptionGroupTable":{"#;

/// Adds a group to the snapshot. Returns `None` if the node has no snapshot.
pub(super) fn inject(control: &Control, node: &Node) -> Option<()> {
    let image = control.disk_image(node).cache;
    let mut manifest: serde_json::Value = checked_file::decode(image.get(MANIFEST)?).ok()?;
    let text = groups_on(&image)?;
    let (head, groups) = text.split_once(TABLE)?;
    let comma = if groups.starts_with('}') { "" } else { "," };
    let text = format!(r#"{head}{TABLE}"{MARKER}":{{"groupName":"{MARKER}"}}{comma}{groups}"#);
    let hash = state_files::hash(text.as_bytes());
    control.lay_file(node, &format!("store/state/groups-{hash}"), text.as_bytes()).ok()?;
    manifest["parts"]["groups"] = hash.into();
    manifest.as_object_mut()?.remove("fileChecksum");
    // This also completes a pending rename of the file.
    sim::fault::lost_files::remove(control, node, |path| path == MANIFEST);
    control.lay_file(node, MANIFEST, &checked_file::encode(&manifest).ok()?).ok()
}

/// Returns true if the snapshot on a disk has the injected group.
pub(super) fn is_on(image: &DiskImage) -> bool {
    groups_on(image).is_some_and(|text| text.contains(MARKER))
}

fn groups_on(image: &DiskImage) -> Option<String> {
    String::from_utf8(Generation::of(image)?.parts.get("groups")?.to_vec()).ok()
}
