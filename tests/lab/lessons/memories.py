"""Memories of lessons: two plain ones, and anthill over HTTP."""

import contextlib
import http.client
import importlib
import json
import math
import re
import subprocess
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Protocol

from services import Node, free_address, wait

SLOTS = 8


class Memory(Protocol):
    """Stores lessons, each of which teaches one answer."""

    def add(self, lesson: str, answer: str) -> None:
        """Stores a lesson, as the correction of the last task if there was one."""

    def recall(self, task: str) -> list[str]:
        """Returns the answers of the lessons for a task, best first."""

    def report(self, succeeded: bool) -> None:
        """Reports the outcome of the last task."""


class Bm25(Memory):
    """Okapi BM25 over lowercase words."""

    def __init__(self) -> None:
        self.answers: dict[str, str] = {}
        self.postings: dict[str, list[tuple[str, int, int]]] = defaultdict(list)
        self.length = 0

    def add(self, lesson: str, answer: str) -> None:
        if lesson not in self.answers:
            self.answers[lesson] = answer
            words = re.findall("[a-z0-9]+", lesson.lower())
            self.length += len(words)
            for word, count in Counter(words).items():
                self.postings[word].append((lesson, count, len(words)))

    def recall(self, task: str) -> list[str]:
        size = len(self.answers)
        scores: dict[str, float] = defaultdict(float)
        for word in re.findall("[a-z0-9]+", task.lower()):
            rarity = math.log((size + 1) / (len(self.postings[word]) + 0.5))
            for lesson, count, length in self.postings[word]:
                norm = 1.5 * (0.25 + 0.75 * length * size / self.length)
                scores[lesson] += rarity * count / (count + norm)
        best = sorted(scores, key=lambda lesson: -scores[lesson])[:SLOTS]
        return [self.answers[lesson] for lesson in best]

    def report(self, succeeded: bool) -> None:
        return


class Nearest(Memory):
    """Nearest neighbours by a static embedding model. Needs the `model2vec` package."""

    def __init__(self, model: Path) -> None:
        library = importlib.import_module("model2vec")
        self.model = library.StaticModel.from_pretrained(str(model), normalize=True)
        self.vectors = importlib.import_module("numpy").zeros((4096, self.model.dim))
        self.answers: dict[str, str] = {}

    def add(self, lesson: str, answer: str) -> None:
        if lesson not in self.answers:
            self.vectors[len(self.answers)] = self.model.encode(lesson)
            self.answers[lesson] = answer

    def recall(self, task: str) -> list[str]:
        answers = list(self.answers.values())
        scores = self.vectors[: len(answers)] @ self.model.encode(task)
        return [answers[place] for place in (-scores).argsort()[:SLOTS]]

    def report(self, succeeded: bool) -> None:
        return


class Anthill(Memory):
    """One kind of task on a daemon."""

    def __init__(self, address: str, key: str, kind: str | None) -> None:
        self.connection = http.client.HTTPConnection(address)
        self.headers = {"Authorization": f"Bearer {key}"}
        self.kind = kind
        self.receipt = ""
        self.answers: dict[str, str] = {}
        self.rejected = 0

    def call(self, route: str, body: object = None) -> Any:
        """Calls a route under /v1/knowledge. Returns `None` for a rejected lesson."""
        data = json.dumps(body).encode() if body else None
        method = "POST" if body else "GET"
        self.connection.request(method, f"/v1/knowledge/{route}", data, self.headers)
        response = self.connection.getresponse()
        text = response.read().decode()
        if response.status < 300:
            return json.loads(text)
        if "AH0604" not in text:
            raise RuntimeError(f"{route}: {text}")
        self.rejected += 1
        return None

    def add(self, lesson: str, answer: str) -> None:
        if self.receipt:
            body = {"receipt": self.receipt, "polarity": "do", "text": lesson}
            added = self.call("propose", body)
        else:
            proposal = {"polarity": "do", "body": {"text": {"text": lesson}}}
            scope = self.kind or "general"
            added = self.call("signals", {"scope": scope, "proposal": proposal})
        if added:
            self.answers[added.get("id") or added["signal"]] = answer

    def recall(self, task: str) -> list[str]:
        recalled = self.call("recall", {"task": task, "kind": self.kind})
        self.receipt = recalled["receipt"]
        advice = (one for one in recalled["lessons"] if one["polarity"] == "do")
        return [self.answers[lesson["id"]] for lesson in advice]

    def report(self, succeeded: bool) -> None:
        self.call("outcome", {"receipt": self.receipt, "score": int(succeeded)})

    def quarantined(self) -> float:
        """Returns the share of the lessons that are quarantined."""
        count: int = self.call("stats")["stats"]["signals"]["quarantined"]
        return count / len(self.answers)


@contextlib.contextmanager
def daemon(program: str, kind: str | None, model: Path | None) -> Iterator[Anthill]:
    """Runs a daemon with an empty data directory and default settings for knowledge."""
    with tempfile.TemporaryDirectory() as folder:
        data = ["--data-dir", f"{folder}/data"]
        create = "key create agent --role developer --evidence verifier"
        made = subprocess.run(
            [program, *create.split(), *data],
            capture_output=True,
            text=True,
            check=True,
        )
        key = made.stdout.strip()
        address = free_address()
        config = Path(folder, "anthill.toml")
        config.write_text(
            f'serve.listen = "{address}"\ntelemetry.metrics_addr = "{free_address()}"\n'
            + (f'knowledge.embeddings.model = "{model.resolve()}"\n' if model else "")
        )
        command = [program, "serve", "--config", str(config), *data]
        with (
            Path(folder, "log").open("w") as log,
            subprocess.Popen(command, stdout=log, stderr=log) as process,
        ):
            try:
                wait("the daemon", Node(f"http://{address}", key).is_up)
                yield Anthill(address, key, kind)
            finally:
                process.terminate()
