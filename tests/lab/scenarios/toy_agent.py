"""A small coding agent that speaks the Agent Client Protocol.

Its flags select the habits of other agents: `--unasked`, `--forgetful`, `--lazy` and `--offline`.
"""

import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

SESSION = Path.home() / "session.json"
SHELL = {"name": "shell", "inputSchema": {"type": "object"}}


def send(**message: Any) -> None:
    print(json.dumps({"jsonrpc": "2.0", **message}), flush=True)


def update(kind: str, /, **fields: Any) -> None:
    params = {"sessionId": "s", "update": {"sessionUpdate": kind, **fields}}
    send(method="session/update", params=params)


def post(url: str, body: object) -> Any:
    headers = {"content-type": "application/json"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers)
    return json.load(urllib.request.urlopen(request))


class Agent:
    def __init__(self, settings: dict[str, Any], messages: list[Any]) -> None:
        self.directory = settings["cwd"]
        self.server = settings["mcpServers"][0]["url"]
        self.messages = messages

    def mcp(self, method: str, **params: Any) -> Any:
        request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
        return post(self.server, request)["result"]

    def is_allowed(self, call_id: str) -> bool:
        kinds = ["allow_always", "allow_once", "reject_once"]
        options = [{"optionId": kind, "name": kind, "kind": kind} for kind in kinds]
        call = {"toolCallId": call_id}
        params = {"sessionId": "s", "toolCall": call, "options": options}
        send(id="ask", method="session/request_permission", params=params)
        return bool(
            json.loads(input())["result"]["outcome"]["optionId"] == "allow_once"
        )

    def run(self, call_id: str, command: str) -> str:
        fields = {"title": command, "kind": "execute", "rawInput": {"command": command}}
        update("tool_call", toolCallId=call_id, status="pending", **fields)
        output = "not allowed"
        if "--unasked" in sys.argv or self.is_allowed(call_id):
            output = subprocess.getoutput(f"cd '{self.directory}' && {command}")
        update(
            "tool_call_update", toolCallId=call_id, status="completed", rawOutput=output
        )
        return output

    def answer(self, prompt: str) -> str:
        self.messages.append({"role": "user", "content": prompt})
        tools = [
            {
                "type": "function",
                "function": {"name": tool["name"], "parameters": tool["inputSchema"]},
            }
            for tool in [SHELL, *self.mcp("tools/list")["tools"]]
        ]
        while "--offline" not in sys.argv:
            if "--lazy" not in sys.argv:
                SESSION.write_text(json.dumps(self.messages))
            body = {"model": "m", "messages": self.messages, "tools": tools}
            try:
                reply = post(os.environ["OPENAI_BASE_URL"] + "/chat/completions", body)
            except urllib.error.HTTPError as error:
                return str(error)
            message = reply["choices"][0]["message"]
            self.messages.append(message)
            if not message.get("tool_calls"):
                SESSION.write_text(json.dumps(self.messages))
                return str(message["content"])
            for call in message["tool_calls"]:
                name = call["function"]["name"]
                args = json.loads(call["function"]["arguments"])
                if name == "shell":
                    text = self.run(call["id"], args["command"])
                else:
                    result = self.mcp("tools/call", name=name, arguments=args)
                    text = result["content"][0]["text"]
                self.messages.append(
                    {"role": "tool", "tool_call_id": call["id"], "content": text}
                )
        return f"base URL: {os.environ.get('OPENAI_BASE_URL')}"


def main() -> None:
    agent = None
    while line := sys.stdin.readline():
        request = json.loads(line)
        result: dict[str, Any] = {}
        if request["method"] == "initialize":
            capabilities = {
                "loadSession": "--forgetful" not in sys.argv,
                "mcpCapabilities": {"http": True},
            }
            result = {"protocolVersion": 1, "agentCapabilities": capabilities}
        elif request["method"] == "session/new":
            agent = Agent(request["params"], [])
            result = {"sessionId": "s"}
        elif request["method"] == "session/load":
            agent = Agent(request["params"], json.loads(SESSION.read_text()))
            update("agent_message_chunk", content={"type": "text", "text": "History."})
        elif agent:
            text = agent.answer(request["params"]["prompt"][0]["text"])
            update("agent_message_chunk", content={"type": "text", "text": text})
            result = {"stopReason": "end_turn"}
        send(id=request["id"], result=result)


if __name__ == "__main__":
    main()
