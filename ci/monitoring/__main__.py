"""Verifies for each case that no alert fires before the failure, and that its alert fires during it.

Also runs the cases of remedies.py.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from subprocess import SubprocessError

from benchmarks.servers import Failed

from .cases import CASES, Case, Traffic
from .cluster import SCRATCH, Cluster, Scrape, wait_until
from .remedies import REMEDIES
from .replay import RULES, Phase, fired_alerts

PARALLEL_CASES = 3
# These cases mostly wait for a finding to begin or to end.
PARALLEL_REMEDIES = 6
SCRAPE_INTERVAL_SECONDS = 2


class Recorder:
    """Records the phases of one cluster, and keeps the alerts of the last replay."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.healthy: list[Phase] = []
        self.alerts: set[str] = set()

    def record(self, first: Scrape, traffic: Traffic) -> Phase:
        if traffic:
            traffic()
        time.sleep(SCRAPE_INTERVAL_SECONDS)
        phase = Phase(first, self.cluster.scrape())
        interim = [Phase(scrape, scrape, minutes=1) for scrape in self.cluster.interim_scrapes]
        self.alerts = fired_alerts(self.cluster.directory / "test.json", [*self.healthy, *interim, phase])
        return phase

    def record_healthy(self, traffic: Traffic) -> bool:
        phase = self.record(self.cluster.scrape(), traffic)
        self.healthy = [] if self.alerts else [phase]
        return not self.alerts

    def record_failing(self, traffic: Traffic, alert: str) -> bool:
        first = self.cluster.scrape()
        # The second replay rejects a momentary state, which Prometheus would rarely scrape.
        for _ in range(2):
            self.record(first, traffic)
            if alert not in self.alerts:
                return False
        return True


def verify(case: Case, cluster: Cluster) -> set[str]:
    """Returns all alerts that the failure raises."""
    recorder = Recorder(cluster)
    steps = case.stage(cluster)
    try:
        traffic = next(steps)
        wait_until("no alert fires before the failure", lambda: recorder.record_healthy(traffic))
        traffic = next(steps)
        wait_until(f"{case.alert} fires", lambda: recorder.record_failing(traffic, case.alert))
    except Failed as error:
        raise Failed(f"{error}; firing alerts: {sorted(recorder.alerts)}") from error
    return recorder.alerts


def run(case: Case) -> bool:
    try:
        with ExitStack() as cleanup:
            alerts = verify(case, Cluster(SCRATCH / case.name, cleanup))
    except (Failed, OSError, SubprocessError) as error:
        print(f"FAILED {case.name}: {error}", flush=True)
        return False
    print(f"ok     {case.name}: {', '.join(sorted(alerts))}", flush=True)
    return True


def run_remedy(name: str) -> bool:
    try:
        with ExitStack() as cleanup:
            REMEDIES[name](Cluster(SCRATCH / name, cleanup))
    except (Failed, OSError, SubprocessError) as error:
        print(f"FAILED {name}: {error}", flush=True)
        return False
    print(f"ok     {name}", flush=True)
    return True


def main(names: set[str]) -> int:
    if unmatched := RULES.keys() ^ {case.alert for case in CASES}:
        print(f"FAILED: these alerts lack a rule or a case in ci/monitoring/cases.py: {', '.join(sorted(unmatched))}")
        return 1
    if names - RULES.keys() - {case.name for case in CASES} - REMEDIES.keys() - {"remedies"}:
        rows = [f"  {case.name:32} {case.alert}" for case in CASES]
        rows += [f"  {name:32} remedies" for name in REMEDIES]
        print("usage: ci/alerts [CASE|ALERT|remedies...]; the cases are:", *rows, sep="\n", file=sys.stderr)
        return 2
    selected = [case for case in CASES if not names or names & {case.name, case.alert}]
    remedies = [name for name in REMEDIES if not names or names & {name, "remedies"}]
    with ThreadPoolExecutor(PARALLEL_CASES) as pool:
        results = list(pool.map(run, selected))
    with ThreadPoolExecutor(PARALLEL_REMEDIES) as pool:
        results += pool.map(run_remedy, remedies)
    print(f"{sum(results)} of {len(results)} cases passed")
    return 0 if all(results) else 1


sys.exit(main(set(sys.argv[1:])))
