"""Times the console's largest pages, each beside a request for one job from the API.

Usage: ANTHILL_BIN=target/release/anthill python tests/console/bench.py
"""

import http.client
import json
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from playwright.sync_api import sync_playwright
from rig import ALL, EACH, Daemon, Receiver, launch, sign_in, wait_for

JOBS, TASKS, SIGNALS, CLIENTS, ROUNDS = 100_000, 10_000, 10_000, 16, 21


def submit(daemon: Daemon, numbers: range) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", daemon.port)
    for number in numbers:
        spec = {"name": "small", "goal": f"Handle ticket {number}.", "bundle": "desk"}
        body, status = json.dumps(spec | {"model": "scripted/script"}), 0
        while status != 200:
            headers = {"authorization": f"Bearer {daemon.admin}"}
            connection.request("POST", "/v1/jobs", body, headers)
            response = connection.getresponse()
            text, status = response.read(), response.status
            assert status in (200, 429, 503), text


def measure(daemon: Daemon, path: str, headers: dict[str, str]) -> list[float]:
    """Returns the times of a path in milliseconds."""
    connection, times = http.client.HTTPConnection("127.0.0.1", daemon.port), []
    for _ in range(ROUNDS):
        start = time.perf_counter()
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        assert b'role="alert"' not in response.read() and response.status == 200
        times.append((time.perf_counter() - start) * 1000)
    return times


def run(daemon: Daemon) -> None:
    daemon.script([{"text": "Done."}])
    daemon.start("requests_per_second_max = 1000000")
    with ThreadPoolExecutor(CLIENTS) as pool:
        parts = [range(first, JOBS, CLIENTS) for first in range(CLIENTS)]
        list(pool.map(submit, [daemon] * CLIENTS, parts))
    for number in range(SIGNALS):
        words = (f"w{number * prime % 99991}" for prime in (3, 7, 11, 13, 17, 19))
        proposal = {"polarity": "do", "body": {"text": {"text": " ".join(words)}}}
        daemon.api(
            "knowledge/signals", {"scope": f"s{number % 100}", "proposal": proposal}
        )
    print("signals:", daemon.api("knowledge/stats")["stats"]["signals"])
    items = [f"item {number}" for number in range(TASKS)]
    nodes = [EACH | {"items": items}, ALL]
    large = daemon.submit(*nodes, work={"workers_max": 64})
    wait_for(lambda: not daemon.jobs("state=running"), 600)
    assert daemon.api(f"jobs/{large}")["tasks_succeeded"] >= TASKS
    with sync_playwright() as playwright:
        page = launch(playwright).new_page()
        sign_in(page, f"{daemon.url}/console/", daemon.admin)
        cookies = [f"{c['name']}={c['value']}" for c in page.context.cookies()]
    key = {"authorization": f"Bearer {daemon.admin}"}
    floor = statistics.median(measure(daemon, f"/v1/jobs/{large}", key))
    print(f"one job from the API: {floor:.2f} ms")
    pages = [
        "jobs",
        "jobs?search=nothing",
        f"jobs/{large}",
        f"jobs/{large}?only=failed",
    ]
    for path in [*pages, "", "knowledge", "fleet"]:
        times = measure(daemon, f"/console/{path}", {"cookie": "; ".join(cookies)})
        median = statistics.median(times)
        print(f"/{path}: {median:.1f} ms, max {max(times):.1f}, {median / floor:.0f}x")


def main() -> None:
    with tempfile.TemporaryDirectory() as place:
        daemon = Daemon(Path(place), Receiver())
        try:
            run(daemon)
        finally:
            daemon.kill()


if __name__ == "__main__":
    main()
