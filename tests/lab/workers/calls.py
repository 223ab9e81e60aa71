"""Measures the cost of calls of the model endpoint: `calls.py storage|parallel|cpu|streams`.

It needs what `driver.py` needs, and for `cpu` the program of the LiteLLM proxy in LITELLM. It prints JSON.
tests/lab/README.md describes the method.
"""

import asyncio
import http.client
import json
import os
import random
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
from pathlib import Path

from driver import Daemon, Json, serving

CHAT = "/v1/chat/completions"
STREAMS = 2000


def event(delta: Json, finish: str | None = None, **more: object) -> bytes:
    choices = [{"index": 0, "delta": delta, "finish_reason": finish}]
    head = {"id": "c", "object": "chat.completion.chunk", "created": 1, "model": "m"}
    return f"data: {json.dumps(head | {'choices': choices} | more)}\n\n".encode()


def providing(pause_s: float = 0) -> int:
    """Starts a provider that streams 20 chunks, with a pause after the first, and returns its port."""
    first = event({"role": "assistant", "content": "word "})
    usage = {"prompt_tokens": 9, "completion_tokens": 20, "total_tokens": 29}
    rest = event({"content": "word "}) * 19 + event({}, "stop", usage=usage)
    rest += b"data: [DONE]\n\n"
    head = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nContent-Length: %d\r\n\r\n"

    async def answer(reader: asyncio.StreamReader, out: asyncio.StreamWriter) -> None:
        # LiteLLM also asks for the list of models.
        while (await reader.readline()).startswith(b"POST"):
            headers = (await reader.readuntil(b"\r\n\r\n")).lower()
            length = headers.split(b"content-length:")[1].split()[0]
            await reader.readexactly(int(length))
            out.write(head % len(first + rest) + first)
            await asyncio.sleep(pause_s)
            out.write(rest)
        out.close()

    async def serve() -> None:
        server = await asyncio.start_server(answer, sock=listener, backlog=STREAMS)
        await server.serve_forever()

    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=asyncio.run, args=(serve(),), daemon=True).start()
    return int(listener.getsockname()[1])


def message(size: int) -> Json:
    """Returns a message of about this many bytes that no other one equals."""
    words = (f"{random.getrandbits(28):07x}" for _ in range(size // 8))
    return {"role": "user", "content": " ".join(words)}


def chat(messages: list[Json], model: str = "fake/m") -> Json:
    return {"model": model, "stream": True, "messages": messages}


def call(
    daemon: Daemon, over: http.client.HTTPConnection, body: Json, token: str = ""
) -> None:
    if not daemon.send(over, CHAT, body, token).endswith(b"[DONE]\n\n"):
        raise RuntimeError("a stream is incomplete")


def lease(daemon: Daemon, model: str = "fake/m") -> str:
    nodes = [{"id": "chain", "kind": "agent", "role": "chain"}]
    daemon.submit(nodes, model=model, work={"steps_per_task_max": 1000})
    request = {"roles": ["chain"], "lease_seconds": 300}
    leased = daemon.send(daemon.connect(), "/v1/worker/lease", request)
    return str(json.loads(leased)["tasks"][0]["token"])


def storage(folder: Path) -> Json:
    """Compares the data directory after a conversation of 200 calls and after one of 20."""

    def stored(calls: int, in_task: bool) -> int:
        place = folder / f"{calls}-{in_task}"
        with serving(place, port) as daemon:
            token = lease(daemon) if in_task else ""
            messages: list[Json] = []
            for _ in range(calls):
                messages.append(message(4096))
                call(daemon, daemon.connect(), chat(messages), token)
                messages.append({"role": "assistant", "content": "word " * 20})
        return sum(path.stat().st_size for path in place.rglob("*") if path.is_file())

    port = providing()
    result = Json()
    for name, in_task in [("task", True), ("plain", False)]:
        empty, short, long = (stored(calls, in_task) for calls in (0, 20, 200))
        result[name] = {
            "bytes": long - empty,
            "ratio": (long - empty) / (short - empty),
        }
    return result


def parallel(folder: Path) -> Json:
    """Compares eight concurrent calls of a task with one, each of which takes a second."""
    with serving(folder, providing(1)) as daemon, ThreadPoolExecutor(8) as pool:
        token = lease(daemon)

        def one(_: int) -> None:
            call(daemon, daemon.connect(), chat([message(2048)]), token)

        def seconds(calls: int) -> float:
            start = time.perf_counter()
            list(pool.map(one, range(calls)))
            return time.perf_counter() - start

        return {"ratio": statistics.median(seconds(8) / seconds(1) for _ in range(5))}


@contextmanager
def litellm(folder: Path, provider_port: int) -> Iterator[Daemon]:
    upstream = {"api_base": f"http://127.0.0.1:{provider_port}/v1", "api_key": "none"}
    model = {"model_name": "fake/m", "litellm_params": upstream | {"model": "openai/m"}}
    (folder / "litellm.yaml").write_text(json.dumps({"model_list": [model]}))
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    key = f"sk-{random.getrandbits(128):x}"
    variables = {"LITELLM_LOCAL_MODEL_COST_MAP": "True", "LITELLM_MASTER_KEY": key}
    command = f"--config litellm.yaml --host 127.0.0.1 --port {port}".split()
    with subprocess.Popen(
        [os.environ["LITELLM"], *command],
        cwd=folder,
        env=os.environ | variables,
        stdout=subprocess.DEVNULL,
    ) as process:
        try:
            while process.poll() is None:
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", port)) == 0:
                        break
                time.sleep(0.5)
            yield Daemon(process.pid, f"127.0.0.1:{port}", key, key)
        finally:
            process.terminate()


def cpu(folder: Path) -> Json:
    """Alternates between the endpoint and the LiteLLM proxy, with eight clients whose conversations gain a message in each call."""

    def milliseconds(server: Daemon, size: int) -> float:
        def client(_: int) -> None:
            earlier = [message(4096) for _ in range(size // 4096)]
            over = server.connect()
            for _ in range(calls):
                call(server, over, chat([*earlier, message(2048)]))

        before = server.cpu_seconds()
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(client, range(8)))
        # Both finish their records after their responses.
        time.sleep(1)
        return (server.cpu_seconds() - before) * 1000 / (8 * calls)

    port = providing()
    calls = 12
    result = Json()
    with serving(folder, port) as daemon, litellm(folder, port) as proxy:
        for size in (2048, 200 * 1024):
            rounds = [
                (milliseconds(daemon, size), milliseconds(proxy, size))
                for _ in range(4)
            ]
            own, other = map(statistics.median, zip(*rounds[1:], strict=True))
            result[str(size)] = {"ms": own, "litellm_ms": other, "ratio": own / other}
    return result


def streams(folder: Path) -> Json:
    """Measures the daemon's resident memory with streams that have had their first chunk: plain calls, and those of 40 tasks."""

    def resident_kb(daemon: Daemon) -> int:
        status = Path(f"/proc/{daemon.pid}/status").read_text()
        return int(status.split("VmRSS:")[1].split()[0])

    def kb_per_stream(daemon: Daemon, tasks: int) -> float:
        def start(number: int) -> http.client.HTTPResponse:
            over = daemon.connect()
            body = chat([message(2048)], models[number % 2])
            headers = {"Authorization": f"Bearer {daemon.key}"}
            if tasks:
                headers["anthill-task"] = tokens[number % tasks]
            over.request("POST", CHAT, json.dumps(body).encode(), headers)
            response = over.getresponse()
            if b"word" not in response.readline():
                raise RuntimeError(f"a stream did not start: {response.status}")
            connections.append(over)
            return response

        connections: list[http.client.HTTPConnection] = []
        before = resident_kb(daemon)
        tokens = [lease(daemon, models[number % 2]) for number in range(tasks)]
        began = time.perf_counter()
        with ThreadPoolExecutor(8) as pool:
            responses = list(pool.map(start, range(STREAMS)))
        grown = resident_kb(daemon) - before
        if time.perf_counter() - began > 30:
            raise RuntimeError("the first streams ended before the last had started")
        if not all(each.read().endswith(b"[DONE]\n\n") for each in responses):
            raise RuntimeError("a stream is incomplete")
        return grown / STREAMS

    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    port = providing(30)
    # One provider takes at most 1,024 requests at once.
    models = ["fake/m", "second/m"]
    more = (
        'concurrency_max = 1024\n[models.providers.second]\nkind = "openai"\nproxy = "none"\n'
        f'concurrency_max = 1024\nbase_url = "http://127.0.0.1:{port}/v1"\n'
    )
    result = Json()
    for name, tasks in [("plain_kb", 0), ("task_kb", 40)]:
        with serving(folder / name, port, more) as daemon:
            result[name] = kb_per_stream(daemon, tasks)
    return result


if __name__ == "__main__":
    workloads: list[Callable[[Path], Json]] = [storage, parallel, cpu, streams]
    workload = {each.__name__: each for each in workloads}[sys.argv[1]]
    with tempfile.TemporaryDirectory() as temporary:
        print(json.dumps(workload(Path(temporary))))
