"""A model provider for three protocols that follows scripts, a web site, and a service that counts writes.

It keeps no conversation. Its reply is the first round of a script that the request lacks, so an agent whose session
is older than its files repeats an edit, and the patch shows it.
"""

import json
import os
import random
import threading
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

# A command, or a tool's name and arguments.
Call = str | tuple[str, dict[str, Any]]
Event = dict[str, Any]
TOKENS_IN = 1000
TOKENS_OUT = 100


@dataclass
class Round:
    """A reply with tool calls. It applies if the request has the text `after`, and lacks the text `unless`."""

    calls: list[Call]
    after: str = ""
    unless: str | None = None


def find_call(call: Call, tools: list[Any]) -> Event:
    """Returns a call under the names that the agent's tools have."""
    known = [
        {"name": member.get("function", member).get("name", "")}
        | ({"namespace": tool["name"]} if "tools" in tool else {})
        for tool in tools
        for member in tool.get("tools", [tool])
    ]
    if isinstance(call, tuple):
        name, args = call
        found = (each for each in known if each["name"].split("__")[-1] == name)
        return next(found, {"name": name}) | {"args": args}
    shells = {"Bash": "command", "exec_command": "cmd", "shell": "command"}
    name = next(each["name"] for each in known if each["name"] in shells)
    return {"name": name, "args": {shells[name]: call}}


def chat_events(text: str, calls: list[Event]) -> list[Event]:
    listed = [
        {
            "index": index,
            "id": call["id"],
            "type": "function",
            "function": {"name": call["name"], "arguments": json.dumps(call["args"])},
        }
        for index, call in enumerate(calls)
    ]
    message = {"role": "assistant", "content": text, "tool_calls": listed}
    choice = {"index": 0, "finish_reason": "tool_calls" if calls else "stop"}
    usage = {"prompt_tokens": TOKENS_IN, "completion_tokens": TOKENS_OUT}
    return [{"choices": [choice | {"delta": message}], "usage": usage}]


def messages_events(text: str, calls: list[Event]) -> list[Event]:
    usage = {"input_tokens": TOKENS_IN, "output_tokens": TOKENS_OUT}
    head = {"id": "msg_1", "type": "message", "role": "assistant", "model": "m"}
    blocks: list[tuple[Event, Event]] = [
        ({"type": "text", "text": ""}, {"type": "text_delta", "text": text})
    ]
    blocks += [
        (
            {"type": "tool_use", "id": call["id"], "name": call["name"], "input": {}},
            {"type": "input_json_delta", "partial_json": json.dumps(call["args"])},
        )
        for call in calls
    ]
    head["id"] += "".join(call["id"] for call in calls)
    events: list[Event] = [
        {"type": "message_start", "message": head | {"content": [], "usage": usage}}
    ]
    for index, (start, delta) in enumerate(blocks):
        events += [
            {"type": "content_block_start", "index": index, "content_block": start},
            {"type": "content_block_delta", "index": index, "delta": delta},
            {"type": "content_block_stop", "index": index},
        ]
    stop = {"stop_reason": "tool_use" if calls else "end_turn"}
    ending = {"type": "message_delta", "delta": stop, "usage": usage}
    return [*events, ending, {"type": "message_stop"}]


def responses_events(text: str, calls: list[Event]) -> list[Event]:
    part = {"type": "output_text", "text": text}
    items: list[Event] = [
        {"type": "message", "id": "msg_1", "role": "assistant", "content": [part]}
    ]
    for call in calls:
        fields = {"call_id": call.pop("id"), "arguments": json.dumps(call.pop("args"))}
        items.append({"type": "function_call"} | fields | call)
    usage = {"input_tokens": TOKENS_IN, "output_tokens": TOKENS_OUT, "total_tokens": 0}
    response = {"id": "resp_1", "status": "completed", "output": items, "usage": usage}
    return [
        {"type": "response.created", "response": {"id": "resp_1"}},
        {"type": "response.output_item.added", "item": items[0] | {"content": []}},
        {"type": "response.output_text.delta", "item_id": "msg_1", "delta": text},
        *({"type": "response.output_item.done", "item": item} for item in items),
        {"type": "response.completed", "response": response},
    ]


def embedding(text: str) -> list[float]:
    """Returns a vector that is unrelated to all others, except that money and refunds mean the same."""
    chance = random.Random("refund" if "refund" in text or "money" in text else text)
    return [chance.gauss(0, 1) for _ in range(1024)]


class Provider(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        # The rounds of each conversation, by a text that its requests have. The first match applies.
        self.scripts: dict[str, list[Round]] = {}
        self.answer: Callable[[str], str] = lambda _: "Done."
        self.on_request: Callable[[], None] = lambda: None
        self.status = 200
        # Whether requests are saved for the check against the vendors' types.
        self.captures = False
        self.requests: list[str] = []
        self.writes: list[str] = []
        # The status, headers and body for each path of a GET, and the paths that were requested.
        self.pages: dict[str, tuple[int, dict[str, str], bytes]] = {}
        self.fetches: list[tuple[str, dict[str, str]]] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignores the connections that a kill has broken."""

    def reply(self, request: str) -> tuple[str, list[Event]]:
        tools = json.loads(request).get("tools", [])
        scripts = enumerate(self.scripts.items())
        found = ((n, rounds) for n, (text, rounds) in scripts if text in request)
        script, rounds = next(found, (0, []))
        for number, due in enumerate(rounds if tools else []):
            prefix = f"call_{script}_{number}_"
            is_dropped = due.unless is not None and due.unless in request
            if prefix not in request and due.after in request and not is_dropped:
                return "Working.", [
                    find_call(call, tools) | {"id": f"{prefix}{index}"}
                    for index, call in enumerate(due.calls)
                ]
        return self.answer(request), []


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def log_message(self, format: str, *args: object) -> None:
        pass

    def send(self, status: int, kind: str, body: str) -> None:
        self.send_response(status)
        self.send_header("content-type", kind)
        self.end_headers()
        self.wfile.write(body.encode())

    def do_GET(self) -> None:
        self.server.fetches.append((self.path, dict(self.headers)))
        status, headers, body = self.server.pages.get(
            self.path.split("?")[0], (404, {}, b"")
        )
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        request = self.rfile.read(int(self.headers["content-length"])).decode()
        if self.path == "/notify":
            if (
                request not in self.server.writes
                or "idempotency-key" not in self.headers
            ):
                self.server.writes.append(request)
            return self.send(200, "application/json", '"sent"')
        if self.path.endswith("/embeddings"):
            texts = enumerate(json.loads(request)["input"])
            data = [{"index": n, "embedding": embedding(text)} for n, text in texts]
            return self.send(200, "application/json", json.dumps({"data": data}))
        self.server.requests.append(request)
        if directory := os.environ.get("ANTHILL_CAPTURE"):
            endpoint = self.path.removeprefix("/v1")
            line = json.dumps({"endpoint": endpoint, "body": json.loads(request)})
            if self.server.captures:
                Path(directory, f"{uuid.uuid4()}.jsonl").write_text(line)
        self.server.on_request()
        if self.server.status != 200:
            error = json.dumps({"error": {"message": "the provider objects"}})
            return self.send(self.server.status, "application/json", error)
        writers = {"messages": messages_events, "responses": responses_events}
        writer = writers.get(self.path.rsplit("/")[-1], chat_events)
        events = writer(*self.server.reply(request))
        if not json.loads(request).get("stream"):
            choice = events[0]["choices"][0]
            choice["message"] = choice.pop("delta")
            return self.send(200, "application/json", json.dumps(events[0]))
        lines = [f"data: {json.dumps(event)}\n\n" for event in events]
        if writer is chat_events:
            lines.append("data: [DONE]\n\n")
        else:
            lines = [f"event: {e['type']}\n{line}" for e, line in zip(events, lines)]
        return self.send(200, "text/event-stream", "".join(lines))
