"""Benchmarks that need their own servers: a replica group.

Each server is started and warmed up once, and then runs all of its rounds.
"""

import contextlib
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from . import comparisons
from .servers import Server, Size, free_ports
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

    def run(self, part: Callable[[Setup], None]) -> None:
        self.directory.mkdir()
        self.running.callback(shutil.rmtree, self.directory, ignore_errors=True)
        with self.running:
            part(self)

    def start(self, settings: Sequence[str] = (), first: Server | None = None, flush: str = "ASYNC") -> Server:
        directory = self.directory / f"broker-{len(first.replicas) + 1 if first else 0}"
        server = Server(self.name, directory, flush, self.version, settings, first)
        self.running.callback(server.stop)
        return server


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
