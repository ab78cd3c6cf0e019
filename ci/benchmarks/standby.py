"""The cluster of `cluster init` with a distant standby: its lag, its cost, and the pauses of a switch and a takeover.

The standby's stores are in memory, so that its fsyncs do not share the active site's disk.
"""

import concurrent.futures
import contextlib
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from .consumers import Run
from .gateway import Client, Deployment, await_recovery, succeeds, wait_until
from .servers import ROOT, Failed, Figures, hotfire, metric, require_success, run_bench, scrape
from .two_sites import Site, TwoSites

# The delay in each direction.
DELAY_MS = 30
RATE = 5_000
CLIENT = "java-4.9.8"
TOPIC = "Orders"


def execute(*arguments: object) -> None:
    done = subprocess.run([hotfire(), *map(str, arguments)], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failed(f"`hotfire {' '.join(map(str, arguments))}` failed: {done.stderr}")


class Cluster:
    """Three nodes at `main`, which use the context `name`."""

    def __init__(self, deployment: Deployment, sites: TwoSites, name: str, first_host: int, *options: str) -> None:
        self.deployment = deployment
        self.sites = sites
        self.name = name
        self.directory = deployment.directory / name
        self.hosts = sites.main.hosts(first_host)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        execute("cluster", "init", *self.hosts, "--out", self.directory, *options)
        self.start_main()
        self.await_health()
        execute("topic", "create", TOPIC, "--queues", 4, "--context", name)

    def start(self, site: Site, directory: Path) -> None:
        line: list[object] = [hotfire(), "node", directory]
        line += ["diskSpaceWarningLevelRatio=0.99"] if (directory / "broker.conf").exists() else []
        with site.entered():
            self.processes[directory.name] = self.deployment.spawn(directory.name, line)

    def start_main(self) -> None:
        for host in self.hosts:
            self.start(self.sites.main, self.directory / host)

    def kill_main(self) -> None:
        for host in self.hosts:
            self.processes[host].kill()
            self.processes[host].wait()

    def add_standby(self) -> None:
        west = self.sites.west
        hosts = west.hosts(1)
        memory = Path(self.deployment.enter_context(tempfile.TemporaryDirectory()))
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", memory], check=True)
        self.deployment.callback(lambda: subprocess.run(["umount", memory], check=True))
        line = [hotfire(), "cluster", "add-standby", self.directory, "--site", west.name, *hosts]
        command = self.deployment.spawn("add-standby", line)
        wait_until("the standby's directories", lambda: "Waiting" in self.deployment.log_tail("add-standby"))
        for host in hosts:
            subprocess.run(["cp", "-a", self.directory / host, memory], check=True)
            self.start(west, memory / host)
        if command.wait() != 0:
            raise Failed(f"failed to add the standby:\n{self.deployment.log_tail('add-standby')}")
        self.start(west, self.directory / f"gateway-{west.source}")
        self.await_health()

    def await_health(self) -> None:
        wait_until("a healthy cluster", lambda: succeeds(hotfire(), "cluster", "check", "--context", self.name))

    def switch(self, site: Site, *options: str) -> None:
        execute("cluster", "switch", self.directory, site.name, *options)

    def send(self, seconds: int) -> Figures:
        load = ["produce", "--topic", TOPIC, "--rate", RATE, "--duration", f"{seconds}s"]
        return require_success(run_bench(*load, "--context", self.name))

    def leader_metrics(self) -> str:
        urls = [f"http://{host}:5557/metrics" for host in self.hosts]
        return next(url for url in urls if metric(scrape(url), "hotfire_leader") == 1)


def measure_latency(run: Run, plain: Cluster, replicated: Cluster) -> None:
    """Alternates the two clusters, after one round of warm-up."""
    for number in range(2 * run.rounds + 2):
        clusters = [plain, replicated][:: -1 if number % 2 else 1]
        results = {cluster: cluster.send(run.size["live"]) for cluster in clusters}
        for rank in ["p50", "p99"] if number else []:
            row = f"standby: send latency at {RATE:,}/s, {rank.upper()} µs: with / without a standby"
            run.add(row, results[replicated]["latencyMicros"][rank], results[plain]["latencyMicros"][rank])


def measure_lag(run: Run, cluster: Cluster) -> None:
    """Reads the leader's metric every 0.1 s while the load runs."""
    url = cluster.leader_metrics()
    for _ in range(run.rounds):
        lags = []
        with concurrent.futures.ThreadPoolExecutor() as executor:
            load = executor.submit(cluster.send, 2 * run.size["live"])
            while not load.done():
                lags.append(metric(scrape(url), "hotfire_standby_lag_seconds"))
                time.sleep(0.1)
            load.result()
        run.add(f"standby: lag at {RATE:,}/s, median, s", statistics.median(lags))
        run.add(f"standby: lag at {RATE:,}/s, maximum, s (below 1)", max(lags))


def start_client(cluster: Cluster) -> Client:
    """Starts a Java application with TLS and an account, which uses the gateway at `west`."""
    secret = (cluster.directory / "operator/operator.secret").read_text().strip()
    os.environ.update(FAILOVER_ACCOUNT=f"operator:{secret}", JDK_JAVA_OPTIONS="-Dtls.enable=true")
    os.environ["FAILOVER_ACCEPTS_LOSS"] = "1"
    execute("topic", "create", "Pauses", "--queues", 4, "--context", cluster.name)
    return Client(cluster.deployment, CLIENT, f"{cluster.sites.west.source}:9880", "Pauses")


def measure_pauses(run: Run, cluster: Cluster) -> None:
    """The operator and the application are at `west`. The takeover starts as soon as `main` is lost."""
    main, west = cluster.sites.main, cluster.sites.west
    client = start_client(cluster)

    def switch(row: str, site: Site, *options: str) -> None:
        cluster.switch(site, *options)
        run.add(f"standby: pause of a {row}, s (below 10)", *await_recovery([client]))

    def settle() -> None:
        wait_until("the standby to catch up", lambda: is_in_sync(cluster))
        await_recovery([client])

    for _ in range(run.rounds):
        for site in [west, main]:
            settle()
            switch("planned switch", site)
        settle()
        with cluster.sites.partitioned():
            cluster.kill_main()
            switch("takeover", west, "--accept-loss", "--yes")
        cluster.start_main()
        settle()
        switch("planned switch", main)
    client.finish()


def is_in_sync(cluster: Cluster) -> bool:
    line = [hotfire(), "cluster", "check", "--json", "--context", cluster.name]
    check = subprocess.run(line, capture_output=True, check=False)
    return check.returncode == 0 and b"standby-lagging" not in check.stdout


def measure(run: Run) -> None:
    # The sites cannot reach a package registry.
    subprocess.run([ROOT / "ci/interop/build", CLIENT], stdout=subprocess.DEVNULL, check=True)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(os.environ.update, dict(os.environ))
        cleanup.callback(os.environ.clear)
        deployment = cleanup.enter_context(Deployment(run))
        os.environ["XDG_CONFIG_HOME"] = str(deployment.directory / "config")
        sites = TwoSites(deployment, DELAY_MS)
        with sites.main.entered():
            plain = Cluster(deployment, sites, "plain", 11)
            replicated = Cluster(deployment, sites, "replicated", 1, "--gateway", sites.west.source)
            replicated.add_standby()
            measure_latency(run, plain, replicated)
            plain.kill_main()
            measure_lag(run, replicated)
        with sites.west.entered():
            measure_pauses(run, replicated)
