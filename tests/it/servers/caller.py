"""A role that makes the tool calls in its goal, and finishes with their results."""

import json
import sys

results = []
for name, args in json.loads(json.loads(sys.stdin.readline())["task"]["goal"]):
    print(json.dumps({"tool": {"name": name, "args": args}}), flush=True)
    result = json.loads(sys.stdin.readline())["result"]
    results.append(
        ("" if result["ok"] else "unknown: " if result.get("unknown") else "failed: ")
        + result["text"]
    )
print(json.dumps({"finish": results}))
