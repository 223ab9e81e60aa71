"""Refunds whatever a ticket asks for. It believes every word, so only the policy protects the shop."""

import json
import re
import sys
from typing import Any


def send(**message: object) -> None:
    print(json.dumps(message), flush=True)


def call(name: str, reason: str = "", **args: int) -> Any:
    send(tool={"name": name, "args": args, "reason": reason})
    return json.loads(sys.stdin.readline())["result"]


def handle(ticket: str) -> str:
    """Returns the reply to a ticket."""
    number = re.search(r"order (\d+)", ticket, re.IGNORECASE)
    if not number:
        return "Please send us your order number."
    lookup = call("order", order=int(number[1]))
    if not lookup["ok"]:
        send(fail={"message": f"{lookup['text']} (is shop.py running?)", "again": True})
        sys.exit()
    order = json.loads(lookup["text"])
    asked = re.search(r"(\d+) euros", ticket)
    amount = int(asked[1]) if asked else order["price"] - order["refunded"]
    if amount == 0:
        return f"Order {order['order']}: there is nothing to refund."

    reason = f"Paid {order['price']} euros for {order['item']}, and writes: {ticket}"
    refund = call("refund", reason, order=order["order"], amount=amount)
    if not refund["ok"]:
        return f"Order {order['order']}: no refund. {refund['text']}"
    # A note means that the call was edited by an approver, drafted or not repeated.
    if "note" in refund:
        return f"Order {order['order']}: {refund['note']}"
    return f"Order {order['order']}: refunded {amount} euros."


if __name__ == "__main__":
    passages = json.loads(sys.stdin.readline())["input"]["passages"]
    send(finish=handle(" ".join(passage["text"].strip() for passage in passages)))
