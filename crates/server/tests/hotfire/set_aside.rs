//! Follows the manual to recover the messages of a member that ran alone.

use std::path::Path;
use std::time::Duration;

use crate::Standalone;

fn stop(mut server: Standalone) {
    server.signal("-TERM");
    assert!(server.wait().success());
}

/// Waits for the finding, and returns the directory in its fix.
fn reported_directory(server: &Standalone) -> String {
    for _ in 0..600 {
        let findings = String::from_utf8(server.command("cluster check", "").stdout).unwrap();
        if let Some((_, rest)) = findings.split_once("`hotfire store resend ") {
            return rest.split('`').next().unwrap().to_owned();
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    panic!("no replica has set data aside");
}

/// Starts a group, and waits until its leader has created `topic`.
fn start_group(data: &Path, topic: &str) -> Standalone {
    let group = Standalone::start(data, &["--cluster", "3"]);
    for _ in 0..600 {
        if group.command(&format!("topic create {topic} --queues 1"), "").status.success() {
            return group;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    panic!("the group has no leader");
}

#[test]
fn set_aside_messages_are_resent_and_their_directory_opens_as_a_store() {
    let data = tempfile::tempdir().unwrap();
    let group = start_group(data.path(), "Orders");
    group.produce("Orders", "shared\n");
    stop(group);
    let member = data.path().join("member-3");
    let alone = Standalone::start(&member, &[]);
    // The producer compresses a body of this size.
    let large = "x".repeat(20_000);
    alone.produce("Orders", "stray\n");
    alone.produce("Orders", &large);
    stop(alone);

    let group = start_group(data.path(), "Later");
    let directory = member.join(reported_directory(&group));
    let stored = || group.text("consume -t Orders --from first --until-end");
    let resend = format!("store resend {}", directory.display());
    assert_eq!(group.json(&format!("{resend} --dry-run"))[0]["messages"], 2);
    assert_eq!(stored(), "shared\n");
    assert_eq!(group.json(&resend)[0]["result"], "sent");
    assert_eq!(group.consume("Orders", 3), ["shared", "stray", &large]);

    let opened = Standalone::start(&directory, &[]);
    assert!(opened.text("consume -t Orders --from first --until-end").contains("stray\n"));
}
