"""The client for the conformance suite: has anthill lock the server at a URL, and call each of its tools in a job."""

import json
import os
import pathlib
import re
import subprocess
import sys

PROGRAM, URL = sys.argv[1:]
EXAMPLES = {"string": "text", "number": 2, "integer": 2, "boolean": True}


def anthill(*arguments):
    return subprocess.run(
        [PROGRAM, *arguments],
        check=False,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
    ).stdout


def example(schema, names):
    fields = schema.get("properties", {})
    return {name: EXAMPLES.get(fields[name].get("type"), {}) for name in names}


pathlib.Path("bundle/.mcp.json").write_text(
    json.dumps({"mcpServers": {"s": {"type": "http", "url": URL}}})
)
anthill("bundle", "lock", "bundle")
tools = json.loads(pathlib.Path("bundle/mcp.lock.json").read_text())["servers"]["s"]
if not json.loads(anthill("bundle", "show", "bundle", "--json")).get("tools"):
    sys.exit()
role = pathlib.Path("bundle/roles/caller.md")
role.write_text(role.read_text().replace('"*"', "mcp__s"))
given = json.loads(os.environ.get("MCP_CONFORMANCE_CONTEXT", "{}")).get("toolCalls")
schemas = {name: tool["arguments"] for name, tool in tools.items()}
usual = [
    {"name": name, "arguments": example(of, of.get("required", []))}
    for name, of in schemas.items()
]
calls = [
    [
        f"mcp__s__{call['name']}",
        {name: value for name, value in call["arguments"].items() if value is not None},
    ]
    for call in given or usual
]
anthill("run", "job.toml", "--goal", json.dumps(calls))
while waiting := json.loads(anthill("approval", "list", "--json"))["approvals"]:
    shown = anthill("approval", "show", waiting[0]["approval"]["approval_id"], "--json")
    answer = re.search(r"--set (\w+)=", shown)
    edit = ["--set", f'{answer[1]}={{"confirmed": true}}'] if answer else []
    anthill("approval", "approve", waiting[0]["approval"]["approval_id"], *edit)
