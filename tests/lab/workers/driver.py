"""Measures workers and the model endpoint: `driver.py w1|w2|endpoint|pollers ['{"dir": ..}']`.

It needs Linux, the Python SDK, and the program in ANTHILL. It prints `MARK begin` and `MARK end` around the measured
part, and `RESULT` with JSON at the end. tests/lab/README.md describes the method.
"""

import asyncio
import http.client
import json
import os
import resource
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from anthill import Worker

Json = dict[str, Any]

DEFAULTS: Json = {"n": 1000, "steps": 100, "calls": 1000, "pollers": 5000}
CONFIG = """
[telemetry]
metrics_addr = "127.0.0.1:0"
[serve]
# Some workloads end with a leased task, which a stop would wait for.
drain = "1s"
listen = "127.0.0.1:0"
requests_per_second_max = 100000
connections_max = 5000
bundles = { bench = "bench" }
[models.prices]
"fake/*" = { usd_per_million_in = 1.0, usd_per_million_out = 1.0 }
[models.providers.fake]
kind = "openai"
proxy = "none"
"""
ROLE = "---\ndescription: Works.\nanthill:\n  input: %s\n  run: {worker: {}}\n---\n"


@dataclass
class Daemon:
    pid: int
    address: str
    key: str
    # One tenant may hold only three quarters of the connections.
    second_key: str

    def connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(self.address)

    def send(
        self,
        over: http.client.HTTPConnection,
        path: str,
        body: Json | None,
        token: str = "",
    ) -> bytes:
        headers = {"Authorization": f"Bearer {self.key}"} | (
            {"anthill-task": token} if token else {}
        )
        over.request(
            "POST" if body else "GET",
            path,
            json.dumps(body).encode() if body else None,
            headers,
        )
        response = over.getresponse()
        content = response.read()
        if response.status != 200:
            raise RuntimeError(f"{path}: {response.status} {content!r}")
        return content

    def submit(self, nodes: list[Json], **more: object) -> str:
        spec = {
            "name": "bench",
            "goal": "Work.",
            "bundle": "bench",
            "shape": "plan",
            "plan": {"nodes": nodes},
        }
        return str(
            json.loads(self.send(self.connect(), "/v1/jobs", spec | more))["job_id"]
        )

    def run(self, nodes: list[Json], work: Json) -> tuple[float, bytes]:
        """Runs a job, and returns its duration and its events."""
        start = time.perf_counter()
        events = self.send(
            self.connect(), f"/v1/jobs/{self.submit(nodes, work=work)}/events", None
        )
        if b"job_succeeded" not in events:
            raise RuntimeError(f"the job did not succeed: {events[-600:]!r}")
        return time.perf_counter() - start, events

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@contextmanager
def serving(folder: Path, provider_port: int = 1, more: str = "") -> Iterator[Daemon]:
    (folder / "bench/roles").mkdir(parents=True)
    (folder / "bench/bundle.toml").write_text('name = "bench"\n')
    (folder / "bench/roles/nothing.md").write_text(ROLE % "item")
    (folder / "bench/roles/chain.md").write_text(ROLE % "none")
    (folder / "anthill.toml").write_text(
        f'{CONFIG}base_url = "http://127.0.0.1:{provider_port}/v1"\n{more}'
    )
    command = [os.environ["ANTHILL"], "--config", "anthill.toml"]
    with subprocess.Popen(
        [*command, "serve", "--json"], cwd=folder, stdout=subprocess.PIPE
    ) as process:
        try:
            assert process.stdout
            address = json.loads(process.stdout.readline())["ready"]["http"]
            create = [
                *command,
                "key",
                "create",
                "bench",
                "--role",
                "developer",
                "--tenant",
            ]
            keys = [
                subprocess.check_output(
                    [*create, tenant], cwd=folder, text=True
                ).strip()
                for tenant in "ab"
            ]
            yield Daemon(process.pid, address, *keys)
        finally:
            process.terminate()


@contextmanager
def measured(daemon: Daemon, result: Json) -> Iterator[None]:
    print("MARK begin", flush=True)
    wall, own, daemons = time.perf_counter(), time.process_time(), daemon.cpu_seconds()
    yield
    result["wall_s"] = time.perf_counter() - wall
    result["driver_cpu_s"], result["daemon_cpu_s"] = (
        time.process_time() - own,
        daemon.cpu_seconds() - daemons,
    )
    print("MARK end", flush=True)


@contextmanager
def working(
    daemon: Daemon, role: str, handler: Callable[..., str], slots: int
) -> Iterator[None]:
    worker = Worker(f"http://{daemon.address}", daemon.key, slots=slots, declare=False)
    worker.role(role)(handler)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield
    finally:
        worker.stop()
        thread.join()


def fan_out(folder: Path, params: Json) -> Json:
    """Runs jobs of `n` tasks that do nothing, one job after the other."""
    nodes: list[Json] = [
        {
            "id": "fan",
            "kind": "map",
            "role": "nothing",
            "items": [str(n) for n in range(params["n"])],
        },
        {"id": "join", "kind": "join", "deps": ["fan"]},
    ]
    result: Json = {}
    with (
        serving(folder) as daemon,
        working(daemon, "nothing", lambda _: "1", 64),
        measured(daemon, result),
    ):
        runs = [
            daemon.run(nodes, {"workers_max": 64}) for _ in range(params.get("jobs", 5))
        ]
    done = sum(min(params["n"], events.count(b"task_succeeded")) for _, events in runs)
    return result | {"job_s": [seconds for seconds, _ in runs], "sum": done}


def chains(folder: Path, params: Json) -> Json:
    """Runs jobs of `steps` sequential steps that do nothing, all jobs at once."""
    jobs, steps, gaps = params.get("jobs", 20), params["steps"], list[float]()

    def chain(task: Any) -> str:
        for number in range(steps):
            start = time.perf_counter()
            task.step(
                "nothing",
                lambda number: number,
                {"number": number},
                effect=params.get("effect", "read"),
            )
            gaps.append((time.perf_counter() - start) * 1000)
        return "1"

    nodes, result = [{"id": "chain", "kind": "agent", "role": "chain"}], Json()
    with (
        serving(folder) as daemon,
        working(daemon, "chain", chain, jobs),
        measured(daemon, result),
        ThreadPoolExecutor(jobs) as pool,
    ):
        runs = list(
            pool.map(
                lambda _: daemon.run(nodes, {"steps_per_task_max": 2 * steps}),
                range(jobs),
            )
        )
    if any(events.count(b"step_recorded") < steps for _, events in runs):
        raise RuntimeError("steps are missing from the journal")
    return result | {"job_s": [seconds for seconds, _ in runs], "step_ms": gaps}


def provide(listener: socket.socket) -> None:
    """Streams the same completion of 20 chunks to every request, without delay."""
    chunks: list[Json] = [{"choices": [{"delta": {"content": "word "}}]}] * 20
    usage = {"prompt_tokens": 9, "completion_tokens": 20}
    chunks = [
        *chunks,
        {"choices": [{"delta": {}, "finish_reason": "stop"}], "usage": usage},
    ]
    body = (
        "".join(f"data: {json.dumps(chunk)}\n\n" for chunk in chunks)
        + "data: [DONE]\n\n"
    )
    response = f"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nContent-Length: {len(body)}\r\n\r\n{body}"

    def answer(client: socket.socket) -> None:
        with client, client.makefile("rb") as requests:
            while requests.readline():
                requests.read(
                    int(http.client.parse_headers(requests)["Content-Length"])
                )
                client.sendall(response.encode())

    while True:
        threading.Thread(
            target=answer, args=(listener.accept()[0],), daemon=True
        ).start()


def endpoint(folder: Path, params: Json) -> Json:
    """Alternates between streamed calls to a provider, through the endpoint, and through it as steps of a task."""
    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=provide, args=(listener,), daemon=True).start()
    port, calls = listener.getsockname()[1], params["calls"]
    with serving(folder, port) as daemon:
        direct, through = (
            http.client.HTTPConnection("127.0.0.1", port),
            daemon.connect(),
        )
        nodes = [{"id": "chain", "kind": "agent", "role": "chain"}]
        daemon.submit(nodes, model="fake/m", work={"steps_per_task_max": calls})
        token = json.loads(
            daemon.send(through, "/v1/worker/lease", {"roles": ["chain"]})
        )["tasks"][0]["token"]
        ways = {
            "direct": (direct, ""),
            "ordinary_key": (through, ""),
            "task_token": (through, token),
        }
        times: dict[str, list[float]] = {way: [] for way in ways}
        for number in range(calls):
            body = {
                "model": "fake/m",
                "stream": True,
                "messages": [{"role": "user", "content": f"Say {number}."}],
            }
            for way, (over, own_token) in ways.items():
                # The previous call's job ends in the background.
                time.sleep(0.005)
                start = time.perf_counter()
                if not daemon.send(
                    over, "/v1/chat/completions", body, own_token
                ).endswith(b"[DONE]\n\n"):
                    raise RuntimeError("a stream is incomplete")
                times[way].append((time.perf_counter() - start) * 1000)
    return {f"{way}_p50_ms": statistics.median(each) for way, each in times.items()}


async def idle(daemon: Daemon, pollers: int) -> Json:
    body, answered = '{"roles":["chain"]}', 0

    async def poll(number: int) -> None:
        nonlocal answered
        key = (daemon.key, daemon.second_key)[number % 2]
        head = f"POST /v1/worker/lease HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {key}\r\n"
        request = f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode()
        await asyncio.sleep(25 * number / pollers)
        host, port = daemon.address.split(":")
        reader, writer = await asyncio.open_connection(host, port)
        while True:
            writer.write(request)
            await reader.readuntil(b'{"tasks":[]}')
            answered += 1

    polls = [asyncio.create_task(poll(number)) for number in range(pollers)]
    await asyncio.sleep(26)
    result, before = Json(), answered
    with measured(daemon, result):
        await asyncio.sleep(50)
    if any(each.done() for each in polls) or answered - before < 1.9 * pollers:
        raise RuntimeError("not every poll was answered")
    return result | {"share_of_a_core": result["daemon_cpu_s"] / result["wall_s"]}


def pollers(folder: Path, params: Json) -> Json:
    """Keeps long polls open that get no task, spread evenly over their period of 25 s."""
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with serving(folder) as daemon:
        return asyncio.run(idle(daemon, params["pollers"]))


if __name__ == "__main__":
    workload = {"w1": fan_out, "w2": chains, "endpoint": endpoint, "pollers": pollers}[
        sys.argv[1]
    ]
    given = DEFAULTS | json.loads(sys.argv[2] if len(sys.argv) > 2 else "{}")
    with tempfile.TemporaryDirectory(dir=given.get("dir")) as scratch:
        print("RESULT", json.dumps(workload(Path(scratch), given)), flush=True)
