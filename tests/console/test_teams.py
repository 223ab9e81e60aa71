"""A team's job in the console: its time axis, result, shared artifacts and approvals."""

import pytest
from playwright.sync_api import expect
from rig import CLERK, PHONE, sign_in

RESULT = "## Verdict\n\n- **Open** it <script>x()</script>"


def call(tool, **args):
    return {"tool": tool, "args": args}


def run_team(daemon, first_call):
    """Runs a lead with two scouts, which are child jobs."""
    daemon.write("desk/roles/lead.md", "---\nanthill: {delegates: [scout]}\n---\nLead.")
    daemon.write(
        "desk/roles/scout.md",
        "---\ndescription: Scouts.\ntools: [pay, append_artifact]\nanthill: {spread: true}\n---\nSurvey.",
    )
    # A rule that covers `delegate` would keep the scouts in their parent.
    daemon.write("policy.toml", "")
    tasks = [call("delegate", task=f"Visit the {site}.") for site in ["port", "mill"]]
    starts = {"after_tool": False}
    daemon.script(
        [
            {"when": {"prompt": "Lead.", **starts}, "tool_calls": tasks},
            {"when": {"prompt": "Lead."}, "text": RESULT},
            {"when": starts, "tool_calls": [first_call], "latency": "1500ms"},
            {"text": "Seen."},
        ]
    )
    daemon.start()
    lead = {"id": "lead", "kind": "agent", "role": "lead"}
    return daemon.submit(lead, goal="Find a site.", user="ada", key=daemon.key())


@pytest.mark.parametrize("size", [None, PHONE])
def test_a_job_opens_on_its_steps_over_time(daemon, page, size):
    job = run_team(daemon, call("append_artifact", name="notes", text="Windy."))
    daemon.until(job, "succeeded")
    if size:
        page.set_viewport_size(size)
    sign_in(page, f"{daemon.url}/console/jobs/{job}", daemon.admin)
    expect(page.locator(".track").first).to_be_in_viewport()
    tracks = [track.bounding_box() for track in page.locator(".track").all()]
    assert len({(round(box["x"]), round(box["width"])) for box in tracks}) == 1
    lanes = page.locator("li:not(.step) > .lane")
    expect(lanes).to_have_count(3)
    lead, *scouts = lanes.all()
    delegation = lead.locator("rect.waits").first.bounding_box()
    for scout in scouts:
        expect(scout.locator("rect.model")).to_have_count(2)
        slow = scout.locator("rect.model").first.bounding_box()
        assert delegation["x"] - 1 <= slow["x"]
        assert 0 < slow["width"] <= delegation["width"] + 1
    for child in daemon.api(f"jobs/{job}/team")[1:]:
        first = daemon.api(f"jobs/{child['task']['child']['job_id']}/timeline")[
            "steps"
        ][0]
        assert first["ended_at"] - first["started_at"] >= 1500
    scouts[0].locator("rect.model").first.click()
    expect(page.locator("article:target")).to_contain_text("append_artifact")
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")

    page.goto(f"{daemon.url}/console/jobs/{job}/result")
    expect(page.locator(".document h4")).to_have_text("Verdict")
    expect(page.locator(".document li")).to_have_text("Open it <script>x()</script>")
    page.get_by_role("link", name="Raw").click()
    expect(page.locator(".document pre")).to_contain_text("## Verdict")

    page.get_by_role("link", name="Artifacts").click()
    shared = page.locator("#shared-artifacts article")
    expect(shared.get_by_role("heading")).to_have_text("notes version 2")
    expect(shared.locator(".markdown")).to_have_text("Windy.Windy.")
    assert sorted(shared.locator("td.text").all_text_contents()) == [
        "lead-sub1",
        "lead-sub2",
    ]
    shared.get_by_role("link", name="diff").click()
    expect(page.locator("ins")).to_contain_text("Windy.")


def test_an_approval_shows_the_request_and_the_assignment(daemon, page):
    job = run_team(daemon, call("pay", amount=80))
    daemon.until(job, "paused")
    sign_in(page, f"{daemon.url}/console/", daemon.admin)
    card = page.locator("#approvals article").first
    expect(card).to_contain_text("Request of ada")
    expect(card).to_contain_text("Find a site.")
    expect(card).to_contain_text("Visit the ")


def test_an_approval_shows_its_table_row(daemon, page):
    daemon.write(
        "desk/roles/lead.md",
        "---\nanthill: {delegates: [clerk], fields: {done: string}}\n---\nLead {{ text }}.",
    )
    daemon.write(
        "desk/roles/clerk.md", "---\ndescription: Pays.\ntools: [pay]\n---\nPay."
    )
    daemon.write("t.csv", "id,text,note\na,Refund <b>one</b>,x\nb,Refund two,hidden\n")
    daemon.script(
        [
            {
                "when": {"prompt": "Lead"},
                "tool_calls": [call("delegate", task="Settle it.")],
            },
            {"tool_calls": [call("pay", amount=80)]},
        ]
    )
    command = "run desk --rows t.csv --key id --model scripted/script"
    paused = daemon.start().run(*command.split())
    assert paused.returncode == 3, paused.stderr
    sign_in(page, f"{daemon.url}/console/", daemon.admin)
    cards = page.locator("#approvals article")
    expect(cards).to_have_count(2)
    expect(cards.filter(has_text="Table row a")).to_contain_text("Refund <b>one</b>")
    expect(cards.filter(has_text="Table row b")).to_contain_text("text: Refund two")
    expect(cards.filter(has_text="hidden")).to_have_count(0)


def test_a_shared_artifact_shows_its_newest_version_however_many_it_has(daemon, page):
    daemon.write("desk/roles/clerk.md", "---\ntools: [append_artifact]\n---\nNote.")
    notes = [call("append_artifact", name="notes", text=f"n{n}") for n in range(110)]
    rules = [{"tool_calls": notes[n : n + 10], "times": 1} for n in range(0, 110, 10)]
    daemon.script([*rules, {"text": "Done."}])
    job = daemon.start().submit(CLERK, work={"steps_per_task_max": 500})
    daemon.until(job, "succeeded")
    sign_in(page, f"{daemon.url}/console/jobs/{job}/artifacts", daemon.admin)
    expect(page.get_by_role("heading", name="notes version 110")).to_be_visible()
    expect(page.locator("#shared-artifacts .markdown")).to_contain_text("n109")
