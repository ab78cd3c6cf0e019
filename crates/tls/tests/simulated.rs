//! Tests of TLS and plaintext connections over a simulated network that fragments, delays and loses
//! packets.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use runtime::{Boxed, Listener, Net, NetBackend, Runtime, Stream};
use sim::{Latency, World};
use tls::{ClientAuth, ClientTls, Identity, Mode, ServerTls, Tls, TlsOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TIMEOUT: Duration = Duration::from_secs(10);

fn server(mode: Mode) -> ServerTls {
    ServerTls { mode, identity: None, client_auth: ClientAuth::None, trusted: None }
}

/// Generates a key and a self-signed certificate.
fn identity(name: &str) -> Identity {
    let made =
        rcgen::generate_simple_self_signed([name.to_owned()]).expect("generate a certificate");
    let (certificates, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    Identity { certificates, key, password: String::new() }
}

/// Runs `scenario` on a node whose network fragments every write.
fn run<F>(seed: u64, scenario: impl FnOnce(Runtime) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let world = World::new(seed);
    let node = world.node("broker");
    world.shape_net(|shape| {
        shape.split_one_in = 1;
        shape.read_max = 1_000;
        shape.loopback = Latency::between(Duration::from_micros(100), Duration::from_millis(5));
    });
    let running = scenario(world.runtime(&node));
    world.block_on(async { world.on(&node, running).await.expect("the node is alive") });
}

/// Sends `sent` from a client on `ours` to an echo server on `theirs`, and returns the response.
async fn echo(runtime: &Runtime, ours: &Net, theirs: &Net, sent: &[u8]) -> io::Result<Vec<u8>> {
    let listener = theirs.listen("127.0.0.1:0").await?;
    let address = listener.local_addr().to_string();
    let server_task = runtime.tasks.spawn("echo", async move {
        let mut stream: Stream = listener.accept().await.expect("a client connects");
        let mut received = Vec::new();
        // The client detects a rejection through its own read.
        if stream.read_to_end(&mut received).await.is_ok() {
            let _ = stream.write_all(&received).await;
            let _ = stream.shutdown().await;
        }
    });
    let mut stream = ours.connect(&address, TIMEOUT).await?;
    let mut response = Vec::new();
    let asked = async {
        stream.write_all(sent).await?;
        stream.shutdown().await?;
        stream.read_to_end(&mut response).await
    };
    let asked = runtime.clock.timeout(TIMEOUT, asked).await;
    drop(stream);
    server_task.join().await;
    asked.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
    Ok(response)
}

/// Returns true if a short message is echoed correctly.
async fn is_served(runtime: &Runtime, ours: &Net, theirs: &Net) -> io::Result<bool> {
    Ok(echo(runtime, ours, theirs, b"question").await? == b"question")
}

#[test]
fn plaintext_connections_pass_the_conformance_suite() {
    for seed in 0..3 {
        run(seed, |runtime| async move {
            let tls =
                Tls::new(&server(Mode::Permissive), None).expect("the default settings are valid");
            let net = tls.over(runtime.net.clone(), Vec::new());
            runtime::testing::suite(&Runtime { net, ..runtime }).await;
        });
    }
}

#[test]
fn a_mebibyte_is_echoed_unchanged() {
    for seed in 0..2 {
        run(seed, |runtime| async move {
            let client = ClientTls { identity: None, trusted: None };
            let tls = Tls::new(&server(Mode::Enforcing), Some(&client))
                .expect("the default settings are valid");
            let net = tls.over(runtime.net.clone(), Vec::new());
            let mut sent = vec![0; 1 << 20];
            runtime.rng.stream("echo").fill(&mut sent);
            let response =
                echo(&runtime, &net, &net, &sent).await.expect("the connection is accepted");
            assert!(response == sent, "{} of {} bytes", response.len(), sent.len());
        });
    }
}

#[test]
fn the_mode_determines_which_connections_are_accepted() {
    run(1, |runtime| async move {
        let client = ClientTls { identity: None, trusted: None };
        let net = |mode, client| {
            let tls = Tls::new(&server(mode), client).expect("the default settings are valid");
            tls.over(runtime.net.clone(), Vec::new())
        };
        let (plain, secure) = (&runtime.net, net(Mode::Disabled, Some(&client)));
        for (mode, takes_plain, takes_tls) in [
            (Mode::Disabled, true, false),
            (Mode::Permissive, true, true),
            (Mode::Enforcing, false, true),
        ] {
            let theirs = net(mode, None);
            let served = is_served(&runtime, plain, &theirs).await;
            assert_eq!(served.is_ok_and(|it| it), takes_plain, "{mode:?}, plain");
            let served = is_served(&runtime, &secure, &theirs).await;
            assert_eq!(served.is_ok_and(|it| it), takes_tls, "{mode:?}, TLS");
        }
    });
}

#[test]
fn only_the_grpc_listener_uses_its_own_client_certificate_setting() {
    run(2, |runtime| async move {
        let client = ClientTls { identity: None, trusted: None };
        let strict = ServerTls { client_auth: ClientAuth::Require, ..server(Mode::Enforcing) };
        let options = TlsOptions::default().grpc_client_auth(Some(ClientAuth::None));
        let tls =
            Tls::with_options(&strict, Some(&client), options).expect("the settings are valid");
        for (grpc, expected) in [("127.0.0.1:0", true), ("127.0.0.1:8081", false)] {
            let net = tls.over_with_grpc(runtime.net.clone(), Vec::new(), Some(grpc.to_owned()));
            assert_eq!(is_served(&runtime, &net, &net).await.unwrap_or(false), expected, "{grpc}");
        }
    });
}

#[test]
fn an_open_address_accepts_plaintext_in_any_mode() {
    run(2, |runtime| async move {
        let tls = Tls::new(&server(Mode::Enforcing), None).expect("the default settings are valid");
        let theirs = tls.over(runtime.net.clone(), vec!["127.0.0.1:0".to_owned()]);
        assert!(
            is_served(&runtime, &runtime.net, &theirs).await.expect("the connection is accepted")
        );
    });
}

#[test]
fn a_server_is_trusted_by_its_certificate_and_not_by_its_name() {
    run(3, |runtime| async move {
        let (own, other) = (identity("broker"), identity("broker"));
        let theirs = ServerTls { identity: Some(own.clone()), ..server(Mode::Enforcing) };
        let theirs = Tls::new(&theirs, None)
            .expect("the settings are valid")
            .over(runtime.net.clone(), vec![]);
        for (trusted, is_trusted) in [(own, true), (other, false)] {
            let client = ClientTls { identity: None, trusted: Some(trusted.certificates) };
            let ours = Tls::new(&server(Mode::Disabled), Some(&client))
                .expect("the client settings are valid");
            let served =
                is_served(&runtime, &ours.over(runtime.net.clone(), vec![]), &theirs).await;
            assert_eq!(served.is_ok_and(|it| it), is_trusted);
        }
    });
}

#[test]
fn host_names_are_verified_on_request() {
    run(7, |runtime| async move {
        let options = TlsOptions::default().verify_host_name(true);
        let listener = runtime.net.listen("127.0.0.1:0").await.expect("a port is free");
        let host = listener.local_addr().ip().to_string();
        let version1 = Identity {
            certificates: include_str!("version1/own.pem").to_owned(),
            key: include_str!("version1/own.key").to_owned(),
            password: String::new(),
        };
        for (own, is_accepted) in
            [(identity(&host), true), (identity("10.9.9.9"), false), (version1, false)]
        {
            let client = ClientTls { identity: None, trusted: Some(own.certificates.clone()) };
            let theirs = ServerTls { identity: Some(own), ..server(Mode::Enforcing) };
            let theirs = Tls::new(&theirs, None).expect("the settings are valid");
            let ours = Tls::for_client(&client, options).expect("the settings are valid");
            // Renewing the certificates must not disable the verification.
            ours.renew(&server(Mode::Disabled), Some(&client)).expect("the settings are valid");
            let [ours, theirs] = [ours, theirs].map(|tls| tls.over(runtime.net.clone(), vec![]));
            let served = is_served(&runtime, &ours, &theirs).await;
            assert_eq!(served.is_ok_and(|it| it), is_accepted);
        }
        assert!(Tls::for_client(&ClientTls { identity: None, trusted: None }, options).is_err());
    });
}

/// A network in which `shared.test` includes the given address, and other names do not.
struct Dns(Net, SocketAddr);

impl NetBackend for Dns {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(self.0.listen(address))
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(self.0.connect(address, timeout))
    }

    fn resolve<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        let mut resolved = Vec::from([8, 9].map(|last| SocketAddr::from(([10, 9, 9, last], 1))));
        resolved.extend(address.starts_with("shared.test:").then_some(self.1));
        Box::pin(std::future::ready(Ok(resolved)))
    }
}

#[test]
fn a_server_behind_a_shared_name_can_present_that_name_or_its_address() {
    run(8, |runtime| async move {
        let options = TlsOptions::default().verify_host_name(true);
        let local = runtime.net.listen("127.0.0.1:0").await.expect("a port is free").local_addr();
        let ip = local.ip().to_string();
        for (name, is_accepted) in
            [("shared.test", true), (ip.as_str(), true), ("other.test", false)]
        {
            let own = identity(name);
            let client = ClientTls { identity: None, trusted: Some(own.certificates.clone()) };
            let theirs = ServerTls { identity: Some(own), ..server(Mode::Enforcing) };
            let theirs = Tls::new(&theirs, None).unwrap().over(runtime.net.clone(), vec![]);
            let tls = Tls::for_client(&client, options).unwrap();
            let ours = tls.over(Net::new(Dns(runtime.net.clone(), local)), vec![]);
            ours.resolve("shared.test:1").await.unwrap();
            ours.resolve("other.test:1").await.unwrap();
            tls.renew(&server(Mode::Disabled), Some(&client)).unwrap();
            assert_eq!(is_served(&runtime, &ours, &theirs).await.is_ok(), is_accepted, "{name}");
        }
    });
}

#[test]
fn client_certificates_are_checked_as_configured() {
    run(4, |runtime| async move {
        let (known, unknown) = (identity("app"), identity("app"));
        let trusted = Some(known.certificates.clone());
        for (client_auth, trusted, expected) in [
            (ClientAuth::Require, trusted.clone(), [false, true, false]),
            (ClientAuth::Optional, trusted, [true, true, false]),
            (ClientAuth::Require, None, [false, true, true]),
            (ClientAuth::None, None, [true, true, true]),
        ] {
            let theirs = ServerTls { client_auth, trusted, ..server(Mode::Enforcing) };
            let theirs = Tls::new(&theirs, None)
                .expect("the settings are valid")
                .over(runtime.net.clone(), vec![]);
            let clients = [None, Some(known.clone()), Some(unknown.clone())];
            for (identity, is_expected) in clients.into_iter().zip(expected) {
                let client = ClientTls { identity, trusted: None };
                let ours = Tls::new(&server(Mode::Disabled), Some(&client))
                    .expect("the client settings are valid");
                let ours = ours.over(runtime.net.clone(), vec![]);
                let served = is_served(&runtime, &ours, &theirs).await;
                assert_eq!(served.is_ok_and(|it| it), is_expected, "{client_auth:?}");
            }
        }
    });
}

#[test]
fn a_renewed_certificate_applies_to_new_connections() {
    run(5, |runtime| async move {
        let (old, new) = (identity("broker"), identity("broker"));
        let with = |identity: &Identity| ServerTls {
            identity: Some(identity.clone()),
            ..server(Mode::Enforcing)
        };
        let served = Tls::new(&with(&old), None).expect("the settings are valid");
        let theirs = served.over(runtime.net.clone(), vec![]);
        let client = ClientTls { identity: None, trusted: Some(new.certificates.clone()) };
        let ours = Tls::new(&server(Mode::Disabled), Some(&client))
            .expect("the client settings are valid");
        let ours = ours.over(runtime.net.clone(), vec![]);
        assert!(is_served(&runtime, &ours, &theirs).await.is_err());
        served.renew(&with(&new), None).expect("the settings are valid");
        assert!(is_served(&runtime, &ours, &theirs).await.expect("the new certificate is trusted"));
        let half = Identity { key: String::new(), ..new };
        assert!(served.renew(&with(&half), None).is_err());
        assert!(
            is_served(&runtime, &ours, &theirs)
                .await
                .expect("the last valid certificate stays in use")
        );
    });
}

#[test]
fn version_1_certificates_are_verified() {
    run(6, |runtime| async move {
        // Generated as in RocketMQ's guide: `openssl req -x509` for the CA, and `openssl x509 -req`
        // for the server.
        let old = Identity {
            certificates: include_str!("version1/own.pem").to_owned(),
            key: include_str!("version1/own.key").to_owned(),
            password: String::new(),
        };
        let authority = include_str!("version1/ca.pem").to_owned();
        for (trusted, is_trusted) in [
            (None, true),
            (Some(authority), true),
            (Some(identity("authority").certificates), false),
        ] {
            // Both sides present a certificate and verify the other's.
            let theirs = ServerTls {
                identity: Some(old.clone()),
                client_auth: ClientAuth::Require,
                trusted: trusted.clone(),
                ..server(Mode::Enforcing)
            };
            let theirs = Tls::new(&theirs, None)
                .expect("the settings are valid")
                .over(runtime.net.clone(), vec![]);
            let client = ClientTls { identity: Some(old.clone()), trusted };
            let ours =
                Tls::new(&server(Mode::Disabled), Some(&client)).expect("the settings are valid");
            let ours = ours.over(runtime.net.clone(), vec![]);
            let served = is_served(&runtime, &ours, &theirs).await;
            assert_eq!(served.is_ok_and(|it| it), is_trusted);
        }
    });
}

#[test]
fn each_completed_handshake_excuses_one_abandoned_handshake() {
    run(1, |runtime| async move {
        let client = ClientTls { identity: None, trusted: None };
        let tls = Tls::new(&server(Mode::Enforcing), Some(&client)).unwrap();
        let secure = tls.over(runtime.net.clone(), Vec::new());
        let listener = secure.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().to_string();
        let plain = runtime.net.clone();
        let clients = runtime.tasks.spawn("clients", async move {
            // Without TLS, a client sends only the first byte of a handshake.
            for net in [&plain, &secure, &plain, &plain] {
                let mut stream = net.connect(&address, TIMEOUT).await.unwrap();
                stream.write_all(&[0x16]).await.unwrap();
                stream.shutdown().await.unwrap();
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
        });
        let mut are_excused = Vec::new();
        for _ in 0..4 {
            let mut stream = listener.accept().await.unwrap();
            if let Err(error) = stream.read_to_end(&mut Vec::new()).await {
                assert!(runtime::HandshakeError::is_source_of(&error), "{error}");
                are_excused.push(error.kind() == io::ErrorKind::ConnectionAborted);
            }
        }
        clients.join().await;
        assert_eq!(are_excused, [false, true, false]);
    });
}
