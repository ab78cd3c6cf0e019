"""Starts and scrapes the servers of one case on loopback."""

import os
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Literal

from benchmarks.bucket import Bucket, running_bucket
from benchmarks.servers import Failed, free_ports, hotfire

from .client import GROUP, TOPIC, Client

SCRATCH = Path(os.environ["SCRATCH"])
WAIT_SECONDS_MAX = 60
# A decommission waits until the routes of all clients have expired.
COMMAND_SECONDS_MAX = 180
# The default of Prometheus.
SCRAPE_SECONDS_MAX = 10

# The value of each series.
Scrape = dict[str, float]
# An access key and its secret key.
Account = tuple[str, str]
Fault = Literal["fsync-hangs", "fsync-slow", "fsync-fails", "disk-filling", "disk-full", "disk-small"]


def wait_until(description: str, condition: Callable[[], bool], seconds: int = WAIT_SECONDS_MAX) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise Failed(f"timed out waiting until {description}")
        time.sleep(0.3)


class Server:
    """A broker, name server, gateway or console with its own working directory."""

    def __init__(self, command: str, directory: Path, settings: dict[str, object]) -> None:
        self.command = command
        self.settings = settings
        self.directory = directory
        self.name = directory.name
        self.store = directory / "store"
        self.first_segment = self.store / "commitlog" / f"{0:020}"
        self.config = directory / "server.conf"
        self.port, self.metrics_port = free_ports(2)
        addresses = {"bindAddress": "127.0.0.1", "listenPort": self.port, "metricsPromExporterPort": self.metrics_port}
        directory.mkdir(parents=True)
        self.config.write_text("".join(f"{key}={value}\n" for key, value in (addresses | settings).items()))
        self.start()

    def arguments(self) -> list[str]:
        if self.command == "console":
            return ["-n", str(self.settings["namesrvAddr"]), "--listen", f"127.0.0.1:{self.metrics_port}"]
        store = [] if self.command == "gateway" else ["--data", str(self.store)]
        return ["-c", str(self.config), *store]

    def start(self) -> None:
        command = [hotfire(), self.command, *self.arguments()]
        environment = {"LD_PRELOAD": str(SCRATCH / "disk_faults.so"), "HOME": str(self.directory)}
        with self.directory.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, env=environment, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def inject(self, fault: Fault) -> Path:
        """Starts a fault of disk_faults.c. Deleting the returned file ends the fault."""
        path = self.directory / fault
        path.touch()
        return path

    def get(self, path: str) -> str | None:
        """Returns a page of the metrics port, or None unless its status is 200."""
        try:
            with closing(HTTPConnection("127.0.0.1", self.metrics_port, timeout=SCRAPE_SECONDS_MAX)) as connection:
                connection.request("GET", path)
                response = connection.getresponse()
                return response.read().decode() if response.status == 200 else None
        except OSError, HTTPException:
            return None

    def wait_for(self, path: str) -> None:
        wait_until(f"{self.name} serves {path}", lambda: self.process.poll() is not None or self.get(path) is not None)
        if self.process.poll() is not None:
            raise Failed(f"{self.name} has exited: {self.directory.with_suffix('.log').read_text()[-500:]}")

    def scrape(self) -> Scrape:
        """Returns the metrics with the labels and the `up` series that Prometheus adds."""
        page = self.get("/metrics")
        target = f'job="hotfire",instance="{self.name}"'
        values = {f"up{{{target}}}": float(page is not None)}
        for line in (page or "").splitlines():
            if line and not line.startswith("#"):
                series, value = line.rsplit(" ", 1)
                name, _, labels = series.removesuffix("}").partition("{")
                values[f"{name}{{{target},{labels}}}"] = float(value)
        return values

    def total(self, metric: str) -> float | None:
        values = [value for series, value in self.scrape().items() if series.startswith(metric + "{")]
        return sum(values) if values else None


class Cluster:
    """A name server and the replicas of broker-a. Closing `cleanup` stops them."""

    def __init__(self, directory: Path, cleanup: ExitStack) -> None:
        self.directory = directory
        self.cleanup = cleanup
        self.servers: list[Server] = []
        self.account: Account | None = None
        # Scrapes that a case takes while it stages its failure. Each is replayed for one minute.
        self.interim_scrapes: list[Scrape] = []
        self.namesrv = self.start_server("namesrv", "namesrv", {})
        self.namesrv.wait_for("/healthz")
        self.address = f"127.0.0.1:{self.namesrv.port}"
        self.settings: dict[str, object] = {
            "namesrvAddr": self.address,
            "brokerName": "broker-a",
            "brokerIP1": "127.0.0.1",
            "grpcEnable": "false",
            "mappedFileSizeCommitLog": 8 << 20,
            "maxHashSlotNum": 1000,
            "maxIndexNum": 4000,
            "cleanResourceInterval": 500,
        }

    def start_server(self, command: str, name: str, settings: dict[str, object]) -> Server:
        server = Server(command, self.directory / name, settings)
        self.cleanup.callback(server.kill)
        self.servers.append(server)
        return server

    def start_brokers(self, *replicas: Mapping[str, object]) -> list[Server]:
        """Starts the replicas, creates the topic and the group, and returns the leader first."""
        brokers = [
            self.start_server("broker", f"n{index}", {**self.settings, **own}) for index, own in enumerate(replicas)
        ]
        for broker in brokers:
            broker.wait_for("/readyz")
        wait_until("the leader has registered", lambda: self.namesrv.total("hotfire_namesrv_has_master") == 1)
        self.run("topic", "create", TOPIC, "--queues", 1)
        self.run("group", "create", GROUP, "--max-retries", 0)
        return sorted(brokers, key=lambda broker: broker.total("hotfire_leader") != 1)

    def start_single(self, **settings: object) -> Server:
        return self.start_brokers(settings)[0]

    def start_pair(self, **slave_settings: object) -> list[Server]:
        slave = {"brokerRole": "SLAVE", "brokerId": 1, **slave_settings}
        return self.start_brokers({"brokerRole": "SYNC_MASTER"}, slave)

    def start_replica_group(self, size: int = 3, zones: int = 1) -> list[Server]:
        peers = ";".join(f"n{index}-127.0.0.1:{port}" for index, port in enumerate(free_ports(size)))
        self.settings.update(enableDLegerCommitLog="true", dLegerPeers=peers)
        members = ({"dLegerSelfId": f"n{index}", "zoneName": f"zone-{index % zones}"} for index in range(size))
        return self.start_brokers(*members)

    def start_standby(self, leader: Server) -> Server:
        """Adds a learner at a second site to the replica group."""
        member = f"n3-127.0.0.1:{free_ports(1)[0]}"
        own = {"siteName": "west", "dLegerSelfId": "n3", "dLegerPeers": f"{self.settings['dLegerPeers']};{member}"}
        standby = self.start_server("broker", "n3", {**self.settings, **own})
        self.run("replica", "add", "broker-a", member, "--learner")
        wait_until("the standby is in sync", lambda: leader.total("hotfire_standby_replicas_out_of_sync") == 0)
        return standby

    def start_console(self) -> Server:
        console = self.start_server("console", "console", {"namesrvAddr": self.address})
        wait_until("the console has checked the cluster", lambda: console.total("hotfire_cluster_check_complete") == 1)
        return console

    def start_gateway(self, **settings: object) -> Server:
        gateway = self.start_server("gateway", "gateway", {"namesrvAddr": self.address, **settings})
        gateway.wait_for("/healthz")
        return gateway

    def start_bucket(self) -> Bucket:
        """Starts a bucket for the brokers that start later."""
        bucket = self.cleanup.enter_context(running_bucket())
        credentials = self.directory / "credentials"
        credentials.write_text("accessKey=test-key\nsecretKey=test-secret\n")
        self.settings.update(
            tierUrl="s3://tier/test",
            tierEndpoint=f"http://127.0.0.1:{bucket.server_port}",
            tierCredentialsFile=credentials,
            tierUploadInterval=500,
        )
        return bucket

    def connect(self, broker: Server, tag: str = "*") -> Client:
        client = Client(broker.port, tag)
        self.cleanup.callback(client.stream.close)
        return client

    def try_run(self, *arguments: object, account: Account | None = None) -> subprocess.CompletedProcess[str]:
        environment = {"NAMESRV_ADDR": self.address, "HOME": str(self.directory)}
        if keys := account or self.account:
            environment |= {"HOTFIRE_ACCESS_KEY": keys[0], "HOTFIRE_SECRET_KEY": keys[1]}
        return subprocess.run(
            [hotfire(), *map(str, arguments)],
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS_MAX,
            check=False,
        )

    def run(self, *arguments: object) -> None:
        done = self.try_run(*arguments)
        if done.returncode != 0:
            raise Failed(f"{' '.join(done.args)}: {done.stderr}")

    def scrape(self) -> Scrape:
        return {series: value for server in self.servers for series, value in server.scrape().items()}
