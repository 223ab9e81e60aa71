"""Counts a daemon's syncs per chat turn and per round of a wrapped agent, and times both on a slow disk.

strace counts the syncs and delays each by 2 ms. Needs the Python SDK and `openai`.
Several programs are measured alternately. tests/lab/README.md describes the method.
"""

import argparse
import http.client
import json
import multiprocessing
import re
import tempfile
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from anthill import Client, Worker
from measure import FILES, ROOT, Daemon, daemons
from openai import OpenAI
from teams import Handler, World

JOB = {"name": "chat", "bundle": "chat", "model": "mock/m"}
MESSAGE = "Where is my order? It should have come last week, and I need it soon."
REPLY = "It has left our warehouse, and should reach you within two days. " * 4
CHAT = "---\ndescription: Chats.\ntools: []\n---\nChat."
SYNC_MICROSECONDS = 2000
COUNT = 20


class Answering(World):
    def reply(self, request: str) -> dict[str, Any]:
        return {"content": f"{REPLY}{time.time_ns()}"}


def talk(node: Daemon, key: object, turns: int, lessons: bool = True) -> None:
    settings = {"job": {**JOB, "knowledge": {"use": lessons}}}
    client = http.client.HTTPConnection("127.0.0.1", node.port)
    headers = {"authorization": f"Bearer {node.key}"}
    path = f"/v1/conversations/{key}"
    for _ in range(turns):
        number = str(time.time_ns())
        body = {"text": MESSAGE + number, "id": number, "settings": settings}
        client.request("POST", f"{path}/messages", json.dumps(body), headers)
        last = json.load(client.getresponse())
        while last["kind"] != "reply":
            query = f"after={last['seq']}&wait_ms=30000"
            client.request("GET", f"{path}/entries?{query}", None, headers)
            last = json.load(client.getresponse())["rows"][-1]
        assert last["text"].startswith(REPLY), last


def new_chat(node: Daemon, turns: int) -> None:
    talk(node, time.time_ns(), turns)


def ask(client: OpenAI) -> list[Any]:
    chunks = client.chat.completions.create(
        model="m",
        messages=[{"role": "user", "content": str(time.time_ns())}],
        stream=True,
    )
    return list(chunks)


def start_worker(node: Daemon, url: str) -> Callable[[int], object]:
    """Returns a function that runs an agent for a number of rounds, each a model call and a read."""
    server = f"http://127.0.0.1:{node.port}"
    worker = Worker(server=server, key=node.key)

    def agent(task: Any, rounds: str) -> str:
        client = task.wrap(OpenAI(base_url=url, api_key="none"))
        for number in range(int(rounds)):
            ask(client)
            task.step("lookup", dict, {"number": number}, effect="read")
        return "done"

    worker.role("agent")(agent)
    threading.Thread(target=worker.run, daemon=True).start()
    time.sleep(1)
    client = Client(server=server, key=node.key)
    work = {"steps_per_task_max": 1000}
    return lambda rounds: client.result(
        client.submit("agent", str(rounds), model="mock/m", work=work)
    )


@contextmanager
def on_slow_disk(
    program: str, folder: Path, config: str
) -> Iterator[tuple[Daemon, Path]]:
    """Starts a daemon whose syncs are delayed, and returns it with the log of its syncs."""
    own = Path(tempfile.mkdtemp(dir=folder))
    calls = "fsync,fdatasync"
    # With -D the daemon stays the direct child, and so receives the signal to stop.
    (own / "anthill").write_text(
        f"#!/bin/sh\nexec strace -DfyqqA --seccomp-bpf -o {own}/syncs -e trace={calls} -e signal=none"
        f' -e inject={calls}:delay_exit={SYNC_MICROSECONDS} {program} "$@"\n'
    )
    (own / "anthill").chmod(0o700)
    with daemons(f"{own}/anthill", folder, None, 1, config) as (node,):
        yield node, own / "syncs"


def sample(work: Callable[[int], object], log: Path) -> dict[str, float]:
    """Returns the time and the syncs by database, for one turn or round."""
    before = log.stat().st_size
    started = time.monotonic()
    work(COUNT)
    took = time.monotonic() - started
    # Work that follows the reply counts too.
    time.sleep(0.3)
    syncs = Counter(re.findall(r"/(\w+)\.db", log.read_text()[before:]))
    figures = {"ms": 1000 * took, "syncs": syncs.total()}
    figures |= {name: syncs[name] for name in ("journal", "knowledge", "control")}
    return {name: total / COUNT for name, total in figures.items()}


def compare(programs: list[str], folder: Path, url: str, repetitions: int) -> None:
    config = f'bundles.chat = "{folder}/chat.md"\n[models.providers.mock]\n'
    config += f'kind = "openai"\nproxy = "none"\nbase_url = "{url}"\n'
    direct = OpenAI(base_url=url, api_key="none")
    with ExitStack() as stack:
        works: dict[str, tuple[Callable[[int], object], Path]] = {}
        for program in programs:
            node, log = stack.enter_context(on_slow_disk(program, folder, config))
            works[f"turn, {program}"] = (partial(new_chat, node), log)
            works[f"round, {program}"] = (start_worker(node, url), log)
        works["model call alone"] = (
            lambda count: [ask(direct) for _ in range(count)],
            log,
        )
        samples = defaultdict(list)
        for _ in range(repetitions + 1):
            for name, (work, log) in works.items():
                samples[name].append(sample(work, log))
    for name, (_, *runs) in sorted(samples.items()):
        figures = (f"{median(run[key] for run in runs):.1f} {key}" for key in runs[0])
        print(f"{name}: {', '.join(figures)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "programs", nargs="*", default=[f"{ROOT}/target/release/anthill"]
    )
    parser.add_argument("--repetitions", type=int, default=5)
    options = parser.parse_args()
    Handler.protocol_version = "HTTP/1.1"
    Handler.disable_nagle_algorithm = True
    world = Answering()
    multiprocessing.get_context("fork").Process(
        target=world.serve_forever, daemon=True
    ).start()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for path, text in (FILES | {"chat.md": CHAT}).items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_text(text)
        url = f"http://127.0.0.1:{world.server_port}/v1"
        compare(options.programs, folder, url, options.repetitions)


if __name__ == "__main__":
    main()
