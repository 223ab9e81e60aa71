"""Draws docs/demo.svg from a real run of `anthill demo` in tmux.

Usage: demo_picture.py ANTHILL > docs/demo.svg
"""

import html
import os
import shlex
import subprocess
import sys
import tempfile
import time

COLUMNS = 80
ROWS = 44
LINE_HEIGHT = 18
CHARACTER_WIDTH = 8.4
MARGIN = 16
COLOURS = {
    "fault": "#ff7b72",
    "check": "#e3b341",
    "approval": "#e3b341",
    "restart": "#7ee787",
    "last cause": "#ff7b72",
}


def capture(anthill: str) -> list[str]:
    """Returns the screen at the moment when the agent has been restarted and a reply has been rejected."""
    with tempfile.TemporaryDirectory() as folder:
        tmux = ["tmux", "-u", "-S", f"{folder}/socket"]
        size = ["-x", str(COLUMNS), "-y", str(ROWS)]
        subprocess.run(
            [*tmux, "new", "-d", *size, "-c", folder, f"{shlex.quote(anthill)} demo"],
            check=True,
        )
        try:
            while True:
                screen = subprocess.check_output(
                    [*tmux, "capture-pane", "-p"], text=True
                )
                if all(
                    part in screen for part in ["last cause", "rejected", "node two  "]
                ):
                    return ["$ anthill demo", *screen.rstrip().split("\n")]
                time.sleep(0.02)
        finally:
            subprocess.run([*tmux, "send-keys", "C-c"], check=False)
            time.sleep(1)


def draw(lines: list[str]) -> str:
    width = round(COLUMNS * CHARACTER_WIDTH) + 2 * MARGIN
    height = len(lines) * LINE_HEIGHT + 2 * MARGIN
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-size="14"',
        '  font-family="DejaVu Sans Mono, Menlo, Consolas, monospace" fill="#e6edf3">',
        '<rect width="100%" height="100%" rx="8" fill="#0d1117"/>',
    ]
    fill = ""
    for number, line in enumerate(lines, 1):
        text = line.lstrip(" │")
        if (
            not line.startswith(" " * 11)
            or "last cause" in line
            or "├" in line
            or "└" in line
        ):
            fill = next(
                (
                    f' fill="{colour}"'
                    for start, colour in COLOURS.items()
                    if text.startswith(start)
                ),
                "",
            )
        content = html.escape(line).replace(" ", "\u00a0")
        parts.append(
            f'<text x="{MARGIN}" y="{MARGIN - 4 + number * LINE_HEIGHT}"{fill}>{content}</text>'
        )
    return "\n".join([*parts, "</svg>"])


if __name__ == "__main__":
    print(draw(capture(os.path.abspath(sys.argv[1]))))
