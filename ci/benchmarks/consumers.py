"""The settings and results of a run, and a comparison with an earlier binary.

Every ratio compares measurements that directly follow each other, because the machine's speed varies.
"""

import contextlib
import os
import shutil
import statistics
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from .servers import BASELINE, FLOOR, Server, Size, bench, hotfire
from .table import aligned, shown


@dataclass
class Run:
    """The settings and the results of all measurements."""

    scratch: Path
    size: Size
    rounds: int
    version: str
    has_baseline: bool
    rows: dict[str, list[tuple[float, ...]]] = field(default_factory=dict)

    def add(self, row: str, value: float, reference: float | None = None) -> None:
        self.rows.setdefault(row, []).append((value,) if reference is None else (value / reference, value, reference))

    def kinds(self, number: int = 0) -> list[str]:
        """Returns the binaries to measure, in the order of round `number`."""
        return ["hotfire", BASELINE][:: -1 if number % 2 else 1] if self.has_baseline else ["hotfire"]

    def compare(self, work: str, results: dict[str, dict[str, float]]) -> None:
        """Adds one round's results of the binaries that `kinds` returns."""
        for name, value in results["hotfire"].items():
            if self.has_baseline:
                self.add(f"{work}: {name}: hotfire / baseline", value, results[BASELINE][name])
            else:
                self.add(f"{work}: {name}", value)

    def text(self) -> str:
        lines = [["", "", "median", "range"]]
        for row, rounds in self.rows.items():
            result, *parts = (shown(statistics.median(column)) for column in zip(*rounds, strict=True))
            spread = f"{shown(min(rounds)[0])} to {shown(max(rounds)[0])}" if len(rounds) > 1 else ""
            lines.append([row, " / ".join(parts), result, spread])
        widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
        return "\n".join(aligned(line, widths) for line in lines)

    @contextlib.contextmanager
    def server(
        self,
        name: str,
        kind: str = "hotfire",
        *,
        flush: str = "ASYNC",
        settings: Sequence[str] = (),
        flags: Sequence[str] = (),
        wrapper: Sequence[str] = (),
    ) -> Iterator[Server]:
        server = Server(kind, self.scratch / name, flush, self.version, settings, flags=flags, wrapper=wrapper)
        try:
            if kind != FLOOR:
                server.wait_until_writable()
            yield server
        finally:
            server.stop()
            shutil.rmtree(server.directory, ignore_errors=True)


def fill(server: Server, topic: str, count: int) -> None:
    """Creates a topic with `count` small messages. `bench` sends one message more than requested."""
    subprocess.check_output([hotfire(), "topic", "create", topic, "--queues", "8", "-n", server.namesrv])
    bench(server, "produce", "--topic", topic, "--size", 16, "--count", count - 1)


def pipelined(run: Run) -> None:
    """Compares the maximum rates of the two binaries in many short rounds, after one round of warm-up."""
    count = run.size["read"] // 5
    loads = {
        "sends, 16×64": ["produce"],
        "catch-up pulls": ["consume", "--connections", "4"],
        "batches of 32, 8×16": ["produce", "--batch", "32", "--connections", "8", "--in-flight", "16"],
    }
    with run.server("current") as current, run.server("earlier", BASELINE) as earlier:
        for number in range(4 * run.rounds + 1):
            for row, load in loads.items():
                rates = {}
                for server in [current, earlier][:: -1 if number % 2 else 1]:
                    os.sync()
                    rates[server] = bench(server, *load, "--topic", f"round-{number}", "--count", count)[
                        "messagesPerSecond"
                    ]
                if number:
                    run.add(f"{row}, messages/s: hotfire / baseline", rates[current], rates[earlier])


def startup(run: Run) -> None:
    """Compares the restarts of the two binaries, each on its own store with messages and delayed messages."""
    kinds = ["hotfire", BASELINE]
    for number in range(2 * run.rounds + 1):
        times = {}
        for kind in kinds[:: -1 if number % 2 else 1]:
            os.sync()
            server = Server(kind, run.scratch / f"restarted-{kinds.index(kind)}", "ASYNC", run.version)
            try:
                server.wait_until_writable()
                # The wait for the port polls too rarely to time a restart.
                ready = [line for line in server.log.read_text().splitlines() if "broker started" in line][-1]
                times[kind] = datetime.fromisoformat(ready.split()[0]).timestamp() * 1000 - server.started_ms
                if not number:
                    fill(server, "stored", run.size["read"] // 5)
                    delayed = [hotfire(), "produce", "-n", server.namesrv, "-t", "stored", "--delay", "2d"]
                    subprocess.run(delayed, input=b"later\n" * run.size["delay"], capture_output=True, check=True)
            finally:
                server.stop()
        if number:
            run.add("restart, ms: hotfire / baseline", times["hotfire"], times[BASELINE])
