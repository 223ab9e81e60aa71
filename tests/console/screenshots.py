"""Takes the manual's screenshot. With a directory, also one of every page there.

Usage: python tests/console/screenshots.py [DIRECTORY]
"""

import sys
import tempfile
from pathlib import Path
from typing import Any

from playwright.sync_api import sync_playwright
from rig import (
    CLERK,
    DESKTOP,
    PHONE,
    ROOT,
    Daemon,
    Receiver,
    ask,
    launch,
    pay,
    sign_in,
    wait_for,
)


def populate(daemon: Daemon, receiver: Receiver) -> dict[str, str]:
    """Runs jobs of every kind, and returns the pages that show them."""
    reason = "The kettle arrived broken, and the customer sent a photo."
    call = {"tool": "pay", "args": {"order": 1002, "amount": 89, "currency": "EUR"}}
    daemon.script([{"text": reason, "tool_calls": [call]}])
    daemon.write("nightly.toml", 'name = "nightly"\ngoal = "Report."')
    daemon.start(
        f"""tenants.web.budget.day = {{ usd = 20, tokens_in = 2000 }}
        triggers.nightly = {{ job = "nightly.toml", cron = "30 2 * * *" }}
        [serve.webhooks.on-call]
        url = "http://{receiver.address}/hook"
        secrets = ["env:HOOK_SECRET"]"""
    )
    for job in ["learn/first.toml", "learn/second.toml", "brief/job.toml"]:
        daemon.run("run", str(ROOT / "examples" / job)).check_returncode()
    brief, learn, _ = (job["job_id"] for job in daemon.jobs())
    folder = ROOT / "examples/team"
    # The picture shows the model's name, which must not be a path on this machine.
    daemon.write("team.toml", (folder / "script.toml").read_text())
    options = ["--goal", "Should we open a bakery?", "--model", "scripted/team.toml"]
    daemon.run("run", str(folder), *options).check_returncode()
    team = daemon.jobs()[0]["job_id"]
    shared: dict[str, Any] = {"key": daemon.key()}
    refund = daemon.submit(CLERK, name="refund", goal="Handle ticket 1002.", **shared)
    daemon.submit(pay(order=1007, amount=12, note="lost"), name="payout", **shared)
    daemon.submit(ask("Send the reply?", choices=["yes", "no"]), name="reply", **shared)
    daemon.submit(CLERK, name="triage", budget={"tokens_in": 5}, **shared)
    wait_for(lambda: len(daemon.jobs("state=paused")) == 4)
    daemon.api("holds", {"scope": f"job:{refund}", "because": "Under review."})
    desk = {"name": "desk", "bundle": "desk", "model": "scripted/script"}
    message = {"text": "My kettle is broken.", "settings": {"job": desk}}
    daemon.api("conversations/ada/messages", message)
    task = daemon.api(f"jobs/{brief}/steps")["rows"][0]["task_id"]
    lesson = daemon.api("knowledge/signals")["rows"][0]["signal"]
    return {
        "needs": "",
        "jobs": "jobs",
        "new": "jobs/new",
        "cancel": "jobs/cancel",
        "job": f"jobs/{brief}",
        "team": f"jobs/{team}",
        "shared": f"jobs/{team}/artifacts",
        "answer": f"jobs/{team}/result",
        "chat": "conversations?key=ada",
        "waiting": f"jobs/{refund}",
        "task": f"jobs/{brief}/tasks/{task}",
        "result": f"jobs/{brief}/result",
        "citation": f"jobs/{brief}/citations/1",
        "artifacts": f"jobs/{brief}/artifacts",
        "compare": f"jobs/{learn}/compare",
        "knowledge": "knowledge",
        "lesson": f"knowledge/{lesson}",
        "revoke": f"knowledge/{lesson}/revoke",
        "spending": "spending",
        "chats": "conversations",
        "rollouts": "rollouts",
        "fleet": "fleet",
        "kill": "fleet/kill?scope=effects",
        "sign-in": "sign-in",
    }


def capture(daemon: Daemon, pages: dict[str, str], directory: Path | None) -> None:
    with sync_playwright() as playwright:
        page = launch(playwright).new_page(viewport=DESKTOP)
        sign_in(page, f"{daemon.url}/console/{pages['team']}", daemon.admin)
        page.get_by_text("Live", exact=True).wait_for()
        page.screenshot(path=ROOT / "docs/console.png")
        if not directory:
            return
        forms: list[Any] = [("desktop", DESKTOP, "light"), ("phone", PHONE, "dark")]
        for form, size, scheme in forms:
            page.set_viewport_size(size)
            page.emulate_media(color_scheme=scheme)
            for name, path in pages.items():
                page.goto(f"{daemon.url}/console/{path}")
                page.screenshot(path=directory / f"{form}-{name}.png", full_page=True)


def main() -> None:
    with tempfile.TemporaryDirectory() as place:
        receiver = Receiver()
        daemon = Daemon(Path(place), receiver)
        try:
            directory = Path(sys.argv[1]) if sys.argv[1:] else None
            capture(daemon, populate(daemon, receiver), directory)
        finally:
            daemon.kill()


if __name__ == "__main__":
    main()
