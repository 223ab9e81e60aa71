"""What people do in the console, in a browser."""

import re
import zipfile

import pytest
from playwright.sync_api import expect
from rig import CLERK, PHONE, ROOT, ask, pay, sign_in, wait_for
from screenshots import populate


def button(scope, name):
    return scope.get_by_role("button", name=name, exact=True)


def test_model_calls_are_listed_apart_from_jobs(daemon, page):
    daemon.script([{"text": "Hello."}])
    daemon.start()
    key = daemon.key()
    messages = [{"role": "user", "content": "Name an ant."}]
    call = {"model": "scripted/script", "messages": messages}
    daemon.api("chat/completions", call, key)
    sign_in(page, f"{daemon.url}/console/jobs", key)
    expect(page.get_by_text("No jobs yet")).to_be_visible()
    page.get_by_role("link", name="Model calls").click()
    expect(page.locator("#jobs")).to_contain_text("Name an ant.")


def test_submit_watch_cite_and_revoke(daemon, page):
    daemon.start()
    sign_in(page, f"{daemon.url}/console/jobs", daemon.key())
    expect(page.get_by_text("No jobs yet")).to_be_visible()
    daemon.api("holds", {"scope": "role:writer"})
    page.get_by_role("link", name="New job").click()
    page.get_by_label("Goal").fill("How do ants find short paths?")
    documents = ROOT / "examples/brief/documents"
    page.get_by_label("Documents").set_input_files(sorted(documents.glob("*.*")))
    button(page, "Submit job").click()

    expect(page.get_by_role("heading", name="Why it is not moving")).to_be_visible()
    expect(page.locator(".reasons")).to_contain_text("role:writer is paused")
    page.evaluate("window.sameDocument = true")
    daemon.run("resume", "role:writer").check_returncode()
    expect(page.locator("h1")).to_contain_text("succeeded")
    assert page.evaluate("window.sameDocument")
    expect(page.locator(".plan .name")).to_have_text(
        ["documents", "read", "brief", "verify"]
    )
    job = page.url

    page.get_by_role("link", name="Open the result").click()
    expect(page.locator(".banner")).to_contain_text("double-bridge.png")
    quotes = page.locator("#sources blockquote").all_text_contents()
    for number, quote in enumerate(quotes, 1):
        page.goto(f"{job}/citations/{number}")
        assert page.locator("mark").text_content() == quote
        assert len(page.locator("pre").text_content()) > len(quote)
    assert quotes

    page.goto(job)
    page.locator(".lanes").get_by_role("link", name="read · ").first.click()
    expect(page.locator("#transcript")).to_contain_text("How do ants find short paths?")
    page.goto(f"{daemon.url}/console/knowledge")
    expect(page.locator(".chart .treated circle").first).to_be_visible()


def test_a_verdict_on_a_task_and_on_its_job(daemon, page):
    daemon.start()
    daemon.run("run", str(ROOT / "examples/triage/job.toml")).check_returncode()
    job = f"{daemon.url}/console/jobs/{daemon.jobs()[0]['job_id']}"
    sign_in(page, job, daemon.admin)
    page.locator(".lanes").get_by_role("link", name="rows · ").first.click()
    page.wait_for_load_state()
    page.get_by_label("Right answer").fill("stations")
    button(page, "Bad").click()
    expect(page.get_by_text("for 1 task. Its lesson is stored.")).to_be_visible()
    assert "similar task: stations" in str(daemon.api("knowledge/signals?scope=triage"))
    page.get_by_label("Right answer").fill("workshop")
    button(page, "Bad").click()
    expect(page.get_by_text("correction is withdrawn.")).to_be_visible()
    page.goto(f"{job}/result")
    button(page, "Good").click()
    expect(page.get_by_text("recorded for 11 tasks.")).to_be_visible()


def test_revoking_shows_the_blast_radius_first(daemon, page):
    daemon.start()
    daemon.run("run", str(ROOT / "examples/learn/first.toml")).check_returncode()
    job = daemon.jobs()[0]["job_id"]
    tasks = daemon.api(f"jobs/{job}/tasks")["rows"]
    shown = {
        task["task_id"]: daemon.api(f"jobs/{job}/tasks/{task['task_id']}/transcript")
        for task in tasks
    }
    task, lesson = next((k, v["lessons"][0]) for k, v in shown.items() if v["lessons"])
    reached = sum(lesson in each["lessons"] for each in shown.values())
    sign_in(page, f"{daemon.url}/console/jobs/{job}/tasks/{task}", daemon.admin)
    page.locator("#lessons-shown a").first.click()
    expect(page.locator("#where-it-was-used")).to_contain_text("read/")
    page.get_by_role("link", name="Revoke…").click()
    expect(page.locator(".stats")).to_contain_text(f"were shown them{reached}Their")
    state = daemon.api(f"knowledge/signals/{lesson}")["life"]["row"]["state"]
    assert state != "quarantined"
    button(page, "Revoke 1 lesson").click()
    expect(page.locator("h1")).to_contain_text("quarantined")


def test_everything_that_needs_a_person_is_answered_on_a_phone(
    daemon, receiver, page, errors
):
    daemon.script([{"text": "Done."}])
    daemon.start()
    page.set_viewport_size(PHONE)
    sign_in(page, f"{daemon.url}/", daemon.key(approver=True))
    expect(page.get_by_text("Nothing needs you.")).to_be_visible()
    key = daemon.key(role="developer")
    jobs = [daemon.submit(pay(amount=amount), key=key) for amount in (61, 62, 63)]
    cards = [
        page.locator("#approvals article", has_text=f": {n}") for n in (61, 62, 63)
    ]

    # Typed text survives updates and errors, and a card that is gone keeps its place.
    cards[1].get_by_text("Edit").click()
    cards[1].get_by_label("Arguments, as JSON").fill("{oops")
    jobs.append(daemon.submit(pay(amount=5, note="lost"), key=key))
    jobs.append(daemon.submit(ask(choices=["yes", "no"]), key=key))
    jobs.append(daemon.submit(CLERK, key=key, budget={"tokens_in": 5}))
    button(cards[0], "Approve").click()
    expect(page.locator("#counts strong")).to_have_text(["2", "1", "1", "1", "0"])
    expect(cards[0]).to_contain_text("61")
    expect(cards[0].locator(".answers")).to_have_attribute("inert", "")
    button(cards[1], "Approve with changes").click()
    expect(cards[1].get_by_role("alert")).to_contain_text("expected a JSON object")
    assert "400" in errors.pop()
    expect(cards[1].get_by_label("Arguments, as JSON")).to_have_value("{oops")
    cards[1].get_by_label("Arguments, as JSON").fill('{"amount": 55}')

    # A late success neither takes the focus from the next card nor moves it.
    held = []
    page.route("**", lambda route: held.append(route), times=1)
    button(cards[1], "Approve with changes").click()
    cards[2].get_by_text("Deny", exact=True).click()
    reason = cards[2].get_by_label("Reason")
    reason.fill("Too much.")
    height = cards[1].bounding_box()["height"]
    wait_for(lambda: page.title() and held)[0].continue_()
    expect(cards[1].locator("[aria-busy]")).to_have_count(0)
    expect(reason).to_be_focused()
    assert cards[1].bounding_box()["height"] == height
    label = "heading => getComputedStyle(heading, '::after').position"
    assert cards[1].locator("h3").evaluate(label) == "absolute"
    page.keyboard.press("Enter")
    page.get_by_label("It took effect", exact=True).check()
    button(page, "Resolve").click()
    button(page, "no").click()
    page.get_by_label("New limit").fill("100000")
    button(page, "Raise and resume").click()

    for index, job in enumerate(jobs):
        daemon.until(job, "failed" if index == 2 else "succeeded")
    assert sorted(each["amount"] for each in receiver.accepted("/pay")) == [55, 61]
    assert daemon.api(f"jobs/{jobs[4]}/tasks")["rows"][0]["question"]["answer"] == "no"
    expect(page.get_by_text("Nothing needs you.")).to_be_visible()


def test_filters_live_in_the_url_and_bulk_actions_keep_their_count(daemon, page):
    daemon.script([{"fault": "key_refused", "times": 1}, {"text": "Done."}])
    daemon.start()
    key = daemon.key()
    stuck = daemon.submit(CLERK, key=key, name="stuck")
    names = ["alpha", "alpha", "beta"]
    jobs = [daemon.submit(ask(), key=key, name=name) for name in names]
    for job in [stuck, *jobs]:
        daemon.until(job, "paused")
    sign_in(page, f"{daemon.url}/console/", key)
    expect(page.locator("#stuck-jobs h3")).to_contain_text(["stuck"])
    page.goto(f"{daemon.url}/console/jobs")
    page.get_by_label("Search").fill("ALPHA")
    page.get_by_label("State").select_option("paused")
    button(page, "Filter").click()
    expect(page).to_have_url(re.compile("search=ALPHA&state=paused"))
    expect(page.locator("tbody tr")).to_have_count(2)
    page.get_by_role("link", name="Cancel matching…").click()
    page.wait_for_load_state()
    late = daemon.submit(ask(), key=key, name="alpha")
    button(page, "Cancel 2 jobs").click()
    expect(page.locator("#notice")).to_have_text("Cancelled 2 jobs.")
    assert {job["job_id"] for job in daemon.jobs("state=cancelled")} == set(jobs[:2])
    daemon.until(late, "paused")
    page.goto(f"{daemon.url}/console/jobs/resume?search=stuck")
    button(page, "Resume 1 job").click()
    expect(page.locator("#notice")).to_have_text("Resumed 1 job.")
    daemon.until(stuck, "succeeded")

    page.goto(f"{daemon.url}/console/jobs/{jobs[2]}/compare?with={jobs[0]}")
    expect(page.locator("#differences")).to_contain_text("cancelled")


def test_failures_restarts_and_diffs_of_a_job(daemon, page):
    daemon.write(
        "desk/roles/crasher.md",
        "---\nanthill:\n  run: {program: [sh, -c, 'kill -9 $$']}\n---\n",
    )
    daemon.write("desk/programs/check.sh", "grep -q right || { echo no; exit 1; }")
    daemon.write(
        "desk/roles/adder.md",
        "---\nanthill:\n  output: text\n  checks: [{ program: [sh, programs/check.sh] }]\n---\nAdd.",
    )
    daemon.script([{"text": "same\nwrong", "times": 1}, {"text": "same\nright"}])
    daemon.start()
    adder = {"id": "add", "kind": "agent", "role": "adder", "review": True}
    crasher = {"id": "crash", "kind": "agent", "role": "crasher", "after": ["add"]}
    job = daemon.submit(adder, crasher)
    wait_for(lambda: daemon.api(f"jobs/{job}")["status"] != "running")
    sign_in(page, f"{daemon.url}/console/jobs/{job}", daemon.admin)
    expect(page.locator("#supervision-tree")).to_contain_text("2 restarts")
    expect(page.locator("#task-list tbody tr")).to_have_count(2)
    page.get_by_role("link", name="Failed only").click()
    expect(page.locator("#task-list tbody td.main a")).to_have_text(["crash"])
    page.locator("#task-list tbody a").click()
    expect(page.locator("#restarts li")).to_have_count(2)
    page.get_by_role("link", name="Artifacts").click()
    page.get_by_role("link", name="diff").click()
    expect(page.locator("del")).to_contain_text("wrong")
    expect(page.locator("ins")).to_contain_text("right")


def test_switches_need_a_confirmation(daemon, receiver, page):
    daemon.start()
    sign_in(page, f"{daemon.url}/console/fleet", daemon.admin)
    running = daemon.submit(ask(), pay(amount=1) | {"after": ["ask"]})
    daemon.until(running, "paused")
    for name, scope, listed in [
        ("Pause…", "tool:fetch", "holds"),
        ("Kill…", "role:other", "holds"),
        ("Degrade…", "tenant:other", "levels"),
        ("Draft mode…", "all", "holds"),
    ]:
        before = daemon.api(listed)["rows"]
        page.get_by_label("Scope").fill(scope)
        button(page, name).click()
        page.get_by_label("Reason").fill("An incident.")
        assert daemon.api(listed)["rows"] == before
        button(page, "Confirm").click()
        expect(page.get_by_role("heading", name="Fleet")).to_be_visible()
        assert daemon.api(listed)["rows"][len(before)]["because"] == "An incident."
    commands = [entry["command"] for entry in daemon.api("audit")["rows"]]
    assert {"pause", "kill", "degrade"} <= set(commands)

    # Draft mode outlasts a restart, and holds the writes of earlier jobs.
    page.goto("about:blank")
    daemon.kill()
    daemon.start()
    assert daemon.until(daemon.submit(pay(amount=2)), "succeeded")["draft"]
    task = daemon.api(f"jobs/{running}/tree?only=asking")["tasks"][0]["task_id"]
    daemon.api(f"jobs/{running}/tasks/{task}/answer", {"text": "yes"})
    wait_for(lambda: daemon.api(f"jobs/{running}")["reason"] == "held")
    assert receiver.requests == []
    assert "cannot be killed" in daemon.run("kill", "draft").stderr
    page.goto(f"{daemon.url}/console/")
    expect(page.get_by_text("Nothing needs you.")).to_be_visible()
    expect(page.locator("#holds")).to_contain_text("Draft mode is on")
    page.goto(f"{daemon.url}/console/fleet")
    page.get_by_role("row").filter(has_text="draft").get_by_text("Lift…").click()
    button(page, "Confirm").click()
    daemon.until(running, "succeeded")
    assert receiver.accepted("/pay") == [{"amount": 1}]


def test_the_fleet_shows_workers_and_leases(daemon, page):
    daemon.start()
    key = daemon.key()
    daemon.api("worker/roles", {"name": "helper"}, key)
    for goal in "ab":
        daemon.api("jobs", {"name": "w", "goal": goal, "bundle": "helper"}, key)
    assert daemon.api("worker/lease", {"roles": ["helper"]}, key)["tasks"]
    sign_in(page, f"{daemon.url}/console/fleet", key)
    expect(page.locator("#workers td")).to_have_text(["helper", "web", "0", "1", "1"])
    expect(page.locator("#leases tbody tr")).to_have_count(2)
    assert daemon.api("activity", key=daemon.key("other"))["workers"] == []


def test_every_page_is_labelled_and_fits_a_phone(daemon, receiver, page):
    pages = populate(daemon, receiver)
    page.set_viewport_size(PHONE)
    sign_in(page, f"{daemon.url}/console/", daemon.admin)
    unlabelled = """[...document.querySelectorAll(
        "input:not([type=hidden]), select, textarea, button"
    )].filter((c) => !c.labels.length && !c.textContent.trim()).length"""
    for path in pages.values():
        page.goto(f"{daemon.url}/console/{path}")
        assert page.evaluate(unlabelled) == 0, path
        assert page.evaluate("document.documentElement.scrollWidth") <= 375, path
        assert page.get_by_role("heading", level=1).count() == 1, path
    colours = set()
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        colours.add(page.evaluate("getComputedStyle(document.body).backgroundColor"))
    assert len(colours) == 2
    page.goto(f"{daemon.url}/console/{pages['jobs']}")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(page.locator("main")).to_be_focused()


def test_a_page_says_when_it_is_out_of_date_or_not_loaded(daemon, page, errors):
    daemon.start()
    sign_in(page, f"{daemon.url}/console/?job=job_{'0' * 26}", daemon.key())
    expect(page.locator("#counts")).to_contain_text("Questionsnot loaded")
    expect(page.get_by_text("Nothing needs you.")).to_have_count(0)
    page.goto(f"{daemon.url}/console/jobs")
    expect(page.locator("#live")).to_have_text("Live")
    daemon.process.terminate()
    daemon.process.wait()
    assert "did not finish in time" not in daemon.log()
    expect(page.get_by_role("alert")).to_contain_text("out of date")
    daemon.kill()
    daemon.start()
    expect(page.locator("#live")).to_have_text("Live")
    expect(page.get_by_role("alert")).to_have_count(0)
    errors[:] = [error for error in errors if "net::ERR_" not in error]


@pytest.mark.parametrize("encoding", ["utf-16", "cp1252"])
def test_an_archive_is_uploaded_as_it_is(daemon, page, tmp_path, encoding):
    text = (
        "Les élèves étudient. " * 200 + "Ants mark short paths with pheromone à côté."
    )
    with zipfile.ZipFile(tmp_path / "Notes.ZIP", "w") as archive:
        archive.writestr("notes/été.txt", text.encode(encoding))
    daemon.start()
    sign_in(page, f"{daemon.url}/console/jobs/new", daemon.key())
    page.get_by_label("Goal").fill("How do ants mark short paths?")
    page.get_by_label("Documents").set_input_files(tmp_path / "Notes.ZIP")
    button(page, "Submit job").click()
    page.get_by_role("link", name="Open the result").click()
    page.get_by_role("link", name="Source 1").click()
    expect(page.locator("h2")).to_contain_text("notes/été.txt")
    expect(page.locator("pre")).to_contain_text("élèves étudient. Ants mark short")


def test_a_changed_source_is_not_shown_as_cited(daemon):
    daemon.write("docs/a.txt", "Ants mark short paths with pheromone.")
    daemon.start('folders.docs = "docs"')
    spec = {
        "name": "a",
        "goal": "How do ants mark paths?",
        "inputs": [{"path": "docs"}],
    }
    job = daemon.api("jobs", spec)["job_id"]
    daemon.until(job, "succeeded")
    assert "pheromone" in daemon.api(f"jobs/{job}/citations/1")["text"][1]
    daemon.write("docs/a.txt", "Something else entirely, which no job has read.")
    with pytest.raises(AssertionError, match="has changed since"):
        daemon.api(f"jobs/{job}/citations/1")


@pytest.mark.parametrize("is_held", [False, True])
def test_an_edit_that_the_policy_denies_is_reported(daemon, receiver, page, is_held):
    rule = '\n[[rules]]\nname = "huge"\nwhen = "args.amount > 500"\ndecision = "deny"'
    daemon.write("policy.toml", (daemon.place / "policy.toml").read_text() + rule)
    daemon.start()
    daemon.until(daemon.submit(pay(amount=60), key=daemon.key()), "paused")
    sign_in(page, f"{daemon.url}/console/", daemon.admin)
    page.get_by_text("Edit", exact=True).click()
    page.get_by_label("Arguments, as JSON").fill('{"amount": 900}')
    if is_held:
        daemon.run("pause", "tenant:web").check_returncode()
    button(page, "Approve with changes").click()
    notice = "not sent yet" if is_held else "The policy denied the edited call"
    expect(page.locator("#notice")).to_contain_text(notice)
    assert receiver.requests == []


def test_a_comparison_notices_other_documents(daemon, page):
    daemon.start()
    for name in ("first", "first", "second"):
        daemon.run("run", str(ROOT / f"examples/learn/{name}.toml")).check_returncode()
    second, again, _ = (job["job_id"] for job in daemon.jobs())
    sign_in(page, f"{daemon.url}/console/jobs/{second}/compare", daemon.admin)
    expect(page.get_by_role("rowheader", name="inputs")).to_be_visible()
    page.goto(f"{daemon.url}/console/jobs/{again}/compare")
    expect(page.get_by_text("Equal: goal, inputs")).to_be_visible()


def test_a_rollout_is_watched_advanced_and_aborted(daemon, page):
    daemon.start()
    for words in ("Be clear.", "Be brief."):
        daemon.write("notes/bundle.toml", 'name = "notes"')
        daemon.write(
            "notes/roles/writer.md", f"---\nanthill: {{input: none}}\n---\n{words}"
        )
        daemon.run("bundle", "push", "notes").check_returncode()
    daemon.api("bundles/notes/rollout", {"shadow_percent": 100})
    sign_in(page, f"{daemon.url}/console/rollouts", daemon.admin)
    expect(page.locator("[aria-current=step]")).to_have_text("shadow 100%")
    expect(page.locator("main")).to_contain_text("Pairs: 0")
    # A live update can show the change before the reload, which closes open sections.
    with page.expect_event("load"):
        button(page, "Advance now").click()
    expect(page.locator("[aria-current=step]")).to_have_text("10%")
    page.get_by_text("Abort…").click()
    page.get_by_label("Reason").fill("<b>too brief</b>")
    button(page, "Abort").click()
    expect(page.locator("main")).to_contain_text("<b>too brief</b>")
    assert daemon.api("rollouts")["rows"][0]["state"] == "aborted"


def test_the_overview_names_a_failed_call(daemon, receiver, page):
    receiver.status = lambda _: 402
    daemon.start()
    job = daemon.submit(pay(amount=1), key=daemon.key())
    daemon.until(job, "failed")
    sign_in(page, f"{daemon.url}/console/jobs/{job}", daemon.key())
    failures = page.locator("section", has=page.get_by_role("heading", name="Failures"))
    expect(failures).to_contain_text("1 call of pay")
    expect(failures).to_contain_text("402")


def test_a_team_is_drawn_as_a_tree(daemon, page):
    team = ROOT / "examples/team"
    model = f"scripted/{team}/script.toml"
    daemon.run("run", str(team), "--goal", "Go.", "--model", model).check_returncode()
    job = daemon.start().jobs()[0]["job_id"]
    sign_in(page, f"{daemon.url}/console/jobs/{job}", daemon.admin)
    leads = page.locator(".tree > li > ul > li:not(.step)")
    expect(leads.locator("> .lane small")).to_contain_text(["market", "operations"])
    expect(leads.locator("li small")).to_contain_text(["researcher"] * 4)
    expect(page.get_by_role("link", name="child job")).to_have_count(2)


def test_a_table_is_submitted_shown_as_text_and_downloaded(daemon, page):
    role = "---\nanthill: {fields: {mood: [calm]}}\n---\nRate {{ text }}."
    daemon.write("desk/roles/rate.md", role)
    daemon.write("t.csv", "id,text\n007,<b>Hi</b>\n")
    daemon.script([{"text": '{"mood": "calm"}'}])
    sign_in(page, f"{daemon.start().url}/console/jobs/new", daemon.key())
    page.get_by_label("Rows").set_input_files(daemon.place / "t.csv")
    page.get_by_label("Bundle").fill("desk")
    page.get_by_label("Model").fill("scripted/script")
    button(page, "Submit job").click()
    page.get_by_role("link", name="Open the result").click()
    expect(page.locator("td")).to_have_text(
        ["row 1", "succeeded Edit", "calm", "<b>Hi</b>", "007"]
    )
    with page.expect_download() as download:
        page.get_by_role("link", name="Download").click()
    assert download.value.path().read_text().endswith("calm,succeeded,\n")
