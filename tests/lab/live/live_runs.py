"""Runs the README's agent and the templates on a real local model, and prints every transcript.

A weak answer passes, and so does a failure that names its cause. A success without an answer does not. `banking77` labels 100 rows
of that data set's `test.csv`, and prints the score. It needs the packages of tests/counterparts/requirements.txt.
"""

import argparse
import contextlib
import csv
import json
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]

# The guide's recipe for llama.cpp. The output limit ends a reply that loops within minutes.
CONFIG = """[models]
providers.llama = {{ kind = "openai", base_url = "{url}/v1", concurrency_max = 1, timeout = "1h" }}
prices."llama/*" = {{ usd_per_million_in = 0.0, usd_per_million_out = 0.0 }}
options."llama/smol" = {{ context_tokens = 8192, output_tokens_max = 600 }}
"""

WRITTEN_CALL = re.compile(r"""<tool_call>|(arguments|task)["']\s*:|^\w+ *[({]""")


class Project:
    """A directory in which the program runs against one server."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program = program
        self.directory = directory

    def anthill(
        self, *arguments: str, typed: str = ""
    ) -> subprocess.CompletedProcess[str]:
        command = [str(self.program), "--config", "anthill.toml", *arguments]
        return subprocess.run(
            command,
            cwd=self.directory,
            input=typed,
            capture_output=True,
            text=True,
            check=False,
        )

    def run(self, *arguments: str) -> dict[str, Any]:
        """Runs a job, and returns its summary."""
        done = self.anthill(
            "run", *arguments, "--model", "llama/smol", "--out", "out", "--json"
        )
        summary: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])["summary"]
        print(self.anthill("job", "show", summary["job_id"]).stdout)
        assert summary["status"] == "succeeded" or summary["detail"], (
            "a job that fails names the cause"
        )
        return summary

    def output(self, name: str) -> str:
        return (self.directory / "out" / name).read_text(encoding="utf-8-sig")

    def print_transcripts(self) -> None:
        if not (self.directory / ".anthill").exists():
            return
        for job in reversed(
            json.loads(self.anthill("job", "list", "--json").stdout)["jobs"]
        ):
            for task in json.loads(
                self.anthill("job", "show", job["job_id"], "--json").stdout
            )["tasks"][:20]:
                print(
                    self.anthill(
                        "job", "transcript", job["job_id"], task["task_id"]
                    ).stdout
                )


@contextlib.contextmanager
def server(models: Path, *flags: str) -> Iterator[str]:
    command = [
        sys.executable,
        str(Path(__file__).with_name("local_model.py")),
        str(models),
        *flags,
    ]
    models.mkdir(parents=True, exist_ok=True)
    pipe = subprocess.PIPE
    with (
        (models / "server.log").open("w") as log,
        subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=log, text=True
        ) as process,
    ):
        assert process.stdout
        url = process.stdout.readline().strip()
        assert url, f"the server did not start: see {log.name}"
        yield url


def doctor(project: Project, parses_calls: bool = True) -> None:
    checks = json.loads(
        project.anthill("doctor", "--model", "llama/smol", "--json").stdout
    )["checks"]
    (tools,) = (json.dumps(check) for check in checks if "tools" in check.values())
    print(tools)
    assert ("it called the tool" if parses_calls else "as text") in tools


def readme(project: Project) -> None:
    (script,) = (
        block
        for block in (ROOT / "README.md").read_text().split("```")
        if "checks: [quotes]" in block
    )
    shutil.copytree(
        ROOT / "examples/brief/documents",
        project.directory / "examples/brief/documents",
    )
    subprocess.run(
        ["sh", "-ec", script[script.index("cat >") : script.index("anthill run")]],
        cwd=project.directory,
        check=True,
    )
    summary = project.run(
        "researcher.md",
        "--input",
        "examples/brief/documents",
        "--goal",
        "How do ants find short paths?",
    )
    if summary["status"] == "succeeded":
        result = json.loads(project.output("researcher.json"))
        assert result.get("answer"), result
        assert '"quote"' in json.dumps(result) or "quotation" in str(
            summary["warnings"]
        ), "an unsupported answer is flagged"


def rows(project: Project) -> None:
    project.anthill("init", "--template", "rows").check_returncode()
    summary = project.run("rows/classify.md", "--rows", "rows/tickets.csv")
    queues = [
        row["queue"]
        for row in csv.DictReader(project.output("classify.csv").splitlines())
    ]
    print(queues)
    assert len(queues) == 3 and all(queues), queues
    assert summary["spent"]["tokens_out"] < 100, (
        "no request is lost and booked at its maximum"
    )


def team(project: Project) -> None:
    project.anthill("init", "--template", "team").check_returncode()
    goal = "Should we open a bakery at the station?"
    summary = project.run("team", "--goal", goal, "--budget", "wall=15m")
    if summary["status"] == "succeeded":
        (result,) = (project.directory / "out").glob("team.*")
        assert result.read_text().strip() and not WRITTEN_CALL.search(
            result.read_text()
        )


def chat(project: Project) -> None:
    project.anthill("init", "--template", "chat").check_returncode()
    for message in [
        "I live in Delft, and I am allergic to peanuts.",
        "Which city do I live in?",
    ]:
        done = project.anthill(
            "chat",
            "chat/assistant.md",
            "--model",
            "llama/smol",
            "--key",
            "ada",
            typed=message + "\n",
        )
        print(message, done.stdout, done.stderr, sep="\n")
        assert done.returncode != 0 or (
            done.stdout.strip() and not WRITTEN_CALL.search(done.stdout)
        )


def banking77(project: Project, data: Path) -> None:
    with data.open(newline="") as file:
        requests = list(csv.DictReader(file))
    labels = json.dumps(sorted({request["category"] for request in requests}))
    sample = random.Random(1).sample(requests, 100)
    with (project.directory / "requests.csv").open("w", newline="") as file:
        csv.writer(file).writerows(
            [["text"], *([request["text"]] for request in sample)]
        )
    prompt = "Choose the intent of this request to a bank: {{ text }}"
    (project.directory / "intent.md").write_text(
        f"---\nanthill:\n  fields:\n    intent: {labels}\n---\n{prompt}\n"
    )
    project.run("intent.md", "--rows", "requests.csv")
    answers = csv.DictReader(project.output("intent.csv").splitlines(keepends=True))
    right = sum(
        answer["intent"] == request["category"]
        for answer, request in zip(answers, sample, strict=True)
    )
    print(f"Banking77: {right} of {len(sample)} right")


def unparsed(project: Project) -> None:
    doctor(project, parses_calls=False)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--anthill", type=Path, required=True)
    parser.add_argument(
        "--models", type=Path, required=True, help="the directory that keeps the model"
    )
    parser.add_argument("--banking77", type=Path, help="run only this table")
    parser.add_argument(
        "parts",
        nargs="*",
        default=["doctor", "unparsed", "rows", "chat", "readme", "team"],
    )
    arguments = parser.parse_args()
    parts = {
        part.__name__: part for part in (doctor, unparsed, rows, chat, readme, team)
    }
    for name in ["banking77"] if arguments.banking77 else arguments.parts:
        flags = ["--own-template"] if name == "unparsed" else []
        with (
            server(arguments.models, *flags) as url,
            tempfile.TemporaryDirectory() as directory,
        ):
            project = Project(arguments.anthill.resolve(), Path(directory))
            (project.directory / "anthill.toml").write_text(CONFIG.format(url=url))
            started = time.monotonic()
            try:
                banking77(
                    project, arguments.banking77
                ) if arguments.banking77 else parts[name](project)
            finally:
                project.print_transcripts()
            print(f"--- {name}: {time.monotonic() - started:.0f} s", flush=True)


if __name__ == "__main__":
    main()
