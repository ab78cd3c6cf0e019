//! Tests `cluster init`, `node`, and the commands that change hosts and certificates.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use crate::{error_of, hotfire, json_lines, text_of};

/// An operator's working directory, which also contains the contexts.
struct Operator(tempfile::TempDir);

/// A process that is killed when dropped.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Operator {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = hotfire();
        command.env("XDG_CONFIG_HOME", self.0.path()).current_dir(&self.0).args(line.split(' '));
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn text(&self, line: &str) -> String {
        text_of(&self.run(line))
    }

    fn assert_fails(&self, line: &str, code: i32, cause: &str) {
        let output = self.run(line);
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        assert!(error_of(&output).contains(cause), "{line}: {output:?}");
    }

    /// Repeats a command until it succeeds with the expected output.
    fn until(&self, line: &str, is_expected: impl Fn(&str) -> bool) {
        for attempt in 1.. {
            let output = self.run(line);
            if output.status.success() && is_expected(&text_of(&output)) {
                return;
            }
            assert!(attempt < 240, "{line}: {output:?}");
            std::thread::sleep(Duration::from_millis(500));
        }
    }

    fn start(&self, directory: &str) -> Node {
        let mut command = self.command(&format!("--log warn node {directory}"));
        let log = fs::File::create(self.path(directory).join("log")).unwrap();
        Node(command.stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }
}

#[test]
fn invalid_arguments_write_nothing() {
    let operator = Operator::new();
    for (arguments, cause) in [
        ("a", "odd number"),
        ("a b c d", "odd number"),
        ("a b A.", "listed twice"),
        ("a fd00::1 [fd00:0::1]", "listed twice"),
        ("a b ../c", "without a port or a path"),
        ("a b ..", "without a port or a path"),
        ("a b c:9876", "without a port"),
        ("a b 10.0.0.256", "IP address"),
        ("a b 0.0.0.0", "other machines"),
        ("a b operator", "operator's directory"),
        ("a b localhost", "loopback"),
        ("a b c --gateway g", "--gateway-source"),
        ("a b c --out .", "--name"),
        ("a b c --days 0", "--days"),
    ] {
        operator.assert_fails(&format!("cluster init {arguments}"), 2, cause);
        assert_eq!(fs::read_dir(&operator.0).unwrap().count(), 0, "{arguments}");
    }
}

#[test]
fn init_writes_valid_private_files_and_replaces_nothing() {
    let operator = Operator::new();
    let init = "cluster init fd00::1 fd00::2 fd00::3 --gateway fd00::9 --json --out";
    assert_eq!(json_lines(&operator.run(&format!("{init} prod")))[0]["selected"], true);
    for (directory, file) in [
        ("fd00__1", "broker.conf"),
        ("fd00__1", "--namesrv namesrv.conf"),
        ("gateway-fd00__9", "--gateway gateway.conf"),
    ] {
        let mut check = operator.command(&format!("config check --strict {file}"));
        let text =
            text_of(&check.current_dir(operator.path("prod").join(directory)).output().unwrap());
        assert!(text.contains("tls.server.mode=enforcing") && !text.contains("warnings"), "{text}");
    }
    assert!(operator.read("prod/fd00__2/broker.conf").contains("TrustedAddresses=fd00::9\n"));
    for directory in fs::read_dir(operator.path("prod")).unwrap() {
        for file in fs::read_dir(directory.unwrap().path()).unwrap() {
            let path = file.unwrap().path();
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{path:?}");
            assert_eq!(path.ends_with("ca.key"), path.ends_with("operator/ca.key"));
        }
    }
    assert!(!operator.path("prod/gateway-fd00__9/cluster.secret").exists());
    operator.assert_fails(&format!("{init} prod"), 2, "not empty");
    operator.assert_fails(&format!("{init} other/prod"), 2, "context prod already exists");
    assert!(!operator.path("other").exists());
    assert_eq!(
        json_lines(&operator.run(&format!("{init} test --allow-plaintext")))[0]["selected"],
        false
    );
    assert!(operator.read("test/fd00__1/namesrv.conf").contains("tls.server.mode=permissive"));
    operator.assert_fails("node prod", 2, "broker.conf is missing");
}

#[test]
fn a_node_refuses_the_directory_of_another_host() {
    let operator = Operator::new();
    // No machine has these documentation addresses. The node only attempts a local bind.
    operator.text("cluster init 203.0.113.1 203.0.113.2 203.0.113.3 --out prod");
    operator.assert_fails("node prod/203.0.113.1", 2, "belongs to the host 203.0.113.1");
    assert!(!operator.path("prod/203.0.113.1/data").exists());
}

#[test]
fn incomplete_and_mixed_directories_are_refused() {
    let operator = Operator::new();
    let [.., high, low] = std::process::id().to_be_bytes();
    let [own, second, third] = [111, 112, 113].map(|last| format!("127.{high}.{low}.{last}"));
    for name in ["prod", "other"] {
        operator.text(&format!("cluster init {own} {second} {third} --out {name}"));
    }
    let assert_refused = |line: &str, file: &str, text: &str, cause: &str| {
        let original = operator.read(file);
        fs::write(operator.path(file), text).unwrap();
        operator.assert_fails(line, 2, cause);
        fs::write(operator.path(file), original).unwrap();
    };
    let mut truncated = operator.read(&format!("prod/{own}/broker.conf"));
    truncated.truncate(truncated.find("flushDiskType").unwrap());
    for (name, text, cause) in [
        ("broker.conf", truncated, "does not set dLegerSelfId"),
        ("namesrv.conf", String::new(), "does not set clusterSecretFile"),
        ("cluster.id", String::new(), "cluster.id is empty"),
        ("plain_acl.yml", String::new(), "plain_acl.yml is empty"),
        ("node.pem", operator.read(&format!("prod/{second}/node.pem")), "not valid for name"),
        ("node.pem", operator.read(&format!("other/{own}/node.pem")), "would reject"),
    ] {
        assert_refused(&format!("node prod/{own}"), &format!("prod/{own}/{name}"), &text, cause);
    }
    let certificate = operator.read(&format!("prod/{own}/node.pem"));
    for (name, cause) in
        [("ca.key", "do not belong together"), ("cluster.json", "different clusters")]
    {
        let foreign = operator.read(&format!("other/operator/{name}"));
        assert_refused("cluster renew prod", &format!("prod/operator/{name}"), &foreign, cause);
    }
    assert_eq!(operator.read(&format!("prod/{own}/node.pem")), certificate);
}

#[test]
fn a_cluster_renews_its_certificates_and_replaces_and_adds_hosts() {
    let operator = Operator::new();
    // The ports are fixed, so concurrent test processes need different addresses.
    let [.., high, low] = std::process::id().to_be_bytes();
    let [first, second, lost, successor, added] =
        [101, 102, 103, 104, 105].map(|last| format!("127.{high}.{low}.{last}"));
    operator.text(&format!(
        "cluster init {first} {second} {lost} --gateway {first} --out prod --days 30"
    ));
    let edits = "mappedFileSizeCommitLog=4194304\ncleanFileForciblyEnable=false\n\
                 diskSpaceWarningLevelRatio=0.99\n";
    for host in [&first, &second, &lost] {
        let file = format!("prod/{host}/broker.conf");
        fs::write(operator.path(&file), operator.read(&file) + edits).unwrap();
    }
    let [_first, _second, lost_node] =
        [&first, &second, &lost].map(|host| operator.start(&format!("prod/{host}")));
    operator.until("cluster check", |text| text.matches("certificate-expiring").count() == 3);
    operator.assert_fails(&format!("node prod/{first}"), 1, "already running");
    operator.text("cluster renew prod --days 31");
    operator.until("cluster check", |text| !text.contains("certificate-expiring"));
    operator.until("produce -t Orders kept", |_| true);
    operator.assert_fails(&format!("--tls -n {first}:9876 produce -t Orders anonymous"), 1, "ACL");

    let _gateway = operator.start(&format!("prod/gateway-{first}"));
    let through_gateway = format!("--context prod -n {first}:9880");
    let consume = format!("{through_gateway} consume -t Orders -g billing --from first --max 1");
    operator.until(&consume, |text| text.contains("kept"));
    // A recently started leader relays the signed query for consumers to its followers.
    for host in [&first, &second, &lost] {
        assert!(!operator.read(&format!("prod/{host}/log")).contains("secret key is wrong"));
    }
    operator.assert_fails(&format!("{through_gateway} cluster check"), 1, "directly");

    let outdated = operator.read("prod/operator/cluster.json");
    let replace = format!("cluster replace-host prod {lost} {successor} --timeout");
    operator.assert_fails(&format!("{replace} 1s"), 1, "still running");
    drop(lost_node);
    operator.assert_fails(&format!("{replace} 1s"), 1, "has not started");
    assert!(!operator.read("prod/operator/cluster.json").contains(&successor));
    assert!(operator.read(&format!("prod/{successor}/broker.conf")).contains(edits));
    let successor_node = operator.start(&format!("prod/{successor}"));
    assert!(operator.text(&format!("{replace} 2m")).contains("voter n2"));
    assert!(!operator.text("context list").contains(&lost));

    operator.assert_fails(&format!("cluster add-host prod {first}"), 2, "already a host");
    let add = format!("cluster add-host prod {added} --timeout");
    operator.assert_fails(&format!("{add} 1s"), 1, "has not started");
    fs::rename(operator.path(&format!("prod/{added}")), operator.path("moved")).unwrap();
    operator.assert_fails(&format!("node moved --data prod/{lost}/data"), 2, "another node");
    let _added = operator.start("moved");
    assert!(operator.text(&format!("{add} 2m")).contains("voter n3"));
    let through_added = format!("--context prod -n {added}:9876");
    operator
        .until(&format!("{through_added} cluster"), |text| text.matches("follower").count() == 3);
    operator.until(&format!("{through_added} consume -t Orders --until-end"), |text| {
        text.contains("kept")
    });

    // A new machine with the old address is listed as a voter before it has any data.
    drop(successor_node);
    fs::remove_dir_all(operator.path(&format!("prod/{successor}/data"))).unwrap();
    let replace = format!("cluster replace-host prod {successor} {successor} --timeout");
    let starting = std::net::TcpListener::bind(format!("{successor}:9876")).unwrap();
    operator.assert_fails(&format!("{replace} 1s"), 1, "has not caught up");
    drop(starting);
    let _successor = operator.start(&format!("prod/{successor}"));
    assert!(operator.text(&format!("{replace} 2m")).contains("voter n2"));

    fs::write(operator.path("prod/operator/cluster.json"), outdated).unwrap();
    operator.assert_fails(&format!("{add} 1s"), 1, "lacks the voter n2");
}
