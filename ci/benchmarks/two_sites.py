"""Two network namespaces with a slow link between them, each with half of the CPUs. Needs root and iproute2."""

import contextlib
import fcntl
import os
import signal
import struct
import subprocess
from collections.abc import Iterator

from .gateway import Deployment
from .servers import ROOT, Failed

TUNSETIFF = 0x400454CA
# IFF_TUN | IFF_NO_PI
TUN_FLAGS = 0x1001


class Site:
    """A network in which all addresses `prefix`.N are local, and all connections come from `source`."""

    def __init__(self, deployment: Deployment, name: str, prefix: str, cpus: list[int]) -> None:
        self.name = name
        self.prefix = prefix
        self.source = f"{prefix}.9"
        self.cpus = cpus
        with restored_namespace():
            os.unshare(os.CLONE_NEWNET)
            self.namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
            self.device = os.open("/dev/net/tun", os.O_RDWR)
            deployment.callback(os.close, self.namespace)
            deployment.callback(os.close, self.device)
            fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"link0", TUN_FLAGS))
            # A large MTU takes the place of a network card's segmentation offload.
            commands = f"""link set lo up
                link set link0 mtu 65000 txqueuelen 10000 up
                address add {self.source}/32 dev link0
                route add local {prefix}.0/24 dev lo src {self.source}
                route add default dev link0 src {self.source}"""
            subprocess.run(["ip", "-batch", "-"], input=commands + "\n", text=True, check=True)

    def hosts(self, first: int) -> list[str]:
        return [f"{self.prefix}.{number}" for number in range(first, first + 3)]

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Runs this thread, and the processes that it starts, at this site."""
        with restored_namespace():
            os.setns(self.namespace, os.CLONE_NEWNET)
            os.sched_setaffinity(0, self.cpus)
            yield


@contextlib.contextmanager
def restored_namespace() -> Iterator[None]:
    cpus = os.sched_getaffinity(0)
    with open("/proc/thread-self/ns/net") as original:
        try:
            yield
        finally:
            os.setns(original.fileno(), os.CLONE_NEWNET)
            os.sched_setaffinity(0, cpus)


class TwoSites:
    """The sites `main` and `west`. A packet between them takes `delay_ms`."""

    def __init__(self, deployment: Deployment, delay_ms: int) -> None:
        cpus = sorted(os.sched_getaffinity(0))
        if os.geteuid() != 0 or len(cpus) < 2:
            raise Failed("failed to create two sites: run this part as root, with at least two CPUs")
        self.main = Site(deployment, "main", "10.1.0", cpus[: len(cpus) // 2])
        self.west = Site(deployment, "west", "10.2.0", cpus[len(cpus) // 2 :])
        far = deployment.directory / "far"
        subprocess.run(["rustc", "-O", "--edition=2024", "-o", far, "ci/far.rs"], cwd=ROOT, check=True)
        self.relays = []
        for source, target in [(self.main, self.west), (self.west, self.main)]:
            with self.west.entered():
                relay = subprocess.Popen([far, str(delay_ms)], stdin=source.device, stdout=target.device)
            self.relays.append(deployment.enter_context(relay))
            deployment.callback(relay.kill)

    @contextlib.contextmanager
    def partitioned(self) -> Iterator[None]:
        """Delivers no packet between the sites, and reports no error to either."""
        for relay in self.relays:
            relay.send_signal(signal.SIGSTOP)
        yield
        for relay in self.relays:
            relay.send_signal(signal.SIGCONT)
