"""Routes Banking77 requests that are wrapped in a template; see tests/lab/README.md."""

import argparse
import functools
import random
import statistics
from pathlib import Path

from datasets import Case, banking77
from memories import Anthill, daemon

REQUESTS = 600
# Bytes of the template before and after a request.
SHAPES = [(0, 0), (30, 0), (300, 0), (6000, 200), (0, 3000)]


def route(memory: Anthill, case: Case) -> bool:
    """Follows the first lesson, and gives the right answer as a verdict if it fails."""
    recalled = memory.call("recall", {"task": case.task, "kind": memory.kind})
    first = [lesson["text"].split()[-1] for lesson in recalled["lessons"][:1]]
    is_right = first == [case.answer]
    verdict = {"score": 1} if is_right else {"score": 0, "answer": case.answer}
    memory.call("outcome", {"receipt": recalled["receipt"], **verdict})
    return is_right


def main() -> None:
    """Prints the share of right answers in the last third of each stream."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the anthill binary")
    parser.add_argument("data", type=Path, help="a folder with Banking77")
    parser.add_argument("template", type=Path, help="a text of at least 7,000 bytes")
    parser.add_argument("--model", type=Path, help="a static embedding model's folder")
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--final", action="store_true", help="use the test split")
    args = parser.parse_args()
    data = banking77(args.data)
    text = " ".join(args.template.read_text(encoding="utf-8").split())
    for before, after in SHAPES:
        wrap = functools.partial(
            "{0}\n{2}\n{1}".format, text[:before], text[before:][:after]
        )
        shares = []
        for seed in range(args.seeds):
            cases = random.Random(seed).sample(
                data.test if args.final else data.train, REQUESTS
            )
            with daemon(args.program, "tickets", args.model, "human") as memory:
                right = [
                    route(memory, Case(wrap(case.task), case.answer)) for case in cases
                ]
            shares.append(100 * statistics.fmean(right[-REQUESTS // 3 :]))
        print(
            f"{before} bytes before, {after} after: {statistics.fmean(shares):.1f}%",
            flush=True,
        )


if __name__ == "__main__":
    main()
