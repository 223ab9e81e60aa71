"""Measures teams against a mock model, and checks them under faults.

Linux only. tests/lab/README.md describes the method.
"""

import argparse
import json
import os
import random
import re
import signal
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from measure import FILES, ROOT, Daemon, Postgres, daemons, wait_for

PARTS = ("path", "appends", "nodes", "faults")
TOKENS = 100


class World(ThreadingHTTPServer):
    """A model that plays a team as its goal says, and the service that it writes to."""

    request_queue_size = 1024

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.calls: list[str] = []
        self.keys: dict[str, set[str]] = defaultdict(set)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignores the connections of killed nodes."""

    def reply(self, request: str) -> dict[str, Any]:
        name, *numbers = re.findall(
            r"GOAL (\w+) (\d+) (\d+) (\d+) (\d+) (\d+)", request
        )[0]
        leads, specialists, entries, writes, latency_ms = map(int, numbers)
        self.calls.append(name)
        time.sleep(latency_ms / 1000)
        path = [*re.findall(r"PART ([\w.]+)", request), name][0]
        if "specialist" in json.loads(request)["messages"][0]["content"][:20]:
            calls = [
                ("append_artifact", {"name": "log", "text": f"{path}/{n}"})
                for n in range(entries)
            ]
            calls += [("send", {"text": f"{path}/{n}"}) for n in range(writes)]
        else:
            count = leads if path == name else specialists
            calls = [("delegate", {"task": f"PART {path}.{n}"}) for n in range(count)]
        if not calls or '"tool_call_id"' in request:
            return {"content": "Done."}
        functions = [
            {"name": tool, "arguments": json.dumps(args)} for tool, args in calls
        ]
        return {
            "tool_calls": [
                {"index": n, "id": f"c{n}", "type": "function", "function": function}
                for n, function in enumerate(functions)
            ]
        }


class Handler(BaseHTTPRequestHandler):
    server: World

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def do_POST(self) -> None:
        request = self.rfile.read(int(self.headers["content-length"])).decode()
        body = "sent"
        if self.path == "/send":
            self.server.keys[json.loads(request)["text"]].add(
                self.headers["idempotency-key"]
            )
        else:
            delta = self.server.reply(request)
            finish = "stop" if "content" in delta else "tool_calls"
            choice = {"index": 0, "delta": delta, "finish_reason": finish}
            usage = {"prompt_tokens": TOKENS, "completion_tokens": TOKENS}
            chunk = json.dumps({"model": "m", "choices": [choice], "usage": usage})
            body = f"data: {chunk}\n\ndata: [DONE]\n\n"
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())


def team_files(spread: str, host: str) -> dict[str, str]:
    roles = {
        "lead": "anthill: {delegates: [sublead]}",
        "sublead": f"anthill: {{delegates: [specialist], spread: {spread}}}",
        "specialist": "tools: [append_artifact, send]\nanthill: {input: none}",
    }
    return {
        **{
            f"roles/{name}.md": f"---\n{keys}\n---\nA {name}."
            for name, keys in roles.items()
        },
        "bundle.toml": 'name = "team"',
        "contracts/send.json": '{"type": "object", "properties": {"text": {}}}',
        "tools/send.toml": 'description = "Sends."\neffect = "idempotent_write"\n'
        f'arguments = "send"\nurl = "http://{host}/send"\nhosts = ["{host}"]\n'
        'key = { header = "Idempotency-Key", lifetime = "24h" }',
    }


class Lab:
    world_type = World

    def __init__(self, options: argparse.Namespace, stack: ExitStack) -> None:
        self.options = options
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.postgres = Postgres(options.postgres, self.folder / "pg", stack)
        self.world = self.world_type()
        self.set_aside = 0
        self.host = f"127.0.0.1:{self.world.server_port}"
        self.goals: dict[str, tuple[str, tuple[int, ...]]] = {}
        threading.Thread(target=self.world.serve_forever, daemon=True).start()
        files = {
            **FILES,
            "chat.md": "---\ndescription: Chats.\ntools: [remind]\n---\nChat.",
            "policy.toml": '[[rules]]\nname = "a"\ntools = ["send"]\ndecision = "allow"',
        }
        for bundle, spread in ("local", "false"), ("spread", "true"):
            files |= {
                f"{bundle}/{path}": text
                for path, text in team_files(spread, self.host).items()
            }
        for path, text in files.items():
            (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / path).write_text(text)

    @contextmanager
    def cluster(self, nodes: int, slots: int, lease: str = "15s") -> Iterator[None]:
        config = (
            f'agents_max = {slots}\nbundles.local = "{self.folder}/local"\n'
            f'bundles.chat = "{self.folder}/chat.md"\n'
            f'bundles.spread = "{self.folder}/spread"\n[cluster]\nlease = "{lease}"\n'
            f'[policy]\nfile = "{self.folder}/policy.toml"\n'
            '[models.providers.mock]\nkind = "openai"\nproxy = "none"\n'
            f'base_url = "http://{self.host}/v1"\nconcurrency_max = 1000\n'
        )
        self.url = self.postgres.database()
        with daemons(
            self.options.anthill, self.folder, self.url, nodes, config
        ) as self.nodes:
            yield

    def ask(self, path: str, body: object = None, of: str = "jobs") -> bytes:
        """Asks the first node that responds."""
        for node in self.nodes * 100:
            with suppress(ConnectionError):
                return node.ask(node.port, f"/v1/{of}{path}", body)
            time.sleep(0.2)
        return node.ask(node.port, f"/v1/{of}{path}", body)

    def submit(self, bundle: str, *shape: int, **budget: int) -> str:
        """Submits a team of sub-leads, specialists, entries, writes and a latency."""
        name = f"t{len(self.goals)}"
        spec = {
            "name": name,
            "goal": " ".join(map(str, ["GOAL", name, *shape])),
            "bundle": bundle,
            "model": "mock/m",
            "budget": {"steps": 100_000, **budget},
            "work": {
                "workers_max": 320,
                "steps_per_task_max": 200,
                "answer_tokens_max": 2 * TOKENS,
            },
        }
        job = str(json.loads(self.ask("", spec))["job_id"])
        self.goals[job] = name, shape
        return job

    def finish(self, job: str) -> Any:
        """Waits for a job to end or pause, and returns its row."""
        for _ in range(60):
            row = json.loads(self.ask(f"/{job}?wait_ms=10000"))
            if row["reason"] == "poison":
                # Several faults in a row have hit it, and a person has to resume it.
                self.set_aside += 1
                self.ask(f"/{job}/resume", {"budget": None})
            elif row["status"] != "running" and row["reason"] != "interrupted":
                return row
            time.sleep(0.5)
        raise TimeoutError(self.ask(f"/{job}/why").decode())

    def check(self, job: str) -> Any:
        """Checks that each child, entry and write of a job exists exactly once."""
        row = self.finish(job)
        assert row["status"] == "succeeded", row
        name, (leads, specialists, entries, writes, _) = self.goals[job]
        paths = [f"{name}.{a}.{b}" for a in range(leads) for b in range(specialists)]
        tasks = [member["task"] for member in json.loads(self.ask(f"/{job}/team"))]
        assert all(task["status"] == "succeeded" for task in tasks), tasks
        assert len(tasks) == row["tasks"] == 1 + leads + len(paths), tasks
        for child in filter(None, (task.get("child") for task in tasks)):
            own = json.loads(self.ask(f"/{child['job_id']}"))
            assert own["status"] == "succeeded", own
            assert own["spent"]["tokens_out"] == child["usage"]["spent"]["tokens_out"]
        expected = [f"{path}/{n}" for path in paths for n in range(entries)]
        assert sorted(self.log(job)) == sorted(expected), job
        keys = [self.world.keys[f"{path}/{n}"] for path in paths for n in range(writes)]
        assert all(len(each) == 1 for each in keys), keys
        assert row["spent"]["tokens_out"] >= TOKENS * self.world.calls.count(name), row
        return row

    def log(self, job: str) -> list[str]:
        page: Any = {"next": 0}
        versions = []
        while page.get("next") is not None:
            page = json.loads(self.ask(f"/{job}/artifacts?from={page['next']}"))
            versions += [row["version"] for row in page["rows"]]
        bodies = [version["body"] for version in versions if version["name"] == "log"]
        return (
            self.ask(f"/{job}/bodies/{bodies[-1]}").decode().split() if bodies else []
        )

    def seconds(self, bundle: str, *shape: int) -> float:
        row = self.check(self.submit(bundle, *shape))
        return float(row["updated_at"] - row["submitted_at"]) / 1000

    def measure_path(self) -> None:
        with self.cluster(1, 320):
            for bundle in "local", "spread":
                ratio = self.seconds(bundle, 10, 30, 0, 0, 1000) / 5
                print(f"311 agents, {bundle}: {ratio:.2f} of the critical path")

    def measure_appends(self) -> None:
        size = "SELECT pg_database_size(current_database())"
        for entries in 10, 20, 40:
            with self.cluster(3, 100):
                before = int(self.postgres.sql(self.url, size))
                self.world.calls.clear()
                seconds = self.seconds("spread", 10, 10, entries, 0, 100)
                assert len(self.world.calls) == 2 * 111, len(self.world.calls)
                stored = int(self.postgres.sql(self.url, size)) - before
                print(f"{100 * entries} entries: {seconds:.1f} s, {stored} bytes")

    def measure_nodes(self) -> None:
        times = []
        for nodes, bundle in (1, "local"), (3, "spread"):
            with self.cluster(nodes, 4):
                times.append(self.seconds(bundle, 12, 25, 0, 0, 1000))
        print(f"one and three nodes: {times} s, {times[0] / times[1]:.2f} as fast")

    def inject(self, fault: str, node: Daemon) -> None:
        if fault == "kill":
            node.process.kill()
            node.process.wait()
            node.start()
        elif fault == "freeze":
            node.process.send_signal(signal.SIGSTOP)
            time.sleep(5)
            node.process.send_signal(signal.SIGCONT)
        else:
            # The server then ends all sessions, and recovers from its log.
            query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'"
            os.kill(int(self.postgres.sql(self.url, query)), signal.SIGKILL)
            time.sleep(2)
        for each in self.nodes:
            wait_for("a daemon", each.is_ready)

    def measure_faults(self) -> None:
        draw = random.Random(self.options.seed)
        limit = 20 * TOKENS
        whole = []
        limited = []
        with self.cluster(3, 16, "3s"):
            for number in range(self.options.faults):
                draw.shuffle(self.nodes)
                whole.append(self.submit("spread", 3, 3, 3, 2, 300))
                limited.append(self.submit("spread", 3, 3, 3, 2, 300, tokens_out=limit))
                time.sleep(draw.uniform(0.3, 2.5))
                self.inject(
                    ("kill", "freeze", "database")[number % 3], draw.choice(self.nodes)
                )
            for job in whole:
                self.check(job)
            for job in limited:
                assert "tokens_out" in str((row := self.finish(job))["reason"]), row
                self.ask(f"/{job}/cancel", [0])
                paid = TOKENS * self.world.calls.count(self.goals[job][0])
                assert paid <= self.finish(job)["spent"]["tokens_out"] <= limit, job
                assert len(log := self.log(job)) == len(set(log)), job
            assert all(len(keys) == 1 for keys in self.world.keys.values())
            query = "SELECT count(*) FROM anthill.journals WHERE status IN ('running', 'paused')"
            wait_for(
                "the end of all children",
                lambda: int(self.postgres.sql(self.url, query)) == 0,
            )
        print(f"{self.options.faults} faults, {2 * len(whole)} trees: all checks hold")
        print(f"{self.set_aside} had been set aside, and were resumed")


def main(lab_type: type[Lab] = Lab, parts: tuple[str, ...] = PARTS) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help=f"any of {', '.join(parts)}")
    parser.add_argument("--anthill", default=f"{ROOT}/target/release/anthill")
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
    parser.add_argument("--postgres", type=Path, default=programs)
    parser.add_argument("--faults", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with ExitStack() as stack:
        lab = lab_type(options, stack)
        for part in options.parts or parts:
            getattr(lab, f"measure_{part}")()


if __name__ == "__main__":
    main()
