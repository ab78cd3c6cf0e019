//! Tests that written data survives SIGKILL, because the page cache belongs to the kernel.
//!
//! The child appends numbered records, fsyncs occasionally, and prints each record number. The
//! parent kills the child midway and reads the file. The simulator's *kill* fault, as opposed to
//! its *power loss*, is modeled on this behavior.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use runtime_tokio::TokioRuntime;

/// The variable that names the child's directory. It is set only in the child.
const ROOT: &str = "HOTFIRE_KILL_TEST_ROOT";
/// The variable that sets the child's ring length, if it uses a ring.
const RING: &str = "HOTFIRE_KILL_TEST_RING";
const SEGMENT_LEN: u64 = 32 << 20;
const RECORD_LEN: u64 = 1000;

/// Returns the bytes of a record, which depend on its number.
fn record(number: u64) -> Vec<u8> {
    (0..RECORD_LEN).map(|at| (number.wrapping_mul(31).wrapping_add(at) % 251) as u8 + 1).collect()
}

#[tokio::test]
async fn the_child_appends_until_it_is_killed() {
    let Ok(root) = std::env::var(ROOT) else { return };
    let disk = TokioRuntime::open(Path::new(&root)).unwrap().disk;
    let _lock = disk.lock("lock").await.unwrap();
    disk.create_dir("log").await.unwrap();
    let ring_len = std::env::var(RING).map_or(0, |len| len.parse().unwrap());
    let _ring = disk.open_ring("ring", "log", ring_len).await.unwrap();
    let segment = disk.create_segment("log/0", SEGMENT_LEN).await.unwrap();
    disk.sync_dir("log").await.unwrap();
    let mut out = std::io::stdout();
    for number in 0..SEGMENT_LEN / RECORD_LEN {
        let (begin, bytes) = (number * RECORD_LEN, record(number));
        segment.append(begin, &[&bytes[..1], &bytes[1..]]).unwrap();
        if number % 1000 == 9 {
            segment.sync(begin + RECORD_LEN - 10 * RECORD_LEN..begin + RECORD_LEN).await.unwrap();
        }
        writeln!(out, "appended {number}").unwrap();
        out.flush().unwrap();
    }
}

/// Runs the child, kills it after it reports record `kill_after`, and returns the last record that
/// it reported.
fn run_and_kill(root: &Path, ring_len: u64, kill_after: u64) -> u64 {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "the_child_appends_until_it_is_killed", "--nocapture"])
        .env(ROOT, root)
        .env(RING, ring_len.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut last = None;
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        let Some((_, number)) = line.split_once("appended ") else { continue };
        // The kill may truncate the last line.
        let Ok(number) = number.parse::<u64>() else { break };
        last = Some(number);
        if number == kill_after {
            child.kill().unwrap();
        }
    }
    assert!(!child.wait().unwrap().success(), "the child ended before it was killed");
    last.expect("the child reported no records")
}

#[tokio::test]
async fn every_reported_append_survives_a_sigkill() {
    // With a ring of two blocks, spread the kill points over three laps of the ring.
    let with_ring = (0..20).map(|round| (4 << 20, round * 699));
    for (ring_len, kill_after) in [(0, 0), (0, 9), (0, 1234)].into_iter().chain(with_ring) {
        let root = tempfile::tempdir().unwrap();
        let last = run_and_kill(root.path(), ring_len, kill_after);
        assert!(last >= kill_after);
        let disk = TokioRuntime::open(root.path()).unwrap().disk;
        // The killed process no longer holds the lock.
        let _lock = disk.lock("lock").await.unwrap();
        disk.open_ring("ring", "log", 0).await.unwrap();
        let segment = disk.open_segment("log/0").await.unwrap();
        for number in 0..=last {
            let stored = segment.slice(number * RECORD_LEN, RECORD_LEN).unwrap();
            assert!(stored == record(number), "record {number} of {last} is missing");
        }
    }
}

#[tokio::test]
async fn a_lock_held_by_another_process_names_it() {
    let root = tempfile::tempdir().unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "the_child_appends_until_it_is_killed", "--nocapture"])
        .env(ROOT, root.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    // The test stops reading, so the child soon blocks on the full pipe while holding its lock.
    let mut out = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    while !line.contains("appended") {
        line.clear();
        assert!(out.read_line(&mut line).unwrap() > 0, "the child ended");
    }
    let disk = TokioRuntime::open(root.path()).unwrap().disk;
    let refused = disk.lock("lock").await.map(|_| ()).unwrap_err();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(refused.to_string().contains(&format!("process {}", child.id())), "{refused}");
}
