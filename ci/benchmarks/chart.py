"""Draws results as SVG images: latency against throughput, and rates as bars."""

import html
import math
from dataclasses import dataclass

WIDTH, HEIGHT = 720, 380
LEFT, RIGHT, TOP, BOTTOM = 70, 690, 20, 325
RATE_TICKS = [5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 400_000]
LATENCY_TICKS = [0.1, 1, 10, 100, 1_000]
COLORS = ["#d1480f", "#2563a8"]
BAR_LEFT, BAR_WIDTH_MAX, BAR_HEIGHT = 275, 370, 18


@dataclass
class Panel:
    """The messages per second of two servers, by load."""

    title: str
    servers: tuple[str, str]
    rates: dict[str, tuple[float, float]]


def position(value: float, low: float, high: float, start: int, end: int) -> int:
    """Maps a value to a coordinate. Values outside the axis are drawn at its ends."""
    return round(start + (end - start) * math.log(min(max(value, low), high) / low) / math.log(high / low))


def x_of(rate: float) -> int:
    return position(rate, 0.9 * RATE_TICKS[0], RATE_TICKS[-1], LEFT, RIGHT)


def y_of(latency: float) -> int:
    return position(latency, LATENCY_TICKS[0], LATENCY_TICKS[-1], BOTTOM, TOP)


def label(x: int, y: int, text: str, anchor: str = "middle", color: str = "#333") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" fill="{color}">{html.escape(text)}</text>'


def svg(series: dict[str, list[tuple[float, float]]]) -> str:
    """Returns a chart with logarithmic axes. Each series is a list of (messages per second, P99 latency in ms)."""
    parts = [
        label((LEFT + RIGHT) // 2, HEIGHT - 12, "Messages per second"),
        f'<g transform="rotate(-90)">{label(-(TOP + BOTTOM) // 2, 20, "P99 send latency, ms")}</g>',
    ]
    for rate in RATE_TICKS:
        parts += [
            f'<path d="M{x_of(rate)} {TOP}V{BOTTOM}" stroke="#ddd"/>',
            label(x_of(rate), BOTTOM + 20, f"{rate:,}"),
        ]
    for latency in LATENCY_TICKS:
        y = y_of(latency)
        parts += [f'<path d="M{LEFT} {y}H{RIGHT}" stroke="#ddd"/>', label(LEFT - 8, y + 4, f"{latency:,}", "end")]
    for number, (name, points) in enumerate(series.items()):
        color, line = COLORS[number], [(x_of(rate), y_of(latency)) for rate, latency in points]
        corners = " ".join(f"{x},{y}" for x, y in line)
        parts.append(f'<polyline points="{corners}" fill="none" stroke="{color}" stroke-width="2"/>')
        parts += [f'<circle cx="{x}" cy="{y}" r="4" fill="{color}"/>' for x, y in line]
        parts.append(label(LEFT + 20, TOP + 24 + 20 * number, f"● {name}", "start", color))
    return image(HEIGHT, parts)


def bars(panels: list[Panel]) -> str:
    """Returns a bar chart. Each panel has its own linear scale, which starts at zero."""
    parts = []
    y = 0
    for panel in panels:
        parts.append(f'<g font-weight="bold">{label(16, y + 26, f"{panel.title}, messages per second", "start")}</g>')
        for number, server in enumerate(panel.servers):
            parts.append(label(BAR_LEFT + 90 * number, y + 48, f"■ {server}", "start", COLORS[number]))
        y += 60
        highest = max(max(rates) for rates in panel.rates.values())
        for load, rates in panel.rates.items():
            parts.append(label(BAR_LEFT - 10, y + BAR_HEIGHT + 4, load, "end"))
            for rate, color in zip(rates, COLORS, strict=True):
                width = max(1, round(BAR_WIDTH_MAX * rate / highest))
                parts.append(f'<rect x="{BAR_LEFT}" y="{y}" width="{width}" height="{BAR_HEIGHT - 2}" fill="{color}"/>')
                parts.append(label(BAR_LEFT + width + 6, y + 13, f"{float(f'{rate:.3g}'):,.0f}", "start"))
                y += BAR_HEIGHT
            y += 12
    return image(y, parts)


def image(height: int, parts: list[str]) -> str:
    head = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="13">',
        f'<rect width="{WIDTH}" height="{height}" fill="#fff"/>',
    ]
    return "\n".join([*head, *parts, "</svg>\n"])
