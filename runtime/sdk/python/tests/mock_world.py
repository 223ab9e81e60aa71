"""A loopback server that plays an OpenAI-compatible provider and a shop, and logs every request."""

import json
import threading
import time
import urllib.request
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

_USAGE = {"input_tokens": 10, "output_tokens": 10}
# The events of an empty reply in the other two protocols.
_EVENTS = {
    "/v1/messages": [
        {"type": "message_start", "message": {"usage": _USAGE}},
        {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": _USAGE},
        {"type": "message_stop"},
    ],
    "/v1/responses": [{"type": "response.completed", "response": {"status": "completed", "usage": _USAGE}}],
}


def until(condition):
    """Returns the first true value of `condition`. The deadline only keeps a broken test from hanging."""
    deadline = time.monotonic() + 120
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.02)
    return value


def in_doubt(client):
    return client._get("/effects?state=in_doubt")["rows"]


def approve(client, job, **options):
    [call] = until(lambda: client.approvals(job_id=job))
    client.approve(call["approval"]["approval_id"], **options)
    return call


def call_shop(url, tool, order, **args):
    request = urllib.request.Request(f"{url}/{tool}", json.dumps({"order": order, **args}).encode())
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return json.load(response)


class World(ThreadingHTTPServer):
    """`log` has one `(order, point, body)` for each request. A model call's order is its prompt.

    With tools, the model calls `search` and `refund` at once, then `search` again, and then repeats all results. Its
    calls are the points `model0` to `model2`, and each has new call IDs, as a real model's would.
    """

    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.log = []
        self.script = lambda order: [
            [("search", {"order": order, "page": 1}), ("refund", {"order": order, "amount": 10})],
            [("search", {"order": order, "page": 2})],
        ]
        self._gate = None, threading.Event()
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def handle_error(self, request, client_address):
        """Clients are killed on purpose."""

    def points(self, order):
        return [point for each, point, _ in self.log if each == order]

    def bodies(self, point):
        return [body for _, each, body in self.log if each == point]

    def hold(self, point):
        """Delays the responses at a point until `release`."""
        self._gate = point, threading.Event()

    def release(self):
        self._gate[1].set()

    def arrive(self, order, point, body):
        gate = self._gate
        self.log.append((order, point, body))
        self.wait_at(point, gate)

    def wait_at(self, point, gate=None):
        held, released = gate or self._gate
        if point == held:
            released.wait()

    def complete(self, body):
        messages = body["messages"]
        order = next(_text(message) for message in messages if message["role"] == "user")
        turn = sum(message["role"] == "assistant" for message in messages)
        self.arrive(order, f"model{turn}", body)
        script = self.script(order) if body.get("tools") else []
        if turn >= len(script):
            results = [_text(message) for message in messages if message["role"] == "tool"]
            return {"content": " | ".join(results) or f"echo {order}"}, "stop"
        calls = [
            {
                "index": index,
                "id": f"call_{uuid.uuid4().hex}",
                "type": "function",
                "function": {"name": name, "arguments": json.dumps(args)},
            }
            for index, (name, args) in enumerate(script[turn])
        ]
        return {"tool_calls": calls}, "tool_calls"


def _text(message):
    content = message["content"]
    return content if isinstance(content, str) else "".join(part.get("text", "") for part in content)


class _Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def do_POST(self):
        raw = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.path == "/v1/chat/completions":
            return self._complete(json.loads(raw))
        if self.path not in ("/search", "/refund"):
            self.server.arrive(None, self.path, raw)
            if events := _EVENTS.get(self.path):
                return self._respond("text/event-stream", "".join(f"data: {json.dumps(each)}\n\n" for each in events))
            return self._respond("application/json", "{}")
        body = json.loads(raw)
        self.server.arrive(body["order"], f"{self.path[1:]}{body.get('page', '')}", body)
        text = f"refunded {body['amount']}" if self.path == "/refund" else f"page {body['page']}"
        self._respond("application/json", json.dumps(text))

    do_GET = do_POST

    def _complete(self, body):
        if body["messages"][-1].get("content") == "too long":
            error = {"code": "context_length_exceeded", "message": "The maximum context length is 8 tokens."}
            return self._respond("application/json", json.dumps({"error": error}), 400)
        if body["model"] == "down":
            self.server.arrive(None, "down", body)
            return self._respond("application/json", json.dumps({"error": {"message": "overloaded"}}), 503)
        message, reason = self.server.complete(body)
        part = "delta" if body.get("stream") else "message"
        choice = {"index": 0, part: {"role": "assistant", **message}, "finish_reason": reason}
        usage = {"prompt_tokens": len(json.dumps(body)) // 4, "completion_tokens": 100}
        usage["total_tokens"] = usage["prompt_tokens"] + 100
        head = {"id": uuid.uuid4().hex, "object": "chat.completion" + ".chunk" * (part == "delta"), "created": 1}
        response = {**head, "model": "mock", "choices": [choice]}
        if body.get("stream"):
            events = json.dumps(response), json.dumps({**response, "choices": [], "usage": usage}), "[DONE]"
            start = json.dumps({**response, "choices": [{"index": 0, "delta": {"content": "early "}}]})
            first = f"data: {start}\n\n" if message.get("content") == "echo slow" else ""
            rest = "".join(f"data: {event}\n\n" for event in events)
            return self._respond("text/event-stream", first + rest, held=len(rest) if first else 0)
        self._respond("application/json", json.dumps({**response, "usage": usage}))

    def _respond(self, kind, text, status=200, held=0):
        self.send_response(status)
        self.send_header("content-type", kind)
        self.send_header("content-length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text[: len(text) - held].encode())
        if held:
            self.server.wait_at("end of stream")
            self.wfile.write(text[-held:].encode())
