"""Runs the scenarios concurrently against the servers that ./run has started: main.py [PATTERN]"""

import os
import re
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path

import scenarios
from failover import Failover
from scenarios import Context, Scenario, expect
from sdk import TIMEOUT, Sdk, wait_for

# Most tests mainly wait. With more of them, the SDKs' calls time out on a busy machine with two cores.
CONCURRENT_TESTS = 18
ROOT = Path(__file__).resolve().parents[3]
SCRATCH = Path(os.environ["SCRATCH"])
PYTHON = f"{os.environ['PYTHON_SDK']}/venv/bin/python"
JVM = ["java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", f"-Duser.home={SCRATCH}"]
ADAPTERS = {
    "java": [*JVM, "-cp", "{0}/interop-grpc-1.jar:{0}/lib/*".format(f"{os.environ['JAVA_SDK']}/target"), "Adapter"],
    "python": [PYTHON, f"{os.environ['PYTHON_SDK']}/adapter.py"],
    "node": ["node", f"{os.environ['NODE_SDK']}/adapter.js"],
}


def context(sdk: Sdk, name: str, cluster: str) -> Context:
    """Returns a context for the cluster whose name server and gRPC endpoints are in the variable `cluster`."""
    namesrv, endpoints = os.environ[cluster].split()
    return Context(sdk, f"{sdk.name}-{name}", namesrv, endpoints)


def quick_start(endpoint: str) -> None:
    """Runs the READMEs' Python example with only the port changed."""
    english, chinese = (
        re.findall(r"^```python\n(.*?)^```", (ROOT / name).read_text("utf-8"), re.DOTALL | re.MULTILINE)
        for name in ("README.md", "README.zh-CN.md")
    )
    expect(chinese, english)
    [code] = english
    assert "127.0.0.1:8081" in code, "the example must use the default endpoint"
    command = [PYTHON, "-c", code.replace("127.0.0.1:8081", endpoint)]
    expect(subprocess.check_output(command, text=True, timeout=TIMEOUT), "hello\n")


def plan(sdks: list[Sdk], pattern: str) -> dict[str, Callable[[], None]]:
    """Returns the tests whose names match `pattern`."""
    runs: list[tuple[Scenario, Context]] = []
    for sdk in sdks:
        runs += [(run, context(sdk, run.__name__, "SINGLE")) for run in scenarios.SINGLE_BROKER]
        runs += [(run, context(sdk, run.__name__, "SECURED")) for run in scenarios.SECURED]
        runs.append((scenarios.two_brokers, context(sdk, "two_brokers", "TWO_BROKERS")))
        if sdk.name != "node":
            runs.append((scenarios.priority, context(sdk, "priority", "SINGLE")))
        # The prefix keeps this slow test out of the gate, which selects the names that start with `java-`.
        proxied = replace(context(sdk, "", "GROUP"), name=f"proxied-{sdk.name}-connection_per_call")
        runs.append((scenarios.connection_per_call, proxied))
        for run in scenarios.FORWARDED:
            forwarded = context(sdk, f"forwarded-{run.__name__}", "TWO_BROKERS")
            runs.append((run, replace(forwarded, topic_options=("--broker", "broker-b"))))

    # Member n0 is the preferred leader, and n1 is a follower. The Node.js SDK cannot use a list of endpoints.
    group = [context(sdk, "failover-all_endpoints", "GROUP") for sdk in sdks if sdk.name != "node"]
    for sdk in sdks:
        follower = context(sdk, "failover-follower_endpoint", "GROUP")
        group.append(replace(follower, endpoints=follower.endpoints.split(";")[1]))
    group += [context(sdk, "failover-parallel_fifo", "GROUP") for sdk in sdks if sdk.name == "java"]
    group = [c for c in group if re.search(pattern, c.name)]

    def leader_pid() -> int:
        wait_for(
            "n0 to lead", lambda: any(r["leads"] and r["member"] == "n0" for r in group[0].cli("replica", "status"))
        )
        return int(os.environ["LEADER_PID"])

    if group:
        failover = Failover(len(group), leader_pid)
        runs += [(failover.run_ordered if c.name.endswith("fifo") else failover.run, c) for c in group]
    tests: dict[str, Callable[[], None]] = {c.name: partial(run, c) for run, c in runs}
    tests["python-quick_start"] = partial(quick_start, os.environ["SINGLE"].split()[1])
    return {name: test for name, test in tests.items() if re.search(pattern, name)}


def passes(name: str, test: Callable[[], None]) -> bool:
    start = time.monotonic()
    try:
        test()
    except Exception:  # noqa: BLE001 - A failure must not end the other tests.
        print(f"FAILED: {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok      {name} ({time.monotonic() - start:.0f} s)\n", end="", flush=True)
    return True


def main() -> None:
    # The SDKs have many threads and long timeouts, so they run at a lower priority than the servers.
    sdks = [Sdk(name, ["nice", "-n", "5", *command], SCRATCH / f"{name}-sdk.log") for name, command in ADAPTERS.items()]
    tests = plan(sdks, sys.argv[1] if len(sys.argv) > 1 else "")
    assert tests, "no test matches the pattern"
    # The failover tests run last and together, because they share one kill. Sorting interleaves the SDKs.
    failover = [name for name in tests if "failover" in name]
    others = sorted(tests.keys() - failover, key=lambda name: name.split("-")[::-1])
    results: list[bool] = []
    with ThreadPoolExecutor(CONCURRENT_TESTS) as threads:
        for names in others, failover:
            results += threads.map(lambda name: passes(name, tests[name]), names)
    for sdk in sdks:
        sdk.kill()
    print(f"gRPC SDKs: {results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not all(results))


main()
