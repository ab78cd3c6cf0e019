"""Counts a single broker's instructions and allocations per message with callgrind.

The counts exclude the kernel. They need no hardware counters, which most virtual machines lack.
"""

import contextlib
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from .clients import BODY, await_deliveries, java_sdk, producer, push_consumer
from .consumers import Run
from .servers import Failed, Server, bench, require_success

# The calls of mimalloc's entry points.
ALLOCATIONS = re.compile(r"^cfn=mi_w?(?:m|z|re|rez)alloc(?:_small|_aligned)?(?:'\d+)?\ncalls=(\d+)", re.MULTILINE)
PIPELINED = ["--connections", 4, "--in-flight", 64]
LOADS: dict[str, list[object]] = {
    "remoting send": ["produce", "--topic", "remoting", *PIPELINED],
    "remoting pull": ["consume", "--topic", "remoting", "--connections", 4],
    "gRPC send": ["grpc", "--topic", "grpc", *PIPELINED],
    "gRPC receive and ack": ["grpc", "--topic", "grpc", "--connections", 4, "--group", "readers"],
}


def count_allocations(profile: str) -> int:
    """Counts the calls of mimalloc's entry points, except those from mimalloc itself."""
    functions = profile.split("\nfn=")
    callers = [function for function in functions if not function.startswith(("mi_", "_mi_"))]
    return sum(int(calls) for caller in callers for calls in ALLOCATIONS.findall(caller))


class Profiler:
    """Writes one profile for each load, and collects its counts."""

    def __init__(self, server: Server, output: Path) -> None:
        self.server = server
        self.output = output
        self.dumps = 0
        self.counts: dict[str, float] = {}

    def control(self, option: str) -> None:
        subprocess.run(["callgrind_control", option, str(self.server.pid)], check=True, capture_output=True)

    @contextlib.contextmanager
    def profile(self, name: str) -> Iterator[list[int]]:
        """Profiles a block, which adds its numbers of messages to the list."""
        messages: list[int] = []
        self.control("--zero")
        yield messages
        self.control("--dump")
        self.dumps += 1
        dump = Path(f"{self.output}.{self.dumps}")
        text = dump.rename(f"{self.output}.{name.replace(' ', '-')}").read_text()
        allocations = count_allocations(text)
        if not allocations:
            raise Failed("failed to count allocations: the profile names no allocator; use a binary with symbols")
        instructions = int(re.findall(r"^totals: (\d+)", text, re.MULTILINE)[0])
        self.counts[f"{name}, instructions"] = instructions / sum(messages)
        self.counts[f"{name}, allocations"] = allocations / sum(messages)


def pipelined(profiler: Profiler, count: int) -> None:
    for name, load in LOADS.items():
        # Receives can exceed their count, and must not wait at the end of the topic.
        total = 2 * count if name.endswith("send") else count
        require_success(bench(profiler.server, *load, "--duration", "5m", "--count", total // 10))
        with profiler.profile(name) as messages:
            figures = bench(profiler.server, *load, "--duration", "5m", "--count", total)
            messages.append(require_success(figures, total)["messages"])


def tailed(profiler: Profiler, count: int) -> None:
    """Sends so slowly that each message ends one waiting pull."""
    rate = 100
    load = ["latency", "--topic", "tailed", "--rate", rate, "--size", 1024]
    require_success(bench(profiler.server, *load, "--duration", "2s"))
    with profiler.profile("tailed message") as messages:
        figures = bench(profiler.server, *load, "--duration", f"{max(count // rate, 2)}s")
        messages.append(require_success(figures)["messages"])


def live(profiler: Profiler, scratch: Path, count: int) -> None:
    """Sends each message after the previous one was delivered, so that messages share no work."""
    endpoint = f"127.0.0.1:{profiler.server.grpc}"
    with java_sdk(scratch) as sdk:
        sender = producer(sdk, endpoint, "live", tls=False)
        received = push_consumer(sdk, endpoint, "live", "listeners", tls=False)

        def deliver(count: int) -> None:
            for _ in range(count):
                before = received()
                sender.send(BODY)
                await_deliveries(received, before + 1)
                time.sleep(0.02)

        deliver(16)
        with profiler.profile("live gRPC message") as messages:
            deliver(count)
            messages.append(count)


def measure(run: Run, profiles: Path) -> None:
    """Profiles each binary once. The console is off, because it samples the broker in the background."""
    profiles.mkdir(parents=True, exist_ok=True)
    results = {}
    for kind in run.kinds():
        output = profiles.resolve() / f"callgrind.{kind}"
        callgrind = ["valgrind", "--tool=callgrind", "--compress-strings=no", f"--callgrind-out-file={output}"]
        with run.server("profiled", kind, flags=["--console", "off"], wrapper=callgrind) as server:
            for topic in ("remoting", "grpc", "tailed", "live"):
                server.admin("topic", "create", topic, "--queues", 8)
            profiler = Profiler(server, output)
            pipelined(profiler, run.size["profiled"])
            tailed(profiler, run.size["profiled"] // 10)
            live(profiler, run.scratch, run.size["profiled"] // 50)
            results[kind] = profiler.counts
    run.compare("per message", results)
