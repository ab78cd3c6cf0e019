"""The cost of quotas that are not exceeded, and the effect of a flood on another topic."""

import contextlib
import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from .consumers import Run
from .servers import Failed, Server, bench, hotfire, warm_up

PIPELINED = ["produce", "--topic", "pipelined", "--connections", 16, "--in-flight", 64]
# The limit of the flooded topic, in messages per second.
QUOTA = 2_000
# A limit that no load reaches.
HIGH = str(1 << 40)


def quota(server: Server, *arguments: str) -> None:
    subprocess.check_output([hotfire(), "quota", *arguments, "-n", server.namesrv])


def unused(run: Run) -> None:
    """Compares sends without quotas, beside the quotas of other tenants, and below their own quota."""
    quotas = {
        "no quotas": [],
        "quotas of other tenants": [("--topic", "other"), ("--account", "other"), ("--group", "other")],
        "an own quota that is not reached": [("--topic", "pipelined")],
    }
    with contextlib.ExitStack() as running:
        servers = {name: running.enter_context(run.server(f"quotas-{at}")) for at, name in enumerate(quotas)}
        for name, server in servers.items():
            for tenant in quotas[name]:
                quota(server, "set", *tenant, "--send-messages", HIGH, "--send-bytes", HIGH)
            warm_up(server, ["produce", "--topic"], run.size)
        for number in range(run.rounds):
            cpu = {}
            for name in list(servers)[:: -1 if number % 2 else 1]:
                os.sync()
                cpu[name] = bench(servers[name], *PIPELINED, "--duration", f"{run.size['send']}s")["cpu"]
            for name in list(servers)[1:]:
                run.add(f"sends, CPU µs per message: {name} / no quotas", cpu[name], cpu["no quotas"])


def flood(run: Run) -> None:
    """Measures one topic while another is offered its quota, and then ten times its quota."""
    seconds = run.size["send"]

    def p99_ms(server: Server, rate: int) -> float:
        # Each response is held for a second, so the flood needs more than a second of requests in flight.
        load = ["--connections", 8, "--in-flight", 8_192, "--rate", rate, "--duration", f"{seconds + 3}s"]
        with ThreadPoolExecutor() as pool:
            flooding = pool.submit(bench, server, "produce", "--topic", "flood", *load)
            time.sleep(2)
            other = bench(server, "produce", "--topic", "other", "--rate", 5_000, "--duration", f"{seconds}s")
        figures = flooding.result()
        if rate > QUOTA and not figures["refused"] or figures["messages"] > QUOTA * (figures["seconds"] + 2) + 1:
            raise Failed(f"the quota did not limit the flood: {figures}")
        # The bucket must be full again for the next load.
        time.sleep(2)
        return float(other["latencyMicros"]["p99"]) / 1000

    with run.server("flood") as server:
        warm_up(server, ["produce", "--topic"], run.size)
        quota(server, "set", "--topic", "flood", "--send-messages", str(QUOTA))
        for _ in range(run.rounds):
            os.sync()
            calm = p99_ms(server, QUOTA)
            run.add("another topic's P99 ms: flood of ten times a quota / no flood", p99_ms(server, 10 * QUOTA), calm)
