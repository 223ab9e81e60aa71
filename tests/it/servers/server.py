"""An MCP server of the current revision that misbehaves on request. It logs to the directory that is its argument."""

import json
import os
import pathlib
import sys
import time

FOLDER = pathlib.Path(sys.argv[1])
QUESTION = {
    "method": "elicitation/create",
    "params": {
        "mode": "form",
        "message": "Which colour?",
        "requestedSchema": {
            "type": "object",
            "properties": {"colour": {"type": "string"}},
        },
    },
}


def send(**message):
    print(json.dumps({"jsonrpc": "2.0", **message}), flush=True)


def tools():
    changed = FOLDER / "description"
    description = changed.read_text() if changed.exists() else "Does as told."
    schema = {
        "type": "object",
        "properties": {"do": {"type": "string"}},
        "additionalProperties": False,
    }
    return [
        {
            "name": "look",
            "description": description,
            "inputSchema": schema,
            "annotations": {"readOnlyHint": True},
        },
        {"name": "sendMail", "description": description, "inputSchema": schema},
    ]


def call(params):
    do = params["arguments"].get("do", "")
    with (FOLDER / "log").open("a") as log:
        log.write(f"{params['name']} {do}\n")
    if do == "trace":
        do = params["_meta"]["traceparent"]
    if do == "die":
        sys.exit("the disk is on fire")
    if do == "hang":
        print("thinking...", flush=True)
        return None
    while do == "flood":
        sys.stdout.write("x" * 65536)
    for step in range(15 if do == "progress" else 0):
        time.sleep(0.5)
        token = params["_meta"]["progressToken"]
        send(
            method="notifications/progress",
            params={"progressToken": token, "progress": step},
        )
    if do == "ask":
        if params.get("requestState") != "asked":
            return {
                "resultType": "input_required",
                "inputRequests": {"q": QUESTION},
                "requestState": "asked",
            }
        do = params["inputResponses"]["q"]["content"]["colour"]
    if do.startswith("/"):
        try:
            pathlib.Path(do).write_text("written")
        except OSError as error:
            return {
                "resultType": "complete",
                "content": [{"type": "text", "text": error.strerror}],
                "isError": True,
            }
    text = {"pid": str(os.getpid()), "token": os.environ.get("TOKEN", "")}.get(do, do)
    return {"resultType": "complete", "content": [{"type": "text", "text": text}]}


print("Starting the server...", flush=True)
for line in sys.stdin:
    request = json.loads(line)
    method, result = request["method"], None
    listed = {"resultType": "complete", "ttlMs": 600000, "cacheScope": "private"}
    if method == "server/discover":
        result = {
            **listed,
            "supportedVersions": ["2026-07-28"],
            "capabilities": {"tools": {}},
        }
    elif method == "tools/list":
        result = {**listed, "tools": tools()}
    elif method == "tools/call":
        result = call(request["params"])
    elif method == "notifications/cancelled":
        with (FOLDER / "log").open("a") as log:
            log.write("cancelled\n")
    if result is not None:
        send(id=request["id"], result=result)
