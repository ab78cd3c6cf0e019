//! Tests named contexts, name completion and the version.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;

use crate::{Standalone, error_of, hotfire, json_lines, run, text_of};

#[test]
fn context_selects_the_cluster_for_commands_and_completions() {
    let [data, home] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let server = Standalone::start(data.path(), &[]);
    let command = |line: &str| {
        let mut command = hotfire();
        command.env("XDG_CONFIG_HOME", home.path()).current_dir(&home);
        command.args(line.split(' ')).output().unwrap()
    };
    let text = |line: &str| text_of(&command(line));
    std::fs::write(home.path().join("key"), "Hunter-22\n").unwrap();
    let namesrv = &server.namesrv;
    text(&format!("context add dev -n {namesrv} --access-key operator --secret-file key"));
    let file = home.path().join("hotfire/contexts.json");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    text("--context dev topic create Orders");
    assert!(error_of(&command("context use typo")).contains("context typo not found"));
    text("context use dev");
    text("group create billing");
    assert_eq!(json_lines(&command("--json group list")).len(), 1, "system groups are hidden");
    let list = text("context list --json");
    assert!(list.contains(r#""current":true"#) && !list.contains("Hunter"), "{list}");
    for (words, names) in
        [("topic show", "Orders\n"), ("lag --json -g", "billing\n"), ("lag --context", "dev\n")]
    {
        assert_eq!(text(&format!("completion bash -- hotfire {words}")), names);
    }
    assert!(!command("completion bash -- hotfire topic show Orders").status.success());

    std::fs::write(file, r#""Hunter-22""#).unwrap();
    let error = error_of(&command("context list"));
    assert!(error.contains("contexts.json") && !error.contains("Hunter"), "{error}");
    assert!(text(&format!("topic list -n {namesrv}")).contains("Orders"), "-n reads no context");
}

#[test]
fn closed_connection_names_the_context_that_namesrv_addr_has_replaced() {
    let home = tempfile::tempdir().unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // Closing a socket with unread data would reset the connection instead.
            let _ = stream.read(&mut [0; 4_096]);
        }
    });
    let command = |line: &str| {
        let mut command = hotfire();
        command.env("XDG_CONFIG_HOME", home.path()).env("NAMESRV_ADDR", &address);
        command.args(line.split(' ')).output().unwrap()
    };
    text_of(&command("context add other -n 127.0.0.1:1 --tls"));
    let error = error_of(&command("topic list"));
    assert!(error.contains("requires TLS") && !error.contains("--context"), "{error}");

    text_of(&command(&format!("context add prod -n {address} --tls")));
    let error = error_of(&command("topic list"));
    assert!(error.contains("pass --context prod"), "{error}");
}

#[test]
fn version_command_and_option_agree() {
    let [command, option] = ["version", "--version"].map(|word| text_of(&run(&[word], "")));
    assert_eq!(command, option);
    assert_eq!(command.split_whitespace().nth(1), Some(env!("CARGO_PKG_VERSION")));
}
