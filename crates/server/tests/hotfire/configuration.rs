//! Tests of configuration files, default paths and TLS settings.

use std::path::Path;
use std::process::Output;

use hotfire_client::tls::{ClientTls, TlsOptions};
use hotfire_client::{Client, Message};

use super::{Standalone, error_of, hotfire, run, text_of};

fn write(root: &Path, name: &str, text: &str) -> String {
    let path = root.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Runs `hotfire config check` on `text`, with `root` as the working and home directory.
fn check(root: &Path, text: &str, more: &[&str]) -> Output {
    let file = write(root, "etc/broker.conf", text);
    let mut command = hotfire();
    command.current_dir(root).env("HOME", root).env("ROCKETMQ_HOME", root.join("rocketmq"));
    command.args(["config", "check", &file]).args(more).output().unwrap()
}

fn assert_rejected(output: &Output, cause: &str) {
    assert_eq!(output.status.code(), Some(2), "{cause}");
    assert!(error_of(output).contains(cause), "{}", error_of(output));
}

#[test]
fn strict_check_rejects_unknown_keys_but_not_harmless_keys() {
    let root = tempfile::tempdir().unwrap();
    let unknown = "enablePopBufferMerge=true\nenableSkipLongWaitAck=true\n";
    let text = text_of(&check(root.path(), unknown, &[]));
    assert!(text.contains(":1: enablePopBufferMerge has no effect"), "{text}");
    assert!(text.contains(":2: unknown key enableSkipLongWaitAck; did you mean"), "{text}");
    assert_rejected(&check(root.path(), unknown, &["--strict"]), "enableSkipLongWaitAck");
    text_of(&check(root.path(), "enablePopBufferMerge=true\n", &["--strict"]));
    write(root.path(), "tls.properties", "vendorKey=1\n");
    let with_tls_file = check(root.path(), "tls.config.file=~/tls.properties", &["--strict"]);
    assert_rejected(&with_tls_file, "vendorKey");
}

#[test]
fn check_validates_guarantees_and_the_acl_and_tls_files() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    assert_rejected(&check(root, "brokerClusterName=", &[]), "must not be empty");
    assert_rejected(&check(root, "minInSyncReplicas=2", &[]), "minInSyncReplicas");
    assert_rejected(&check(root, "aclEnable=true", &[]), "etc/plain_acl.yml");
    let accounts = "accounts:\n- accessKey: operator\n  secretKey: example-secret\n";
    let file = write(root, "rocketmq/conf/plain_acl.yml", accounts);
    assert!(text_of(&check(root, "aclEnable=true", &[])).contains(&file));
    write(root, "rocketmq/conf/plain_acl.yml", "accounts: [");
    assert_rejected(&check(root, "aclEnable=true", &[]), &file);
    write(root, "empty.pem", "");
    let tls = "tls.server.certPath=empty.pem\ntls.server.keyPath=empty.pem\n";
    assert_rejected(&check(root, tls, &["--namesrv"]), "contains no certificate");
}

#[test]
fn rocketmqs_default_store_is_used_or_named() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    assert!(text_of(&check(root, "", &[])).contains("store: ./hotfire-data\n"));
    write(root, "store/checkpoint", "");
    let store = root.join("store").display().to_string();
    assert!(text_of(&check(root, "", &[])).contains(&format!("store: {store}\n")));
    let mut without_file = hotfire();
    without_file.current_dir(root).env("JAVA_OPT_EXT", format!("-Duser.home={}", root.display()));
    assert_rejected(&without_file.arg("doctor").output().unwrap(), &store);
    write(root, "hotfire-data/checkpoint", "");
    let both = check(root, "", &[]);
    assert!(text_of(&both).contains("store: ./hotfire-data\n") && error_of(&both).contains(&store));
}

#[test]
fn clients_verify_host_names_on_request() {
    let threads = tokio::runtime::Runtime::new().unwrap();
    for (name, is_accepted) in [("127.0.0.1", true), ("another.example", false)] {
        let root = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let certificate = write(root.path(), "server.pem", &made.cert.pem());
        let key = write(root.path(), "server.key", &made.signing_key.serialize_pem());
        let settings = format!(
            "tls.server.mode=enforcing\ntls.server.certPath={certificate}\ntls.server.keyPath={key}"
        );
        let set = format!("tls.config.file={}", write(root.path(), "tls.properties", &settings));
        let server = Standalone::start(&root.path().join("store"), &["--set", &set]);
        let settings = format!(
            "tls.client.authServer=true\ntls.client.trustCertPath={certificate}\n\
             tls.client.verifyHostname=true"
        );
        let file = write(root.path(), "client.conf", &settings);
        let list = ["topic", "list", "-n", &server.namesrv, "--tls-config", &file];
        let listed = run(&list, "");
        assert_eq!(listed.status.success(), is_accepted, "{}", error_of(&listed));
        let utf_16 = root.path().join("saved on Windows.crt");
        let text = format!("\u{feff}{}", made.cert.pem().replace('\n', "\r\n"));
        std::fs::write(&utf_16, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)))
            .unwrap();
        for pem in [certificate.as_str(), utf_16.to_str().unwrap()] {
            let listed = run(&["topic", "list", "-n", &server.namesrv, "--tls-config", pem], "");
            assert_eq!(listed.status.success(), is_accepted, "{pem}: {}", error_of(&listed));
        }
        assert!(!run(&list[..4], "").status.success(), "the TLS file enforces TLS");
        let sent = threads.block_on(async {
            let tls = ClientTls { identity: None, trusted: Some(made.cert.pem()) };
            let options = TlsOptions::default().verify_host_name(true);
            let client = Client::connect_tls(server.namesrv.as_str(), &tls, options).unwrap();
            let producer = client.producer("shop").start().unwrap();
            producer.send(Message::new("Orders", "order")).await
        });
        assert_eq!(sent.is_ok(), is_accepted, "{sent:?}");
    }
}

#[test]
fn no_tls_option_silently_accepts_any_server() {
    let root = tempfile::tempdir().unwrap();
    let server = Standalone::start(&root.path().join("store"), &[]);
    let unrelated = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let authority = write(root.path(), "ca.pem", &unrelated.cert.pem());
    let list = |option: &str| run(&["topic", "list", "-n", &server.namesrv, option], "");
    assert!(error_of(&list("--tls")).contains("is not verified"));
    for (text, code, expected) in [
        (unrelated.cert.pem(), 1, "this cluster's CA"),
        (format!("tls.client.trustCertPath={authority}"), 1, "this cluster's CA"),
        (unrelated.signing_key.serialize_pem(), 2, "contains no certificate"),
        (String::new(), 2, "nor a TLS setting"),
        ("listenPort=1".to_owned(), 2, "nor a TLS setting"),
        ("tls.enable=true".to_owned(), 0, "is not verified"),
    ] {
        let output = list(&format!("--tls-config={}", write(root.path(), "given", &text)));
        let error = error_of(&output);
        assert!(output.status.code() == Some(code) && error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn servers_accept_the_arguments_of_rocketmqs_tutorials() {
    let root = tempfile::tempdir().unwrap();
    let options = ["--set=brokerName=chosen", "brokerName=overridden", "brokerClusterName=Shop"];
    let server = Standalone::start(root.path(), &options);
    let brokers = text_of(&run(&["cluster", "--json", "-n", &server.namesrv], ""));
    assert!(brokers.contains("chosen") && brokers.contains("Shop"), "{brokers}");
    // An invalid value shows that the setting is applied, and starts no server.
    for (line, expected) in [
        ("broker --namesrvAddr 127.0.0.1:1 --enable-proxy listenPort=x", "listenPort"),
        ("namesrv -n 127.0.0.1:1 listenPort=x", "listenPort"),
        ("gateway tls.server.mode=x", "tls.server.mode"),
        ("broker broker.conf", "with -c"),
    ] {
        let output = run(&Vec::from_iter(line.split(' ')), "");
        assert_rejected(&output, expected);
        assert!(!error_of(&output).contains("unexpected argument"), "{line}");
    }
}
