"""A stand-in for a Kubernetes node, which runs containers in network namespaces.

The calling process must be in its own network, mount and PID namespaces; see ci/deploy/cluster.
Each container runs as an unprivileged user, in a root directory that contains only the hotfire
binary and the mounted files. dnsmasq provides the cluster's DNS, and nftables provides the Services.
"""

import http.client
import re
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from manifests import HOTFIRE, NAMESPACE, NODE_IP, SCRATCH, CommandError, Container, Resource, run

USER = 10001
GATEWAY = "10.244.0.1"
# The namespace of clients outside the cluster. It has a route to NODE_IP only.
OUTSIDE = "outside"
TIMEOUT_SECONDS = 120


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Repeats `condition` until it returns a true value without an I/O or command error."""
    deadline, cause = time.monotonic() + TIMEOUT_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, CommandError) as error:
            cause = str(error)
        time.sleep(0.5)
    raise TimeoutError(f"failed to wait for {what}: {cause}")


def ip(arguments: str) -> None:
    run("ip", *arguments.split())


class Node:
    """The network and the running containers."""

    def __init__(self, containers: list[Container], services: dict[str, Resource]) -> None:
        self.containers, self.services = containers, services
        # The IP address of each network namespace.
        self.addresses: dict[str, str] = {}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.links = 0
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        ip("link set lo up")
        ip("link add name pods type bridge")
        ip(f"addr add {GATEWAY}/24 dev pods")
        ip("link set pods up")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        self._add_namespace(OUTSIDE, "uplink", "10.245.0.2")
        ip(f"addr add {NODE_IP}/24 dev uplink")
        Path("/run/hosts").touch()
        options = "--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --addn-hosts=/run/hosts --local=/#/"
        self.dns = self._spawn("dns", ["dnsmasq", *options.split()])

    def connect(self, network: str) -> None:
        """Creates a pod's network namespace with a new IP address, and updates DNS and the Services."""
        if network in self.addresses:
            ip(f"netns del {network}")
        self.links += 1
        link, self.addresses[network] = f"veth{self.links}", f"10.244.0.{self.links + 1}"
        self._add_namespace(network, link, self.addresses[network])
        ip(f"link set {link} master pods")
        ip(f"-n {network} route add default via {GATEWAY}")
        self._publish()

    def start(self, container: Container, network: str) -> None:
        command = self._command(container, network, container.args)
        # An upgrade may have changed the files.
        container.write_files(SCRATCH / "roots" / container.name)
        self.processes[container.name] = self._spawn(container.name, command)

    def stop(self, container: Container, how: signal.Signals) -> int:
        """Signals a container, and returns its exit code."""
        process = self.processes.pop(container.name)
        process.send_signal(how)
        return process.wait(60)

    def erase_volumes(self, container: Container) -> None:
        """Deletes the data of a stopped container."""
        for volume in container.volumes:
            for directory in (SCRATCH / "roots" / container.name / volume.lstrip("/")).iterdir():
                shutil.rmtree(directory)

    def exec(self, container: Container, network: str, *args: str, stdin: str = "") -> str:
        """Runs hotfire with a container's files and variables, and returns the standard output."""
        return run(*self._command(container, network, list(args)), stdin=stdin)

    def get(self, network: str, port: int, path: str) -> str:
        """Sends a probe from the node, and returns the body. An empty path only opens a connection."""
        if not path:
            socket.create_connection((self.addresses[network], port), 5).close()
            return ""
        connection = http.client.HTTPConnection(self.addresses[network], port, timeout=5)
        connection.request("GET", path)
        response = connection.getresponse()
        body = response.read().decode()
        connection.close()
        if response.status != 200:
            raise OSError(f"{path} returned {response.status}: {body}")
        return body

    def await_ready(self, container: Container, network: str) -> None:
        """Waits until all probes of a running container succeed."""

        def probe() -> bool:
            assert self.processes[container.name].poll() is None, f"{container.name} exited"
            for port, path in container.probes.values():
                self.get(network, port, path)
            return True

        wait_until(f"{container.name} to become ready", probe)

    def _add_namespace(self, name: str, link: str, address: str) -> None:
        ip(f"netns add {name}")
        ip(f"link add name {link} up type veth peer name eth0 netns {name}")
        ip(f"-n {name} addr add {address}/24 dev eth0")
        ip(f"-n {name} link set lo up")
        ip(f"-n {name} link set eth0 up")

    def _publish(self) -> None:
        """Writes the DNS records and the forwarding rules. A Service forwards to its first pod."""
        hosts, rules = [], []
        for number, (name, service) in enumerate(self.services.items(), 1):
            spec, domain = service["spec"], f"{name}.{NAMESPACE}.svc.cluster.local"
            pods = [it for it in self.containers if it.matches(spec["selector"]) and it.name in self.addresses]
            if spec.get("clusterIP") == "None":
                hosts += [f"{self.addresses[it.name]} {it.name}.{domain}" for it in pods if it.subdomain == name]
            elif pods:
                hosts.append(f"10.96.0.{number} {domain}")
                for port in spec["ports"]:
                    target = f"dnat to {self.addresses[pods[0].name]}:{pods[0].ports[port['targetPort']]}"
                    rules.append(f"ip daddr 10.96.0.{number} tcp dport {port['port']} {target};")
                    if "nodePort" in port:
                        rules.append(f"ip daddr {NODE_IP} tcp dport {port['nodePort']} {target};")
        Path("/run/hosts").write_text("\n".join(hosts) + "\n")
        # SIGHUP would end dnsmasq before it has installed its signal handlers.
        wait_until("dnsmasq to start", lambda: "read /run/hosts" in (SCRATCH / "dns.log").read_text())
        self.dns.send_signal(signal.SIGHUP)
        ruleset = f"""flush ruleset
            table ip services {{
              chain to_pods {{ type nat hook prerouting priority -100; {" ".join(rules)} }}
              chain replies {{ type nat hook postrouting priority 100; ct status dnat masquerade; }}
            }}"""
        run("nft", "-f", "-", stdin=ruleset)

    def _command(self, container: Container, network: str, args: list[str]) -> list[str]:
        root = SCRATCH / "roots" / container.name
        if not root.exists():
            _create_root(container, root)
        if container.subdomain:
            # As in Kubernetes, a pod resolves its own name without DNS.
            name = f"{container.name}.{container.subdomain}.{NAMESPACE}.svc.cluster.local"
            (root / "etc/hosts").write_text(f"{self.addresses[network]} {name} {container.name}\n")
        variables = [f"{name}={value}" for name, value in container.env.items()]
        chroot = [shutil.which("chroot") or "chroot", f"--userspec={USER}:{USER}", "--groups=", str(root)]
        return ["ip", "netns", "exec", network, "env", "-i", *variables, *chroot, "/hotfire", *args]

    def _spawn(self, name: str, command: list[str]) -> subprocess.Popen[bytes]:
        with (SCRATCH / f"{name}.log").open("ab") as log:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def _create_root(container: Container, root: Path) -> None:
    """Creates a root directory in which the container's user can write only to the volumes."""
    container.write_files(root)
    for directory in ("dev", "etc", "proc", *container.volumes):
        (root / directory.lstrip("/")).mkdir(parents=True, exist_ok=True)
    container.initialize(root)
    for volume in container.volumes:
        run("chown", "-R", f"{USER}:{USER}", root / volume.lstrip("/"))
    search = f"{NAMESPACE}.svc.cluster.local svc.cluster.local cluster.local"
    (root / "etc/resolv.conf").write_text(f"nameserver {GATEWAY}\nsearch {search}\noptions ndots:5\n")
    run("mount", "-t", "proc", "proc", root / "proc")
    for source, target in ((HOTFIRE, "hotfire"), ("/dev/urandom", "dev/urandom")):
        (root / target).touch()
        run("mount", "--bind", source, root / target)
    # A development build also needs its shared libraries.
    libraries = subprocess.run(["ldd", HOTFIRE], capture_output=True, text=True, check=False).stdout
    for library in re.findall(r"/(\S+) \(0x", libraries):
        (root / library).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(f"/{library}", root / library)
