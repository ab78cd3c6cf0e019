"""The cost of a pop in a group whose consumers have different filters."""

import contextlib
import json
import os
import socket
import struct
import subprocess
from collections.abc import Callable, Iterator

from .consumers import POP_MESSAGE, Run
from .servers import BASELINE, Failed, Server, hotfire

POPS = 2_000


@contextlib.contextmanager
def consumer(server: Server, topic: str, tag: str) -> Iterator[Callable[[int], bool]]:
    """Yields a function that pops up to a number of messages, and returns true if it received any."""
    fields = {"consumerGroup": "release", "topic": topic, "queueId": "-1", "initMode": "0", "exp": tag}
    fields |= {"invisibleTime": "3600000", "pollTime": "0", "bornTime": "0", "clientId": tag}
    with socket.create_connection(("127.0.0.1", server.port), 60) as link, link.makefile("rb") as responses:

        def pop(count: int) -> bool:
            request = {"code": POP_MESSAGE, "opaque": 1, "flag": 0, "extFields": fields | {"maxMsgNums": str(count)}}
            header = json.dumps(request).encode()
            link.sendall(struct.pack(">II", 4 + len(header), len(header)) + header)
            length, header_length = struct.unpack(">II", responses.read(8))
            return bool(responses.read(length - 4)[header_length:])

        yield pop


def pop_cost(server: Server, topic: str, foreign: int) -> float:
    """Returns the CPU microseconds of a pop while `foreign` messages wait for another consumer."""

    def command(*words: str, lines: int = 0) -> None:
        subprocess.run(
            [hotfire(), *words, "-n", server.namesrv], input=b"body\n" * lines, capture_output=True, check=True
        )

    command("topic", "create", topic, "--queues", "1")
    with consumer(server, topic, "A") as pop, consumer(server, topic, "B") as other:
        pop(1)
        if foreign:
            other(1)
            command("produce", "-t", topic, "--tag", "B", lines=foreign)
        command("produce", "-t", topic, "--tag", "A", lines=POPS + 32)
        if not any(pop(32) for _ in range(foreign + 100)):
            raise Failed("no pop has passed the foreign messages")
        os.sync()
        before = server.cpu_seconds()
        if not all(pop(1) for _ in range(POPS)):
            raise Failed("a pop returned no message")
        cost = (server.cpu_seconds() - before) / POPS * 1e6
        if foreign and not other(1):
            raise Failed("the foreign messages were skipped")
    command("topic", "delete", topic, "--yes")
    return cost


def compare(run: Run) -> None:
    foreign = run.size["leases"] // 10
    with run.server("mixed") as server:
        for number in range(run.rounds):
            uniform = pop_cost(server, f"uniform-{number}", 0)
            mixed = pop_cost(server, f"mixed-{number}", foreign)
            run.add(f"CPU µs per pop: {foreign:,} foreign leases / none", mixed, uniform)
    if run.has_baseline:
        with run.server("current") as current, run.server("earlier", BASELINE) as earlier:
            for number in range(4 * run.rounds):
                order = [current, earlier][:: -1 if number % 2 else 1]
                costs = {server: pop_cost(server, f"round-{number}", 0) for server in order}
                run.add("CPU µs per pop of a uniform group: hotfire / baseline", costs[current], costs[earlier])
