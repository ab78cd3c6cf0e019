//! Tests of `hotfire gateway` and `hotfire standalone --gateway`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use protocol::{Language, RemotingCommand, RequestCode};

use super::limits::call;
use super::{Standalone, error_of, hotfire, run};

fn word_after(banner: &str, label: &str) -> String {
    let (_, rest) = banner.split_once(label).unwrap_or_else(|| panic!("no {label}: {banner}"));
    rest.split_whitespace().next().unwrap().to_owned()
}

/// Starts a gateway in front of `server`. The result uses the gateway as its name server.
fn start_gateway(server: &Standalone) -> Standalone {
    let child = hotfire()
        .args(["gateway", "-n", &server.namesrv, "--listen", "127.0.0.1:0"])
        .arg("--set=metricsPromExporterPort=0")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut gateway = Standalone { child, namesrv: String::new(), printed: String::new() };
    let mut output = BufReader::new(gateway.child.stdout.take().unwrap());
    while !gateway.printed.contains("Next, ") {
        assert_ne!(output.read_line(&mut gateway.printed).unwrap(), 0, "the gateway has exited");
    }
    gateway.namesrv = word_after(&gateway.printed, "gateway");
    gateway
}

/// Polls a monitoring endpoint until its response contains `expected`, and returns the response.
fn await_page(gateway: &Standalone, path: &str, expected: &str) -> String {
    let url = word_after(&gateway.printed, "http://");
    let mut page = String::new();
    for _ in 0..600 {
        let mut stream = TcpStream::connect(url.trim_end_matches("/metrics")).unwrap();
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
        page.clear();
        stream.read_to_string(&mut page).unwrap();
        if page.contains(expected) {
            return page;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("{path} lacks {expected}: {page}");
}

#[test]
fn messages_pass_through_a_gateway_process() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &["--set=proxyProtocolTrustedAddresses=127.0.0.1"]);
    let mut gateway = start_gateway(&server);
    await_page(&gateway, "/readyz", "200 OK");
    let large = "x".repeat(300_000);
    gateway.produce("demo", &format!("small\n{large}\n"));
    assert_eq!(gateway.consume("demo", 2), ["small", large.as_str()]);
    let metrics = await_page(&gateway, "/metrics", "hotfire_gateway_connections 0\n");
    assert!(metrics.contains("hotfire_gateway_retained_bytes 0\n"), "{metrics}");
    assert!(!metrics.contains("hotfire_gateway_forwarded_requests_total 0\n"), "{metrics}");
    gateway.signal("-TERM");
    assert_eq!(gateway.wait().code(), Some(0));
}

#[test]
fn an_untrusted_gateway_names_the_missing_setting() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let page = await_page(&start_gateway(&server), "/readyz", "proxyProtocolTrustedAddresses");
    assert!(page.contains(" 503 "), "{page}");
}

#[test]
fn a_standalone_gateway_reads_its_address_after_startup() {
    let data = tempfile::tempdir().unwrap();
    let file = data.path().join("address");
    let advertise = format!("--advertise=@{}", file.display());
    let mut server =
        Standalone::start(&data.path().join("store"), &["--gateway=127.0.0.1:0", &advertise]);
    server.namesrv = word_after(&server.printed, "  gateway ");
    std::fs::write(&file, format!("\u{feff}{}\r\n", server.namesrv)).unwrap();
    server.produce("demo", "first\n");
    assert_eq!(server.consume("demo", 1), ["first"]);
}

#[test]
fn an_old_cpp_client_gets_the_advertised_address_as_the_store_host() {
    let data = tempfile::tempdir().unwrap();
    let server =
        Standalone::start(data.path(), &["--gateway=127.0.0.1:0", "--advertise=localhost:19880"]);
    server.text("topic create demo --queues 1");
    server.produce("demo", "first\n");
    let store_host = |language: Language| {
        let mut pull = RemotingCommand::request_without_header(RequestCode::PULL_MESSAGE);
        pull.language = language;
        pull.version = 63;
        for name in ["queueId", "queueOffset", "commitOffset", "subVersion"] {
            pull.ext_fields.insert(name, "0");
        }
        for (name, value) in [
            ("consumerGroup", "billing"),
            ("topic", "demo"),
            ("subscription", "*"),
            ("maxMsgNums", "1"),
            ("sysFlag", "6"),
            ("suspendTimeoutMillis", "15000"),
        ] {
            pull.ext_fields.insert(name, value);
        }
        let mut stream = TcpStream::connect(word_after(&server.printed, "  gateway ")).unwrap();
        let response = call(&mut stream, &pull);
        assert_eq!(response.code, 0, "{response:?}");
        message::record::decode_all(response.body).unwrap().remove(0).store_host.to_string()
    };
    assert_eq!(store_host(Language::CPP), "127.0.0.1:19880");
    assert_eq!(store_host(Language::JAVA), word_after(&server.printed, "  broker "));
}

#[test]
fn invalid_gateway_options_exit_with_their_cause() {
    for (line, cause) in [
        ("gateway", "namesrvAddr"),
        ("gateway -n 127.0.0.1:0 --brokers -,a,a", "listed twice"),
        ("gateway -n 127.0.0.1:0 --set gatewayAdvertiseAddress=0.0.0.0:1", "wildcard"),
        ("gateway -n 127.0.0.1:0 --set gatewayAutoAddBrokers=true", "requires the first name"),
        ("standalone --advertise 127.0.0.1:1", "--gateway"),
    ] {
        let output = run(&line.split(' ').collect::<Vec<_>>(), "");
        assert_eq!(output.status.code(), Some(2), "{line}");
        assert!(error_of(&output).contains(cause), "{line}: {}", error_of(&output));
    }
}
