"""The costs of consumption at production size, and a comparison with an earlier binary.

Every ratio compares measurements that directly follow each other, because the machine's speed varies.
"""

import contextlib
import json
import os
import shutil
import signal
import socket
import statistics
import struct
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from .production import log_bytes
from .servers import BASELINE, FLOOR, ROOT, Failed, Figures, Server, Size, bench, hotfire
from .table import aligned, shown

PACED = ["--rate", 20_000, "--connections", 8]
POP_MESSAGE = 200050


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


@contextlib.contextmanager
def receiver(server: Server, topic: str, mode: str, count: int) -> Iterator[Callable[[], int]]:
    """Runs receiver.py, and yields a function that returns the number of messages that it has received."""
    sdk = subprocess.check_output([ROOT / "ci/interop/build", "grpc-python"], text=True).strip()
    command = [f"{sdk}/venv/bin/python", "-m", "benchmarks.receiver", str(server.grpc), topic, mode, str(count)]
    # The SDK creates a log directory in the home directory.
    environment = {**os.environ, "HOME": str(server.directory.parent)}
    with subprocess.Popen(
        command, 0, cwd=ROOT / "ci", env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:

        def received() -> int:
            assert process.stdin and process.stdout
            process.stdin.write(b"\n")
            return int(process.stdout.readline())

        try:
            received()
            yield received
        finally:
            process.kill()


def fill(server: Server, topic: str, count: int) -> None:
    """Creates a topic with `count` small messages. `bench` sends one message more than requested."""
    subprocess.check_output([hotfire(), "topic", "create", topic, "--queues", "8", "-n", server.namesrv])
    bench(server, "produce", "--topic", topic, "--size", 16, "--count", count - 1)


def waiting_receives(run: Run) -> None:
    """Sends single messages to a group whose gRPC receives all wait."""
    with contextlib.ExitStack() as running:
        groups = {}
        for count in (10, 1000):
            server = running.enter_context(run.server(f"waiting-{count}"))
            fill(server, "jobs", 8)
            groups[count] = server, running.enter_context(receiver(server, "jobs", "wait", count))
        for number in range(run.rounds):
            cpu = {}
            for count in sorted(groups, reverse=number % 2 == 1):
                server, received = groups[count]
                before, began = received(), server.cpu_seconds()
                load = ["--connections", 1, "--rate", 50, "--duration", f"{run.size['send']}s"]
                sent = bench(server, "produce", "--topic", "jobs", *load)["messages"] + 1
                deadline = time.monotonic() + 30
                while received() < before + sent:
                    if time.monotonic() > deadline:
                        raise Failed(f"{count} waiting receives did not get all messages")
                    time.sleep(0.01)
                cpu[count] = (server.cpu_seconds() - began) * 1e6 / sent
            run.add("waiting receives, CPU µs per message: 1,000 / 10", cpu[1000], cpu[10])


def held_messages(run: Run) -> None:
    """Measures the growth of the log while a push consumer holds its messages."""
    count, seconds = run.size["held"], run.size["hold"]
    with run.server("held") as server:
        fill(server, "held", count)
        with receiver(server, "held", "hold", count) as received:
            time.sleep(seconds / 8)
            before = log_bytes(server)
            time.sleep(seconds)
            written = log_bytes(server) - before
            if received() != count:
                raise Failed("the broker redelivered messages that a push consumer held")
    run.add(f"log for {count:,} held messages, GB per day", written / seconds * 86_400 / 1e9)


def lease_all(server: Server, topic: str, count: int) -> None:
    """Pops `count` messages in batches of 32, and acknowledges none of them."""
    fields = {"consumerGroup": "holders", "topic": topic, "queueId": "-1", "maxMsgNums": "32", "initMode": "0"}
    fields |= {"invisibleTime": "3600000", "pollTime": "5000", "clientId": "benchmark@1"}
    with socket.create_connection(("127.0.0.1", server.port), 60) as link, link.makefile("rb") as responses:
        while count > 0:
            fields["bornTime"] = str(time.time_ns() // 1_000_000)
            header = json.dumps({"code": POP_MESSAGE, "opaque": count, "flag": 0, "extFields": fields}).encode()
            link.sendall(struct.pack(">II", 4 + len(header), len(header)) + header)
            length, at = (int.from_bytes(responses.read(4), "big") for _ in range(2))
            frame = responses.read(length - 4)
            if at == len(frame):
                raise Failed(f"failed to pop the last {count} messages: {frame!r}")
            while at < len(frame):
                at += int.from_bytes(frame[at : at + 4], "big")
                count -= 1


def lease_memory(run: Run) -> None:
    """Measures the broker's peak memory, without mapped files, while it creates leases and writes their snapshot."""
    count = run.size["leases"]
    with run.server("leases") as server, ThreadPoolExecutor(1) as thread:
        fill(server, "leased", count)
        leased = thread.submit(lease_all, server, "leased", count)
        saved = thread.submit(time.sleep, run.size["steady"])
        peak = 0.0
        while not saved.done():
            peak = max(peak, server.memory_mb())
            time.sleep(0.005)
        leased.result()
    run.add(f"peak memory with {count:,} leases, MB", peak)


def paced_load(server: Server, kind: str, seconds: int) -> Figures:
    """Runs a paced load. The server is paused afterwards, so that a JVM's timers do not disturb other servers."""
    os.kill(server.pid, signal.SIGCONT)
    try:
        time.sleep(0.2)
        return bench(server, kind, "--topic", kind, *PACED, "--duration", f"{seconds}s")
    finally:
        if not server.is_ours:
            os.kill(server.pid, signal.SIGSTOP)


def paced(run: Run) -> None:
    """Measures sends at 20,000/s, alone and with tailing consumers."""
    loads = [(FLOOR, "produce"), ("hotfire", "produce"), ("hotfire", "latency"), ("RocketMQ", "latency")]
    if run.has_baseline:
        loads[2:2] = [(BASELINE, "produce"), (BASELINE, "latency")]
    with contextlib.ExitStack() as running:
        # Sizes do not depend on the available CPU time, so they are measured while the JVM warms up.
        with ThreadPoolExecutor() as threads:
            sizes = [threads.submit(measure, run) for measure in (held_messages, lease_memory)]
            servers = {name: running.enter_context(run.server(name, name)) for name in dict(loads)}
            for _ in range(run.size["warm-ups"]):
                paced_load(servers["RocketMQ"], "latency", run.size["warm"])
        for name, kind in loads:
            paced_load(servers[name], kind, 1)
        for number in range(run.rounds):
            results = {}
            for name, kind in loads[:: -1 if number % 2 else 1]:
                os.sync()
                results[name, kind] = paced_load(servers[name], kind, run.size["send"])
            sends, tailing = results["hotfire", "produce"], results["hotfire", "latency"]
            run.add("paced sends, CPU µs: hotfire / floor", sends["cpu"], results[FLOOR, "produce"]["cpu"])
            run.add("tailing, CPU µs: RocketMQ / hotfire", results["RocketMQ", "latency"]["cpu"], tailing["cpu"])
            if run.has_baseline:
                run.add("paced sends, CPU µs: hotfire / baseline", sends["cpu"], results[BASELINE, "produce"]["cpu"])
                for key, name in {"cpu": "CPU µs", "late P50 ms": "P50 ms", "late P99 ms": "P99 ms"}.items():
                    run.add(f"tailing, {name}: hotfire / baseline", tailing[key], results[BASELINE, "latency"][key])
    for measurement in sizes:
        measurement.result()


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
