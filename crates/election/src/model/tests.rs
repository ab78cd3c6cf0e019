//! The scenarios that the product's rules must pass, and the faulty rules that the model must
//! detect.

use stateright::{Checker, HasDiscoveries, Model, Path};

use super::properties::{
    LEADER_COMPLETENESS, LOG_MATCHING, NO_TRUNCATION, ONE_WRITER, WHOLE_LEADER,
};
use super::scenario::{Disabled, Fault, Rules, Scenario, Start};

/// The environment variable that adds elections to every scenario. Each additional election
/// multiplies the number of states by ten or more.
const EXTRA_ELECTIONS: &str = "HOTFIRE_MODEL_EXTRA_ELECTIONS";

const ELECTIONS: Scenario = Scenario { elections: 3, appends: 2, ..Scenario::BASE };
const SYNC_FLUSH: Scenario = Scenario {
    appends: 2,
    faults: 1,
    fault_kinds: &[Fault::Partition, Fault::PowerLoss, Fault::Wipe],
    ..Scenario::BASE
};
const ASYNC_FLUSH: Scenario = Scenario {
    start: Start::Established,
    faults: 2,
    fault_kinds: &[Fault::Shutdown, Fault::Crash, Fault::PowerLoss, Fault::Wipe],
    is_synced: false,
    ..Scenario::BASE
};
const RESTORE: Scenario =
    Scenario { faults: 1, fault_kinds: &[Fault::Restore, Fault::RestoreLogOnly], ..Scenario::BASE };
const SEPARATE_COORDINATOR: Scenario = Scenario {
    start: Start::Established,
    has_separate_coordinator: true,
    fault_kinds: &[Fault::Restore, Fault::RestoreLogOnly, Fault::Rollback],
    ..RESTORE
};
const ROLLBACK: Scenario =
    Scenario { start: Start::Established, fault_kinds: &[Fault::Rollback], ..RESTORE };
const GROUP_RESTORE: Scenario =
    Scenario { fault_kinds: &[Fault::RestoreGroup, Fault::MoveGroup], ..ROLLBACK };
const GROUP_TERMS: Scenario = Scenario { elections: 3, appends: 0, ..GROUP_RESTORE };
const DEFECTS: Scenario =
    Scenario { appends: 2, fault_kinds: &[Fault::LoseSnapshot, Fault::Trim], ..ROLLBACK };
const CONVERSION: Scenario = Scenario { existing: 1, appends: 0, ..RESTORE };
const EXISTING_LOG: Scenario = Scenario {
    existing: 2,
    faults: 1,
    fault_kinds: &[Fault::PowerLoss, Fault::Wipe],
    is_synced: false,
    ..Scenario::BASE
};
const ADD_REPLICA: Scenario = Scenario { changes: 1, ..Scenario::BASE };
const REPLACE_VOTER: Scenario =
    Scenario { start: Start::Joined, elections: 4, changes: 3, ..Scenario::BASE };

/// Explores every state of `scenario`, and asserts all of its properties. The search uses one
/// thread, so it is deterministic.
fn verify(name: &str, mut scenario: Scenario) {
    if let Some(extra) = std::env::var_os(EXTRA_ELECTIONS) {
        let extra = extra.to_str().and_then(|extra| extra.parse::<u8>().ok());
        scenario.elections += extra.unwrap_or_else(|| panic!("{EXTRA_ELECTIONS} is not a number"));
    }
    let checker = scenario.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let (states, depth) = (checker.unique_state_count(), checker.max_depth());
    println!("{name}: {states} states, depth {depth}");
    let mut discoveries = checker.discoveries();
    let mut failures = Vec::new();
    for property in scenario.properties() {
        match (property.expectation.discovery_is_failure(), discoveries.remove(property.name)) {
            (true, Some(path)) => failures.push(format!("violated: {}\n{path}", property.name)),
            (false, None) => failures.push(format!("not reached: {}", property.name)),
            _ => {}
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Asserts that `faulty` violates `invariant`, and that the product's rules and the default
/// assumptions prevent the violation that was found.
fn assert_violates(invariant: &'static str, faulty: Scenario) {
    let found = HasDiscoveries::AnyOf([invariant].into());
    let checker = faulty.checker().finish_when(found).spawn_bfs().join();
    let path = checker.discovery(invariant).unwrap_or_else(|| panic!("not violated: {invariant}"));
    println!("violated: {invariant}\n{path}");
    let Scenario { rules, reaches_peers_after_rollback, .. } = Scenario::BASE;
    let product = Scenario { rules, reaches_peers_after_rollback, ..faulty };
    let start = product.init_states().remove(0);
    if let Some(replay) = Path::from_actions(&product, start, &path.into_actions()) {
        let is_satisfied = (product.property(invariant).condition)(&product, replay.last_state());
        assert!(is_satisfied, "the product also violates: {invariant}\n{replay}");
    }
}

#[test]
fn repeated_elections_are_safe() {
    verify("elections", ELECTIONS);
}

#[test]
fn faults_with_sync_flush_are_safe() {
    verify("SYNC_FLUSH", SYNC_FLUSH);
}

#[test]
fn faults_with_async_flush_are_safe() {
    verify("ASYNC_FLUSH", ASYNC_FLUSH);
}

#[test]
fn restoring_a_backup_is_safe() {
    verify("restore", RESTORE);
}

#[test]
fn restoring_a_backup_under_a_separate_coordinator_is_safe() {
    verify("separate coordinator", SEPARATE_COORDINATOR);
}

#[test]
fn starting_from_an_existing_log_is_safe() {
    verify("existing log", EXISTING_LOG);
}

#[test]
fn restoring_a_disk_snapshot_is_safe() {
    verify("disk snapshot", ROLLBACK);
}

#[test]
fn restoring_a_whole_group_is_safe() {
    verify("whole group", GROUP_RESTORE);
    verify("terms of a whole group", GROUP_TERMS);
}

#[test]
fn retention_and_a_lost_snapshot_are_safe() {
    verify("defects", DEFECTS);
}

#[test]
fn restoring_a_converted_broker_is_safe() {
    verify("conversion", CONVERSION);
}

#[test]
fn adding_a_replica_is_safe() {
    verify("add a replica", ADD_REPLICA);
}

#[test]
fn replacing_a_voter_is_safe() {
    verify("replace a voter", REPLACE_VOTER);
}

/// The empty-replica bug (mutant M273): the catch-up target was the start of the leader's epoch.
#[test]
fn finds_an_empty_replica_that_is_complete_at_the_start_of_the_epoch() {
    let rules = Rules {
        catch_up_target: |epochs, _| epochs.last().map_or(0, |epoch| epoch.start),
        ..Rules::PRODUCT
    };
    assert_violates(LEADER_COMPLETENESS, Scenario { rules, faults: 1, ..ASYNC_FLUSH });
}

/// The restored-replica bug (mutant M274): any process of the elected member could lead the term.
#[test]
fn finds_a_restored_replica_that_leads_its_term_again() {
    let rules = Rules { disabled: Some(Disabled::ProcessIds), ..Rules::PRODUCT };
    assert_violates(
        ONE_WRITER,
        Scenario { rules, fault_kinds: &[Fault::Rollback], ..SEPARATE_COORDINATOR },
    );
}

/// The wiped-replica bug (mutant M320): a replica without election state accepted any Raft leader.
#[test]
fn finds_a_wiped_replica_that_follows_a_deposed_leader() {
    let rules = Rules { disabled: Some(Disabled::Confirmation), ..Rules::PRODUCT };
    let scenario = Scenario { rules, faults: 1, fault_kinds: &[Fault::Wipe], ..ASYNC_FLUSH };
    assert_violates(NO_TRUNCATION, scenario);
}

#[test]
fn finds_a_restored_replica_that_helps_a_lagging_replica_to_win() {
    let rules = Rules { disabled: Some(Disabled::Verification), ..Rules::PRODUCT };
    assert_violates(NO_TRUNCATION, Scenario { rules, ..ROLLBACK });
}

#[test]
fn finds_a_replica_that_is_complete_before_it_has_stored_the_commit_point() {
    let rules =
        Rules { has_caught_up: |_, commit_point, target| commit_point >= target, ..Rules::PRODUCT };
    assert_violates(LEADER_COMPLETENESS, Scenario { rules, faults: 1, ..ASYNC_FLUSH });
}

#[test]
fn finds_a_replica_that_stays_complete_after_a_power_loss() {
    let rules = Rules { disabled: Some(Disabled::FlushMode), ..Rules::PRODUCT };
    assert_violates(LEADER_COMPLETENESS, Scenario { rules, faults: 1, ..ASYNC_FLUSH });
}

#[test]
fn finds_a_replica_that_reports_an_epoch_beyond_its_log() {
    let rules = Rules {
        epoch_at: |epochs, _| epochs.last().map_or(0, |epoch| epoch.number),
        ..Rules::PRODUCT
    };
    let scenario = Scenario { rules, start: Start::Established, ..ELECTIONS };
    assert_violates(LEADER_COMPLETENESS, scenario);
}

#[test]
fn finds_a_truncation_that_ignores_epochs() {
    let rules = Rules {
        truncation_point: |_, end, _, leader_end| (leader_end < end).then_some(leader_end),
        ..Rules::PRODUCT
    };
    assert_violates(LOG_MATCHING, Scenario { rules, start: Start::Established, ..ELECTIONS });
}

/// Figure 8 of the Raft paper, which needs four leaders.
#[test]
fn finds_a_commit_before_a_quorum_has_reached_the_epoch() {
    let rules = Rules { may_commit: |_, _| true, ..Rules::PRODUCT };
    let scenario = Scenario { rules, start: Start::Established, elections: 4, ..ELECTIONS };
    assert_violates(LEADER_COMPLETENESS, scenario);
}

#[test]
fn finds_a_membership_change_before_the_leader_has_committed() {
    let rules = Rules { disabled: Some(Disabled::Settling), ..Rules::PRODUCT };
    assert_violates(LEADER_COMPLETENESS, Scenario { rules, ..REPLACE_VOTER });
}

#[test]
fn finds_a_leader_without_its_snapshot() {
    let rules = Rules { disabled: Some(Disabled::Wholeness), ..Rules::PRODUCT };
    assert_violates(
        WHOLE_LEADER,
        Scenario { rules, fault_kinds: &[Fault::LoseSnapshot], ..DEFECTS },
    );
}

#[test]
fn finds_a_leader_that_has_deleted_unreleased_entries() {
    let rules = Rules { disabled: Some(Disabled::Wholeness), ..Rules::PRODUCT };
    assert_violates(WHOLE_LEADER, Scenario { rules, fault_kinds: &[Fault::Trim], ..DEFECTS });
}

#[test]
fn finds_a_file_copy_that_is_trusted() {
    let rules = Rules { disabled: Some(Disabled::Identity), ..Rules::PRODUCT };
    assert_violates(
        LEADER_COMPLETENESS,
        Scenario { rules, fault_kinds: &[Fault::Restore], ..ROLLBACK },
    );
}

#[test]
fn finds_a_disk_snapshot_that_follows_a_deposed_leader() {
    let rules = Rules { disabled: Some(Disabled::Counters), ..Rules::PRODUCT };
    assert_violates(NO_TRUNCATION, Scenario { rules, ..ROLLBACK });
}

#[test]
fn finds_a_restored_group_that_reuses_a_term() {
    let rules = Rules { disabled: Some(Disabled::Clock), ..Rules::PRODUCT };
    assert_violates(ONE_WRITER, Scenario { rules, ..GROUP_TERMS });
}

#[test]
fn finds_an_empty_replica_that_outranks_a_converted_log() {
    let rules = Rules { disabled: Some(Disabled::ConvertedEpoch), ..Rules::PRODUCT };
    assert_violates(LEADER_COMPLETENESS, Scenario { rules, ..CONVERSION });
}

/// The limit of recognition: every reachable member sees an ordinary restart.
#[test]
fn a_disk_snapshot_is_unsafe_if_no_witness_is_reachable() {
    assert_violates(
        LEADER_COMPLETENESS,
        Scenario { reaches_peers_after_rollback: false, ..ROLLBACK },
    );
}
