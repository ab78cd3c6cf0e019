"""Collects the results of all rounds, and formats them as a table."""

import statistics

from .servers import DIRECT, FLOOR, Figures, failures


class Table:
    """The results of all rounds, by row and server."""

    def __init__(self) -> None:
        self.rows: dict[tuple[str, str], dict[str, list[float]]] = {}

    def add(self, server: str, work: str, **values: float) -> None:
        for name, value in values.items():
            self.rows.setdefault((work, name), {}).setdefault(server, []).append(value)

    def add_sends(self, server: str, work: str, figures: Figures) -> None:
        latency = figures["latencyMicros"]
        values = {
            "messages/s": figures["messagesPerSecond"],
            "P50 ms": latency["p50"] / 1000,
            "P99 ms": latency["p99"] / 1000,
            "server CPU-µs": figures.get("cpu", 0),
        }
        self.add(server, work, **values)
        self.add_failures(server, work, figures)

    def add_failures(self, server: str, work: str, figures: Figures) -> None:
        self.add(server, work, **failures(figures))

    def median(self, server: str, work: str, name: str) -> float | None:
        values = self.rows.get((work, name), {}).get(server)
        return statistics.median(values) if values else None

    def text(self, rocketmq: str) -> str:
        ours = [it for it in ("hotfire", DIRECT, FLOOR) if any(it in row for row in self.rows.values())]
        head = [cell for it in ours for cell in (it, "better by")]
        lines = [["", "", rocketmq, *head, "all rounds, in that order"]]
        works = list(dict.fromkeys(work for work, _ in self.rows))
        last = None
        for work, name in sorted(self.rows, key=lambda row: works.index(row[0])):
            theirs = self.median(rocketmq, work, name)
            cells = [shown(theirs)]
            for own in (self.median(it, work, name) for it in ours):
                better = (own / theirs if name.endswith("/s") else theirs / own) if own and theirs else None
                cells += [shown(own), shown(better)]
            by_server = self.rows[work, name]
            rounds = " | ".join(" ".join(map(shown, by_server[it])) for it in (rocketmq, *ours) if it in by_server)
            lines.append([work if work != last else "", name, *cells, rounds])
            last = work
        widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
        return "\n".join(aligned(line, widths) for line in lines)


def aligned(line: list[str], widths: list[int]) -> str:
    """Pads the cells of a line. The medians and ratios are aligned to the right."""
    numbers = range(2, len(line) - 1)
    cells = (cell.rjust(widths[at]) if at in numbers else cell.ljust(widths[at]) for at, cell in enumerate(line))
    return "  ".join(cells).rstrip()


def shown(value: float | None) -> str:
    if value is None:
        return "–"
    if 0 < value < 0.1:
        return f"{value:.3f}"
    return f"{value:,.0f}" if value >= 1000 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"
