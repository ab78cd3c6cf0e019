//! The snapshot in `state/` survives the damage of any file, and `config/` is imported only on evidence.

use std::collections::BTreeMap;
use std::time::Duration;

use broker::Broker;
use bytes::Bytes;
use protocol::{RemotingCommand, RequestCode};
use sim::fault::lost_files;
use store::FlushMode;
use store::inspect::{self, CheckOptions, Plan, Survey};

use crate::replicated_state::startup_error;
use crate::scene::{SECOND, Scene, config, run};

const OFFSETS: &str = "store/config/consumerOffset.json";
const GROUPS: &str = "store/config/subscriptionGroup.json";
const EDITED_GROUPS: &str = r#"{"subscriptionGroupTable":{"Edited":{"groupName":"Edited"}}}"#;

/// Returns true for the files of the snapshot and of its exports.
pub(crate) fn is_metadata(path: &str) -> bool {
    path.contains("config/") || path.contains("state/")
}

fn metadata(scene: &Scene) -> BTreeMap<String, Bytes> {
    let files = scene.control.disk_image(&scene.broker).cache;
    files.into_iter().filter(|(path, _)| is_metadata(path)).collect()
}

fn read(scene: &Scene, path: &str) -> String {
    String::from_utf8_lossy(&metadata(scene)[path]).into_owned()
}

/// Returns an export without its `hotfire` key, whose last field is the generation.
fn without_key(text: &str) -> String {
    let (_, rest) = text.split_once(r#""generation":"#).expect("the file is an export");
    format!("{{{}", rest.split_once("},").expect("the table follows").1)
}

/// Removes the `hotfire` key from the tables that RocketMQ writes whenever it runs.
pub(crate) fn rewrite_as_rocketmq(scene: &Scene) {
    for path in [OFFSETS, GROUPS, "store/config/topics.json"] {
        scene.lay_file(path, &without_key(&read(scene, path)));
    }
}

/// Returns a file as an older version would have written it.
fn without_generation(text: &str) -> String {
    let Some((head, rest)) = text.split_once(r#","snapshotId":"#) else { return text.to_owned() };
    let mut text = format!("{head}{}", rest.trim_start_matches(|next| next != '}'));
    let checked: String = text[32..].split_whitespace().collect();
    text.replace_range(24..32, &format!("{:08x}", crc32fast::hash(checked.as_bytes())));
    text
}

async fn has_edited_group(scene: &Scene) -> bool {
    let request =
        RemotingCommand::request_without_header(RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG);
    String::from_utf8_lossy(&scene.ask(request).await.body).contains("Edited")
}

/// Leaves a killed broker with a group that no record contains, and an offset in only one generation.
async fn prepare(scene: &Scene) {
    scene.send("a").await;
    scene.control.kill(&scene.broker);
    scene.lay_file(GROUPS, EDITED_GROUPS);
    scene.power_cycle().await;
    scene.commit("CG", 1).await;
    scene.control.sleep(6 * SECOND).await;
    scene.control.kill(&scene.broker);
}

fn lay_all(scene: &Scene, files: &BTreeMap<String, Bytes>) {
    scene.control.kill(&scene.broker);
    lost_files::remove(&scene.control, &scene.broker, is_metadata);
    for (path, bytes) in files {
        scene.control.lay_file(&scene.broker, path, bytes).expect("a path below the root");
    }
}

async fn assert_is_whole(scene: &Scene, case: &str) {
    scene.power_cycle().await;
    assert_eq!(scene.committed("CG").await, Ok(1), "{case}");
    assert!(has_edited_group(scene).await, "{case}");
}

#[test]
fn single_broker_survives_the_loss_or_corruption_of_any_metadata_file() {
    run(7_300, config(FlushMode::Sync), async |scene| {
        prepare(&scene).await;
        let files = metadata(&scene);
        for path in files.keys() {
            let mut damaged = files.clone();
            let text = damaged.remove(path).expect("the path is a key");
            lay_all(&scene, &damaged);
            assert_is_whole(&scene, path).await;
            damaged.insert(path.clone(), String::from_utf8_lossy(&text).replace('1', "0").into());
            lay_all(&scene, &damaged);
            assert_is_whole(&scene, path).await;
        }
    });
}

#[test]
fn changed_export_is_ignored_unless_its_key_is_removed() {
    run(7_301, config(FlushMode::Sync), async |scene| {
        prepare(&scene).await;
        let edited = read(&scene, OFFSETS).replace(":1}}}", ":0}}}");
        for ignored in [edited.as_str(), "{}", ""] {
            scene.control.kill(&scene.broker);
            scene.lay_file(OFFSETS, ignored);
            assert_is_whole(&scene, ignored).await;
            assert_eq!(read(&scene, &format!("{OFFSETS}.damaged")), ignored);
        }
        // The same edit works again after a later commit.
        for _ in 0..2 {
            scene.control.kill(&scene.broker);
            scene.lay_file(OFFSETS, &without_key(&edited));
            scene.power_cycle().await;
            assert_eq!(scene.committed("CG").await, Ok(0));
            scene.commit("CG", 1).await;
            assert_is_whole(&scene, "an edit is imported once").await;
        }
    });
}

#[test]
fn single_broker_without_a_generation_stops_until_it_is_repaired() {
    for lost in ["state/", "state/groups-"] {
        run(7_303, config(FlushMode::Sync), async |scene| {
            prepare(&scene).await;
            lost_files::remove(&scene.control, &scene.broker, |path| path.contains(lost));
            let before = metadata(&scene);
            let error = startup_error(&scene, "unrelated", b"").await;
            assert!(error.contains("is missing") && error.contains("store repair"), "{error}");
            assert_eq!(metadata(&scene), before);
            let disk = scene.control.runtime(&scene.broker).disk;
            let survey = Survey::of(&disk, "store").await.unwrap();
            let report =
                inspect::check(&disk, &survey, CheckOptions::default(), &0.into()).await.unwrap();
            inspect::repair(&disk, &Plan::of(&disk, &survey, &report).await).await.unwrap();
            assert_is_whole(&scene, lost).await;
            scene.control.sleep(6 * SECOND).await;
            assert!(!metadata(&scene).contains_key("store/state/import-exports"));
        });
    }
}

#[test]
fn restored_copies_replace_no_newer_tables() {
    run(7_305, config(FlushMode::Sync), async |scene| {
        let earlier = metadata(&scene);
        prepare(&scene).await;
        let current = metadata(&scene);
        let with_earlier = |directory: &str| {
            let mut files = current.clone();
            for (path, text) in earlier.iter().filter(|(path, _)| path.contains(directory)) {
                files.insert(
                    path.clone(),
                    without_generation(&String::from_utf8_lossy(text)).into(),
                );
            }
            files
        };
        lay_all(&scene, &with_earlier("config/"));
        assert_is_whole(&scene, "config/ from before the upgrade").await;
        lay_all(&scene, &with_earlier("state/"));
        let error = startup_error(&scene, "unrelated", b"").await;
        assert!(error.contains("older copy"), "{error}");
    });
}

#[test]
fn partly_written_snapshot_of_an_older_version_survives_power_losses_during_its_migration() {
    let mut config = config(FlushMode::Sync);
    config.flush_consumer_offset_interval_ms = 20;
    run(7_304, config, async |scene| {
        prepare(&scene).await;
        scene.power_cycle().await;
        scene.commit("CG", 0).await;
        scene.control.sleep(SECOND).await;
        let mut older = metadata(&scene);
        scene.commit("CG", 1).await;
        scene.power_cycle().await;
        scene.control.sleep(SECOND).await;
        older.insert(GROUPS.to_owned(), metadata(&scene)[GROUPS].clone());
        older.retain(|path, _| path.contains("config/"));
        for text in older.values_mut() {
            *text = without_generation(&String::from_utf8_lossy(text)).into();
        }
        let mut interrupted = 0;
        for step in 0.. {
            lay_all(&scene, &older);
            scene.control.restart(&scene.broker);
            let runtime = scene.control.runtime(&scene.broker);
            let config = scene.config.clone();
            scene.control.spawn_on(&scene.broker, async move {
                drop(Broker::start(&runtime, config).await)
            });
            scene.control.sleep(Duration::from_millis(4 * step)).await;
            let files = metadata(&scene);
            let is_export =
                |text: &Bytes| String::from_utf8_lossy(text).contains(r#""generation""#);
            if files.get("store/config/snapshot.json.bak").is_some_and(is_export) {
                break;
            }
            interrupted += usize::from(files.contains_key("store/state/manifest"));
            assert_is_whole(&scene, &format!("step {step}")).await;
        }
        assert!(interrupted > 0);
    });
}
