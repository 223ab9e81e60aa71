"""Compares `recall` with plain memories on public data; see tests/lab/README.md."""

import argparse
import json
import random
import statistics
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path

from datasets import Case, DataSet, load
from memories import Anthill, Bm25, Lesson, Memory, Nearest, daemon

WORLDS = ["search", "clean", "noisy", "change"]
SEARCHES = 450
STREAM = 1500


def search(memory: Memory, data: DataSet, cases: list[Case], seed: int) -> float:
    """Stores right lessons, and returns how often a right one then comes first."""
    rng = random.Random(seed)
    known = data.known(rng)
    for case in known:
        memory.add(data.lesson(case), case.answer)
    first = 0
    taught = set(known)
    for case in rng.sample([case for case in cases if case not in taught], SEARCHES):
        answers = [lesson.answer for lesson in memory.recall(case.task)]
        first += answers[:1] == [case.answer]
        memory.report(case.answer in answers)
    return first / SEARCHES


def follow_first(_task: str, lessons: list[Lesson]) -> str:
    """Returns the answer of the first lesson."""
    return lessons[0].answer if lessons else ""


def stream(
    memory: Memory,
    data: DataSet,
    cases: list[Case],
    seed: int,
    world: str,
    agent: Callable[[str, list[Lesson]], str] = follow_first,
) -> Iterator[bool]:
    """Stores the correction of each failure. Yields whether each answer was right."""
    rng = random.Random(seed)
    answers = sorted({case.answer for case in cases})
    changed = set(rng.sample(answers, len(answers) // 3))
    tasks = rng.sample(cases, min(STREAM, len(cases)))
    for number, case in enumerate(tasks):
        truth = case.answer
        if world == "change" and 2 * number >= len(tasks) and truth in changed:
            truth += "_v2"
        believed = truth
        if world == "noisy" and rng.random() < 0.2:
            believed = rng.choice([other for other in answers if other != truth])
        given = agent(case.task, memory.recall(case.task))
        memory.report(given == believed)
        if given != believed:
            memory.add(data.lesson(Case(case.task, believed)), believed)
        yield given == truth


def main() -> None:
    """Prints the mean and the standard error of each figure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the anthill binary")
    parser.add_argument(
        "data", type=Path, help="Banking77, OR-ShARC or a file of text2sql-data"
    )
    parser.add_argument("--unrelated", type=Path, help="data_full.json of CLINC150")
    parser.add_argument("--model", type=Path, help="a static embedding model's folder")
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--worlds", nargs="+", choices=WORLDS, default=WORLDS)
    parser.add_argument("--kinds", nargs="+", default=["tickets", "general"])
    parser.add_argument("--final", action="store_true", help="use the test split")
    args = parser.parse_args()
    data = load(args.data)
    cases = data.test if args.final else data.train
    split = "oos_test" if args.final else "oos_val"
    unrelated = json.loads(args.unrelated.read_bytes())[split] if args.unrelated else []
    figures: dict[str, list[float]] = defaultdict(list)

    def measure(name: str, memory: Memory, world: str, seed: int) -> None:
        if world == "search":
            right = search(memory, data, cases, seed)
        else:
            results = list(stream(memory, data, cases, seed, world))
            right = statistics.fmean(results[-len(results) // 3 :])
        figures[f"{name}: right, %"].append(100 * right)
        if isinstance(memory, Anthill) and world in ("search", "clean"):
            figures[f"{name}: quarantined, %"].append(100 * memory.quarantined())
            figures[f"{name}: rejected lessons"].append(memory.rejected)
            if unrelated:
                tasks = random.Random(seed).sample(unrelated, 100)
                shown = statistics.fmean(len(memory.recall(task)) for task, _ in tasks)
                figures[f"{name}: lessons for an unrelated task"].append(shown)

    for world in args.worlds:
        figures.clear()
        for seed in range(args.seeds):
            plain = Nearest(args.model) if args.model else Bm25(data.quotes_tasks)
            measure("plain", plain, world, seed)
            for kind in args.kinds:
                named = None if kind == "general" else kind
                with daemon(args.program, named, args.model) as memory:
                    measure(kind, memory, world, seed)
        for name, values in figures.items():
            error = statistics.pstdev(values) / max(len(values) - 1, 1) ** 0.5
            mean = statistics.fmean(values)
            print(f"{world}, {name}: {mean:.1f} ± {error:.1f}", flush=True)


if __name__ == "__main__":
    main()
