"""Runs a triage bundle on Banking77 through two daemons; see tests/lab/README.md."""

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

from datasets import Case, banking77
from services import Node, fleet, wait

EXAMPLE = Path(__file__).resolve().parent / "triage_bundle"
JOB = """
name = "triage"
goal = "Route it."
bundle = {bundle}
params.queues = {queues}
"""


def queue(case: Case) -> str:
    """Returns the intent as one word."""
    return case.answer.rstrip("?")


def run(node: Node, work: Path, *command: str | Path) -> None:
    """Runs a command in which `anthill` talks to a node."""
    path = f"{work}{os.pathsep}{os.environ['PATH']}"
    variables = os.environ | {"ANTHILL_DATA_DIR": str(node.data), "PATH": path}
    subprocess.run(command, cwd=work, env=variables, check=True, stdout=subprocess.PIPE)


def route(node: Node, work: Path, name: str, cases: list[Case]) -> None:
    """Routes the cases in one job, and prints the share that was right."""
    answers = {f"{number}.txt": case for number, case in enumerate(cases)}
    (work / name).mkdir()
    for ticket, case in answers.items():
        (work / name / ticket).write_text(case.task, encoding="utf-8")
    rows = (f"{ticket},{queue(case)}\n" for ticket, case in answers.items())
    (work / f"{name}.csv").write_text("".join(rows))
    job = ["run", "job.toml", "--quiet", "--input", name, "--out", f"{name}-out"]
    run(node, work, "anthill", *job)
    routes = json.loads((work / f"{name}-out/triage.json").read_bytes())
    right = sum(one["queue"] == queue(answers[one["ticket"]]) for one in routes)
    print(f"{name}: {right} of {len(cases)} tickets", flush=True)


def main() -> None:
    """Corrects training tickets on node A, and routes test tickets on node B."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the anthill binary")
    parser.add_argument("data", type=Path, help="a folder with Banking77")
    parser.add_argument("--jobs", type=int, default=3, help="corrected jobs on A")
    parser.add_argument("--tickets", type=int, default=500, help="per job")
    args = parser.parse_args()
    data = banking77(args.data)
    rng = random.Random(0)
    train = rng.sample(data.train, args.jobs * args.tickets)
    test = rng.sample(data.test, args.tickets)
    with tempfile.TemporaryDirectory() as folder, fleet(args.program) as (a, b):
        work = Path(folder)
        (work / "anthill").symlink_to(args.program.resolve())
        queues = json.dumps(sorted(set(map(queue, data.train))))
        job = JOB.format(bundle=json.dumps(str(EXAMPLE)), queues=queues)
        (work / "job.toml").write_text(job)
        route(b, work, "b-before", test)
        for number in range(args.jobs):
            name = f"a-{number + 1}"
            route(a, work, name, train[number :: args.jobs])
            review = [f"{name}-out", f"{name}.csv"]
            run(a, work, sys.executable, EXAMPLE / "review.py", *review)

        def runs(node: Node) -> object:
            return node.call("knowledge/stats")["benefit"]["total"]

        wait("gossip", lambda: runs(a) == runs(b))
        route(b, work, "b-after", test)


if __name__ == "__main__":
    main()
