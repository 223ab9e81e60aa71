"""The table and the chart of the experiment."""

import math
import statistics

Z = 1.96
ARMS = {"No lessons": "#8c959f", "Unweighted": "#d4832c", "anthill": "#2563b0"}

# Whether each task passed, by pool of lessons and arm, in the same order of tasks.
Results = dict[str, dict[str, list[bool]]]


def rate(passed: list[bool]) -> tuple[float, float, float]:
    """Returns the success rate and its 95% Wilson interval, in percent."""
    n, p = len(passed), statistics.fmean(passed)
    middle = (p + Z * Z / (2 * n)) / (1 + Z * Z / n)
    half = Z * math.sqrt(p * (1 - p) / n + Z * Z / (4 * n * n)) / (1 + Z * Z / n)
    return 100 * p, 100 * max(middle - half, 0), 100 * (middle + half)


def difference(ours: list[bool], other: list[bool]) -> str:
    """Formats the paired difference and its 95% Agresti-Min interval, in points."""
    pairs = [a - b for a, b in zip(ours, other, strict=True)]
    n, wins, losses = len(pairs) + 2, pairs.count(1) + 0.5, pairs.count(-1) + 0.5
    middle = 100 * (wins - losses) / n
    half = 100 * Z * math.sqrt(wins + losses - (wins - losses) ** 2 / n) / n
    low, high = max(middle - half, -100), min(middle + half, 100)
    return f"{100 * statistics.fmean(pairs):+.0f} ({low:+.0f} to {high:+.0f})"


def table(results: Results) -> str:
    """Returns a Markdown table with a row for each pool."""
    rows = [["Lessons", *ARMS, "anthill − no lessons", "anthill − unweighted"]]
    rows.append(["---"] * len(rows[0]))
    for pool, arms in results.items():
        *others, ours = (arms[arm] for arm in ARMS)
        rates = ["{:.0f}% ({:.0f} to {:.0f})".format(*rate(arms[a])) for a in ARMS]
        rows.append([pool, *rates, *(difference(ours, other) for other in others)])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def chart(results: Results) -> str:
    """Returns an SVG bar chart of the success rates and their intervals."""
    parts, y = [], 28
    for pool, arms in results.items():
        parts.append(f'<text x="16" y="{y}" font-weight="bold">{pool}</text>')
        for arm, color in ARMS.items():
            y += 28
            mean, low, high = (4.4 * value for value in rate(arms[arm]))
            parts += [
                f'<text x="110" y="{y}" text-anchor="end">{arm}</text>',
                f'<path d="M120 {y - 15}h{mean:.1f}v20H120z" fill="{color}"/>',
                f'<path d="M{120 + low:.1f} {y - 9}v8m0-4H{120 + high:.1f}m0-4v8" stroke="black"/>',
                f'<text x="{128 + high:.1f}" y="{y}">{mean / 4.4:.0f}%</text>',
            ]
        y += 40
    caption = f"Tasks passed on node B, of {len(arms[arm])}, with 95% intervals"
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="620" height="{y + 10}"'
        ' font-family="sans-serif" font-size="14">\n'
        '<rect width="100%" height="100%" fill="white"/>\n'
        + "\n".join(parts)
        + f'\n<text x="120" y="{y - 6}" fill="#57606a">{caption}</text>\n</svg>\n'
    )


def curves(panels: Results, live: int) -> str:
    """Returns an SVG chart of the success rate over streams. A model ran the last `live` tasks."""
    parts = []
    for left, (title, arms) in zip(range(50, 900, 440), panels.items()):
        parts.append(f'<text x="{left}" y="24" font-weight="bold">{title}</text>')
        for percent in range(0, 101, 25):
            y = 240 - 2 * percent
            parts += [
                f'<path d="M{left} {y}h340" stroke="#d0d7de"/>',
                f'<text x="{left - 6}" y="{y + 4}" text-anchor="end">{percent}%</text>',
            ]
        for row, ((arm, passed), color) in enumerate(zip(arms.items(), ARMS.values())):
            step = 340 / len(passed)
            scripted = len(passed) - live
            points = " ".join(
                f"{left + step * end:.0f},{240 - 2 * rate(passed[end - 100 : end])[0]:.0f}"
                for end in range(100, scripted + 1, 100)
            )
            mean, low, high = (240 - 2 * value for value in rate(passed[scripted:]))
            x = left + step * scripted + 14 + 12 * row
            parts += [
                f'<polyline points="{points}" fill="none" stroke="{color}" stroke-width="2"/>',
                f'<path d="M{x:.0f} {low:.0f}V{high:.0f}" stroke="{color}" stroke-width="2"/>',
                f'<circle cx="{x:.0f}" cy="{mean:.0f}" r="4" fill="{color}"/>',
                f'<text x="{left + 180}" y="{196 + 17 * row}" fill="{color}">{arm}</text>',
            ]
        parts += [
            f'<text x="{left + step * tasks:.0f}" y="258" text-anchor="middle">{tasks}</text>'
            for tasks in range(0, scripted + 1, 500)
        ]
    caption = (
        "Lines: a script, on each 100 requests. "
        f"Dots: the model, on the next {live}, with 95% intervals."
    )
    return (
        '<svg xmlns="http://www.w3.org/2000/svg" width="860" height="296"'
        ' font-family="sans-serif" font-size="14">\n'
        '<rect width="100%" height="100%" fill="white"/>\n'
        + "\n".join(parts)
        + f'\n<text x="50" y="284" fill="#57606a">{caption}</text>\n</svg>\n'
    )
