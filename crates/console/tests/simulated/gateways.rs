//! The gateways on the pages, and the findings at `/metrics`.

use hotfire_client::health::Kind;
use protocol::body::GatewayReport;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use serde_json::json;

use crate::fixture::{SECOND, XSS_PAYLOAD, run};

#[test]
fn a_report_stays_text_and_its_findings_are_exported() {
    run(1, "console:8082", None, async |fixture| {
        let address = format!("{}:8082", fixture.console_node.ip());
        let fixture = fixture.listening_at(&address);
        let report = json!({
            "listen": "10.9.9.9:9880", "version": XSS_PAYLOAD, "certificateLeftMs": 0,
            "brokers": [XSS_PAYLOAD], "unserved": [XSS_PAYLOAD], "rejecting": [XSS_PAYLOAD],
        });
        let mut request =
            RemotingCommand::request_without_header(RequestCode::GET_KVLIST_BY_NAMESPACE)
                .with_body(report.to_string());
        request.ext_fields.insert("namespace", GatewayReport::NAMESPACE);
        let handles = remoting::Handles::from(&fixture.runtime);
        let client = remoting::Client::new(handles, None, remoting::ClientConfig::default());
        let response = client.request("namesrv:9876", request, SECOND).await.unwrap();
        assert_eq!(response.response_code(), ResponseCode::SUCCESS);
        fixture.control.sleep(15 * SECOND).await;

        for (page, query) in [("/", "/overview"), ("/brokers", "/brokers")] {
            let body = fixture.get(page).await.body;
            assert!(body.contains("&lt;script&gt;alert") && !body.contains("<script>alert"));
            let result = fixture.query(query).await;
            assert_eq!(result["gateways"][0]["state"], "not-ready");
            assert_eq!(result["alerts"].as_array().unwrap().len(), 1, "{result}");
            assert_eq!(result["alerts"][0]["finding"]["name"], "10.9.9.9:9880");
        }
        let metrics = fixture.get("/metrics").await.body;
        assert!(metrics.contains("\nhotfire_cluster_check_complete 1\n"), "{metrics}");
        for kind in Kind::ALL {
            let count = u8::from(*kind == Kind::CertificateExpiring);
            let sample = format!("{:?},severity={:?}}} {count}\n", kind.name(), kind.severity());
            assert!(metrics.contains(&sample), "{sample}: {metrics}");
        }
    });
}

#[test]
fn a_console_without_an_account_exports_no_zero() {
    let accounts =
        "accounts:\n- accessKey: operator\n  secretKey: operator-secret\n  admin: true\n";
    run(2, "console:8082", Some(accounts), async |fixture| {
        let address = format!("{}:8082", fixture.console_node.ip());
        let metrics = fixture.listening_at(&address).get("/metrics").await.body;
        let samples = Vec::from_iter(metrics.lines().filter(|line| !line.starts_with('#')));
        assert_eq!(samples, ["hotfire_cluster_check_complete 0"]);
    });
}
