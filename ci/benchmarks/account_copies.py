"""Compares the CPU time of `broker join` and of a new replica for 200 accounts and for 2,000."""

import shutil
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

from .servers import START_SECONDS_MAX, Failed, Server, Size, free_ports, hotfire
from .setups import environment
from .table import Table

FEW = 200
MANY = 2_000
ADMINISTRATOR = "- {accessKey: administrator, secretKey: the-secret, admin: true}\n"


def measure(directory: Path, count: int) -> dict[str, float]:
    """Returns the CPU seconds in which a joining broker, and then its new slave, receive `count` accounts."""
    with ExitStack() as servers, environment(HOTFIRE_ACCESS_KEY="administrator", HOTFIRE_SECRET_KEY="the-secret"):

        def start(name: str, accounts: int, source: Server | None, *settings: str) -> Server:
            file = directory / f"{name}.yml"
            entries = (f"- {{accessKey: service-{number}, secretKey: the-secret}}\n" for number in range(accounts))
            file.write_text("accounts:\n" + ADMINISTRATOR + "".join(entries))
            shared = ["aclEnable=true", f"aclFile={file}", "clusterSecret=the-secret-of-this-benchmark-cluster"]
            server = Server("hotfire", directory / name, "ASYNC", "", [*shared, *settings], source)
            servers.callback(server.stop)
            return server

        def cpu_when_complete(server: Server) -> float:
            for _ in range(START_SECONDS_MAX * 10):
                if server.directory.with_suffix(".yml").read_text().count("service-") == count:
                    # The broker rebuilds its index after it has written the file.
                    time.sleep(1)
                    return server.cpu_seconds()
                time.sleep(0.1)
            raise Failed(f"the broker lacks accounts; see {server.log}")

        source = start("source", count, None)
        source.wait_until_writable()
        (port,) = free_ports(1)
        master = start("master", 0, source, "brokerName=joined", f"haListenPort={port}")
        time.sleep(1)
        startup = master.cpu_seconds()
        command = [hotfire(), "broker", "join", "joined", "--yes", "-n", source.namesrv]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Failed(f"failed to join the broker: {done.stderr}")
        join = cpu_when_complete(master) - startup
        follows = ["brokerRole=SLAVE", "brokerId=1", f"haMasterAddress=127.0.0.1:{port}"]
        slave = start("slave", 0, source, "brokerName=joined", *follows)
        return {"broker join": join, "a new replica, with its startup": cpu_when_complete(slave)}


def copy(table: Table, scratch: Path, _size: Size) -> None:
    cpu = {}
    for count in (FEW, MANY):
        directory = scratch / "accounts"
        directory.mkdir()
        try:
            cpu[count] = measure(directory, count)
        finally:
            shutil.rmtree(directory, ignore_errors=True)
    for work in cpu[FEW]:
        values = {f"server CPU-ms, {count:,} accounts": 1000 * seconds[work] for count, seconds in cpu.items()}
        table.add("hotfire", work, **values, ratio=cpu[MANY][work] / cpu[FEW][work])
