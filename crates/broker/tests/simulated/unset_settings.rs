//! Unsetting a runtime change returns every member to the value in its own configuration file.

use broker::BrokerConfig;
use protocol::settings::{CHANGED_AT_RUNTIME, UNSET};

use crate::aged::short_lived;
use crate::interruptions::{FAULTS, Replicas, run_with};
use crate::scene::SECOND;

const SETTING: &str = "defaultQueryMaxNum";
/// The value in the file of each member.
const CONFIGURED: [&str; 3] = ["10", "11", "12"];
const CHANGED: &str = "50";

fn edit_file(config: &mut BrokerConfig, value: &str) {
    config.query_count_default = value.parse().unwrap();
    config.properties = vec![(SETTING.to_owned(), value.to_owned())];
}

fn configure(at: usize, config: &mut BrokerConfig) {
    *config = short_lived(config.clone());
    edit_file(config, CONFIGURED[at]);
}

/// Sends a change to a member, and returns true if the member has confirmed it.
async fn change(group: &Replicas, at: usize, value: &str) -> bool {
    let address = group.configs[at].listen.clone();
    let settings = [(SETTING.to_owned(), value.to_owned())];
    let changing = group.operate(move |client| async move {
        client.admin().change_settings_at(&address, &settings).await.is_ok()
    });
    changing.await
}

/// Returns the value of each member, and checks that only a runtime change is reported as such.
async fn values(group: &Replicas) -> Vec<String> {
    group.control.sleep(5 * SECOND).await;
    let mut found = Vec::new();
    for config in &group.configs {
        let address = config.listen.clone();
        let reading = group.operate(move |client| async move {
            client.admin().settings_at(&address).await.unwrap()
        });
        let settings = reading.await;
        let changed = if settings[SETTING] == CHANGED { SETTING } else { "" };
        assert_eq!(settings[CHANGED_AT_RUNTIME], changed, "{}", config.listen);
        found.push(settings[SETTING].clone());
    }
    found
}

#[test]
fn interrupted_unset_applies_to_all_members_or_none() {
    for seed in sim::test_seeds(0..4) {
        run_with(seed, configure, async |group| {
            for fault in FAULTS {
                let receiver = group.rng.below(3) as usize;
                let started = group.control.elapsed();
                assert!(change(&group, receiver, CHANGED).await);
                let window = group.control.elapsed() - started;
                assert_eq!(values(&group).await, [CHANGED; 3]);
                let unsetting = change(&group, receiver, UNSET);
                let is_confirmed = group.interrupt(fault, window, unsetting).await;
                if !is_confirmed && values(&group).await == [CHANGED; 3] {
                    assert!(change(&group, receiver, UNSET).await);
                }
                assert_eq!(values(&group).await, CONFIGURED, "{fault:?}");
            }
        });
    }
}

#[test]
fn unset_reaches_an_absent_member_after_retention_and_later_file_edits_apply() {
    for seed in sim::test_seeds(0..2) {
        run_with(seed, configure, async |mut group| {
            assert!(change(&group, 0, CHANGED).await);
            assert_eq!(values(&group).await, [CHANGED; 3]);
            let absent = 1 + group.rng.below(2) as usize;
            group.control.kill(&group.node(absent));
            assert!(change(&group, 0, UNSET).await);
            // Afterwards, only the snapshot contains the change.
            group.age().await;
            group.restart_member(absent);
            group.lead(absent).await;
            assert_eq!(values(&group).await, CONFIGURED);

            for at in 0..3 {
                edit_file(&mut group.configs[at], "20");
                group.restart_member(at);
            }
            group.control.sleep(20 * SECOND).await;
            assert_eq!(values(&group).await, ["20"; 3]);
        });
    }
}
