//! Tests `cluster init`, `node`, and the commands that change hosts and certificates.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::{Standalone, error_of, hotfire, json_lines, text_of};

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

    /// Runs a `cluster` subcommand, and returns each change as `DIRECTORY ACTION FILE...`.
    fn changes(&self, arguments: &str) -> Vec<String> {
        let report = json_lines(&self.run(&format!("cluster {arguments} --json"))).remove(0);
        let describe = |change: &Value| {
            let mut words = vec![&change["directory"], &change["action"]];
            if change["action"] != "start" {
                words.extend(change["files"].as_array().unwrap());
            }
            Vec::from_iter(words.iter().map(|word| word.as_str().unwrap())).join(" ")
        };
        report["changes"].as_array().unwrap().iter().map(describe).collect()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn set_field(&self, field: &str, value: Value) {
        let file = "prod/operator/cluster.json";
        let mut layout: Value = serde_json::from_str(&self.read(file)).unwrap();
        layout[field] = value;
        self.write(file, &layout.to_string());
    }

    /// Returns all files in the directories of `prod`.
    fn snapshot(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let list = |path: PathBuf| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        let files = list(self.path("prod")).flat_map(list);
        files.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }

    /// Copies a host's directory to `hosts/`.
    fn deploy(&self, host: &str) {
        let target = self.path("hosts").join(host);
        fs::create_dir_all(&target).unwrap();
        for entry in fs::read_dir(self.path("prod").join(host)).unwrap().map(Result::unwrap) {
            fs::copy(entry.path(), target.join(entry.file_name())).unwrap();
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
    fs::remove_file(operator.path(&format!("other/{own}/namesrv.conf"))).unwrap();
    operator.assert_fails(&format!("node other/{own}"), 2, "namesrv.conf is missing");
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
    assert!(!error_of(&operator.run("cluster renew prod --days 31")).contains("lacks"));
    operator.until("cluster check", |text| !text.contains("certificate-expiring"));
    let file = format!("prod/{second}/broker.conf");
    let enforcing = operator.read(&file);
    operator.write(&file, &enforcing.replace("mode=enforcing", "mode=permissive"));
    operator.until("cluster check", |text| text.contains("permissive on n1"));
    operator.write(&file, &enforcing);
    operator.until("cluster check", |text| !text.contains("tls.server.mode"));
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
    // The lost node may be the leader. Its successor would not know the node's record version, and
    // would therefore refuse the first account of the log.
    operator.write("app.key", "the-key-of-an-application");
    operator.write("accounts.yaml", "accounts:\n  app: {secret-file: app.key}\n");
    operator.until("apply accounts.yaml", |_| true);
    drop(lost_node);
    operator.write("app.key", "the-next-key-of-an-application");
    operator.until("apply accounts.yaml --confirm keys", |_| true);
    let repeated = error_of(&operator.run("apply accounts.yaml"));
    assert!(repeated.contains("replica n2 is down or unreachable"), "{repeated}");
    let secret = operator.read("prod/operator/cluster.secret");
    operator.write("prod/operator/cluster.secret", "an-outdated-cluster-secret");
    operator.assert_fails(&format!("{replace} 1s"), 1, "rejects the secret");
    assert!(!operator.path(&format!("prod/{successor}")).exists());
    operator.write("prod/operator/cluster.secret", &secret);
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

/// Returns the same change for each of these hosts.
fn each(hosts: &str, change: &str) -> Vec<String> {
    hosts.split(' ').map(|host| format!("prod/{host} {change}")).collect()
}

#[test]
fn the_generator_extends_a_directory_without_a_record_and_keeps_its_edits() {
    let operator = Operator::new();
    let advice = operator.text("cluster init a b c --out prod");
    assert!(advice.contains("--allow-plaintext") && advice.contains("IP addresses"), "{advice}");
    fs::remove_file(operator.path("prod/operator/generated.json")).unwrap();
    let edited = operator.read("prod/a/broker.conf").replace("Addresses=", "Addresses = 10.1.1.1");
    let edited = format!("\u{feff}{edited}# note\nfileReservedTime=9\nzoneName=east\n");
    operator.write("prod/a/broker.conf", &edited.replace('\n', "\r\n"));

    operator.set_field("settings", json!({ "fileReservedTime": 96 }));
    let before = operator.snapshot();
    assert_eq!(operator.changes("generate prod --dry-run"), each("b c", "restart broker.conf"));
    assert!(operator.snapshot() == before);
    let gateway = [each("a b c", "restart broker.conf"), each("gateway-10.0.0.9", "start")];
    let all = "a b c d e f gateway-10.0.0.9";
    for (arguments, expected) in [
        ("generate prod", each("b c", "restart broker.conf")),
        ("add-gateway prod 10.0.0.9", gateway.concat()),
        ("add-group prod d e f --offline", each("d e f", "start")),
        ("add-alias prod mq.test", each(all, "copy node.pem")),
        ("rotate-ca prod prepare", each(all, "copy ca.pem node.pem")),
        ("rotate-secret prod prepare --force", each("a b c d e f", "restart cluster.secret")),
    ] {
        assert_eq!(operator.changes(arguments), expected);
        let written = operator.snapshot();
        assert!(operator.changes(arguments).is_empty(), "{arguments}");
        assert!(operator.snapshot() == written, "{arguments}");
    }
    assert!(error_of(&operator.run("cluster generate prod")).contains("edit of fileReservedTime"));
    assert_eq!(
        operator.read("prod/a/broker.conf"),
        edited[3..].replace(" = 10.1.1.1", "=10.1.1.1,10.0.0.9")
    );
    let added = operator.read("prod/e/broker.conf");
    for line in [
        "# note",
        "brokerName=broker-b",
        "dLegerSelfId=n1",
        "brokerIP1=e",
        "namesrvAddr=a:9876;b:9876;c:9876",
    ] {
        assert!(added.lines().any(|found| found == line), "{line}: {added}");
    }
    assert!(!added.contains("east") && !operator.path("prod/e/namesrv.conf").exists());
    assert_eq!(operator.text("cluster renew prod --offline").lines().count(), 7);

    operator.set_field("settings", json!({}));
    operator.set_field("aliases", json!([]));
    operator.set_field("groups", json!({}));
    assert!(error_of(&operator.run("cluster generate prod")).contains("prod/e is not in"));
    operator.assert_fails("cluster add-group prod x y z --offline", 1, "broker-b already exists");
    assert!(!operator.read("prod/b/broker.conf").contains("fileReservedTime"));
    assert_eq!(
        tls::CertificateNames::read(&operator.read("prod/b/node.pem")).unwrap().hosts,
        ["b"]
    );
}

#[test]
fn instructions_name_the_files_and_restarts_that_the_generator_cannot_provide() {
    let operator = Operator::new();
    operator.text("cluster init a b c --out prod");
    let settings = json!({
        "tierUrl": "s3://backups/prod",
        "tierEndpoint": "https://s3.example",
        "tierCredentialsFile": "bucket.keys",
    });
    operator.set_field("settings", settings);
    let steps = operator.text("cluster add-group prod d e f --offline");
    assert!(steps.contains("Copy prod/d to d, add bucket.keys from another host"), "{steps}");
    let steps = operator.text("cluster rotate-ca prod prepare");
    assert!(steps.contains("Restart the applications"), "{steps}");
}

#[test]
fn invalid_changes_write_nothing() {
    let operator = Operator::new();
    operator.text("cluster init a b c --out prod");
    for (arguments, settings, cause) in [
        ("add-group prod d e", json!({}), "odd number"),
        ("add-group prod d e A", json!({}), "listed twice"),
        ("add-gateway prod g", json!({}), "--source"),
        ("add-host prod d --broker broker-x", json!({}), "no replica group"),
        ("rotate-ca prod switch --force", json!({}), "rotate-ca prod prepare"),
        ("rotate-secret prod switch --force", json!({}), "rotate-secret prod prepare"),
        ("rotate-ca prod finish --force", json!({}), "no rotation is in progress"),
        ("rotate-secret prod finish --force", json!({}), "no rotation is in progress"),
        ("generate prod", json!({ "flushDiskTyp": "x" }), "unknown setting"),
        ("generate prod", json!({ "brokerName": "x" }), "depends on the hosts"),
        ("generate prod", json!({ "regionId": "x\naclEnable=false" }), "one line"),
        ("add-alias prod mq", json!({ "flushDiskType": "banana" }), "SYNC_FLUSH"),
    ] {
        operator.set_field("settings", settings);
        let before = operator.snapshot();
        operator.assert_fails(&format!("cluster {arguments}"), 2, cause);
        assert!(operator.snapshot() == before, "{arguments}");
    }
}

#[test]
fn an_interrupted_command_is_repeated_with_all_of_its_changes() {
    let operator = Operator::new();
    // A dangling link passes for a missing directory, but cannot be written.
    let interrupt = |line: &str, directory: &str| {
        std::os::unix::fs::symlink("missing", operator.path(directory)).unwrap();
        operator.assert_fails(line, 1, "repeat the command");
        fs::remove_file(operator.path(directory)).unwrap();
    };
    let init = "cluster init a b c --out prod --no-auto-create";
    interrupt(init, "hotfire");
    let certificate = operator.read("prod/a/node.pem");
    operator.text(init);
    assert_eq!(operator.read("prod/a/node.pem"), certificate);
    assert!(operator.read("prod/a/broker.conf").contains("autoCreateTopicEnable=false\n"));

    for (kind, step, change) in [
        ("ca", "prepare", "copy ca.pem node.pem"),
        ("ca", "cancel", "copy ca.pem"),
        ("ca", "prepare", "copy ca.pem node.pem"),
        ("ca", "switch", "copy node.pem"),
        ("ca", "finish", "copy ca.pem"),
        ("secret", "prepare", "restart cluster.secret"),
        ("secret", "cancel", "restart cluster.secret"),
        ("secret", "prepare", "restart cluster.secret"),
        ("secret", "switch", "restart cluster.secret"),
        ("secret", "finish", "restart cluster.secret"),
    ] {
        let arguments = format!("rotate-{kind} prod {step} --force");
        fs::rename(operator.path("prod/c"), operator.path("aside")).unwrap();
        interrupt(&format!("cluster {arguments}"), "prod/c");
        fs::rename(operator.path("aside"), operator.path("prod/c")).unwrap();
        for other in
            ["prepare", "switch", "finish", "cancel"].into_iter().filter(|other| *other != step)
        {
            let line = format!("cluster rotate-{kind} prod {other} --force");
            operator.assert_fails(&line, 2, &format!("prod {step}"));
        }
        assert_eq!(operator.changes(&arguments)[..2], each("a b", change));
        assert_eq!(operator.read("prod/c/ca.pem"), operator.read("prod/operator/ca.pem"));
    }
}

#[test]
fn a_rotation_can_be_cancelled_until_its_switch() {
    let operator = Operator::new();
    operator.text("cluster init a b c --out prod");
    let keys = || {
        let mut files = operator.snapshot();
        files.retain(|path, _| !path.ends_with("node.pem"));
        files
    };
    for kind in ["ca", "secret"] {
        let rotate = |step: &str| format!("cluster rotate-{kind} prod {step} --force");
        let before = keys();
        operator.text(&rotate("prepare"));
        operator.text(&rotate("cancel"));
        assert!(keys() == before, "{kind}");
        operator.assert_fails(&rotate("switch"), 2, "no rotation is in progress");
        operator.text(&rotate("prepare"));
        operator.text(&rotate("switch"));
        operator.assert_fails(&rotate("cancel"), 2, "cannot be cancelled");
    }
}

#[test]
fn a_rotation_keeps_the_certificates_of_another_ca() {
    let operator = Operator::new();
    operator.text("cluster init a b c --out prod");
    operator.text("cluster init a b c --out other");
    let [old, foreign, identity] =
        ["prod/a/ca.pem", "other/a/ca.pem", "other/a/node.pem"].map(|name| operator.read(name));
    operator.write("prod/a/ca.pem", &format!("{old}{foreign}"));
    operator.write("prod/a/node.pem", &identity);
    for step in ["prepare", "switch", "finish"] {
        operator.text(&format!("cluster rotate-ca prod {step} --force"));
    }
    let new = operator.read("prod/operator/ca.pem");
    assert!(!new.contains(&old));
    assert_eq!(operator.read("prod/a/ca.pem"), format!("{foreign}{new}"));
    assert_eq!(operator.read("prod/a/node.pem"), identity);
    operator.text("cluster renew prod --offline");
    assert_eq!(operator.read("prod/a/node.pem.replaced"), identity);
}

#[test]
fn a_gateway_does_not_warn_about_a_rotation_that_waits_for_it() {
    let operator = Operator::new();
    let [.., high, low] = std::process::id().to_be_bytes();
    let [first, second, third] = [151, 152, 153].map(|last| format!("127.{high}.{low}.{last}"));
    operator.text(&format!("cluster init {first} {second} {third} --gateway {first} --out prod"));
    let gateway = format!("gateway-{first}");
    operator.deploy(&gateway);
    let _gateway = operator.start(&format!("hosts/{gateway}"));
    operator.text("cluster rotate-ca prod prepare");

    // By the second check, the gateway has processed the first one.
    let outdated = format!("{gateway}: the server presents another certificate");
    let attempts = (0..120).map(|_| operator.run("cluster rotate-ca prod switch --timeout 1s"));
    let checks = attempts.filter(|output| error_of(output).contains(&outdated)).take(2);
    assert_eq!(checks.count(), 2);
    let log = operator.read(&format!("hosts/{gateway}/log"));
    assert!(!log.contains("failed to read a request"), "{log}");
}

#[test]
fn a_rotation_waits_for_a_host_that_lacks_the_previous_step() {
    let operator = Operator::new();
    let [.., high, low] = std::process::id().to_be_bytes();
    let hosts = [121, 122, 123].map(|last| format!("127.{high}.{low}.{last}"));
    operator.text(&format!("cluster init {} --out prod", hosts.join(" ")));
    let settings = json!({
        "mappedFileSizeCommitLog": 4_194_304,
        "cleanFileForciblyEnable": false,
        "diskSpaceWarningLevelRatio": 0.99,
    });
    operator.set_field("settings", settings);
    operator.text("cluster generate prod");
    let mut nodes = BTreeMap::new();
    let mut restart = |host: &String| {
        nodes.remove(host);
        operator.deploy(host);
        nodes.insert(host.clone(), operator.start(&format!("hosts/{host}")));
    };
    let rotate = |kind: &str, step: &str, timeout: &str| {
        format!("cluster rotate-{kind} prod {step} --timeout {timeout}")
    };
    hosts.iter().for_each(&mut restart);
    let old_secret = operator.read("prod/operator/cluster.secret");
    let late = &hosts[2];
    for step in ["prepare", "switch", "finish"] {
        if step != "prepare" {
            operator.assert_fails(
                &rotate("secret", step, "1s"),
                1,
                &format!("{late}: the node runs"),
            );
            operator.assert_fails(
                &rotate("ca", step, "1s"),
                1,
                &format!("{late}: the server presents"),
            );
            restart(late);
        }
        operator.text(&rotate("secret", step, "2m"));
        operator.text(&rotate("ca", step, "2m"));
        hosts[..2].iter().for_each(&mut restart);
        // The late host is one step behind the others.
        operator.until(&format!("produce -t Orders {step}"), |_| true);
        operator.until("cluster check", |_| true);
    }
    assert!(!operator.read("prod/operator/cluster.secret").contains(old_secret.trim()));
}

#[test]
fn servers_that_the_description_lacks_are_reported_until_they_are_listed() {
    let operator = Operator::new();
    let [.., high, low] = std::process::id().to_be_bytes();
    let hosts: [String; 9] = std::array::from_fn(|index| format!("127.{high}.{low}.13{index}"));
    let [first, second, third, ..] = &hosts;
    let (manual, unused) = hosts[3..].split_at(3);
    operator.text(&format!("cluster init {first} {second} {third} --gateway {first} --out prod"));
    let add_group = format!("cluster add-group prod {}", unused.join(" "));
    operator.assert_fails(&add_group, 1, "pass --offline");
    let renewed = operator.run("cluster renew prod");
    assert!(renewed.status.success() && error_of(&renewed).contains("only the listed hosts"));

    let groups = json!({ "broker-b": { "0": manual[0], "1": manual[1], "2": manual[2] } });
    operator.set_field("groups", groups.clone());
    operator.set_field("settings", json!({ "mappedFileSizeCommitLog": 4_194_304 }));
    operator.text("cluster generate prod");
    operator.text("cluster rotate-ca prod prepare");
    let gateway = format!("gateway-{first}");
    let _nodes = Vec::from_iter(hosts[..6].iter().chain([&gateway]).map(|host| {
        operator.deploy(host);
        operator.start(&format!("hosts/{host}"))
    }));
    operator.until("cluster", |text| text.matches("follower").count() == 4);
    operator.until("cluster --gateways", |text| text.contains(":9880"));

    let move_group = |from: &str, to: &str| {
        for host in manual {
            fs::rename(operator.path(from).join(host), operator.path(to).join(host)).unwrap();
        }
    };
    move_group("prod", ".");
    operator.set_field("groups", json!({}));
    operator.set_field("gateways", json!([]));
    operator.text("cluster generate prod");
    operator.set_field("nodes", json!({ "0": first, "1": second }));
    let before = operator.snapshot();
    operator.assert_fails(&add_group, 1, "broker-b already exists");
    let unlisted = format!("lacks the replica {third}:10911 of broker-a and the broker broker-b;");
    operator.assert_fails("cluster rotate-secret prod prepare", 1, &unlisted);
    operator.assert_fails("cluster rotate-ca prod switch", 1, "1 of the running gateways");
    assert!(operator.snapshot() == before);
    operator.set_field("nodes", json!({ "0": first, "1": second, "2": third }));
    operator.text("cluster rotate-ca prod switch --ignore-unlisted");
    assert!(error_of(&operator.run("cluster renew prod")).contains("lacks the broker broker-b"));

    move_group(".", "prod");
    operator.set_field("groups", groups);
    operator.text("cluster generate prod");
    assert!(operator.text("cluster rotate-secret prod prepare").contains(&manual[0]));
    assert!(operator.text(&add_group).contains("join broker-c"));
}

#[test]
fn an_inherited_address_of_another_gateway_causes_a_warning() {
    let operator = Operator::new();
    operator.text("cluster init a b c --gateway 10.0.0.7 --out prod");
    assert_eq!(error_of(&operator.run("cluster add-gateway prod 10.0.0.8")), "");
    let file = "prod/gateway-10.0.0.7/gateway.conf";
    operator.write(file, &operator.read(file).replace("10.0.0.7:9880", "nat.test:9880"));
    let warnings = error_of(&operator.run("cluster add-gateway prod 10.0.0.9"));
    assert!(warnings.contains("inherits gatewayAdvertiseAddress"), "{warnings}");
}

#[test]
fn an_alias_needs_no_restart() {
    let operator = Operator::new();
    operator.text("cluster init a b c --out prod");
    let steps = operator.text("cluster add-alias prod mq.test");
    assert!(steps.contains("node.pem") && !steps.contains("restart"), "{steps}");
}

#[test]
fn only_a_gateway_of_version_0_3_restarts_for_a_second_group() {
    let operator = Operator::new();
    operator.text("cluster init a b c --gateway 10.0.0.9 --out prod");
    let file = "prod/gateway-10.0.0.9/gateway.conf";
    let line = "gatewayAutoAddBrokers=true\n";
    assert!(operator.read(file).contains(line));
    operator.write(file, &operator.read(file).replace(line, ""));
    operator.set_field("gatewayAutoAddBrokers", json!(false));
    fs::remove_file(operator.path("prod/operator/generated.json")).unwrap();
    assert!(operator.changes("generate prod").is_empty());
    let expected = [each("gateway-10.0.0.9", "restart gateway.conf"), each("d e f", "start")];
    assert_eq!(operator.changes("add-group prod d e f --offline"), expected.concat());
    assert!(operator.read(file).contains(line));
}

#[test]
fn a_joining_cluster_is_relaxed_until_the_operator_restores_it() {
    let operator = Operator::new();
    let settings = ["--set=brokerClusterName=Shop", "--set=autoCreateTopicEnable=false"];
    let old = Standalone::start(&operator.path("old"), &settings);
    let init = format!("cluster init a b c --gateway 192.0.2.1 --out prod --join {}", old.namesrv);
    operator.until(&format!("cluster -n {}", old.namesrv), |text| text.contains("Shop"));
    operator.assert_fails(&format!("{init} --cluster Other"), 2, "these clusters: Shop");
    let printed = operator.text(&init);
    assert!(printed.contains("hotfire broker join broker-b"), "{printed}");
    assert!(printed.contains("ACL is off"), "{printed}");
    let has = |line: &str| operator.read("prod/a/broker.conf").lines().any(|own| own == line);
    let own_namesrv = "namesrvAddr=a:9876;b:9876;c:9876";
    for line in [
        "brokerName=broker-b",
        "brokerClusterName=Shop",
        "autoCreateTopicEnable=false",
        "aclEnable=false",
        "tls.enable=false",
        "tls.server.mode=permissive",
        "dLegerWriteNames=false",
        "waitForJoin=true",
        &format!("{own_namesrv};{}", old.namesrv),
    ] {
        assert!(has(line), "{line}");
    }
    assert!(operator.read("prod/gateway-192.0.2.1/gateway.conf").contains("Names=-,broker-b\n"));
    assert!(operator.text("cluster").contains("Shop"), "the context uses the old name servers");

    operator.set_field("allowPlaintext", json!(false));
    operator.assert_fails("cluster generate prod", 2, "needs plaintext");
    operator.set_field("join", Value::Null);
    operator.assert_fails("cluster generate prod", 2, "together");
    operator.set_field("allowPlaintext", json!(true));
    assert_eq!(operator.changes("generate prod"), each("a b c", "restart broker.conf"));
    assert!(has(own_namesrv) && has("tls.enable=true") && !has("dLegerWriteNames=false"));
    assert!(has("tls.client.authServer=true") && has("tls.client.trustCertPath=ca.pem"));
    assert!(operator.read("hotfire/contexts.json").contains("a:9876;b:9876;c:9876"));
    operator.set_field("allowPlaintext", json!(false));
    operator.set_field("settings", json!({ "brokerClusterName": "Shop" }));
    operator.text("cluster generate prod");
    assert!(has("tls.server.mode=enforcing") && has("aclEnable=true"));
    assert!(operator.text("cluster add-group prod d e f --offline").contains("join broker-c"));
}

#[test]
fn a_joining_cluster_accepts_the_old_administrator() {
    let operator = Operator::new();
    let accounts = "accounts: [{accessKey: the-root, secretKey: '1234: #5678', admin: true}]";
    operator.write("old.yml", accounts);
    let file = format!("--set=aclFile={}", operator.path("old.yml").display());
    let old = Standalone::start(&operator.path("old"), &["--set=aclEnable=true", &file]);
    let init = format!("cluster init a b c --out prod --json --join {}", old.namesrv);
    operator.assert_fails(&init, 1, "HOTFIRE_ACCESS_KEY");
    assert!(!operator.path("prod").exists());
    let mut command = operator.command(&init);
    command.env("HOTFIRE_ACCESS_KEY", "the-root").env("HOTFIRE_SECRET_KEY", "1234: #5678");
    let report = json_lines(&command.output().unwrap()).remove(0);
    assert!(report["relaxed"][2]["effect"].as_str().unwrap().contains("the-root"), "{report}");
    assert!(operator.read("prod/a/broker.conf").contains("aclEnable=true"));
    assert!(operator.read("prod/a/plain_acl.yml").contains("secretKey: \"1234: #5678\""));
    assert!(operator.text("account list").contains("the-root"), "the context has the account");
}
