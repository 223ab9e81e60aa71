"""Finding a failure in the console, and acting on it."""

import datetime
import re

from playwright.sync_api import expect
from rig import CLERK, ROOT, pay, sign_in, wait_for
from test_pages import button

CAUSE = "<b>no such table</b>"
REPLY = "**Sold out.** <img src=x> [Order](http://127.0.0.1:9/)"


def plant(daemon):
    """Runs a job that succeeds although its tool fails, and one without a failure."""
    daemon.write("desk/roles/clerk.md", "---\ntools: [stock]\n---\nHandle the ticket.")
    daemon.write("desk/programs/stock.sh", f"echo '{CAUSE}' >&2; exit 1")
    daemon.write(
        "desk/tools/stock.toml",
        'description = "Counts."\neffect = "read"\nprogram = ["sh", "programs/stock.sh"]',
    )
    call = {"tool_calls": [{"tool": "stock", "args": {}}], "latency": "1200ms"}
    daemon.script([{"when": {"after_tool": False}, **call}, {"text": REPLY}])
    key = daemon.start().key()
    job = daemon.submit(CLERK, key=key, name="broken", labels={"order": "7 & 8"})
    for each in job, daemon.submit(pay(amount=1), key=key, name="sound", user="ada"):
        daemon.until(each, "succeeded")
    return job, key


def test_a_tool_failure_is_one_click_from_the_list_and_can_be_run_again(daemon, page):
    job, key = plant(daemon)
    sign_in(page, f"{daemon.url}/console/jobs", key)
    page.locator("tbody tr", has_text="with failures").get_by_role("link").click()
    expect(page.locator("article", has_text="which failed")).to_contain_text(CAUSE)
    page.get_by_role("link", name="1 call of stock").click()
    expect(page.locator("article", has_text="which failed")).to_contain_text(CAUSE)
    steps = page.get_by_role("navigation", name="Tasks and steps").locator(".step")
    expect(steps.locator(".problem")).to_contain_text("stock")
    expect(steps.locator("small").first).to_contain_text(re.compile(r"^[1-9][\d.]* s"))
    task = page.url

    page.get_by_text("Fork…").click()
    button(page, "Start the fork").click()
    expect(page.locator("h1")).to_contain_text("succeeded draft")
    expect(page.get_by_text("fork of")).to_contain_text(job[-8:])

    page.goto(task)
    page.get_by_text("Retry…").click()
    page.get_by_label("What was wrong").fill("The stock was not counted.")
    with page.expect_event("load"):
        button(page, "Retry the task").click()
    wait_for(lambda: len(daemon.api(f"jobs/{job}/steps")["rows"]) == 6)
    expect(page.locator("#transcript")).to_contain_text("The stock was not counted.")

    page.goto("about:blank")
    page.context.clear_cookies()
    sign_in(page, task, daemon.key(role="viewer"))
    expect(page.locator("main button, main summary.button")).to_have_count(0)


def test_jobs_are_filtered_by_failures_labels_users_and_days(daemon, page):
    _, key = plant(daemon)
    last, first = (
        datetime.datetime.fromtimestamp(job["submitted_at"] / 1000, datetime.UTC).date()
        for job in daemon.jobs()
    )
    day = datetime.timedelta(days=1)
    sign_in(page, f"{daemon.url}/console/jobs", key)
    names = page.locator("td.main > a")
    page.get_by_text("More filters").click()
    page.get_by_label("Label").fill("order=7 & 8")
    button(page, "Filter").click()
    expect(names).to_have_text(["broken"])
    for query, expected in {
        "trouble=true": ["broken"],
        "trouble=false": ["sound"],
        "user=ada": ["sound"],
        f"from={first}&to={last}": ["sound", "broken"],
        f"from={last + day}": [],
        f"to={first - day}": [],
    }.items():
        page.goto(f"{daemon.url}/console/jobs?{query}")
        expect(names).to_have_text(expected)
        expect(page.locator("#jobs .problem")).to_have_count(0)
    page.goto(f"{daemon.url}/console/jobs?from=2026-02-30")
    expect(page.locator("#jobs .problem")).to_contain_text("Invalid date")


def test_a_submitter_is_offered_to_approve_only_where_that_is_allowed(daemon, page):
    key = daemon.start().key(approver=True)
    job = daemon.submit(pay(amount=61), key=key)
    sign_in(page, f"{daemon.url}/console/", key)
    expect(page.get_by_text("someone else must approve it")).to_be_visible()
    expect(page.get_by_text("Deny", exact=True)).to_be_visible()
    expect(button(page, "Approve")).to_have_count(0)
    config = (daemon.place / "anthill.toml").read_text()
    daemon.write("anthill.toml", f"policy.self_approval = true\n{config}")
    daemon.run("reload").check_returncode()
    page.reload()
    button(page, "Approve").click()
    daemon.until(job, "succeeded")


def test_a_job_with_local_files_is_forked_by_its_command(daemon, page):
    daemon.start()
    daemon.run("init").check_returncode()
    daemon.run("run", "todo/job.toml").check_returncode()
    job = daemon.jobs()[0]["job_id"]
    sign_in(page, f"{daemon.url}/console/jobs/{job}", daemon.admin)
    command = page.locator("#run-again code").first.text_content().split()
    expect(page.get_by_text("Fork…")).to_have_count(0)
    daemon.run(*command[1:]).check_returncode()
    expect(page.locator("#eval")).to_contain_text(f"anthill eval record {job}")
    assert len(daemon.jobs()) == 2


def test_messages_are_rendered_and_the_job_is_saved_as_an_eval(daemon, page):
    job, key = plant(daemon)
    sign_in(page, f"{daemon.url}/console/jobs/{job}", key)
    reply = page.locator("#transcript .markdown").last
    expect(reply).to_have_text(REPLY.replace("**", ""))
    expect(reply.locator("p > *")).to_have_text(["Sold out."])
    page.get_by_role("link", name="Raw").click()
    expect(page.locator("#transcript pre").last).to_have_text(REPLY)

    page.get_by_text("Save as an eval…").click()
    with page.expect_download() as download:
        page.get_by_role("link", name="Download the eval").click()
    file = download.value
    text = file.path().read_text()
    assert "7 & 8" not in text
    daemon.write(f"desk/evals/{file.suggested_filename}", f"trouble = []\n{text}")
    run = daemon.run("eval", "run", "desk", "--config", "anthill.toml")
    assert run.returncode == 0, run.stdout + run.stderr


def test_tasks_are_listed_in_the_order_of_the_plan(daemon):
    daemon.start()
    daemon.run("run", str(ROOT / "examples/brief/job.toml")).check_returncode()
    [job] = daemon.jobs()
    nodes = [
        member["task"]["node"] for member in daemon.api(f"jobs/{job['job_id']}/team")
    ]
    assert list(dict.fromkeys(nodes)) == ["documents", "read", "brief", "verify"]


def test_spending_is_charted_by_day_model_and_bundle(daemon, page):
    job, key = plant(daemon)
    daemon.run("run", str(ROOT / "examples/brief/job.toml")).check_returncode()
    sign_in(page, f"{daemon.url}/console/spending", daemon.admin)
    expect(page.locator("#by-day rect").last).to_be_visible()
    expect(page.locator("#by-bundle tbody tr")).to_have_count(2)
    page.locator("#by-bundle").get_by_role("link", name="desk").click()
    expect(page.locator("#by-model tbody tr")).to_have_count(1)
    spent = daemon.api(f"jobs/{job}")["spent"]
    tokens = page.locator("#by-model td").last.text_content()
    assert int(re.sub(r"\D", "", tokens)) == spent["tokens_in"] + spent["tokens_out"]
    rows = daemon.api("spending", key=key)["rows"]
    assert {row["bundle"] for row in rows} == {"desk"}
    page.goto(f"{daemon.url}/console/spending?tenant=other")
    expect(page.get_by_text("No job has called a model")).to_be_visible()


def test_an_operator_crashes_an_actor_of_the_tree(daemon, page):
    daemon.script([{"text": "Hello."}])
    daemon.start()
    sign_in(page, f"{daemon.url}/console/tree", daemon.admin)
    row = page.locator("#actors tr", has_text="knowledge")
    row.get_by_role("link", name="Crash").click()
    page.get_by_role("button", name="Confirm").click()
    expect(row).to_contain_text("crashed on request")
