"""A shop on loopback that keeps its orders in memory. Usage: python3 shop.py [PORT]

GET    /orders/N          an order
POST   /orders/N/refunds  refunds {"amount": EUROS}
GET    /refunds           the refunds in effect
DELETE /refunds/N         cancels a refund

A write needs an Idempotency-Key header. A repeated key gets the first response again and changes nothing.
"""

import contextlib
import itertools
import json
import re
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

ORDERS = {
    1001: ("a mug", 18),
    1002: ("a kettle", 120),
    1003: ("four chairs", 240),
    1004: ("boots", 89),
    1005: ("a sofa", 900),
    1006: ("a lamp", 35),
}
# The response to this order's refund is late, which leaves time to kill the caller.
SLOW_PATH = "/orders/1006/refunds"
SLOW_SECONDS = 20

Response = tuple[int, object]
NOT_FOUND: Response = 404, {"error": "no such order or refund"}

lock = threading.Lock()
ids = itertools.count(1)
refunds: dict[int, dict[str, int]] = {}
responses: dict[str, Response] = {}


def refunded(order: int) -> int:
    return sum(entry["amount"] for entry in refunds.values() if entry["order"] == order)


def look_up(order: int) -> Response:
    if order not in ORDERS:
        return NOT_FOUND
    item, price = ORDERS[order]
    paid = refunded(order)
    return 200, {"order": order, "item": item, "price": price, "refunded": paid}


def refund(order: int, body: bytes) -> Response:
    if order not in ORDERS:
        return NOT_FOUND
    try:
        amount = json.loads(body)["amount"]
    except (ValueError, KeyError, TypeError):
        return 400, {"error": "expected a JSON object with an amount"}
    left = ORDERS[order][1] - refunded(order)
    if type(amount) is not int or not 0 < amount <= left:
        return 422, {"error": f"invalid amount: {left} whole euros are left to refund"}
    number = next(ids)
    refunds[number] = {"id": number, "order": order, "amount": amount}
    return 201, refunds[number]


def route(request: str, body: bytes = b"") -> Response:
    if request == "GET /refunds":
        return 200, list(refunds.values())
    if match := re.fullmatch(r"GET /orders/(\d+)", request):
        return look_up(int(match[1]))
    if match := re.fullmatch(r"POST /orders/(\d+)/refunds", request):
        return refund(int(match[1]), body)
    if match := re.fullmatch(r"DELETE /refunds/(\d+)", request):
        cancelled = refunds.pop(int(match[1]), None)
        return (200, cancelled) if cancelled else NOT_FOUND
    return NOT_FOUND


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        with lock:
            response = route(f"GET {self.path}")
        self.respond(response)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        key = self.headers.get("Idempotency-Key")
        if not key:
            return self.respond((400, {"error": "missing Idempotency-Key"}))
        with lock:
            is_new = key not in responses
            if is_new:
                responses[key] = route(f"{self.command} {self.path}", body)
        self.log_message("%s key %s", "new" if is_new else "repeated", key)
        if is_new and self.path == SLOW_PATH:
            time.sleep(SLOW_SECONDS)
        self.respond(responses[key])

    do_DELETE = do_POST

    def respond(self, response: Response) -> None:
        status, content = response
        body = json.dumps(content).encode() + b"\n"
        with contextlib.suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)


if __name__ == "__main__":
    port = int(sys.argv[1]) if len(sys.argv) > 1 else 8099
    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        print(f"listening on 127.0.0.1:{server.server_port}", flush=True)
        with contextlib.suppress(KeyboardInterrupt):
            server.serve_forever()
