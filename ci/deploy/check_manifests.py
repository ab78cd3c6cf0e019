"""Checks that the rendered configuration is valid, and that it agrees with the Kubernetes resources."""

import re
import tempfile
import unittest
from itertools import takewhile
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]
from manifests import (
    GATEWAY,
    HOTFIRE,
    NAMESPACE,
    NODE_IP,
    ROOT,
    SCRATCH,
    SECURE,
    TIER,
    CommandError,
    Container,
    compose,
    of_kind,
    pods,
    render,
    run,
)

DOMAIN = f"{NAMESPACE}.svc.cluster.local"


def settings(container: Container) -> dict[str, str]:
    """Returns a server's keys from its configuration file and its --set options."""
    lines: list[str] = []
    for option, _, value in (arg.partition("=") for arg in container.args):
        if option == "--config":
            lines += container.files[value].splitlines()
        elif option == "--set":
            lines.append(value)
    return dict(line.split("=", 1) for line in lines if line and not line.startswith("#"))


def brokers(containers: list[Container]) -> list[Container]:
    return [container for container in containers if container.args[0] == "broker"]


class ManifestTest(unittest.TestCase):
    def check_container(self, container: Container) -> None:
        """Checks the command line and the configuration with the hotfire binary."""
        # The parser rejects an unknown option or an invalid value before it reaches --help.
        run(HOTFIRE, *container.args, "--help")
        if container.args[0] == "console":
            return
        root = Path(tempfile.mkdtemp(dir=SCRATCH))
        container.write_files(root)
        container.initialize(root)
        keys = settings(container)
        if container.args[0] == "broker":
            # The advertised name resolves only in the cluster.
            keys["brokerIP1"] = "127.0.0.1"
            self.assertIn(str(Path(keys["storePathRootDir"]).parent), container.volumes)
        lines = (f"{key}={root if value.startswith('/') else ''}{value}\n" for key, value in keys.items())
        (root / "server.conf").write_text("".join(lines))
        role = [] if container.args[0] == "broker" else [f"--{container.args[0]}"]
        report = run(HOTFIRE, "config", "check", "--strict", *role, root / "server.conf")
        self.assertNotRegex(report, "(?m)^ignored:")
        # Only the stages that still permit plaintext have warnings, and those report exactly that.
        section = report.partition("\nwarnings:\n")[2].splitlines()
        for warning in takewhile(lambda line: line.startswith(" "), section):
            self.assertEqual(keys.get("tls.server.mode"), "permissive", warning)
            self.assertIn("plaintext", warning)
        self.assertEqual(keys["metricsPromExporterHost"], "0.0.0.0")
        for port, _ in container.probes.values():
            self.assertEqual(str(port), keys.get("metricsPromExporterPort", "5556"))

    def check_chart(self, values: dict[str, Any]) -> dict[str, dict[str, str]]:
        """Checks the resources for `values`, and returns the settings of each broker pod."""
        resources = render(values)
        containers = pods(resources)
        services = of_kind(resources, "Service")
        for container in containers:
            self.check_container(container)
        for name, service in services.items():
            selected = [it for it in containers if it.matches(service["spec"]["selector"])]
            self.assertTrue(selected, f"{name} selects no pod")
            for port in service["spec"]["ports"]:
                self.assertEqual({it.ports[port["targetPort"]] for it in selected}, {port["port"]}, name)
        node_ports = [p["nodePort"] for it in services.values() for p in it["spec"]["ports"] if "nodePort" in p]
        self.assertEqual(len(node_ports), len(set(node_ports)))

        budgets = [it["spec"]["selector"]["matchLabels"] for it in of_kind(resources, "PodDisruptionBudget").values()]
        hosts = {it.name: f"{it.name}.{it.subdomain}.{DOMAIN}" for it in containers if it.subdomain}
        for server in (it for it in containers if it.subdomain):
            headless = services[server.subdomain]["spec"]
            self.assertTrue(server.matches(headless["selector"]) and headless["publishNotReadyAddresses"])
            self.assertEqual(sum(map(server.matches, budgets)), 1, server.name)
            self.assertEqual(settings(server)["listenPort"], str(server.ports["remoting"]))

        namesrv = ";".join(f"{hosts[it.name]}:9876" for it in containers if it.args[0] == "namesrv")
        for broker in brokers(containers):
            keys = settings(broker)
            self.assertEqual(keys["namesrvAddr"], namesrv)
            group = [it for it in containers if it.subdomain == broker.subdomain]
            if len(group) > 1:
                peers = [f"{settings(it)['dLegerSelfId']}-{hosts[it.name]}:{it.ports['replication']}" for it in group]
                self.assertEqual(keys["dLegerPeers"], ";".join(peers))
            if "advertisedPort" in keys:
                ports = {it["name"]: it["nodePort"] for it in services[broker.name]["spec"]["ports"]}
                advertised = int(keys["advertisedPort"])
                self.assertEqual(ports, {"remoting": advertised, "vip": advertised - 2})
        return {broker.name: settings(broker) for broker in brokers(containers)}

    def test_default_is_a_group_of_three_that_advertises_pod_names(self) -> None:
        found = self.check_chart({})
        self.assertEqual(len(found), 3)
        for pod, keys in found.items():
            self.assertEqual(keys["brokerIP1"], f"{pod}.mq-hotfire-broker-a-pods.{DOMAIN}")

    def test_secure_groups_with_node_ports(self) -> None:
        values = {"broker.groups": ["a", "b"], "broker.replicas": 5, "external.type": "NodePort"}
        found = self.check_chart(SECURE | values | {"podMonitor.enabled": True, "logFormat": "json"})
        self.assertEqual(len(found), 10)
        expected = {"brokerIP1": NODE_IP, "aclEnable": "true", "tls.server.mode": "enforcing"}
        for keys in found.values():
            self.assertLessEqual(expected.items(), keys.items())

    def test_single_brokers_with_load_balancers(self) -> None:
        found = self.check_chart(
            {
                "broker.groups": ["a", "b"],
                "broker.replicas": 1,
                "broker.config": {"mappedFileSizeCommitLog": 1 << 30, "traceOn": False, "regionId": "a\\b:#c"},
                "external.type": "LoadBalancer",
                "external.domain": "example.com",
                "external.addresses": {"mq-hotfire-b-0": "192.0.2.1"},
            }
        )
        self.assertEqual([it["brokerIP1"] for it in found.values()], ["mq-hotfire-a-0.example.com", "192.0.2.1"])
        expected = {"mappedFileSizeCommitLog": "1073741824", "traceOn": "false", "regionId": "a\\\\b:#c"}
        self.assertLessEqual(expected.items(), found["mq-hotfire-a-0"].items())

    def test_preferred_leaders_rotate_and_each_pod_has_a_zone(self) -> None:
        found = brokers(pods(render({"broker.groups": ["a", "b", "c", "d"]})))
        expected = [leader for leader in ("n0", "n1", "n2", "n0") for _ in range(3)]
        self.assertEqual([settings(it)["preferredLeaderId"] for it in found], expected)
        self.assertEqual(settings(found[1])["zoneName"], "node-of-mq-hotfire-a-1")
        overrides = {"preferredLeaderId": "", "zoneName": "east"}
        for keys in self.check_chart({"broker.config": overrides}).values():
            self.assertLessEqual(overrides.items(), keys.items())

    def test_grace_periods_exceed_the_drain_time_by_a_minute(self) -> None:
        key = "broker.config.shutdownDrainTime"
        for values, seconds in (({}, 35), ({key: 0}, 0), ({key: 2_000_000}, 2_000)):
            resources = render(values)
            pod = of_kind(resources, "StatefulSet")["mq-hotfire-broker-a"]["spec"]["template"]["spec"]
            self.assertEqual(pod["terminationGracePeriodSeconds"], seconds + 60)
            self.assertEqual(settings(brokers(pods(resources))[0])["shutdownDrainTime"], str(seconds * 1000))
        unit = (ROOT / "packaging/systemd/hotfire-broker.service").read_text()
        drain_ms, timeout = map(int, re.findall(r"(?:SHUTDOWN_DRAIN_TIME|TimeoutStopSec)=(\d+)", unit))
        self.assertEqual(timeout, drain_ms // 1000 + 60)

    def test_custom_values_reach_every_pod(self) -> None:
        values = yaml.safe_load((ROOT / "ci/deploy/custom-values.yaml").read_text())
        values["image"]["repository"] = "hotfire"
        self.assertEqual(self.check_chart(values)["mq-hotfire-b-2"]["zoneName"], "zone-of-mq-hotfire-b-2")
        resources = render(values)
        for workload in (it["spec"] for it in resources if it["kind"] in ("StatefulSet", "Deployment")):
            pod = workload["template"]["spec"]
            self.assertEqual(pod["topologySpreadConstraints"][0]["labelSelector"], workload["selector"])
            self.assertEqual(pod["initContainers"], values["broker"]["extraInitContainers"])
            self.assertEqual(pod["containers"][1:], values["broker"]["extraContainers"])
            self.assertEqual(pod["volumes"][-1:], values["broker"]["extraVolumes"])
            self.assertEqual(pod["containers"][0]["volumeMounts"][-1:], values["broker"]["extraVolumeMounts"])
            self.assertIn("nodeAffinity", pod["affinity"])
            self.assertEqual("podAntiAffinity" in pod["affinity"], pod["containers"][0]["name"] != "console")
            self.assertEqual(pod["priorityClassName"], "high")
            self.assertIn(pod["serviceAccountName"], of_kind(resources, "ServiceAccount"))
            self.assertEqual(pod["containers"][0]["image"].partition("@")[2], values["image"]["digest"])
        policy = of_kind(resources, "NetworkPolicy")["mq-hotfire"]["spec"]
        peers = {port["port"]: rule.get("from") for rule in policy["ingress"][1:] for port in rule["ports"]}
        self.assertEqual(peers[10911], values["networkPolicy"]["clients"])
        (rule,) = of_kind(resources, "Ingress")["mq-hotfire-console"]["spec"]["rules"]
        for container in pods(resources):
            self.assertTrue(container.matches(policy["podSelector"]["matchLabels"] | {"team": "shop"}))
            self.assertEqual(container.env["TZ"], "UTC")
            self.assertIn("--log=debug", container.args)
            self.assertEqual(f"--host={rule['host']}" in container.args, container.args[0] == "console")
            for name, port in container.ports.items():
                self.assertEqual(port in peers, name != "replication", name)

    def test_a_restart_keeps_the_changes_of_writable_accounts(self) -> None:
        values = SECURE | {"acl.writable": True}
        self.check_chart(values)
        broker, root = brokers(pods(render(values)))[0], Path(tempfile.mkdtemp(dir=SCRATCH))
        accounts = root / settings(broker)["aclFile"].lstrip("/")
        self.assertTrue(accounts.is_relative_to(f"{root}{broker.volumes[0]}"))
        broker.write_files(root)
        broker.initialize(root)
        accounts.write_text("changed")
        broker.initialize(root)
        self.assertEqual((accounts.read_text(), accounts.stat().st_mode & 0o777), ("changed", 0o600))

    def test_tls_stages_before_the_last_accept_plaintext(self) -> None:
        for stage, connects in (("accept", None), ("connect", "true")):
            for keys in self.check_chart(SECURE | {"tls.stage": stage}).values():
                self.assertEqual((keys["tls.server.mode"], keys.get("tls.enable")), ("permissive", connects))

    def test_only_brokers_receive_the_tier_and_its_secrets(self) -> None:
        values = TIER | {"tier.caSecret": "certificate", "tier.region": "auto"}
        expected = {"tierUrl": TIER["tier.url"], "tierRegion": "auto", "tierCaFile": "/etc/hotfire/tier-ca/ca.crt"}
        for keys in self.check_chart(values).values():
            self.assertLessEqual(expected.items(), keys.items())
        for container in pods(render(values)):
            self.assertEqual("/etc/hotfire/tier/credentials" in container.files, container.args[0] == "broker")

    def test_the_sidecar_of_the_manual_supplies_the_keys_of_brokers_and_restores(self) -> None:
        section = (ROOT / "docs/deploy/kubernetes.md").read_text().partition("### Temporary keys")[2]
        example = yaml.safe_load(section.split("```")[1].removeprefix("yaml"))
        values = {f"{part}.{key}": value for part, keys in example.items() for key, value in keys.items()}
        values = SECURE | TIER | values | {"tier.existingSecret": "", "acl.writable": True}
        resources = render(values | {"broker.groups": ["a", "b"], "tier.restore": [{"group": "a"}]})
        path = Path(settings(brokers(pods(resources))[0])["tierCredentialsFile"])
        for kind, name, expected in (
            ("StatefulSet", "mq-hotfire-b", ["accounts", "first-keys", "broker", "renew-keys"]),
            ("Job", "mq-hotfire-a-restore", ["first-keys", "broker"]),
        ):
            pod = of_kind(resources, kind)[name]["spec"]["template"]["spec"]
            containers = {it["name"]: it for it in pod["initContainers"] + pod["containers"]}
            self.assertEqual(list(containers), expected)
            containers.pop("accounts", None)
            for container in containers.values():
                mounts = {it["mountPath"]: it["name"] for it in container["volumeMounts"]}
                self.assertEqual(mounts[str(path.parent)], pod["volumes"][-1]["name"])

    def test_default_volumes_are_not_below_the_smallest_disk_of_a_cloud(self) -> None:
        for values, expected in (({}, ["50Gi", "20Gi"]), (SECURE | {"namesrv.storage.size": "2Gi"}, ["50Gi", "2Gi"])):
            claims = (it["spec"]["volumeClaimTemplates"][0] for it in of_kind(render(values), "StatefulSet").values())
            self.assertEqual([claim["spec"]["resources"]["requests"]["storage"] for claim in claims], expected)

    def test_a_restore_fills_the_first_volume_of_a_stopped_group(self) -> None:
        values = TIER | {"broker.groups": ["a", "b"]}
        resources = render(values | {"tier.restore": [{"group": "a", "storeId": "0" * 16, "until": "10m"}]})
        containers = pods(resources)
        self.assertEqual({settings(broker)["brokerName"] for broker in brokers(containers)}, {"b"})
        (job,) = (container for container in containers if container.args[0] == "store")
        run(HOTFIRE, *job.args, "--help")
        self.assertLessEqual({"--take-over", f"--store-id={'0' * 16}", "--until=10m"}, set(job.args))
        first = brokers(pods(render(values)))[0]
        self.assertEqual((job.volumes, settings(job)["dLegerSelfId"]), (first.volumes, "n0"))
        self.assertIn(settings(job)["tierCredentialsFile"], job.files)
        claim = of_kind(resources, "PersistentVolumeClaim")[f"data-{first.name}"]
        self.assertEqual(claim["metadata"]["annotations"]["helm.sh/resource-policy"], "keep")
        for name, service in of_kind(resources, "Service").items():
            self.assertFalse(job.matches(service["spec"]["selector"]), name)

    def test_the_gateway_advertises_its_service_and_has_no_cluster_secrets(self) -> None:
        base = SECURE | GATEWAY | {"broker.groups": ["b", "a"], "gateway.brokers": ["b", "-", "a"]}
        self.check_chart(base)
        for kind, host in (("ClusterIP", ""), ("NodePort", "192.0.2.1"), ("LoadBalancer", "mq.example.com")):
            resources = render(base | {"gateway.type": kind, "gateway.host": host})
            service = of_kind(resources, "Service")["mq-hotfire-gateway"]["spec"]
            first, *others = (port.get("nodePort", port["port"]) for port in service["ports"])
            self.assertEqual(others, [first + 1, first + 2])
            gateway, _ = (pod for pod in pods(resources) if pod.matches(service["selector"]))
            expected = {
                "gatewayAdvertiseAddress": f"{host or f'mq-hotfire-gateway.{DOMAIN}'}:{first}",
                "gatewayBrokerNames": "b,-,a",
                "bindAddress": "0.0.0.0",
                "listenPort": str(gateway.ports["remoting-0"]),
                "tls.server.mode": "enforcing",
                "tls.enable": "true",
            }
            self.assertLessEqual(expected.items(), settings(gateway).items())
            self.assertEqual({Path(file).parent.name for file in gateway.files}, {"config", "tls"})

    def test_the_gateway_service_runs_a_valid_packaged_file(self) -> None:
        unit = (ROOT / "packaging/systemd/hotfire-gateway.service").read_text()
        (command,) = re.findall(r"(?m)^ExecStart=\S+ (.*)", unit)
        run(HOTFIRE, *command.split(), "--help")
        packaged = ROOT / "packaging" / Path(command.split()[-1]).name
        uncommented = SCRATCH / packaged.name
        uncommented.write_text(re.sub(r"(?m)^#(?=\w)", "", packaged.read_text()))
        for file in (packaged, uncommented):
            run(HOTFIRE, "config", "check", "--strict", "--gateway", file)

    def test_a_configuration_change_restarts_only_the_affected_pods(self) -> None:
        before, after = (of_kind(render(it), "StatefulSet") for it in ({}, {"broker.config.traceOn": False}))
        self.assertEqual([name for name in before if before[name] != after[name]], ["mq-hotfire-broker-a"])

    def test_invalid_values_are_refused_with_their_cause(self) -> None:
        cases: list[tuple[dict[str, Any], str]] = [
            ({"image.repository": ""}, "set image.repository"),
            ({"broker.replicas": 2}, "broker.replicas"),
            ({"broker.replica": 3}, "'replica' not allowed"),
            ({"broker.groups": ["Broker_A"]}, "does not match pattern"),
            ({"broker.groups": ["namesrv"]}, "is reserved"),
            ({"broker.groups": ["a" * 50]}, "longer than 52"),
            ({"broker.config.listenPort": 1}, "managed by the chart"),
            ({"namesrv.config.clusterSecret": "x"}, "managed by the chart"),
            ({"broker.config.regionId": "a\naclEnable=false"}, "contains a line break"),
            ({"tls.requireClientCertificate": True}, "requires tls.existingSecret"),
            ({"acl.writable": True}, "requires acl.existingSecret"),
            ({"console.ingress.enabled": True}, "set console.ingress.host"),
            ({"image.digest": "latest"}, "does not match pattern"),
            ({"external.type": "LoadBalancer"}, "set external.domain or"),
            ({"external.addresses.typo": "192.0.2.1"}, "is not a broker pod"),
            (TIER | {"tier.url": ""}, "requires tier.url"),
            (TIER | {"tier.endpoint": ""}, "requires tier.endpoint"),
            (TIER | {"tier.existingSecret": ""}, "requires tier.existingSecret"),
            (TIER | {"tier.credentialsFile": "/run/keys"}, "set only one of"),
            ({"tier.credentialsFile": "/run/keys"}, "requires tier.url"),
            ({"broker.extraContainers": [{"image": "sidecar"}]}, "missing property 'name'"),
            (TIER | {"broker.config.tierRegion": "auto"}, "managed by the chart"),
            (TIER | {"tier.restore": [{"group": "typo"}]}, "not in broker.groups"),
            ({"gateway.enabled": True}, "requires broker.config.proxyProtocolTrustedAddresses"),
            (GATEWAY | {"gateway.type": "LoadBalancer"}, "set gateway.host"),
            (GATEWAY | {"gateway.host": "mq.example.com:9880"}, "does not match pattern"),
            (GATEWAY | {"gateway.brokers": ["-"]}, "each name of broker.groups once"),
            (GATEWAY | {"gateway.config.listenPort": 1}, "managed by the chart"),
            (GATEWAY | {"broker.groups": ["gateway"]}, "is reserved"),
        ]
        for values, cause in cases:
            with self.subTest(values):
                with self.assertRaises(CommandError) as caught:
                    render(values)
                self.assertRegex(str(caught.exception).partition(" failed:\n")[2], cause)

    def test_compose_publishes_every_advertised_port(self) -> None:
        containers, ports = compose()
        published = {it["target"] for it in ports if it["published"] == str(it["target"])}
        self.assertEqual({it["host_ip"] for it in ports}, {"127.0.0.1"})
        for container in containers:
            self.check_container(container)
        listening = {int(settings(it)["listenPort"]) for it in brokers(containers)}
        self.assertEqual(len(listening), 3)
        self.assertLessEqual(listening | {port - 2 for port in listening} | {9876}, published)
        (gateway,) = (container for container in containers if container.args[0] == "gateway")
        host, port = settings(gateway)["gatewayAdvertiseAddress"].split(":")
        self.assertIn(int(port), published)
        for broker in brokers(containers):
            self.assertIn(host, settings(broker)["proxyProtocolTrustedAddresses"].split(","))
            self.assertNotEqual(broker.probes, gateway.probes)

    def test_the_chart_and_the_compose_file_have_the_version_of_the_binary(self) -> None:
        version = run(HOTFIRE, "--version").split()[1]
        chart = yaml.safe_load((ROOT / "packaging/helm/hotfire/Chart.yaml").read_text())
        self.assertEqual((chart["version"], chart["appVersion"]), (version, version))
        self.assertEqual({it.labels["image"] for it in compose()[0]}, {f"hotfire:{version}"})


if __name__ == "__main__":
    unittest.main()
