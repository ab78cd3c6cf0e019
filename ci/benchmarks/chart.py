"""Draws rates as bars in an SVG image."""

import html
from dataclasses import dataclass

WIDTH = 720
COLORS = ["#d1480f", "#2563a8"]
BAR_LEFT, BAR_WIDTH_MAX, BAR_HEIGHT = 275, 370, 18


@dataclass
class Panel:
    """The messages per second of two servers, by load."""

    title: str
    servers: tuple[str, str]
    rates: dict[str, tuple[float, float]]


def label(x: int, y: int, text: str, anchor: str, color: str = "#333") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" fill="{color}">{html.escape(text)}</text>'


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
