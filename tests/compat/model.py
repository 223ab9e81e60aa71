"""The model of `agents_data` in make.sh. It never answers a request that has the word SLOW, unless that starts a tool call.

Usage: model.py PORT DIRECTORY    Appends each request to `answered.jsonl` or `open.jsonl` in the directory.
"""

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

Calls = list[tuple[str, dict[str, Any]]]


def respond(messages: list[dict[str, Any]]) -> str | Calls | None:
    role = messages[0]["content"].split()[0]
    replies = sum(message["role"] == "assistant" for message in messages)
    has_result = messages[-1]["role"] == "tool"
    if role == "CLERK":
        reads: Calls = [
            ("count", {}),
            ("read_file", {"path": "tides.md", "bytes": 9}),
            ("search", {"query": "moon", "limit": 0}),
        ]
        reads += [
            ("read_file", {"path": "wind.md", "start": 9999}),
            ("list_files", {"prefix": "x"}),
            ("search", {"query": "moon"}),
            ("fly", {}),
        ]
        quotes = [
            "Invented.",
            "The moon moves the sea: it draws the water towards itself, and the tide comes in twice a day.",
        ]
        answers = [
            "No JSON.",
            *(json.dumps({"quote": quote, "path": "tides.md"}) for quote in quotes),
        ]
        return answers[replies - 1] if replies else reads
    if role == "CHIEF":
        tasks = [("scribe", "Write."), ("scout", "Look."), ("scout", "Look SLOW.")]
        return [("delegate", {"role": name, "task": task}) for name, task in tasks]
    if role == "SCOUT" and not has_result:
        return [("append_artifact", {"name": "log", "text": "Seen."})]
    if role == "HOST" and not has_result:
        return [("remember", {"name": f"note {replies}", "text": "A fact."})]
    if "SLOW" in json.dumps(messages):
        return None
    return {"RATER": '{"mood": "calm"}', "SCRIBE": "A long report. " * 2000}.get(
        role, "Done."
    )


class Model(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        answer = respond(request["messages"])
        with Path(sys.argv[2], "answered.jsonl" if answer else "open.jsonl").open(
            "a"
        ) as file:
            file.write(json.dumps(request) + "\n")
        if answer is None:
            threading.Event().wait()
        message: dict[str, Any] = {"content": answer}
        if isinstance(answer, list):
            functions = [
                {"name": name, "arguments": json.dumps(arguments)}
                for name, arguments in answer
            ]
            message = {
                "tool_calls": [
                    {"id": f"c{number}", "function": function}
                    for number, function in enumerate(functions)
                ]
            }
        self.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-type: application/json\r\n\r\n")
        self.wfile.write(
            json.dumps(
                {"choices": [{"message": message, "finish_reason": "stop"}]}
            ).encode()
        )


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Model).serve_forever()
