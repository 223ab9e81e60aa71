"""An agent that anthill does not run. It must write dates in each customer's format, which only the checker knows."""

import json
import os
import random
import re
import urllib.request
from datetime import date
from typing import Any

FORMATS = ["%d.%m.%Y", "%m/%d/%Y", "%Y-%m-%d", "%d-%b-%y", "%Y%m%d", "%d/%m/%y"]
CUSTOMERS = ["acme", "bolt", "cobalt", "delta", "ember", "fjord"]


def call(verb: str, key: str, **body: object) -> Any:
    url = f"{os.environ['ANTHILL_SERVER']}/v1/knowledge/{verb}"
    request = urllib.request.Request(url, json.dumps(body).encode(), {"Authorization": f"Bearer {os.environ[key]}"})
    with urllib.request.urlopen(request) as response:
        return json.load(response)


def check(customer: str, day: date, answer: str) -> bool:
    return answer == day.strftime(FORMATS[CUSTOMERS.index(customer)])


def work(customer: str, day: date) -> bool:
    recalled = call("recall", "AGENT_KEY", task="Write the invoice date.", kind=f"dates/{customer}")
    advice = re.search(r"Write dates as (\S+)", recalled["text"])  # A model would read the text in its prompt.
    form = advice[1] if advice else random.choice(FORMATS)
    passed = check(customer, day, day.strftime(form))
    call("outcome", "CHECKER_KEY", receipt=recalled["receipt"], score=int(passed))
    if passed and not advice:
        call("propose", "AGENT_KEY", receipt=recalled["receipt"], polarity="do", text=f"Write dates as {form}")
    return passed


for first in range(0, 180, 30):
    passes = sum(work(random.choice(CUSTOMERS), date(2027, 3, random.randint(13, 28))) for _ in range(30))
    print(f"tasks {first + 1:3} to {first + 30:3}  {'#' * passes:30} {passes / 30:4.0%}", flush=True)
