"""Memories of lessons: two plain ones, and anthill over HTTP."""

import contextlib
import http.client
import importlib
import json
import math
import re
import subprocess
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from services import Node, free_address, wait

SLOTS = 8
# The daemon closes idle connections.
IDLE_SECONDS_MAX = 2


class Lesson(NamedTuple):
    """A lesson's text, and the answer that it teaches."""

    text: str
    answer: str


class Memory(Protocol):
    """Stores lessons, each of which teaches one answer."""

    def add(self, lesson: str, answer: str) -> None:
        """Stores a lesson, as the correction of the last task if there was one."""

    def recall(self, task: str) -> list[Lesson]:
        """Returns the lessons for a task, best first."""

    def report(self, succeeded: bool) -> None:
        """Reports the outcome of the last task."""


class Bm25(Memory):
    """Okapi BM25 over the lowercase words of the lessons, or of the tasks that taught them."""

    def __init__(self, over_tasks: bool = False) -> None:
        self.over_tasks = over_tasks
        self.task = ""
        self.answers: dict[str, str] = {}
        self.postings: dict[str, list[tuple[str, int, int]]] = defaultdict(list)
        self.length = 0

    def add(self, lesson: str, answer: str) -> None:
        if lesson not in self.answers:
            self.answers[lesson] = answer
            text = self.task if self.over_tasks else lesson
            words = re.findall("[a-z0-9]+", text.lower())
            self.length += len(words)
            for word, count in Counter(words).items():
                self.postings[word].append((lesson, count, len(words)))

    def recall(self, task: str) -> list[Lesson]:
        self.task = task
        size = len(self.answers)
        scores: dict[str, float] = defaultdict(float)
        for word in re.findall("[a-z0-9]+", task.lower()):
            rarity = math.log((size + 1) / (len(self.postings[word]) + 0.5))
            for lesson, count, length in self.postings[word]:
                norm = 1.5 * (0.25 + 0.75 * length * size / self.length)
                scores[lesson] += rarity * count / (count + norm)
        best = sorted(scores, key=lambda lesson: -scores[lesson])[:SLOTS]
        return [Lesson(lesson, self.answers[lesson]) for lesson in best]

    def report(self, succeeded: bool) -> None:
        return


def encoder(model: Path) -> Callable[[str], Any]:
    """Loads a static model with `model2vec`, or a transformer with `onnxruntime`."""
    if not (model / "onnx").exists():
        static = importlib.import_module("model2vec").StaticModel
        loaded = static.from_pretrained(str(model), normalize=True)
        return lambda text: loaded.encode(text)
    runtime = importlib.import_module("onnxruntime")
    options = runtime.SessionOptions()
    options.intra_op_num_threads = 1
    session = runtime.InferenceSession(model / "onnx/model.onnx", options)
    tokenizers = importlib.import_module("tokenizers")
    tokenizer = tokenizers.Tokenizer.from_file(str(model / "tokenizer.json"))
    tokenizer.no_padding()

    def encode(text: str) -> Any:
        tokens = tokenizer.encode(text)
        inputs = {
            "input_ids": [tokens.ids],
            "attention_mask": [tokens.attention_mask],
            "token_type_ids": [tokens.type_ids],
        }
        mean = session.run(None, inputs)[0][0].mean(axis=0)
        return mean / (mean @ mean) ** 0.5

    return encode


class Nearest(Memory):
    """Nearest neighbours by an embedding model."""

    def __init__(self, model: Path) -> None:
        self.encode = encoder(model)
        shape = (4096, len(self.encode("lesson")))
        self.vectors = importlib.import_module("numpy").zeros(shape)
        self.answers: dict[str, str] = {}

    def add(self, lesson: str, answer: str) -> None:
        if lesson not in self.answers:
            self.vectors[len(self.answers)] = self.encode(lesson)
            self.answers[lesson] = answer

    def recall(self, task: str) -> list[Lesson]:
        lessons = list(self.answers.items())
        scores = self.vectors[: len(lessons)] @ self.encode(task)
        return [Lesson(*lessons[place]) for place in (-scores).argsort()[:SLOTS]]

    def report(self, succeeded: bool) -> None:
        return


class Anthill(Memory):
    """One kind of task on a daemon."""

    def __init__(self, address: str, key: str, kind: str | None) -> None:
        self.connection = http.client.HTTPConnection(address)
        self.headers = {"Authorization": f"Bearer {key}"}
        self.kind = kind
        self.called = 0.0
        self.receipt = ""
        self.answers: dict[str, str] = {}
        self.rejected = 0

    def call(self, route: str, body: object = None) -> Any:
        """Calls a route under /v1/knowledge. Returns `None` for a rejected lesson."""
        data = json.dumps(body).encode() if body else None
        method = "POST" if body else "GET"
        if time.monotonic() - self.called > IDLE_SECONDS_MAX:
            self.connection.close()
        self.called = time.monotonic()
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

    def recall(self, task: str) -> list[Lesson]:
        recalled = self.call("recall", {"task": task, "kind": self.kind})
        self.receipt = recalled["receipt"]
        advice = (one for one in recalled["lessons"] if one["polarity"] == "do")
        return [Lesson(one["text"], self.answers[one["id"]]) for one in advice]

    def report(self, succeeded: bool) -> None:
        self.call("outcome", {"receipt": self.receipt, "score": int(succeeded)})

    def quarantined(self) -> float:
        """Returns the share of the lessons that are quarantined."""
        count: int = self.call("stats")["stats"]["signals"]["quarantined"]
        return count / len(self.answers)


@contextlib.contextmanager
def daemon(
    program: str, kind: str | None, model: Path | None, evidence: str = "verifier"
) -> Iterator[Anthill]:
    """Runs a daemon with an empty data directory and default settings for knowledge."""
    with tempfile.TemporaryDirectory() as folder:
        data = ["--data-dir", f"{folder}/data"]
        create = f"key create agent --role developer --evidence {evidence}"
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
                node = Node(f"http://{address}", key, Path(folder, "data"))
                wait("the daemon", node.is_up)
                yield Anthill(address, key, kind)
            finally:
                process.terminate()
