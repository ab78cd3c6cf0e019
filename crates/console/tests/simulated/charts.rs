//! Tests of the charts that a console collects with its own account.

use hotfire_client::{ClientConfig, Credentials};
use hotfire_console::{Console, ConsoleConfig};

use crate::accounts::log_in;
use crate::fixture::{SECOND, TOPIC, run};

const LISTEN: &str = "127.0.0.1:8083";
const ACCOUNTS: &str = "accounts:
- {accessKey: the-shop, secretKey: 12345678, strict: true, policies: ['Topic:shop_*=ALLOW GET']}
- {accessKey: the-root, secretKey: 87654321, admin: true}
";

fn config() -> ConsoleConfig {
    let root = Credentials { access_key: "the-root".into(), secret_key: "87654321".into() };
    let client = ClientConfig { credentials: Some(root), ..ClientConfig::from("namesrv:9876") };
    ConsoleConfig { listen: LISTEN.to_owned(), names: Vec::new(), client }
}

#[test]
fn charts_begin_before_a_login_and_need_the_visitors_own_permission() {
    run(871, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        let root = log_in(&fixture, "the-root", "87654321").await.expect("the login succeeds");
        let form = format!("topic={TOPIC}&body=hello");
        assert_eq!(fixture.post_with("/topics", "/topic/send", &form, &root).await.status, 303);
        let runtime = fixture.runtime.clone();
        let started = fixture.control.on(&fixture.console_node, async move {
            let console = Console::start(&runtime, config()).await;
            runtime.clock.sleep(200 * SECOND).await;
            console
        });
        let _console = started.await.expect("the node is running").expect("the console starts");
        let fixture = fixture.listening_at(LISTEN);
        assert_eq!(fixture.get("/api/v1/overview").await.status, 401);

        let root = log_in(&fixture, "the-root", "87654321").await.expect("the login succeeds");
        let shop = log_in(&fixture, "the-shop", "12345678").await.expect("the login succeeds");
        let samples = async |login: &str, path: &str, chart: &str| {
            let page = fixture.get_with(&format!("/api/v1{path}"), login).await.json();
            page[chart].as_array().expect("the page has the chart").len()
        };
        let topic = format!("/topic?name={TOPIC}");
        assert!(samples(&root, "/overview", "lagHistory").await >= 3);
        assert!(samples(&root, &topic, "messagesHistory").await >= 3);
        assert_eq!(samples(&shop, "/overview", "lagHistory").await, 0);
        // A broker that is down denies nothing.
        fixture.control.kill(&fixture.broker);
        assert_eq!(samples(&shop, &topic, "messagesHistory").await, 0);
    });
}

#[test]
fn logins_and_charts_survive_a_change_of_the_name_servers() {
    run(872, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        let runtime = fixture.runtime.clone();
        let started = fixture.control.on(&fixture.console_node, async move {
            let mut config = config();
            config.client.namesrv.insert(0, "second:9876".to_owned());
            Console::start(&runtime, config).await
        });
        let console = started.await.expect("the node is running").expect("the console starts");
        let fixture = fixture.listening_at(LISTEN);
        fixture.control.sleep(200 * SECOND).await;
        let earlier = log_in(&fixture, "the-root", "87654321").await.expect("the login succeeds");
        let overview = async |login: &str| fixture.get_with("/api/v1/overview", login).await.json();
        assert!(overview(&earlier).await["alerts"].to_string().contains("namesrv-unreachable"));

        let changed = fixture.control.on(&fixture.console_node, async move {
            console.set_namesrv(&config().client.namesrv);
            console
        });
        let _console = changed.await.expect("the node is running");
        let later = log_in(&fixture, "the-root", "87654321").await.expect("the login succeeds");
        for login in [earlier, later] {
            let page = overview(&login).await;
            assert!(!page["alerts"].to_string().contains("namesrv-unreachable"), "{page}");
            assert!(page["lagHistory"].as_array().expect("the page has the chart").len() >= 3);
        }
    });
}
