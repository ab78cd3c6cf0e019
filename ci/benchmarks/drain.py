"""The number of messages that one Java gRPC push consumer drains per flush of a busy log.

strace delays every flush, so that the consumer waits for commits and not for a CPU.
"""

import os
import time

from .clients import await_deliveries, background, java_sdk, push_consumer
from .consumers import Run
from .production import sample
from .servers import Failed, Server, bench, require_success

FLUSH_SECONDS = 0.1
# With --daemonize, the server keeps the id of the process that was started.
SLOW_FLUSHES = [
    *("strace", "--daemonize", "--follow-forks", "--seccomp-bpf", f"--output={os.devnull}"),
    *("--trace=fdatasync,msync", f"--inject=fdatasync,msync:delay_exit={FLUSH_SECONDS}s"),
]


def messages_per_flush(run: Run, server: Server, is_fifo: bool) -> float:
    name = "fifo" if is_fifo else "concurrent"
    flushes = run.size["flushes"]
    warm_up = 2 if is_fifo else 20 * flushes
    backlog = 200 * flushes
    server.admin("topic", "create", name, "--queues", 1 if is_fifo else 8)
    server.admin("group", "create", name, *(["--ordered"] if is_fifo else []))
    require_success(bench(server, "produce", "--topic", name, "--size", 16, "--batch", 20, "--count", backlog))
    other_traffic = ["--topic", "other", "--connections", 1, "--rate", 100, "--duration", "10m"]
    with background("bench", "produce", "-n", server.namesrv, *other_traffic), java_sdk(run.scratch) as sdk:
        received = push_consumer(sdk, f"127.0.0.1:{server.grpc}", name, name, tls=False)
        await_deliveries(received, warm_up)
        flushes_before = sample(server, "hotfire_flush_seconds_count")
        received_before = received()
        time.sleep(flushes * FLUSH_SECONDS)
        flushed = sample(server, "hotfire_flush_seconds_count") - flushes_before
        if received() >= backlog:
            raise Failed("the backlog ended during the measurement")
        return (received() - received_before) / flushed


def measure(run: Run) -> None:
    results = {}
    for kind in run.kinds():
        with run.server("drained", kind, flush="SYNC", wrapper=SLOW_FLUSHES) as server:
            results[kind] = {
                "concurrent, eight queues": messages_per_flush(run, server, is_fifo=False),
                "FIFO, one queue": messages_per_flush(run, server, is_fifo=True),
            }
    run.compare("messages per flush of a Java push consumer", results)
