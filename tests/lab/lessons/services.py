"""Clients for the model server and for a fleet of two daemons on loopback."""

import contextlib
import json
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from families import Task

CONFIG = """
serve.listen = "{api}"
telemetry.metrics_addr = "{metrics}"
"""

REFLECTION = """
serve.bundles = {{ {bundles} }}
knowledge.reflection.model = "llama/model"
[models]
providers.llama = {{ kind = "openai", base_url = "{server}/v1", concurrency_max = 1 }}
prices."llama/*" = {{ usd_per_million_in = 0.0, usd_per_million_out = 0.0 }}
"""


def fetch(url: str, body: object = None, key: str = "none") -> Any:
    """Posts a JSON body, or gets the URL if there is none, and parses the response."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json"}
    request = urllib.request.Request(url, data, headers)
    with urllib.request.urlopen(request, timeout=600) as response:
        return json.load(response)


def wait(what: str, is_done: Callable[[], object]) -> None:
    """Polls for up to five minutes."""
    deadline = time.monotonic() + 300
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.2)


class Model:
    """A llama.cpp server at temperature 0. Identical requests are sent once."""

    def __init__(self, server: str, memo: Path) -> None:
        self.server, self.memo = server, memo
        memo.touch()
        self.answers: dict[str, str] = dict(
            map(json.loads, memo.read_text().splitlines())
        )

    def answer(self, task: Task, lessons: list[str]) -> str:
        """Returns the model's name for a task. Sorting lets prompts share prefixes."""
        block = "".join(f"- {lesson}\n" for lesson in sorted(lessons))
        prompt = f"Follow these lessons:\n{block}\n{task.text}" if block else task.text
        if prompt not in self.answers:
            start = f"{task.family.label}: `"
            turns = {"system": "Be brief.", "user": prompt, "assistant": start}
            messages = [{"role": role, "content": text} for role, text in turns.items()]
            body = {"temperature": 0, "max_tokens": 12, "stop": ["`", "\n"]}
            url = f"{self.server}/v1/chat/completions"
            reply = fetch(url, body | {"messages": messages})["choices"][0]["message"]
            self.answers[prompt] = reply["content"].removeprefix(start).strip()
            with self.memo.open("a") as memo:
                print(json.dumps([prompt, self.answers[prompt]]), file=memo)
        return self.answers[prompt]


@dataclass(frozen=True)
class Node:
    """A daemon, a checker's key for it, and its data directory."""

    url: str
    key: str
    data: Path

    def call(self, path: str, body: object = None) -> Any:
        """Calls a route under /v1."""
        return fetch(f"{self.url}/v1/{path}", body, self.key)

    def lessons(self, kind: str) -> dict[str, Any]:
        """Returns all lessons of a kind with their evidence, by `POLARITY: TEXT`."""
        rows = self.call(f"knowledge/signals?scope={kind}&limit=1000")["rows"]
        return {f"{r['polarity']}: {r['body']['text']['text']}": r for r in rows}

    def is_up(self) -> bool:
        """Returns whether the daemon responds."""
        with contextlib.suppress(OSError):
            return bool(self.call("knowledge/stats"))
        return False


def free_address() -> str:
    """Returns a loopback address with an unused port."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


def reflection(server: str, bundle: Path | None) -> str:
    """Returns the settings with which a llama.cpp server writes lessons."""
    bundles = f'anthill-lessons = "{bundle.resolve()}"' if bundle else ""
    return REFLECTION.format(bundles=bundles, server=server)


@contextlib.contextmanager
def fleet(program: str, settings: str = "") -> Iterator[tuple[Node, Node]]:
    """Runs two joined daemons with empty data directories."""
    with contextlib.ExitStack() as stack:
        work = Path(stack.enter_context(tempfile.TemporaryDirectory()))

        def run(name: str, arguments: str) -> str:
            command = [program, *arguments.split(), "--data-dir", str(work / name)]
            return subprocess.check_output(command, text=True).strip()

        def serve(name: str) -> Node:
            key = run(name, f"key create {name} --role developer --evidence verifier")
            api, config = free_address(), work / f"{name}.toml"
            config.write_text(CONFIG.format(api=api, metrics=free_address()) + settings)
            command = [program, "serve", "--config", str(config)]
            command += ["--data-dir", str(work / name)]
            daemon = subprocess.Popen(command, stdout=subprocess.DEVNULL)
            stack.enter_context(daemon)
            stack.callback(daemon.terminate)
            node = Node(f"http://{api}", key, work / name)
            wait(f"node {name}", node.is_up)
            return node

        seed = free_address()
        run("a", f"node ca init --name a --listen {seed}")
        first = serve("a")
        token = run("a", "node join-token")
        run("b", f"node join {seed} {token} --name b --listen {free_address()}")
        yield first, serve("b")
