"""Stretches scrapes over simulated time, and evaluates the shipped rules with promtool."""

import json
import re
import subprocess
from pathlib import Path
from typing import NamedTuple

import yaml  # type: ignore[import-untyped]
from benchmarks.servers import ROOT, Failed

from .cluster import Scrape

ALERTS = ROOT / "packaging/monitoring/alerts.yml"
RULES = {
    rule["alert"]: rule["expr"] for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]
}
WORDS_IN_RULES = set(re.findall(r"\w+", " ".join(RULES.values())))
# Longer than the `for` clause of every rule.
PHASE_MINUTES = 70
AGES = ("rocketmq_consumer_lag_latency_milliseconds", "rocketmq_timer_dequeue_latency_milliseconds")
CUMULATIVE_SUFFIXES = ("_total", "_bucket", "_lag_bytes")


class Phase(NamedTuple):
    """Two scrapes of a cluster in one state, a few seconds apart."""

    first: Scrape
    last: Scrape
    minutes: int = PHASE_MINUTES

    def stretch(self, series: str, carried: float) -> list[float]:
        """Returns a sample for each minute, or none if the series is absent.

        Counters and byte lags repeat their observed growth each minute, after the growth that is
        `carried` from earlier phases. A growing age follows the clock. Other values stay constant.
        """
        if series not in self.last:
            return []
        value = self.last[series]
        growth = max(value - self.first.get(series, value), 0)
        if metric_of(series).endswith(CUMULATIVE_SUFFIXES):
            return [carried + value + growth * minute for minute in range(self.minutes)]
        step = 60_000 if growth and metric_of(series) in AGES else 0
        return [value + step * minute for minute in range(self.minutes)]


def metric_of(series: str) -> str:
    return series.partition("{")[0]


def input_series(series: str, phases: list[Phase]) -> dict[str, str]:
    values: list[str] = []
    carried = 0.0
    for phase in phases:
        samples = phase.stretch(series, carried)
        carried = samples[-1] - phase.last[series] if samples else 0
        values += [f"{sample:f}" for sample in samples] or ["stale"] * phase.minutes
    return {"series": series, "values": " ".join(values)}


def fired_alerts(path: Path, phases: list[Phase]) -> set[str]:
    """Writes a promtool test to `path`, and returns the alerts that fire in the last phase."""
    names = {series for phase in phases for series in phase.last if metric_of(series) in WORDS_IN_RULES}
    # promtool prints results only for a mismatch, so the test expects no alert.
    query = {
        "expr": f'group by (alertname) (max_over_time(ALERTS{{alertstate="firing"}}[{phases[-1].minutes - 1}m30s]))',
        "eval_time": f"{sum(phase.minutes for phase in phases) - 1}m",
        "exp_samples": [],
    }
    inputs = [input_series(series, phases) for series in sorted(names)]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [query]}
    path.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [test]}, indent=1))
    done = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True, check=False)
    output = done.stdout + done.stderr
    alerts = set(re.findall(r'alertname="(\w+)"', output.partition(" got:")[2]))
    if done.returncode != 0 and not alerts:
        raise Failed(f"promtool failed: {output}")
    return alerts
