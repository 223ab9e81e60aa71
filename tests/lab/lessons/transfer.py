"""Measures whether lessons that a model writes on node A help it on node B."""

import argparse
import itertools
import math
import time
from collections import Counter
from pathlib import Path

from families import FAMILIES, Family, Task, tasks
from services import Model, Node, fleet, reflection, wait
from summary import ARMS, Results, chart, table

TOKENS_MAX = 96
# Failures of each family that are reported with details, and so start a reflection.
REFLECTIONS = 5
# The pools of lessons, and the tasks of each family that node A runs before the test.
POOLS = {"Written by the model": 30, "With misleading lessons": 40}


def attempt(node: Node, model: Model, task: Task, reflect: bool = False) -> bool:
    """Recalls lessons, runs the task and reports the outcome of its check."""
    query = {"task": task.text, "kind": task.family.kind, "tokens_max": TOKENS_MAX}
    recalled = node.call("knowledge/recall", query)
    lessons = [f"{one['polarity']}: {one['text']}" for one in recalled["lessons"]]
    answer = model.answer(task, lessons)
    why = task.check(answer)
    report = {"receipt": recalled["receipt"], "score": int(why is None)}
    details = {"tried": answer, "why": why} if reflect and why else {}
    outcome = node.call("knowledge/outcome", report | details)
    if not outcome["counted"]:
        raise RuntimeError(f"outcome not counted: {outcome['reason']}")
    if details:
        if not outcome["reflection"]:
            raise RuntimeError("no reflection job started; see the daemon's warnings")
        job = f"jobs/{outcome['reflection']}"
        wait("a reflection", lambda: node.call(job)["status"] != "running")
        time.sleep(1)
    return why is None


def most_similar(task: Task, pool: list[str]) -> list[str]:
    """Fills the token limit by the cosine of character trigrams, ignoring outcomes."""

    def trigrams(text: str) -> Counter[str]:
        return Counter(text[i : i + 3].lower() for i in range(len(text) - 2))

    def similarity(lesson: str) -> float:
        ours, theirs = trigrams(task.text), trigrams(lesson)
        return sum(ours[g] * theirs[g] for g in ours) / math.hypot(*theirs.values())

    chosen, room = [], TOKENS_MAX
    for lesson in sorted(sorted(pool), key=similarity, reverse=True):
        # The daemon's estimate of a lesson's tokens.
        tokens = math.ceil(len(lesson.partition(": ")[2]) / 4) + 4
        if tokens <= room:
            chosen.append(lesson)
            room -= tokens
    return sorted(chosen)


def mislead(node: Node, family: Family) -> None:
    """Adds the family's misleading lessons, worded like the model's own."""
    for rule in family.misleading:
        text = f"The general rule is that {rule}"
        proposal = {"polarity": "do", "body": {"text": {"text": text}}}
        body = {"scope": family.kind, "proposal": proposal | {"source": "handbook"}}
        node.call("knowledge/signals", body)


def compare(a: Node, b: Node, model: Model, test: list[Task]) -> list[list[bool]]:
    """Waits for gossip, then returns the results of each arm on node B."""
    kind = test[0].family.kind

    def exposures(node: Node) -> dict[str, int]:
        return {text: row["exposures"] for text, row in node.lessons(kind).items()}

    wait("gossip", lambda: exposures(a) == exposures(b))
    pool = b.lessons(kind)
    for text, row in pool.items():
        print(f"  gain {row['gain']['mean']:+.2f} in {row['runs']:3.0f} runs  {text}")

    def fixed(shown: dict[Task, list[str]]) -> list[bool]:
        # Prompts with the same lessons run in a row, for the server's prefix cache.
        order = sorted(test, key=lambda task: shown[task])
        answers = {task: model.answer(task, shown[task]) for task in order}
        return [task.check(answers[task]) is None for task in test]

    return [
        fixed({task: [] for task in test}),
        fixed({task: most_similar(task, list(pool)) for task in test}),
        [attempt(b, model, task) for task in test],
    ]


def main() -> None:
    """Runs the experiment, prints the table and writes the chart."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the anthill binary")
    parser.add_argument("server", help="URL of a llama.cpp server, without /v1")
    parser.add_argument("--final", action="store_true", help="use the final tasks")
    parser.add_argument("--seed", type=int, default=0, help="order of the tasks")
    parser.add_argument("--tasks", type=int, default=20, help="per family and arm")
    parser.add_argument("--bundle", type=Path, help="replaces the reflection bundle")
    parser.add_argument("--chart", type=Path, default="lessons.svg")
    parser.add_argument("--memo", type=Path, required=True, help="one model's answers")
    args = parser.parse_args()
    supply = {family: tasks(family, args.final, args.seed) for family in FAMILIES}
    most = (min(map(len, supply.values())) - sum(POOLS.values())) // len(POOLS)
    if not 1 <= args.tasks <= most:
        parser.error(f"--tasks must be from 1 to {most}")
    model = Model(args.server, args.memo)
    results: Results = {pool: {arm: [] for arm in ARMS} for pool in POOLS}
    with fleet(args.program, reflection(args.server, args.bundle)) as (a, b):
        for family in FAMILIES:
            fresh, failures = iter(supply[family]), 0
            for stage, (pool, runs) in enumerate(POOLS.items()):
                print(f"{family.kind}: {pool}", flush=True)
                if stage:
                    mislead(a, family)
                for task in itertools.islice(fresh, runs):
                    reflect = not stage and failures < REFLECTIONS
                    failures += not attempt(a, model, task, reflect)
                test = list(itertools.islice(fresh, args.tasks))
                for arm, passed in zip(ARMS, compare(a, b, model, test), strict=True):
                    print(f"  {arm}: {sum(passed)} of {len(passed)}", flush=True)
                    results[pool][arm] += passed
    print(table(results))
    args.chart.write_text(chart(results), encoding="utf-8")


if __name__ == "__main__":
    main()
