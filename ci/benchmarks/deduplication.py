"""The cost of `duplicateSendWindow`, in CPU time and in time under the append lock."""

import os

from .consumers import Run
from .production import sample
from .servers import Server, bench, require_success

LOADS: dict[str, list[object]] = {
    "4×64, 128 B": ["--connections", 4, "--in-flight", 64, "--size", 128],
    "200×1, 512 B": ["--connections", 200, "--in-flight", 1, "--size", 512],
}


def costs(server: Server, load: list[object], count: int) -> dict[str, float]:
    os.sync()
    before = sample(server, "hotfire_store_append_lock_seconds_total")
    figures = require_success(bench(server, "produce", *load, "--count", count))
    locked = sample(server, "hotfire_store_append_lock_seconds_total") - before
    return {"CPU µs": figures["cpu"], "append lock µs": locked * 1e6 / count}


def compare(run: Run) -> None:
    """Alternates between two brokers in short rounds, after one round of warm-up."""
    with run.server("plain") as plain, run.server("deduplicated", settings=["duplicateSendWindow=60000"]) as checking:
        for name, load in LOADS.items():
            for number in range(2 * run.rounds + 2):
                order = [plain, checking][:: -1 if number % 2 else 1]
                results = {server: costs(server, load, run.size["read"] // 20) for server in order}
                for cost, value in results[checking].items() if number else []:
                    run.add(f"sends, {name}, {cost}: deduplicated / plain", value, results[plain][cost])
