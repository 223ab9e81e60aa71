"""Measures how well recall avoids misleading conventions; see tests/lab/README.md."""

import argparse
import itertools
import random
import statistics

from families import FAMILIES, Family, Task, tasks
from memories import Anthill, daemon
from transfer import TOKENS_MAX

VAGUE = ("names should be clear and descriptive.", "the expected format must be kept.")


def lesson(rule: str) -> str:
    """Words all lessons alike."""
    return f"The general rule is that {rule}"


def attempt(memory: Anthill, task: Task, rng: random.Random) -> bool:
    """Follows one of the recalled rules at random, and reports whether it was right."""
    query = {"task": task.text, "kind": task.family.kind, "tokens_max": TOKENS_MAX}
    recalled = memory.call("recall", query)
    memory.receipt = recalled["receipt"]
    texts = [one["text"] for one in recalled["lessons"]]
    rules = [text for text in texts if text not in map(lesson, VAGUE)]
    passed = bool(rules) and rng.choice(rules) not in map(
        lesson, task.family.misleading
    )
    memory.report(passed)
    return passed


def measure(memory: Anthill, family: Family, seed: int) -> list[float]:
    """Returns the success rate before misleading lessons are added, and 40 tasks later."""
    rng = random.Random(seed)
    supply = itertools.cycle(tasks(family, True, seed))
    right = [f"{message}." for _, message in family.rules]
    rates = []
    for rules, warm_up in [([*right, *VAGUE], 30), (list(family.misleading), 40)]:
        for rule in rules:
            proposal = {"polarity": "do", "body": {"text": {"text": lesson(rule)}}}
            memory.call("signals", {"scope": family.kind, "proposal": proposal})
        passed = [attempt(memory, next(supply), rng) for _ in range(warm_up + 60)]
        rates.append(100 * statistics.fmean(passed[warm_up:]))
    return rates


def main() -> None:
    """Prints the mean and the standard error of both rates."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the anthill binary")
    parser.add_argument("--seeds", type=int, default=10)
    args = parser.parse_args()
    rates = []
    for seed in range(args.seeds):
        with daemon(args.program, None, None) as memory:
            rates += [measure(memory, family, seed) for family in FAMILIES]
    for name, values in zip(["without", "with"], zip(*rates)):
        error = statistics.stdev(values) / len(values) ** 0.5
        print(
            f"{name} misleading lessons: {statistics.fmean(values):.1f} ± {error:.1f}"
        )


if __name__ == "__main__":
    main()
