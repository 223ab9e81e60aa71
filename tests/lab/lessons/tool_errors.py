"""Replays tau-bench's recorded tool calls as jobs, and counts the repeated errors that were announced beforehand.

Usage: tool_errors.py ANTHILL gpt-4o-airline.json

A recording can show that a warning was in the prompt, but not that the model would have heeded it.
"""

import json
import re
import subprocess
import sys
import tempfile
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, NamedTuple

TOOL = """description = "Acts on reservations."
effect = "read"
url = "http://{host}/tool"
hosts = ["{host}"]
arguments = {{ type = "object", properties = {{ {properties} }} }}
"""


class Call(NamedTuple):
    tool: str
    arguments: str
    result: str


class Replay(BaseHTTPRequestHandler):
    """The model and the tools of one recording."""

    calls: list[Call]
    position = 0
    first_request = ""

    def do_GET(self) -> None:
        result = self.calls[Replay.position - 1].result
        self.send(400 if result.startswith("Error") else 200, result[:200])

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        Replay.first_request = Replay.first_request or json.dumps(body["messages"])
        message: dict[str, Any] = {"role": "assistant", "content": "Done."}
        for call in self.calls[Replay.position :][:1]:
            Replay.position += 1
            function = {"name": call.tool, "arguments": call.arguments}
            asked = {"index": 0, "id": f"c{Replay.position}", "function": function}
            message["tool_calls"] = [asked]
        stop = "tool_calls" if "tool_calls" in message else "stop"
        chunk = {"choices": [{"index": 0, "delta": message, "finish_reason": stop}]}
        self.send(200, f"data: {json.dumps(chunk)}\n\ndata: [DONE]\n\n")

    def send(self, status: int, text: str) -> None:
        self.send_response(status)
        is_stream = text.startswith("data:")
        self.send_header(
            "content-type", "text/event-stream" if is_stream else "text/plain"
        )
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: Any) -> None:
        return


def calls_of(recording: Any) -> list[Call]:
    messages = recording["traj"]
    asked = (
        call["function"] for one in messages for call in one.get("tool_calls") or []
    )
    results = (one["content"] for one in messages if one["role"] == "tool")
    pairs = zip(asked, results, strict=False)
    return [Call(call["name"], call["arguments"], result) for call, result in pairs]


def kind_of(text: str) -> str:
    """Returns a text without the words that have digits or are masked."""
    return " ".join(re.sub(r"\S*[\d*]\S*", "", text).split())


def main() -> None:
    program = Path(sys.argv[1]).resolve()
    recordings = json.loads(Path(sys.argv[2]).read_bytes())
    arguments: dict[str, set[str]] = defaultdict(set)
    for call in (call for recording in recordings for call in calls_of(recording)):
        arguments[call.tool] |= set(json.loads(call.arguments))
    server = HTTPServer(("127.0.0.1", 0), Replay)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    host = f"127.0.0.1:{server.server_port}"
    files = {
        "anthill.toml": f'[models.providers.mock]\nkind = "openai"\nbase_url = "http://{host}/v1"',
        "b/bundle.toml": 'name = "airline"',
        "b/roles/agent.md": f"---\ntools: [{', '.join(arguments)}]\nanthill: {{output: text}}\n---\nHelp.",
    }
    for tool, names in arguments.items():
        properties = ", ".join(f"{name} = {{}}" for name in sorted(names))
        files[f"b/tools/{tool}.toml"] = TOOL.format(host=host, properties=properties)
    seen: set[tuple[str, str]] = set()
    announced = []
    with tempfile.TemporaryDirectory() as folder:
        for name, text in files.items():
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).write_text(text)
        for recording in recordings:
            calls = calls_of(recording)
            errors = [
                (call.tool, kind_of(call.result))
                for call in calls
                if call.result.startswith("Error")
            ]
            # Calls of other tools and runs without an error teach nothing here.
            if not errors:
                continue
            Replay.calls = [call for call in calls if call.tool in dict(errors)]
            Replay.position, Replay.first_request = 0, ""
            goal = next(
                one["content"] for one in recording["traj"] if one["role"] == "user"
            )
            options = ["--config", "anthill.toml", "--model", "mock/m", "--quiet"]
            command = [str(program), "run", "b", "--goal", goal, *options]
            subprocess.run(command, cwd=folder, capture_output=True, check=False)
            assert Replay.first_request, "the job did not start"
            lines = [
                kind_of(line)
                for line in json.loads(Replay.first_request)[0]["content"].splitlines()
            ]
            announced += [
                any(f"`{tool}`" in line and error in line for line in lines)
                for tool, error in errors
                if (tool, error) in seen
            ]
            seen.update(errors)
    print(f"{sum(announced)} of {len(announced)} repeated errors were announced")


if __name__ == "__main__":
    main()
