"""Measures how often the offline brief has a known answer among its first three claims.

Usage: run.py PROGRAM tuning|held-out SET=DIRECTORY...

Each question is one job with default settings and an empty data directory.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

LEAD = 3
GROUPS = ("tuning", "held-out")


def questions(group: str) -> list[list[str]]:
    """Returns the set, the question and the patterns of each line of a file of questions."""
    lines = (
        Path(__file__)
        .with_name(f"{group}.tsv")
        .read_text(encoding="utf-8")
        .splitlines()
    )
    return [line.split("\t") for line in lines if not line.startswith("#")]


def claims(program: str, directory: str, question: str) -> list[str]:
    """Runs one job and returns the texts of its claims, or none if it fails."""
    with tempfile.TemporaryDirectory() as work:
        command = [program, "run", "--quiet", "--input", directory, "--goal", question]
        command += ["--data-dir", f"{work}/data", "--out", f"{work}/out"]
        finished = subprocess.run(command, capture_output=True, text=True, check=False)
        if finished.returncode != 0:
            print(finished.stderr, file=sys.stderr)
            return []
        brief = json.loads(Path(work, "out/brief.json").read_text(encoding="utf-8"))
    return [
        claim["text"] for section in brief["sections"] for claim in section["claims"]
    ]


def position(texts: list[str], patterns: str) -> int | None:
    """Returns the position of the first claim that contains one of the patterns, from 1."""
    for number, text in enumerate(texts, 1):
        if any(
            pattern in text.lower().replace("`", "")
            for pattern in patterns.lower().split("|")
        ):
            return number
    return None


def main() -> None:
    if (
        len(sys.argv) < 4
        or sys.argv[2] not in GROUPS
        or not all("=" in arg for arg in sys.argv[3:])
    ):
        sys.exit(__doc__)
    program, group = sys.argv[1:3]
    directories = dict(argument.split("=", 1) for argument in sys.argv[3:])
    asked = [row for row in questions(group) if row[0] in directories]
    answered = first = total = 0
    for name, question, patterns in asked:
        texts = claims(program, directories[name], question)
        found = position(texts, patterns)
        answered += found is not None and found <= LEAD
        first += found == 1
        total += len(texts)
        print(f"{found or '-'} of {len(texts)}\t{name}\t{question}")
    print(
        f"{len(asked)} questions: {answered} answered in the first {LEAD} claims, {first} in the first; {total} claims"
    )


if __name__ == "__main__":
    main()
