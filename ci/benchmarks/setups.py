"""Benchmarks that need their own servers: POP, many topics, ACL with TLS, and a replica group.

Each server is started and warmed up once, and then runs all of its rounds.
"""

import contextlib
import json
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from . import comparisons
from .servers import PROXY, PROXY_VERSION, Server, Size, bench, free_ports, warm_up
from .table import Table


@contextlib.contextmanager
def account(file: Path) -> Iterator[list[str]]:
    """Writes an accounts file and makes the load generator sign its requests. Yields the broker's settings."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("accounts:\n- {accessKey: the-user, secretKey: the-secret, defaultTopicPerm: PUB|SUB}\n")
    with environment(HOTFIRE_ACCESS_KEY="the-user", HOTFIRE_SECRET_KEY="the-secret"):
        yield ["aclEnable=true", f"aclFile={file}"]


@contextlib.contextmanager
def environment(**variables: str) -> Iterator[None]:
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in variables:
            del os.environ[name]


@dataclass
class Setup:
    """One part for one kind of server."""

    table: Table
    name: str
    directory: Path
    size: Size
    rounds: int
    version: str
    running: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)

    def run(self, part: Callable[["Setup"], None]) -> None:
        self.directory.mkdir()
        self.running.callback(shutil.rmtree, self.directory, ignore_errors=True)
        with self.running:
            part(self)

    def start(self, settings: Sequence[str] = (), first: Server | None = None, flush: str = "ASYNC") -> Server:
        directory = self.directory / f"broker-{len(first.replicas) + 1 if first else 0}"
        version = PROXY_VERSION if self.name == PROXY else self.version
        server = Server(self.name, directory, flush, version, settings, first)
        self.running.callback(server.stop)
        return server

    def measure_sends(self, server: Server, work: str, *flags: object) -> None:
        load = ["produce", *flags, "--topic"]
        warm_up(server, load, self.size)
        for _ in range(self.rounds):
            os.sync()
            figures = bench(server, *load, "warm-up", "--duration", f"{self.size['send']}s")
            self.table.add_sends(self.name, work, figures)


def pop(setup: Setup) -> None:
    server, size = setup.start(), setup.size
    server.wait_until_writable()
    warm_up(server, ["produce", "--topic"], size)
    bench(server, "produce", "--topic", "warm-up", "--count", size["read"] // 2)
    warm_up(server, ["pop", "--topic"], size)
    for number in range(setup.rounds):
        os.sync()
        figures = bench(
            server, "pop", "--topic", "warm-up", "--group", f"pop-{number}", "--duration", f"{size['send']}s"
        )
        setup.table.add_sends(setup.name, "POP and acknowledge, 16×32", figures)


def topics(setup: Setup) -> None:
    """Writes the topic table in advance, because RocketMQ rewrites and registers it for every new topic."""
    count = setup.size["topics"]
    names = [f"warm-up-{number}" for number in range(count)]
    table = {name: {"topicName": name, "readQueueNums": 1, "writeQueueNums": 1, "perm": 6} for name in names}
    config = setup.directory / "broker-0" / ("config" if setup.name == "hotfire" else "store/config")
    config.mkdir(parents=True)
    (config / "topics.json").write_text(json.dumps({"topicConfigTable": table}))
    server = setup.start()
    server.wait_until_writable()
    # The first message of a topic creates its files.
    bench(server, "produce", "--topic", "warm-up", "--topics", count, "--count", 2 * count)
    setup.measure_sends(server, f"sends to {count:,} topics, 16×64", "--topics", count)


def secure(setup: Setup) -> None:
    settings = setup.running.enter_context(account(setup.directory / "broker-0/conf/plain_acl.yml"))
    # RocketMQ accepts TLS by default, and needs this package to generate its certificate.
    setup.running.enter_context(environment(JAVA_TOOL_OPTIONS="--add-opens=java.base/sun.security.x509=ALL-UNNAMED"))
    server = setup.start([*settings, "tls.enable=true"] if setup.name == "hotfire" else settings[:1])
    server.wait_until_writable("--tls")
    setup.measure_sends(server, "signed sends over TLS, 16×64", "--tls")


def quorum(setup: Setup) -> None:
    """Runs three broker processes with SYNC_FLUSH. The CPU time is their sum.

    The two groups cannot alternate, because a paused DLedger group would elect another leader, whose code is cold.
    """
    peers = ";".join(f"n{number}-127.0.0.1:{port}" for number, port in enumerate(free_ports(3)))
    settings = ["brokerName=broker-a", "enableDLegerCommitLog=true", "dLegerGroup=broker-a", f"dLegerPeers={peers}"]
    first = setup.start([*settings, "dLegerSelfId=n0"], flush="SYNC")
    for number in (1, 2):
        first.replicas.append(setup.start([*settings, f"dLegerSelfId=n{number}"], first, flush="SYNC"))
    first.wait_until_writable()
    first.admin("topic", "create", "replicated", "--queues", 8)
    comparisons.measure(setup.table, setup.name, first, setup.size, comparisons.replicated, setup.rounds)


PARTS = {"pop": pop, "topics": topics, "secure": secure, "quorum": quorum}
