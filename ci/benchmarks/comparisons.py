"""The loads that compare a replica group with DLedger, and the gRPC endpoint with RocketMQ's proxy."""

import os
import time
from collections.abc import Callable

from . import jit
from .chart import Panel
from .servers import Server, Size, bench
from .table import Table

REPLICATED = "three replicas"
GRPC = "gRPC"
COMPILING = "JIT, % of CPU"

# Runs each load once for a number of seconds, and adds the results to the table under the server's name.
Loads = Callable[[Table, str, Server, int], None]


def replicated(table: Table, name: str, server: Server, seconds: int) -> None:
    common = ["--topic", "replicated", "--connections", 16, "--duration", f"{seconds}s"]
    # The lightest load comes first, because a cold DLedger group rejects sends at a fixed rate.
    for in_flight in (1, 64):
        os.sync()
        figures = bench(server, "produce", *common, "--in-flight", in_flight)
        table.add_sends(name, f"{REPLICATED}: sends, 16×{in_flight}", figures)
    os.sync()
    figures = bench(server, "latency", *common, "--rate", 1_000)
    values = {f"end-to-end {rank} ms": figures[f"late {rank} ms"] for rank in ("P50", "P99")}
    work = f"{REPLICATED}: 1,000/s with tailing consumers"
    table.add(name, work, **values)
    table.add_failures(name, work, figures)


def grpc(table: Table, name: str, server: Server, seconds: int) -> None:
    """Sends to a new topic, and then receives those messages, each with its own acknowledgement."""
    server.wait_for(server.grpc)
    topic = f"grpc-{time.time_ns() // 1_000_000}"
    server.admin("topic", "create", topic, "--queues", 8, "--message-type", "normal")
    common = ["grpc", "--topic", topic, "--connections", 16, "--duration", f"{seconds}s"]
    sent = 0
    for in_flight in (1, 64):
        os.sync()
        figures = bench(server, *common, "--in-flight", in_flight)
        table.add_sends(name, f"{GRPC}: sends, 16×{in_flight}", figures)
        sent += figures["messages"]
    os.sync()
    # Stop before the end of the topic, where receives would wait.
    figures = bench(server, *common, "--group", topic, "--count", max(1, sent * 3 // 4))
    table.add_sends(name, f"{GRPC}: receive and acknowledge, 16×2×32", figures)


def measure(table: Table, name: str, server: Server, size: Size, loads: Loads, rounds: int = 1) -> None:
    """Warms up the server with the loads themselves, and then records their results."""
    seconds = 1 if server.is_ours or server.is_warm else size["warm"]
    jit.warm_up(server, lambda: loads(Table(), name, server, seconds), size)
    for _ in range(rounds):
        percent = jit.compiler_percent(server, lambda: loads(table, name, server, size["live"]))
        if not server.is_ours:
            table.add(name, f"all {loads.__name__} loads", **{COMPILING: percent})


def cold_results(table: Table, rival: str) -> list[str]:
    """Returns an error for each comparison in whose median round the JVMs were still compiling."""
    shares = {work: table.median(rival, work, name) or 0 for work, name in table.rows if name == COMPILING}
    return [
        f"{work}: {rival} spent {percent:.0f}% of its CPU time compiling; raise --warm-up"
        for work, percent in shares.items()
        if percent > jit.COLD_PERCENT
    ]


def panel(title: str, table: Table, prefix: str, rival: str) -> Panel:
    """Returns the median rates of the loads that both servers have completed."""
    rates = {}
    for work, _ in table.rows:
        ours = table.median("hotfire", work, "messages/s")
        theirs = table.median(rival, work, "messages/s")
        if work.startswith(f"{prefix}: ") and ours and theirs:
            rates[work.removeprefix(f"{prefix}: ").capitalize()] = (ours, theirs)
    return Panel(title, ("hotfire", rival), rates)
