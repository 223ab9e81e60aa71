"""Measures what conversations cost a daemon, idle and per turn, beside LangGraph.

Needs langgraph, langgraph-checkpoint-sqlite, langchain-openai and the Python SDK.
tests/lab/README.md describes the method.
"""

import argparse
import http.client
import json
import multiprocessing
import tempfile
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from statistics import median
from typing import Any

from langchain_openai import ChatOpenAI
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import START, MessagesState, StateGraph
from measure import FILES, ROOT, Daemon, at_once, daemons
from syncs import CHAT, JOB, MESSAGE, REPLY, Answering, talk
from teams import Handler


def cpu(node: Daemon) -> float:
    """Reads the CPU clock of a process, whose ID Linux derives like this."""
    return time.clock_gettime(~node.process.pid << 3 | 2)


def open_chats(node: Daemon, keys: range) -> None:
    """Sends one message to each of these conversations, and then checks their replies."""
    client = http.client.HTTPConnection("127.0.0.1", node.port)
    headers = {"authorization": f"Bearer {node.key}"}
    for key in keys:
        body = json.dumps({"text": f"{MESSAGE}{key}", "settings": {"job": JOB}})
        client.request("POST", f"/v1/conversations/{key}/messages", body, headers)
        assert json.load(client.getresponse())["seq"] == 1
    for key in keys:
        rows: list[dict[str, Any]] = []
        while not rows or rows[-1]["kind"] != "reply":
            # The message, the start and the submission come first.
            path = f"/v1/conversations/{key}/entries?after={3 + len(rows)}"
            client.request("GET", f"{path}&wait_ms=30000", None, headers)
            rows += json.load(client.getresponse())["rows"]
        assert rows[-1]["text"].startswith(REPLY), rows


def start(node: Daemon) -> float:
    started = time.monotonic()
    node.start()
    while not node.is_ready():
        time.sleep(0.002)
    return time.monotonic() - started


def langgraph_cpu(url: str, folder: Path, chats: int, turns: int) -> float:
    model = ChatOpenAI(model="m", base_url=url, api_key="none", streaming=True)
    builder = StateGraph(MessagesState)
    builder.add_node(
        "agent",
        lambda state: {
            "messages": model.invoke([("system", "Chat."), *state["messages"]])
        },
    )
    builder.add_edge(START, "agent")
    with SqliteSaver.from_conn_string(f"{folder}/{turns}.db") as saver:
        graph = builder.compile(checkpointer=saver)
        marks = []
        # The first chat warms it up.
        for chat in range(chats + 1):
            for _ in range(turns):
                state = graph.invoke(
                    {"messages": [("user", MESSAGE)]},
                    {"configurable": {"thread_id": str(chat)}},
                    durability="sync",
                )
            assert len(state["messages"]) == 2 * turns
            marks.append(time.process_time())
    return marks[-1] - marks[0]


def turn_ms(node: Daemon, chats: int, turns: int, callers: int, lessons: bool) -> float:
    before = cpu(node)
    at_once(callers, chats, lambda chat: talk(node, f"{before}-{chat}", turns, lessons))
    return 1000 * (cpu(node) - before) / chats / turns


def compare(node: Daemon, url: str, folder: Path) -> None:
    talk(node, "warm", 10)
    for chats, turns in (100, 5), (10, 50):
        theirs = 1000 * langgraph_cpu(url, folder, chats, turns) / chats / turns
        print(f"{turns} turns: LangGraph {theirs:.1f} ms each")
        for callers, lessons in (1, True), (10, True), (10, False):
            ours = turn_ms(node, chats, turns, callers, lessons)
            print(f"  {callers=}, {lessons=}: {ours:.1f} ms, {ours / theirs:.2f}")


def grow(node: Daemon) -> None:
    done = 0
    for last in 75, 525, 1025:
        talk(node, "long", last - 50 - done)
        before = cpu(node)
        talk(node, "long", 50)
        spent = cpu(node) - before
        done = last
        node.stop()
        size = sum(
            file.stat().st_size
            for file in Path(node.command[1].split("=")[1]).rglob("*")
        )
        print(
            f"turn {last - 25}: {20 * spent:.1f} ms; {size / 1e6:.1f} MB after {last}"
        )
        start(node)


def idle(
    daemon: Callable[[], AbstractContextManager[list[Daemon]]], count: int
) -> None:
    with daemon() as (empty,), daemon() as (full,):
        parts = count // 10 + 1
        at_once(12, parts, lambda part: open_chats(full, range(part, count, parts)))
        # The last turns' wakes are due within a minute.
        time.sleep(70)
        starts: dict[Daemon, list[float]] = {empty: [], full: []}
        for node in [empty, full] * 21:
            node.stop()
            starts[node].append(start(node))
        # The store is checked in the background after a start.
        before = dict.fromkeys(starts, -1.0)
        while cpu(full) - before[full] > 0.2:
            before = {node: cpu(node) for node in starts}
            time.sleep(5)
        before = {node: cpu(node) for node in starts}
        time.sleep(60)
        for node, conversations in (empty, 0), (full, count):
            status = Path(f"/proc/{node.process.pid}/status").read_text()
            memory = int(status.split("VmRSS:")[1].split()[0]) / 1024
            print(
                f"{conversations} idle: {memory:.1f} MiB, ready in {median(starts[node]):.3f} s,",
                f"CPU {before[node]:.2f} s until the store was checked, then {cpu(node) - before[node]:.3f} s a minute",
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--anthill", default=f"{ROOT}/target/release/anthill")
    parser.add_argument("--idle", type=int, default=100_000)
    parser.add_argument("--only", choices=("turns", "idle"), help="default: both")
    options = parser.parse_args()
    Handler.protocol_version = "HTTP/1.1"
    Handler.disable_nagle_algorithm = True
    world = Answering()
    multiprocessing.get_context("fork").Process(
        target=world.serve_forever, daemon=True
    ).start()
    url = f"http://127.0.0.1:{world.server_port}/v1"
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for path, text in (FILES | {"chat.md": CHAT}).items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_text(text)
        config = f'bundles.chat = "{folder}/chat.md"\n[models.providers.mock]\n'
        config += f'kind = "openai"\nproxy = "none"\nbase_url = "{url}"\n'

        def daemon() -> AbstractContextManager[list[Daemon]]:
            return daemons(options.anthill, folder, None, 1, config)

        if options.only != "idle":
            with daemon() as (node,):
                compare(node, url, folder)
            with daemon() as (node,):
                grow(node)
        if options.only != "turns":
            idle(daemon, options.idle)


if __name__ == "__main__":
    main()
