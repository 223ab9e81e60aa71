"""An agent that must write dates in formats that only its checker knows."""

import json
import os
import random
from typing import Any
from urllib.request import Request, urlopen

FORMATS = ["DD.MM.YYYY", "MM/DD/YYYY", "YYYY-MM-DD", "DD-MON-YY", "YYYYMMDD", "D/M/YY"]
WANTED = dict(zip(["acme", "bolt", "cobalt", "delta", "ember", "fjord"], FORMATS))


def call(verb: str, key: str, **body: object) -> Any:
    url = f"{os.environ['ANTHILL_SERVER']}/v1/knowledge/{verb}"
    headers = {"Authorization": f"Bearer {os.environ[key]}"}
    return json.load(urlopen(Request(url, json.dumps(body).encode(), headers)))


def work(customer: str) -> bool:
    got = call("recall", "AGENT_KEY", task="Write the date.", kind=f"dates/{customer}")
    # A model would read got["text"] in its prompt.
    advised = [form for form in FORMATS if form in got["text"]]
    answer, receipt = random.choice(advised or FORMATS), got["receipt"]
    passed = answer == WANTED[customer]  # The checker.
    report = call("outcome", "CHECKER_KEY", receipt=receipt, score=int(passed))
    assert report["counted"], report["reason"]
    if passed and not advised:
        lesson = f"Write dates as {answer}."
        call("propose", "AGENT_KEY", receipt=receipt, polarity="do", text=lesson)
    return passed


for done in range(30, 181, 30):
    passes = sum(work(random.choice(list(WANTED))) for _ in range(30))
    print(f"tasks {done - 29:3} to {done:3}  {'#' * passes:30} {passes / 30:4.0%}")
