//! Tests which versions of an atomically replaced file survive a power failure.

use std::time::Duration;

use runtime::Disk;
use sim::World;

const MAIN: &str = "config/table.json";
const KEPT: &str = "config/table.json.bak";

/// Returns the version number in the file at `path`, or `None` if the file does not exist.
async fn version(disk: &Disk, path: &str) -> Option<u64> {
    let text = disk.read(path).await.ok()?;
    let text = std::str::from_utf8(&text).expect("an existing file is complete");
    let (number, rest) = text.split_once(' ').expect("an existing file is complete");
    assert_eq!(rest.len(), 9_000, "an existing file is complete");
    Some(number.parse().expect("an existing file is complete"))
}

#[test]
fn a_power_failure_leaves_a_complete_version_and_the_previous_backup() {
    let mut cut_between = 0;
    for seed in 0..400 {
        let world = World::new(seed);
        let node = world.node("broker");
        world.block_on(async {
            let rng = world.stream("cuts");
            let (mut written, mut begun) = (0, 0);
            for _ in 0..6 {
                let disk = world.runtime(&node).disk;
                disk.create_dir("config").await.expect("the disk has space");
                let done = std::sync::Arc::new(std::sync::atomic::AtomicU64::new(written));
                let (note, from) = (done.clone(), begun);
                world.spawn_on(&node, async move {
                    for next in from + 1..u64::MAX {
                        let text = format!("{next} {}", "x".repeat(9_000));
                        let replaced = disk.replace_keeping(MAIN, KEPT, text.as_bytes()).await;
                        replaced.expect("the disk has space");
                        note.store(next, std::sync::atomic::Ordering::Relaxed);
                    }
                });
                world.sleep(Duration::from_micros(rng.below(8_000))).await;
                world.power_fail(&node);
                world.restart(&node);
                written = done.load(std::sync::atomic::Ordering::Relaxed);
                let disk = world.runtime(&node).disk;
                let (main, kept) = (version(&disk, MAIN).await, version(&disk, KEPT).await);
                let best = main.or(kept).unwrap_or(0);
                cut_between += u64::from(main.is_none() && kept.is_some());
                assert!(best == written || best == written + 1, "{best} of {written}");
                if let (Some(main), Some(kept)) = (main, kept) {
                    assert_eq!(main, kept + 1, "the backup is the previous version");
                }
                begun = best;
                written = best;
            }
        });
    }
    assert!(cut_between > 10, "power failed between the two renames {cut_between} times");
}
