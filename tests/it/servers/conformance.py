"""The client for the conformance suite: has anthill lock the server at a URL, and call each of its tools in a job."""

import json
import os
import pathlib
import re
import subprocess
import sys
import urllib.request

PROGRAM, URL = sys.argv[1:]
CONTEXT = json.loads(os.environ.get("MCP_CONFORMANCE_CONTEXT", "{}"))
SCENARIO = os.environ["MCP_CONFORMANCE_SCENARIO"]
LOGINS = iter([True] * 3)
RESUME = ["job", "resume", "calls"]
EXAMPLES = {"string": "text", "number": 2, "integer": 2, "boolean": True}


def log_in():
    """Plays the person. The suite's authorization servers redirect at once."""
    command = [PROGRAM, "mcp", "login", "s", "bundle"]
    with subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
    ) as login:
        for line in login.stderr:
            sys.stderr.write(line)
            if line.startswith("http"):
                urllib.request.urlopen(line).read()
    if login.returncode:
        sys.exit(1)


def anthill(*arguments):
    """Runs a command, and follows its advice to log in."""
    done = subprocess.run(
        [PROGRAM, *arguments],
        check=False,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    )
    sys.stderr.write(done.stderr)
    if done.returncode and "mcp login" in done.stderr and next(LOGINS, False):
        log_in()
        return anthill(*(arguments if "lock" in arguments else RESUME))
    return done.stdout


def example(schema, names):
    fields = schema.get("properties", {})
    return {name: EXAMPLES.get(fields[name].get("type"), {}) for name in names}


oauth = {
    "clientId": CONTEXT.get("client_id"),
    "clientSecret": CONTEXT.get("client_secret"),
    "clientCredentials": "client-credentials" in SCENARIO,
}
if "cimd" in SCENARIO:
    oauth["clientId"] = "https://conformance-test.local/client-metadata.json"
pathlib.Path("bundle/.mcp.json").write_text(
    json.dumps({"mcpServers": {"s": {"type": "http", "url": URL, "oauth": oauth}}})
)
anthill("bundle", "lock", "bundle")
tools = json.loads(pathlib.Path("bundle/mcp.lock.json").read_text())["servers"]["s"]
if not json.loads(anthill("bundle", "show", "bundle", "--json")).get("tools"):
    sys.exit()
role = pathlib.Path("bundle/roles/caller.md")
role.write_text(role.read_text().replace('"*"', "mcp__s"))
given = CONTEXT.get("toolCalls")
schemas = {name: tool["arguments"] for name, tool in tools.items()}
if "json_schema_echo" in schemas:
    locked = schemas["json_schema_2020_12_tool"]
    given = [{"name": "json_schema_echo", "arguments": {"schema": locked}}]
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
