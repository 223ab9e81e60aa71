"""Measures shapes and prefix reuse against a llama.cpp server that runs with `--parallel 4 --metrics`.

Usage: real_model.py shapes|prefix --anthill PROGRAM --server http://127.0.0.1:8080 [--tasks N]
"""

import argparse
import json
import random
import re
import statistics
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

CONTRACT = {
    "type": "object",
    "properties": {
        "calculation": {"type": "string", "maxLength": 120},
        "result": {"type": "integer"},
    },
    "required": ["calculation", "result"],
    "additionalProperties": False,
}
ROLES = {
    "solver": "Solve the problem.",
    "sceptic": "Solve the problem, and check each sum.",
}
DEBATE = {"with": ["sceptic"], "rounds": 2, "compare": "/result"}
SHAPES: dict[str, dict[str, object]] = {
    "one call": {},
    "width 5": {"width": {"n": 5, "select": "majority", "compare": "/result"}},
    "debate": {"debate": {**DEBATE, "form": "agents"}},
    "collapse": {"debate": {**DEBATE, "form": "collapsed"}},
}


@dataclass
class Runner:
    """Runs jobs of one bundle."""

    program: Path
    server: str
    folder: Path

    def write(self, name: str, text: str) -> None:
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)

    def configure(self, more: str) -> None:
        self.write("bundle.toml", 'name = "lab"\n')
        provider = f'kind = "openai"\nbase_url = "{self.server}/v1"\n'
        self.write("anthill.toml", f"[models.providers.local]\n{provider}{more}")

    def run(
        self, goal: str, nodes: list[dict[str, object]], tokens: int
    ) -> tuple[Any, Any]:
        """Returns a job's JSON output, which is empty if it has failed, and what it has spent."""
        job = {
            "name": "job",
            "goal": goal,
            "bundle": ".",
            "model": "local/model",
            "shape": "plan",
            "plan": {"nodes": nodes},
            "work": {"answer_tokens_max": tokens, "temperature": 0.7, "workers_max": 8},
            "knowledge": {"use": False},
        }
        self.write("job.json", json.dumps(job))
        with tempfile.TemporaryDirectory() as own:
            options = [
                "--config",
                "anthill.toml",
                "--data-dir",
                f"{own}/data",
                "--json",
            ]
            run = [
                str(self.program),
                "run",
                "job.json",
                "--out",
                f"{own}/out",
                *options,
            ]
            ran = subprocess.run(run, cwd=self.folder, capture_output=True, check=False)
            if ran.returncode > 1:
                raise SystemExit(ran.stderr.decode() + ran.stdout.decode())
            show = [str(self.program), "job", "show", "job", *options]
            row = json.loads(subprocess.check_output(show, cwd=self.folder))["job"]
            output = Path(own, "out/job.json")
            is_there = ran.returncode == 0 and output.exists()
            return json.loads(output.read_text()) if is_there else {}, row["spent"]

    def evaluated(self) -> int:
        """Returns the number of prompt tokens that the server has evaluated."""
        with urllib.request.urlopen(f"{self.server}/metrics") as response:
            page = response.read().decode()
        return int(
            float(
                re.findall(r"^llamacpp:prompt_tokens_total (\S+)", page, re.MULTILINE)[
                    0
                ]
            )
        )


def problems() -> Iterator[tuple[str, int]]:
    """Yields word problems of two or three steps, with their answers."""
    draw = random.Random(1)
    while True:
        a, b, c = draw.randint(3, 9), draw.randint(4, 12), draw.randint(2, 11)
        yield (
            f"A shop has {a} boxes of {b} pens and sells {c} pens. How many pens are left?",
            a * b - c,
        )
        yield (
            f"Tom has {b} coins. Ann has {a} more than Tom. How many do they have together?",
            2 * b + a,
        )
        yield (
            f"{a * b} eggs are packed in boxes of {a}. A box costs {c} dollars. What do all cost?",
            b * c,
        )
        yield (
            f"A bus has {b + c} riders. {c} get off and {a} get on. How many riders are there now?",
            b + a,
        )


def shapes(runner: Runner, tasks: int) -> None:
    runner.configure("")
    runner.write("contracts/sum.json", json.dumps(CONTRACT))
    for name, prompt in ROLES.items():
        runner.write(
            f"roles/{name}.md",
            f"---\nanthill: {{input: none, output: sum}}\n---\n{prompt}\n",
        )
    print("| Shape | Solved | Calls | Tokens in | Tokens out |")
    for name, shape in SHAPES.items():
        solved, costs = 0, []
        for _, (goal, answer) in zip(range(tasks), problems()):
            node: dict[str, object] = {
                "id": "solve",
                "kind": "agent",
                "role": "solver",
                **shape,
            }
            output, spent = runner.run(goal, [node], 300)
            solved += output.get("result") == answer
            costs.append([spent["steps"], spent["tokens_in"], spent["tokens_out"]])
        means = " | ".join(f"{statistics.mean(column):.1f}" for column in zip(*costs))
        print(f"| {name} | {solved} of {tasks} | {means} |", flush=True)


def prefix(runner: Runner) -> None:
    nodes: list[dict[str, object]] = [
        {
            "id": "look",
            "kind": "map",
            "role": "clerk",
            "items": [f"Shelf {n}" for n in range(8)],
        },
        {"id": "all", "kind": "reduce", "role": "join", "deps": ["look"]},
    ]
    for setting in ["", "slots = 4"]:
        runner.configure(setting)
        # A prefix that the server has never seen.
        stock = "\n".join(
            f"Shelf {n} holds {random.randint(100, 999)} bolts." for n in range(146)
        )
        prompt = f"{stock}\nAnswer with the number alone."
        runner.write(
            "roles/clerk.md",
            f"---\nanthill: {{input: item, output: text}}\n---\n{prompt}\n",
        )
        before = runner.evaluated()
        _, spent = runner.run("How many bolts does this shelf hold?", nodes, 100)
        evaluated, sent = runner.evaluated() - before, spent["tokens_in"]
        seconds = spent["wall_ms"] / 1000
        print(
            f"{setting or 'no slots'}: {evaluated} of {sent} tokens ({evaluated / sent:.0%}), {seconds:.0f} s"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("experiment", choices=["shapes", "prefix"])
    parser.add_argument("--anthill", type=Path, required=True)
    parser.add_argument("--server", required=True)
    parser.add_argument("--tasks", type=int, default=40)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        runner = Runner(arguments.anthill.resolve(), arguments.server, Path(folder))
        if arguments.experiment == "shapes":
            shapes(runner, arguments.tasks)
        else:
            prefix(runner)


if __name__ == "__main__":
    main()
