"""Measures what a local model learns from a check alone, on text2sql-data's geography questions.

Node A works through training questions, and its knowledge is imported on node B. B answers each test question once with and once
without it. Finished batches are kept in the working directory, so the same command resumes a run.
"""

import argparse
import contextlib
import csv
import json
import random
import shutil
import statistics
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from live_runs import CONFIG, server
from sql_check import Database, statement

BATCH = 10
# The questions on which the design was tried.
SKIPPED_TESTS = 160
DEFAULT_ROUNDS = 2

ROLE = """---
description: Writes SQL.
anthill:
  output: text
  temperature: 0
  rounds: {rounds}
  checks: [{{program: [python3, programs/sql_check.py]}}]
---
You translate questions into SQL for this SQLite database:
{schema}
Reply with one SELECT statement and no explanation. Select only what is asked for.
"""

JOB = """name = "sql"
bundle = "sql"
model = "llama/smol"
rows = {{ path = "batch.csv", fresh = true }}
work = {{ workers_max = 1, answer_tokens_max = 200 }}
{settings}
"""


@dataclass(frozen=True)
class Question:
    text: str
    reference: str


def read_questions(path: Path, split: str, database: Database) -> list[Question]:
    """Returns the questions whose reference query passes the check, shuffled."""
    questions = []
    for query in json.loads(path.read_bytes()):
        for sentence in query["sentences"]:
            text, reference = sentence["text"], query["sql"][0].rstrip(" ;")
            for name, value in sentence["variables"].items():
                text = text.replace(name, value)
                reference = reference.replace(name, value)
            if sentence["question-split"] == split and not database.objection(
                reference
            ):
                questions.append(Question(text, reference))
    random.Random(1).shuffle(questions)
    return questions


@dataclass
class Experiment:
    """The runs with one prompt."""

    program: Path
    directory: Path
    database: Database
    schema: str

    def anthill(self, node: str, *arguments: str) -> str:
        options = ["--config", "anthill.toml", "--data-dir", node]
        command = [str(self.program), *options, *arguments]
        done = subprocess.run(
            command, cwd=self.directory, capture_output=True, text=True, check=False
        )
        assert done.stdout, done.stderr
        return done.stdout

    def answer(
        self, node: str, questions: list[Question], rounds: int, settings: str
    ) -> list[Any]:
        """Returns for each question whether its answer was accepted and right, and its tokens."""
        role = ROLE.format(rounds=rounds, schema=self.schema)
        (self.directory / "sql/roles/sql.md").write_text(role)
        (self.directory / "job.toml").write_text(JOB.format(settings=settings))
        results = []
        for start in range(0, len(questions), BATCH):
            saved = self.directory / f"{node}-{start}.json"
            if not saved.exists():
                batch = self.run_batch(node, questions[start : start + BATCH])
                saved.write_text(json.dumps(batch))
            results += json.loads(saved.read_text())
            right = sum(result["right"] for result in results)
            print(f"{node}: {right} of {len(results)} right", flush=True)
        return results

    def run_batch(self, node: str, questions: list[Question]) -> list[Any]:
        with (self.directory / "batch.csv").open("w", newline="") as file:
            csv.writer(file).writerows(
                [["question"], *([one.text] for one in questions)]
            )
        printed = self.anthill(
            node, "run", "job.toml", "--out", f"{node}-out", "--json"
        )
        summary = json.loads(printed.splitlines()[-1])["summary"]
        rows = self.anthill(
            node, "job", "rows", summary["job_id"], "--json"
        ).splitlines()
        tokens = summary["spent"]["tokens_in"] + summary["spent"]["tokens_out"]
        results = []
        for question, row in zip(questions, map(json.loads, rows), strict=True):
            assert row["status"] in ("succeeded", "failed"), summary
            accepted = row["status"] == "succeeded"
            found = self.database.rows(statement(row["output"])) if accepted else None
            right = found == self.database.rows(question.reference)
            results.append(
                {"accepted": accepted, "right": right, "tokens": tokens / len(rows)}
            )
        return results


def report(name: str, results: list[Any], baseline: list[Any]) -> None:
    """Prints the results, with a paired bootstrap interval of the gain."""
    right = sum(result["right"] for result in results)
    passing = sum(result["accepted"] for result in results) - right
    tokens = sum(result["tokens"] for result in results) / max(right, 1)
    pairs = zip(results, baseline, strict=True)
    gains = [100 * (new["right"] - old["right"]) for new, old in pairs]
    lot = random.Random(1)
    means = sorted(
        statistics.fmean(lot.choices(gains, k=len(gains))) for _ in range(10_000)
    )
    print(
        f"{name}: {right} of {len(results)} right, {passing} wrong but accepted, {tokens:.0f} tokens per right answer; "
        f"{statistics.fmean(gains):+.0f} points ({means[250]:+.0f} to {means[9750]:+.0f})"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the anthill binary")
    parser.add_argument("questions", type=Path, help="geography.json")
    parser.add_argument("database", type=Path, help="its SQLite database")
    parser.add_argument("directory", type=Path, help="the working directory")
    model = parser.add_mutually_exclusive_group(required=True)
    model.add_argument("--models", type=Path, help="see local_model.py")
    model.add_argument("--url", help="a llama.cpp server that is already running")
    parser.add_argument("--train", type=int, default=80)
    parser.add_argument("--test", type=int, default=100)
    parser.add_argument("--skip", type=int, default=SKIPPED_TESTS)
    parser.add_argument(
        "--samples", action="store_true", help="show a row of each table"
    )
    args = parser.parse_args()
    database = Database(args.database)
    tables = database.tables.items()
    lines = [f"CREATE TABLE {name} ({', '.join(columns)});" for name, columns in tables]
    if args.samples:
        firsts = (
            f"{name}: {database.rows(f'select * from {name} limit 1').pop()}"
            for name in database.tables
        )
        lines += ["First rows:", *firsts]
    directory = args.directory / ("samples" if args.samples else "plain")
    for part in ("roles", "programs"):
        (directory / "sql" / part).mkdir(parents=True, exist_ok=True)
    selection = directory / "selection.json"
    selected = json.dumps({"train": args.train, "skip": args.skip})
    if selection.exists() and selection.read_text() != selected:
        parser.error(f"{directory} holds a run with other questions; use another one")
    selection.write_text(selected)
    (directory / "sql/bundle.toml").write_text('name = "sql"')
    shutil.copy(Path(__file__).with_name("sql_check.py"), directory / "sql/programs")
    shutil.copy(args.database, directory / "sql/programs/database.sqlite")
    experiment = Experiment(
        args.program.resolve(), directory, database, "\n".join(lines)
    )
    training = read_questions(args.questions, "train", database)[: args.train]
    tests = read_questions(args.questions, "test", database)[args.skip :][: args.test]
    with (
        server(args.models) if args.models else contextlib.nullcontext(args.url) as url
    ):
        (directory / "anthill.toml").write_text(CONFIG.format(url=url))
        experiment.answer("a", training, DEFAULT_ROUNDS, "")
        experiment.anthill("a", "knowledge", "export", "a.bin")
        experiment.anthill("b", "knowledge", "import", "a.bin")
        # An end user's tasks teach no objection and no example, so B has only A's lessons.
        taught = experiment.answer("b", tests, 0, 'user = "test"')
        untaught = experiment.answer("none", tests, 0, "knowledge.use = false")
    report("without lessons", untaught, untaught)
    report("with lessons", taught, untaught)


if __name__ == "__main__":
    main()
