"""Tests the alerts with promtool, and checks that alerts and dashboard use existing metrics and labels."""

import json
import re
import unittest

import yaml  # type: ignore[import-untyped]
from manifests import HOTFIRE, ROOT, SCRATCH, run

ALERTS = ROOT / "packaging/monitoring/alerts.yml"
RULES = yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]
DASHBOARD = json.loads((ROOT / "packaging/monitoring/dashboard.json").read_text())
TARGETS = [target for panel in DASHBOARD["panels"] for target in panel["targets"]]

# One sample a minute for an hour, in promtool's notation.
ZERO, ONE, RISING = "0+0x60", "1+0x60", "0+100x60"
# For each series: its healthy samples, its faulty samples, and the only alert that the fault must raise.
# The healthy samples include restarts, failovers and bursts.
CASES = {
    'up{job="shop/mq-hotfire"}': ("1 0 0 1+0x57", ZERO, "ServerDown"),
    'up{job="other"}': (ONE, ZERO, None),
    "hotfire_namesrv_topics": (ZERO, "0 stale", "NoNameServer"),
    'hotfire_namesrv_has_master{broker="a",instance="1"}': (ONE, ZERO, None),
    'hotfire_namesrv_has_master{broker="a",instance="2"}': (ONE, ZERO, None),
    'hotfire_namesrv_has_master{broker="b",instance="1"}': ("1 0 1+0x58", ZERO, "NoLeader"),
    'hotfire_namesrv_missing_slaves{broker="b"}': (ZERO, ONE, "ReplicaOutOfSync"),
    'hotfire_replica_in_sync{broker="a",brokerIP="1"}': (ONE, ZERO, "ReplicaOutOfSync"),
    'hotfire_replica_in_sync{broker="a",brokerIP="2"}': ("1 0 0 1+0x57", ZERO, "ReplicaOutOfSync"),
    "hotfire_standby_lag_seconds": ("40 20 0.1+0x58", "0+60x60", "StandbyLagging"),
    "hotfire_standby_replicas_out_of_sync": ("1 1 0+0x58", ONE, "StandbyLagging"),
    'hotfire_cluster_findings{kind="standby-lagging",severity="warning"}': ("1 1 0+0x58", ONE, "StandbyLagging"),
    "hotfire_replica_whole": ("0+0x20 1+0x39", ZERO, "ReplicaNotWhole"),
    "hotfire_store_failed": (ZERO, ONE, "StoreFailed"),
    "rocketmq_brokeruntime_commitlog_disk_ratio": ("0.76+0x60", "0.82+0x60", "DiskFilling"),
    'rocketmq_brokeruntime_commitlog_disk_ratio{boottime="1"}': ("0.5 stale", "0.5 stale", None),
    'rocketmq_brokeruntime_commitlog_disk_ratio{boottime="2"}': ("_ 0.5 stale", "_ 0.5 stale", None),
    'rocketmq_brokeruntime_commitlog_disk_ratio{boottime="3"}': ("_x40 0.5", "_x20 0.5", "StoreFailed"),
    "hotfire_disk_full": (ZERO, ONE, "DiskFull"),
    "hotfire_store_damaged_ranges": (ZERO, ONE, "Corruption"),
    "hotfire_store_repairs_total": (ONE, RISING, "Corruption"),
    "hotfire_store_conflicting_queues": (ZERO, ONE, "ReplicasDiffer"),
    "hotfire_state_digest_mismatches_total": (ONE, RISING, "ReplicasDiffer"),
    'hotfire_send_seconds_bucket{le="0.1"}': (RISING, "0+90x60", "SlowSends"),
    'hotfire_send_seconds_bucket{le="1"}': (RISING, RISING, None),
    'hotfire_send_seconds_bucket{le="+Inf"}': (RISING, RISING, None),
    "rocketmq_consumer_lag_latency_milliseconds": ("0+60000x12 0+0x47", "0+60000x60", "ConsumerLag"),
    "rocketmq_send_to_dlq_messages_total": ("7+0x30 0+0x29", "7+0x30 8+0x29", "DeadLetters"),
    'rocketmq_send_to_dlq_messages_total{job="shop/mq-hotfire"}': ("7 stale _ 7+0x57", "_x30 7+0x29", "DeadLetters"),
    "hotfire_unconsumed_messages_deleted_total": (ONE, RISING, "UnconsumedDeleted"),
    "hotfire_delayed_set_aside": (ZERO, ONE, "DelayedStuck"),
    "rocketmq_timer_dequeue_latency_milliseconds": (ONE, "0+60000x60", "DelayedStuck"),
    "hotfire_tier_backup_lag_bytes": ("2e9+0x5 1e7+0x54", "2e9+0x60", "BackupBehind"),
    "hotfire_tier_unpacked_bytes": ("1073741824+0x60", "0+1e9x60", "BackupBehind"),
    "hotfire_tier_errors_total": ("0+0x20 5+0x39", RISING, "BucketErrors"),
    "hotfire_tier_fenced": ("0 1 0+0x58", ONE, "TierFenced"),
    'hotfire_findings{kind="disk-stalled"}': ("1 stale", ONE, "DiskStalled"),
    'hotfire_findings{kind="disk-slow"}': ("1 stale", ONE, None),
    'hotfire_group_findings{kind="listener-hung"}': ("1+0x4 stale", ONE, "GroupStuck"),
    'hotfire_group_findings{kind="group-failing"}': ("1+0x4 stale", ONE, "GroupFailing"),
    'hotfire_group_findings{kind="group-throttled"}': ("1 stale", ONE, None),
    'hotfire_group_findings{kind="subscriptions-differ"}': ("1+0x14 stale", "1+0x15 stale", "SubscriptionsDiffer"),
    'hotfire_group_findings{kind="messages-skipped"}': ("stale", "1 stale", "MessagesSkipped"),
    'hotfire_findings{kind="client-denied"}': ("1+0x6 stale", ONE, "ClientsFailing"),
    'hotfire_cluster_findings{kind="topic-missing",severity="warning"}': ("1+0x6 0+0x53", ONE, "ClientsFailing"),
    'hotfire_findings{kind="certificate-expiring"}': ("stale", ONE, "CertificateExpiring"),
    'hotfire_cluster_findings{kind="certificate-expiring",severity="warning"}': (ZERO, ONE, "CertificateExpiring"),
    'hotfire_cluster_findings{kind="gateway-silent",severity="warning"}': ("1+0x20 0+0x39", ONE, "CheckWarning"),
    'hotfire_cluster_findings{kind="gateway-rejected",severity="warning"}': ("1 1 0+0x58", ONE, "GatewayFailing"),
    "hotfire_gateway_reachable_name_servers": ("0 1+0x59", ZERO, "GatewayFailing"),
    'hotfire_cluster_findings{kind="replica-out-of-sync",severity="error"}': ("1+0x10 0+0x49", ONE, "CheckError"),
    'hotfire_cluster_findings{kind="members-differ",severity="warning"}': ("1+0x20 0+0x39", ONE, "CheckWarning"),
    "hotfire_cluster_check_complete": ("0 0 1+0x58", ZERO, "CheckIncomplete"),
}


def exported_labels() -> dict[str, set[str]]:
    """Returns the labels of each series that the binary exports."""
    found: dict[str, set[str]] = {"up": set()}
    reference = run(HOTFIRE, "reference", "metrics")
    for name, kind, cell in re.findall(r"(?m)^\| `(\w+)` \| (\w+) \|(.*?)\|", reference):
        labels = set(re.findall(r"\w+", cell))
        found |= {f"{name}_bucket": labels | {"le"}} if kind == "histogram" else {name: labels}
    return found


class MonitoringTest(unittest.TestCase):
    def test_each_fault_raises_exactly_its_alert(self) -> None:
        self.assertEqual({f"Hotfire{it[2]}" for it in CASES.values() if it[2]}, {it["alert"] for it in RULES})
        fired = 'group by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))'
        tests = []
        for faulty, (_, _, alert) in CASES.items():
            series = [{"series": name, "values": it[1] if name == faulty else it[0]} for name, it in CASES.items()]
            samples = [{"labels": f'{{alertname="Hotfire{alert}"}}', "value": 1}] if alert else []
            check = {"expr": fired, "eval_time": "1h", "exp_samples": samples}
            tests.append({"name": faulty, "interval": "1m", "input_series": series, "promql_expr_test": [check]})
        path = SCRATCH / "alerts-test.yml"
        path.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": tests}))
        run("promtool", "test", "rules", path)

    def test_rules_and_dashboard_queries_are_valid(self) -> None:
        queries = (it["expr"].replace("$__rate_interval", "5m") for it in TARGETS)
        rules = [{"record": f"query{index}", "expr": query} for index, query in enumerate(queries)]
        path = SCRATCH / "dashboard-rules.yml"
        path.write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": rules}]}))
        run("promtool", "check", "rules", ALERTS, path)

    def test_metrics_and_labels_exist(self) -> None:
        exported = exported_labels()
        texts = [f"{it['expr']} {it['annotations']['summary']}" for it in RULES]
        texts += [f"{it['expr']} {it.get('legendFormat', '')}" for it in TARGETS]
        texts += [it["query"] for it in DASHBOARD["templating"]["list"] if it["type"] == "query"]
        for text in texts:
            with self.subTest(text):
                metrics = set(re.findall(r"\b(?:up\b|hotfire_\w+|rocketmq_\w+)", text))
                self.assertTrue(metrics)
                self.assertEqual(metrics - exported.keys(), set())
                uses = re.findall(r"(?:by|on) \((.*?)\)|(\w+)[=!]~?\"|(\w+) ?}}|, (\w+)\)$", text)
                labels = {label for use in uses for label in "".join(use).split(", ")}
                self.assertEqual(labels.difference({"job", "instance"}, *(exported[it] for it in metrics)), set())

    def test_each_alert_has_a_runbook(self) -> None:
        headings = re.findall(r"(?m)^### (Hotfire\w+)$", (ROOT / "docs/operate/monitoring.md").read_text())
        self.assertEqual(headings, [it["alert"] for it in RULES])
        for rule in RULES:
            self.assertEqual(rule["annotations"]["runbook"], f"docs/operate/monitoring.md#{rule['alert'].lower()}")


if __name__ == "__main__":
    unittest.main()
