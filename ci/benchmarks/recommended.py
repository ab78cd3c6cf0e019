"""Producers and live consumers on the reference cluster, with the costs per message.

Clients are spread over the three nodes in a fixed order, because a request costs more at a follower.
"""

import contextlib
import os
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from .clients import BODY, await_deliveries, background, java_sdk, producer, push_consumer
from .consumers import Run
from .forwarding import name_server
from .reference import Cluster, reference_cluster
from .servers import Figures, binary, note, require_success, run_bench
from .setups import environment

ACCESS_KEY = "bench-app"
SECRET_KEY = "the-secret-of-this-benchmark"
GROUPS_MAX = 10
JAVA_RATE = 50
# The time for the last acknowledgements, which consumers send after they have reported a message.
SETTLE_SECONDS = 0.1


@dataclass
class Target:
    """The cluster and the topic of one load."""

    cluster: Cluster
    topic: str
    scratch: Path

    def group(self, number: int) -> str:
        return f"{self.topic}_{number}"

    def endpoint(self, number: int) -> str:
        return self.cluster.nodes[number % len(self.cluster.nodes)].grpc

    def create(self) -> None:
        """Creates the topic, its groups and a team's account. The quota is checked, but never reached."""
        (self.scratch / "bench.key").write_text(SECRET_KEY)
        groups = ["hotfire-bench", *map(self.group, range(GROUPS_MAX))]
        allowed = '["Topic:bench_*=Pub,Sub", "Group:bench_*=Sub", "Group:hotfire-bench=Sub"]'
        lines = ["topics:", f"  {self.topic}: {{queues: 8, type: normal}}"]
        lines += ["groups:", *(f"  {group}: {{}}" for group in groups)]
        lines += ["accounts:", f"  {ACCESS_KEY}: {{secret-file: bench.key, allow: {allowed}}}"]
        lines += ["quotas:", '  - {topic: "bench_*", send-messages: 10000000}']
        file = self.scratch / "bench.yaml"
        file.write_text("\n".join(lines))
        self.cluster.apply(file)


# Sends for a number of seconds, and waits for all deliveries. Returns the number of messages and the clients' results.
Round = Callable[[int], tuple[int, dict[str, float]]]
Load = Callable[[Target], contextlib.AbstractContextManager[Round]]


def self_signed(directory: Path) -> ssl.SSLContext:
    """Returns a server's TLS settings with a new certificate."""
    certificate = directory / "routes.pem"
    key = directory / "routes.key"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=localhost"]
    subprocess.run([*command, "-out", certificate, "-keyout", key], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


def secure_bench(target: Target, *arguments: object) -> Figures:
    return require_success(run_bench(*arguments, "--tls", "--topic", target.topic))


@contextlib.contextmanager
def java_clients(target: Target, groups: int) -> Iterator[Round]:
    """Runs a Java gRPC producer at each node, and one push consumer for each group."""
    options = {"tls": True, "key": ACCESS_KEY, "secret": SECRET_KEY}
    total = 0
    with ThreadPoolExecutor(JAVA_RATE) as threads, java_sdk(target.scratch) as sdk:
        producers = [producer(sdk, node.grpc, target.topic, **options) for node in target.cluster.nodes]
        consumers = [
            push_consumer(sdk, target.endpoint(number), target.topic, target.group(number), **options)
            for number in range(groups)
        ]

        def send(seconds: int) -> tuple[int, dict[str, float]]:
            nonlocal total
            began = time.monotonic()
            sends = []
            for number in range(JAVA_RATE * seconds):
                time.sleep(max(0, began + number / JAVA_RATE - time.monotonic()))
                sends.append(threads.submit(producers[number % len(producers)].send, BODY))
            for pending in sends:
                pending.result()
            total += len(sends)
            for received in consumers:
                await_deliveries(received, total)
            return len(sends), {"messages/s": len(sends) / (time.monotonic() - began)}

        yield send


@contextlib.contextmanager
def grpc_flood(target: Target) -> Iterator[Round]:
    """Sends over gRPC without a pause, while each group receives and acknowledges on one connection."""
    nodes = len(target.cluster.nodes)

    def client(number: int, *flags: object) -> Figures:
        return secure_bench(target, "grpc", "--endpoint", target.endpoint(number), "--duration", "5m", *flags)

    def send(seconds: int) -> tuple[int, dict[str, float]]:
        # A consumer stops at a count, so the round has a size instead of a duration.
        count = 200 * seconds * nodes
        sending = ["--connections", 5, "--in-flight", 1, "--count", count // nodes]
        receiving = ["--connections", 1, "--in-flight", 1, "--count", count, "--group"]
        began = time.monotonic()
        with ThreadPoolExecutor(GROUPS_MAX + nodes) as threads:
            groups = [threads.submit(client, number, *receiving, target.group(number)) for number in range(GROUPS_MAX)]
            # Concurrent producers can generate the same message id. Their sizes differ, so that none is deduplicated.
            producers = [threads.submit(client, number, *sending, "--size", 1023 + number) for number in range(nodes)]
            for pending in producers:
                pending.result()
            for group in groups:
                require_success(group.result(), count)
        return count, {"messages/s": count / (time.monotonic() - began)}

    yield send


@contextlib.contextmanager
def remoting_flood(target: Target, in_flight: int) -> Iterator[Round]:
    """Sends to all write names without a pause, while a group pulls and commits."""
    cluster = target.cluster
    consume = ["consume", "--tls", "-n", cluster.namesrv, "--topic", target.topic, "--group", target.group(0)]
    with (
        name_server([node.broker for node in cluster.nodes], self_signed(target.scratch)) as routes,
        background(*consume, "--from", "first") as received,
    ):

        def send(seconds: int) -> tuple[int, dict[str, float]]:
            before = received()
            load = ["--connections", 15, "--in-flight", in_flight, "--duration", f"{seconds}s"]
            figures = secure_bench(target, "produce", "-n", routes, *load)
            ended = time.monotonic()
            # `bench` sends one more message, which would create the topic.
            await_deliveries(received, before + figures["messages"] + 1)
            return figures["messages"], {
                "messages/s": figures["messages"] / (figures["seconds"] + time.monotonic() - ended),
                "send P50 ms": figures["latencyMicros"]["p50"] / 1000,
                "send P99 ms": figures["latencyMicros"]["p99"] / 1000,
            }

        yield send


@contextlib.contextmanager
def remoting_paced(target: Target) -> Iterator[Round]:
    """Sends to the leader at a fixed rate, and measures the time until a waiting pull returns each message."""

    def send(seconds: int) -> tuple[int, dict[str, float]]:
        load = ["--rate", 2_000, "--duration", f"{seconds}s"]
        figures = secure_bench(target, "latency", "-n", target.cluster.namesrv, *load)
        latencies = {f"end-to-end {rank} ms": figures[f"late {rank} ms"] for rank in ("P50", "P99")}
        return figures["messages"], {"messages/s": figures["messagesPerSecond"], **latencies}

    yield send


FAN_OUT: dict[str, Load] = {
    f"Java gRPC, {JAVA_RATE}/s, ten groups": partial(java_clients, groups=GROUPS_MAX),
    "gRPC, 15×1, ten groups": grpc_flood,
}
# The floods come last, so that their checkpoints and uploads do not count for a light load.
LOADS: dict[str, Load] = {
    f"Java gRPC, {JAVA_RATE}/s, no group": partial(java_clients, groups=0),
    f"Java gRPC, {JAVA_RATE}/s, one group": partial(java_clients, groups=1),
    **FAN_OUT,
    "remoting, 2,000/s, tailing pulls": remoting_paced,
    "remoting, 15×1, one pull group": partial(remoting_flood, in_flight=1),
    "remoting, 15×64, one pull group": partial(remoting_flood, in_flight=64),
}


def packets() -> int:
    """Returns the number of TCP segments with data that all processes of this network namespace have sent."""
    names, values, *_ = map(str.split, Path("/proc/net/netstat").read_text().splitlines())
    return int(values[names.index("TCPOrigDataSent")])


def measure_round(cluster: Cluster, send: Round, seconds: int, idle_packet_rate: float) -> dict[str, float]:
    """Returns the clients' results and the costs per message. The costs exclude the two scrapes."""

    def counters() -> dict[str, float]:
        return cluster.process_counters() | {"packets": packets() - idle_packet_rate * time.monotonic()}

    os.sync()
    before = cluster.log_counters() | counters()
    count, results = send(seconds)
    time.sleep(SETTLE_SECONDS)
    after = counters() | cluster.log_counters()
    return results | {name: (after[name] - before[name]) / count for name in after}


def measure(run: Run, loads: dict[str, Load]) -> None:
    """Measures each load. A baseline has its own cluster, and the load alternates between the two."""
    seconds = run.size["live"]
    with contextlib.ExitStack() as running:
        clusters = {kind: running.enter_context(reference_cluster(binary(kind), run.scratch)) for kind in run.kinds()}
        running.enter_context(environment(HOTFIRE_ACCESS_KEY=ACCESS_KEY, HOTFIRE_SECRET_KEY=SECRET_KEY))
        before = packets()
        time.sleep(seconds)
        idle_packet_rate = (packets() - before) / seconds
        for index, (name, load) in enumerate(loads.items()):
            note(f"  {name}")
            with contextlib.ExitStack() as clients:
                senders = {}
                for kind, cluster in clusters.items():
                    target = Target(cluster, f"bench_{index}", run.scratch)
                    target.create()
                    senders[kind] = clients.enter_context(load(target))
                    senders[kind](seconds)
                for number in range(run.rounds):
                    results = {
                        kind: measure_round(clusters[kind], senders[kind], seconds, idle_packet_rate)
                        for kind in run.kinds(number)
                    }
                    run.compare(name, results)
