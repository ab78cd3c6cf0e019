//! The messages that a starting store assumes it may lack, after each event and in each mode.

use broker::{Broker, BrokerConfig, StartError, Supervisor};
use ha::ReplicaState;
use runtime::sync::Stop;
use serde_json::Value;
use store::{FlushMode, PoolConfig};

use crate::failover::{Cluster, run};
use crate::scene::SECOND;

/// Each row has the flush modes before and after the restart, the end of the last run, a change of
/// the files, and the results for a single broker, a slave and a member of a group.
///
/// `A`: the log may lack acknowledged messages. `V`: the log may lack visible messages.
const TABLE: &str = "
    sync   sync   stop    -                            -      -      -
    sync   sync   kill    -                            -      -      -
    sync   sync   reboot  -                            -      -      -
    async  async  stop    -                            -      -      -
    async  async  kill    -                            -      -      -
    async  async  reboot  -                            V      V      AV
    pool   pool   stop    -                            -      -      -
    pool   pool   kill    -                            -      -      A
    pool   pool   reboot  -                            V      V      AV
    sync   async  stop    -                            -      -      -
    sync   async  kill    -                            -      -      -
    sync   async  reboot  -                            -      -      A
    async  sync   stop    -                            -      -      -
    async  sync   kill    -                            -      -      -
    async  sync   reboot  -                            V      V      AV
    async  pool   kill    -                            -      -      A
    pool   async  kill    -                            -      -      A
    pool   sync   kill    -                            -      -      A
    sync   sync   stop    copy:                        V      AV     AV
    async  async  kill    copy:                        V      AV     AV
    sync   sync   stop    copy:election.json           -      -      A
    sync   sync   stop    lose:election.json           -      -      A
    sync   sync   stop    corrupt:election.json        -      -      A
    sync   sync   stop    copy:replication.json        -      A      -
    sync   sync   stop    lose:replication.json        -      -      A
    sync   sync   stop    corrupt:replication.json     -      stops  A
    sync   sync   stop    lose:epochs.json             -      -      -
    sync   sync   stop    corrupt:epochs.json          -      -      -
    sync   sync   stop    lose:identity.json           -      -      -
    sync   sync   stop    corrupt:identity.json        -      -      -
    sync   sync   stop    copy:config/lastRun.json     V      V      V
    sync   sync   stop    lose:config/lastRun.json     -      -      -
    sync   sync   stop    corrupt:config/lastRun.json  V      V      V
    async  async  reboot  lose:config/lastRun.json     -      -      A
    sync   sync   kill    create:lost-tail             -      -      A
";

/// The value of a mode is its column among the results, and the index of the examined broker.
#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Single,
    Pair,
    Group,
}

struct StopOn(Stop);

impl Supervisor for StopOn {
    async fn stop_requested(&self) {
        self.0.stopped().await;
    }
}

fn config(cluster: &Cluster, mode: Mode, at: usize, flush: &str) -> BrokerConfig {
    let mut config = match mode {
        Mode::Single => {
            BrokerConfig { role: broker::Role::AsyncMaster, ha_listen: None, ..cluster.replica(at) }
        }
        Mode::Pair => cluster.replica(at),
        Mode::Group => cluster.member(at),
    };
    config.store.flush = if flush == "sync" { FlushMode::Sync } else { FlushMode::Async };
    config.store.pool = (flush == "pool").then(PoolConfig::default);
    config
}

/// Runs the brokers until all have a message, and then ends them. A `stop` includes a reboot.
async fn run_until(cluster: &Cluster, mode: Mode, flush: &str, end: &str) {
    let at = mode as usize;
    let control = &cluster.control;
    let node = cluster.node(at);
    (0..at).for_each(|other| cluster.start(other, config(cluster, mode, other, flush)));
    let stop = Stop::new();
    let supervisor = StopOn(stop.clone());
    let runtime = control.runtime(&node);
    let config = config(cluster, mode, at, flush);
    control.spawn_on(&node, async move {
        Broker::run(&runtime, &config, &supervisor).await.expect("the broker keeps running");
    });
    control.sleep(8 * SECOND).await;
    cluster.send(0, "message").await;
    control.sleep(SECOND).await;
    (0..at).for_each(|other| control.kill(&cluster.node(other)));
    if end == "stop" {
        stop.stop();
        control.sleep(30 * SECOND).await;
    }
    if end != "kill" {
        control.power_fail(&node);
    }
    control.restart(&node);
}

/// Applies `ACTION:PREFIX` to the files whose paths in the store start with the prefix.
async fn change_files(cluster: &Cluster, at: usize, change: &str) {
    let Some((action, prefix)) = change.split_once(':') else { return };
    let control = &cluster.control;
    let node = cluster.node(at);
    let prefix = format!("store/{prefix}");
    let lay =
        |path: &str, bytes: &[u8]| control.lay_file(&node, path, bytes).expect("a valid path");
    if action == "create" {
        return lay(&prefix, b"");
    }
    let files = control.disk_image(&node).cache;
    for (path, bytes) in files.into_iter().filter(|(path, _)| path.starts_with(&prefix)) {
        match action {
            "copy" => lay(&path, &bytes),
            "corrupt" => lay(&path, &bytes[..bytes.len() / 2]),
            "lose" => control.runtime(&node).disk.remove_file(&path).await.expect("it exists"),
            _ => panic!("unknown action {action}"),
        }
    }
}

/// Starts the broker with its client port in use. The startup then ends after the verdict is saved,
/// and before the broker can resolve any doubt.
async fn read_verdict(cluster: &Cluster, mode: Mode, flush: &str) -> &'static str {
    let control = &cluster.control;
    let node = cluster.node(mode as usize);
    let config = config(cluster, mode, mode as usize, flush);
    let runtime = control.runtime(&node);
    let disk = runtime.disk.clone();
    let starting = control.on(&node, async move {
        let _listener = runtime.net.listen(&config.listen).await.expect("the port is free");
        Broker::start(&runtime, config).await.err()
    });
    match starting.await.flatten() {
        Some(StartError::Listen { .. }) => {}
        Some(StartError::Replication(_)) => return "stops",
        other => panic!("unexpected result of the startup: {other:?}"),
    }
    let files = control.disk_image(&node).cache;
    let flag = |path: &str, key: &str| {
        let contents: Value = serde_json::from_slice(&files[path]).expect("the file is valid");
        contents[key].as_bool().expect("the file has the key")
    };
    let may_lack_acknowledged = if mode == Mode::Group {
        !flag("store/election.json", "isComplete")
    } else {
        let state = ReplicaState::load_paired(&disk, "store/replication.json").await;
        state.expect("the file is valid").is_some_and(|state| state.catch_up_to == Some(u64::MAX))
    };
    match (may_lack_acknowledged, flag("store/config/lastRun.json", "mayLackTail")) {
        (false, false) => "-",
        (true, false) => "A",
        (false, true) => "V",
        (true, true) => "AV",
    }
}

fn check_column(mode: Mode) {
    let mut wrong_rows = Vec::new();
    for row in TABLE.trim().lines() {
        let cells = Vec::from_iter(row.split_whitespace());
        let [before, after, end, change, ref expected @ ..] = cells[..] else {
            panic!("incomplete row: {row}");
        };
        run(1, async |cluster| {
            run_until(&cluster, mode, before, end).await;
            change_files(&cluster, mode as usize, change).await;
            let actual = read_verdict(&cluster, mode, after).await;
            if actual != expected[mode as usize] {
                wrong_rows.push(format!("{row}: got {actual}"));
            }
        });
    }
    assert!(wrong_rows.is_empty(), "\n{}", wrong_rows.join("\n"));
}

#[test]
fn verdicts_of_a_single_broker_match_the_table() {
    check_column(Mode::Single);
}

#[test]
fn verdicts_of_a_slave_match_the_table() {
    check_column(Mode::Pair);
}

#[test]
fn verdicts_of_a_member_match_the_table() {
    check_column(Mode::Group);
}
