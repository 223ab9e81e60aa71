"""Routes Banking77 requests with a model and lessons; see tests/lab/README.md."""

import argparse
import contextlib
import functools
import json
import queue
import statistics
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from compare import stream
from datasets import DataSet, banking77
from memories import Bm25, Lesson, Memory, Nearest, daemon
from services import fetch
from summary import curves, difference, rate

WORLDS = {"clean": "Right feedback", "noisy": "20% wrong feedback"}
LESSONS = 4
SEED = 0

# A world and a memory.
Arm = tuple[str, str]


class Router:
    """llama.cpp servers that can answer only with an intent. A prompt is sent once."""

    def __init__(self, servers: list[str], data: DataSet, memo: Path) -> None:
        self.idle: queue.Queue[str] = queue.Queue()
        for server in servers:
            self.idle.put(server)
        self.intents = sorted({case.answer for case in data.train})
        self.memo = memo
        memo.touch()
        lines = memo.read_text().splitlines()
        self.replies: dict[str, tuple[str, int]] = dict(map(json.loads, lines))
        self.tokens: dict[Arm, list[int]] = defaultdict(list)

    def route(self, arm: Arm, task: str, lessons: list[Lesson]) -> str:
        """Returns the model's intent. Without lessons, the prompt lists all intents."""
        lines = [lesson.text for lesson in reversed(lessons[:LESSONS])]
        prompt = "\n".join([*lines, f'Route "{task}" to'])
        if not lines:
            prompt = (
                f"Intents: {', '.join(self.intents)}.\n"
                "Each customer request has one of these intents.\n"
                f'Request: "{task}"\nIntent:'
            )
        if prompt not in self.replies:
            self.replies[prompt] = self.complete(prompt)
            with self.memo.open("a") as memo:
                memo.write(json.dumps([prompt, self.replies[prompt]]) + "\n")
        intent, tokens = self.replies[prompt]
        self.tokens[arm].append(tokens)
        return intent

    def complete(self, prompt: str) -> tuple[str, int]:
        """Returns the completion, and the number of tokens in the prompt."""
        grammar = f'root ::= " " ({" | ".join(map(json.dumps, self.intents))}) "."'
        body = {"prompt": prompt, "grammar": grammar, "temperature": 0, "stop": ["."]}
        server = self.idle.get()
        try:
            reply = fetch(f"{server}/completion", body)
        finally:
            self.idle.put(server)
        return reply["content"].strip(), reply["tokens_evaluated"]


class NoMemory(Memory):
    """Stores nothing."""

    def add(self, lesson: str, answer: str) -> None:
        return

    def recall(self, task: str) -> list[Lesson]:
        return []

    def report(self, succeeded: bool) -> None:
        return


def run(
    memories: dict[Arm, Memory], data: DataSet, router: Router, requests: int
) -> dict[Arm, list[bool]]:
    """Fills each memory by script, then lets the model continue on test requests."""
    results: dict[Arm, list[bool]] = {}
    streams: dict[Arm, Iterator[bool]] = {}
    for arm, memory in memories.items():
        results[arm] = list(stream(memory, data, data.train, SEED, arm[0]))
        agent = functools.partial(router.route, arm)
        streams[arm] = stream(memory, data, data.test, SEED, arm[0], agent)
    with ThreadPoolExecutor(len(streams)) as pool:
        for _ in range(requests):
            for arm, right in zip(streams, pool.map(next, streams.values())):
                results[arm].append(bool(right))
    return results


def main() -> None:
    """Prints a table, and writes the learning curves."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the anthill binary")
    parser.add_argument("data", type=Path, help="a folder with Banking77")
    parser.add_argument("minilm", type=Path, help="all-MiniLM-L6-v2 in the ONNX format")
    parser.add_argument("servers", nargs="+", help="URLs of llama.cpp servers")
    parser.add_argument("--requests", type=int, default=200)
    parser.add_argument("--chart", type=Path, default="learning-curve.svg")
    parser.add_argument("--memo", type=Path, required=True, help="the model's replies")
    args = parser.parse_args()
    data = banking77(args.data)
    router = Router(args.servers, data, args.memo)
    # It runs alone, so that the servers keep the list of intents in their caches.
    alone = ("clean", "No lessons")
    without = run({alone: NoMemory()}, data, router, args.requests)[alone]
    with contextlib.ExitStack() as stack:
        memories: dict[Arm, Memory] = {}
        for world in WORLDS:
            memories[world, "BM25"] = Bm25()
            memories[world, "MiniLM"] = Nearest(args.minilm)
            started = daemon(args.program, "tickets", None)
            memories[world, "anthill"] = stack.enter_context(started)
        results = run(memories, data, router, args.requests)
    print("| Feedback | Memory | Right | Prompt tokens | anthill minus this |")
    for world, title in WORLDS.items():
        ours = results[world, "anthill"][-args.requests :]
        for arm in [alone, *(arm for arm in results if arm[0] == world)]:
            right = results.get(arm, without)[-args.requests :]
            share = "{:.1f}% ({:.0f} to {:.0f})".format(*rate(right))
            tokens = statistics.fmean(router.tokens[arm])
            gap = "" if arm[1] == "anthill" else difference(ours, right)
            print(f"| {title} | {arm[1]} | {share} | {tokens:.0f} | {gap} |")
    panels = {
        title: {name: right for (of, name), right in results.items() if of == world}
        for world, title in WORLDS.items()
    }
    args.chart.write_text(curves(panels, args.requests), encoding="utf-8")


if __name__ == "__main__":
    main()
