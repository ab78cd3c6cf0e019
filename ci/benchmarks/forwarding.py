"""The cost of sends through a follower, from many connections, and with tailing consumers."""

import contextlib
import copy
import json
import os
import re
import shutil
import socket
import socketserver
import ssl
import struct
import threading
import time
from collections.abc import Iterator

from .consumers import Run
from .production import CONNECTIONS, LOADS, PIPELINED, TAILING
from .servers import FLOOR, Failed, Server, bench, warm_up

GET_ROUTE = 105


def frame(header: dict[str, object], body: bytes = b"") -> bytes:
    encoded = json.dumps(header).encode()
    return struct.pack(">II", 4 + len(encoded) + len(body), len(encoded)) + encoded + body


def write_addresses(server: Server, topic: str) -> list[str]:
    """Returns the addresses of a group of three, with the leader first."""
    host, port = server.namesrv.split(":")
    with socket.create_connection((host, int(port)), 60) as link, link.makefile("rb") as responses:
        for _ in range(60):
            link.sendall(frame({"code": GET_ROUTE, "opaque": 1, "flag": 0, "extFields": {"topic": topic}}))
            length, header_length = struct.unpack(">II", responses.read(8))
            body = responses.read(length - 4)[header_length:].decode() or "{}"
            # Routes have unquoted numeric keys.
            brokers = json.loads(re.sub(r"([{,])(\d+):", r'\1"\2":', body)).get("brokerDatas", [])
            if len(brokers) == 3:
                brokers.sort(key=lambda broker: broker["brokerName"])
                return [broker["brokerAddrs"]["0"] for broker in brokers]
            time.sleep(1)
    raise Failed(f"the route of {topic} has no write names")


@contextlib.contextmanager
def routed_to(server: Server, addresses: list[str]) -> Iterator[Server]:
    """Yields `server` with a name server that lists `addresses` as brokers."""
    routed = copy.copy(server)
    with name_server(addresses) as routed.namesrv:
        yield routed


@contextlib.contextmanager
def name_server(addresses: list[str], tls: ssl.SSLContext | None = None) -> Iterator[str]:
    """Yields the address of a name server that lists `addresses` as brokers. `hotfire bench` skips write names."""
    names = {f"member-{number}": address for number, address in enumerate(addresses)}
    queues = {"readQueueNums": 4, "writeQueueNums": 4, "perm": 6, "topicSysFlag": 0}
    route = {
        "brokerDatas": [{"cluster": "bench", "brokerName": name, "brokerAddrs": {"0": names[name]}} for name in names],
        "queueDatas": [{"brokerName": name, **queues} for name in names],
    }

    class Routes(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            while prefix := self.rfile.read(8):
                length, header_length = struct.unpack(">II", prefix)
                data = self.rfile.read(length - 4)
                is_binary = prefix[4] == 1
                opaque = int.from_bytes(data[5:9], "big") if is_binary else json.loads(data[:header_length])["opaque"]
                self.wfile.write(frame({"code": 0, "opaque": opaque, "flag": 1}, json.dumps(route).encode()))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Routes) as namesrv:
        if tls:
            namesrv.socket = tls.wrap_socket(namesrv.socket, server_side=True)
        threading.Thread(target=namesrv.serve_forever).start()
        try:
            yield f"127.0.0.1:{namesrv.server_address[1]}"
        finally:
            namesrv.shutdown()


def measure(run: Run, server: Server, load: list[object], metric: str) -> float:
    os.sync()
    return float(bench(server, *load, "--duration", f"{run.size['send']}s")[metric])


def through_follower(run: Run) -> None:
    """Compares the send rates at a follower and at the leader of one SYNC_FLUSH group."""
    directory = run.scratch / "forwarding"
    with contextlib.ExitStack() as running:
        running.callback(shutil.rmtree, directory, ignore_errors=True)
        group = Server("hotfire", directory, "SYNC", run.version, flags=["--cluster", "3"])
        running.callback(group.stop)
        group.wait_until_writable()
        bench(group, *LOADS[PIPELINED], "--duration", "1s")
        for number in range(run.rounds):
            leader, follower, _ = write_addresses(group, "pipelined")
            rates = {}
            for address in [leader, follower][:: -1 if number % 2 else 1]:
                with routed_to(group, [address]) as member:
                    rates[address] = measure(run, member, LOADS[PIPELINED], "messagesPerSecond")
            run.add("SYNC_FLUSH group, 16×64, messages/s: follower / leader", rates[follower], rates[leader])


def many_connections(run: Run) -> None:
    """Compares the CPU time for 1,000 synchronous producers with the floor."""
    with run.server("connections") as server, run.server("connections-floor", FLOOR) as floor:
        warm_up(server, ["produce", "--topic"], run.size)
        for _ in range(run.rounds):
            cpu = measure(run, server, LOADS[CONNECTIONS], "cpu")
            run.add("1,000×1, CPU µs per message: hotfire / floor", cpu, measure(run, floor, LOADS[CONNECTIONS], "cpu"))


def tailing(run: Run) -> None:
    """Compares the CPU time for paced sends with and without tailing consumers."""
    with run.server("tailing") as server:
        warm_up(server, ["produce", "--topic"], run.size)
        for _ in range(run.rounds):
            alone = measure(run, server, ["produce", *LOADS[TAILING][1:]], "cpu")
            cpu = measure(run, server, LOADS[TAILING], "cpu")
            run.add("20,000/s, CPU µs per message: with tailing consumers / sends alone", cpu, alone)


PARTS = {"follower": through_follower, "connections": many_connections, "tailing": tailing}
