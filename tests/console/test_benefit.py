"""The Knowledge page shows whether lessons pay."""

from playwright.sync_api import Page, expect
from rig import Daemon, sign_in


def test_the_gain_of_outside_agents_is_shown(daemon: Daemon, page: Page) -> None:
    daemon.start("[knowledge]\ncontrol_share = 0.4\naudit_share = 0.0")
    key = daemon.key("default", evidence="verifier")

    def work(kind: str) -> str:
        task = {"task": "Write the date.", "kind": kind}
        recalled = daemon.api("knowledge/recall", task, key)
        outcome = {"receipt": recalled["receipt"], "score": int(bool(recalled["text"]))}
        daemon.api("knowledge/outcome", outcome, key)
        return str(recalled["receipt"])

    work("sums")
    proposal = {"receipt": work("dates"), "polarity": "do", "text": "Put days first."}
    sign_in(page, f"{daemon.url}/console/knowledge", key)
    expect(page.locator("#advice")).to_contain_text("Too little data")
    expect(page.locator(".stats .interval")).to_have_count(0)

    lesson = daemon.api("knowledge/propose", proposal, key)["id"]
    daemon.run("knowledge", "pin", lesson).check_returncode()
    for _ in range(60):
        work("dates")
    page.reload()
    expect(page.locator("#advice")).to_contain_text("Lessons help")
    expect(page.locator("#by-kind .interval.good")).to_have_count(1)
    expect(page.locator("#over-time .control circle").first).to_be_visible()
    page.locator("#by-kind").get_by_role("link", name="sums").click()
    expect(page.locator("#over-time")).to_contain_text("Only sums")
    expect(page.locator("#over-time tbody")).to_contain_text("too little data")


def test_the_score_follows_a_changed_verdict(daemon: Daemon, page: Page) -> None:
    daemon.start("[knowledge]\ncontrol_share = 0.0")
    checker = daemon.key("default", evidence="verifier")
    person = daemon.key("default", evidence="human")
    for _ in range(2):
        receipt = daemon.api("knowledge/recall", {"task": "Add."}, checker)["receipt"]
        daemon.api("knowledge/outcome", {"receipt": receipt, "score": 1}, checker)
    sign_in(page, f"{daemon.url}/console/knowledge", person)
    expect(page.locator("#advice")).to_contain_text("The control group is off")
    for score, mean in [(0, 50), (0.5, 75)]:
        daemon.api("knowledge/outcome", {"receipt": receipt, "score": score}, person)
        page.reload()
        expect(page.locator(".stats")).to_contain_text(f"lessons{mean} % 2 runs")
