"""Signing in, permissions, tenants, and text that must stay text."""

import json
import re
import threading
import time

import oidc_provider_mock
import pytest
from joserfc import jwt
from joserfc.jwk import RSAKey
from playwright.sync_api import expect
from rig import ALL, CLERK, EACH, ask, pay, request, sign_in, wait_for
from werkzeug.serving import make_server
from werkzeug.utils import redirect
from werkzeug.wrappers import Request, Response


def token_of(page):
    return page.locator("[name=csrf]").first.input_value()


def crawl(page, root):
    """Visits every page that is linked, and yields its address."""
    seen, queue = {root}, [root]
    while queue:
        page.goto(url := queue.pop())
        yield url
        links = page.evaluate(
            "[...document.querySelectorAll('a:not([download])')]"
            ".map((a) => new URL(a.getAttribute('href'), document.baseURI).href)"
        )
        for link in {link.split("#")[0] for link in links} - seen:
            assert link.startswith(root), link
            # The task list's filters multiply.
            if "only=" not in link and "node=" not in link:
                seen.add(link)
                queue.append(link)


def test_the_command_starts_a_daemon_and_its_link_works_once(daemon, page, errors):
    daemon.write("browser", '#!/bin/sh\necho "$1" > opened\n')
    (daemon.place / "browser").chmod(0o755)
    daemon.environment |= {"BROWSER": "./browser", "TMPDIR": str(daemon.place)}
    daemon.start(command="console")
    opened = daemon.place / "opened"
    file = wait_for(lambda: opened.exists() and opened.read_text().strip())
    assert (daemon.place / file).stat().st_mode & 0o077 == 0
    page.goto(f"file://{file}")
    expect(page.get_by_role("heading", name="Needs me")).to_be_visible()

    # A browser does not get the owner's access to paths.
    page.goto(f"{daemon.url}/console/jobs/new")
    page.get_by_label("Goal").fill("What is in there?")
    page.get_by_text("More").click()
    page.get_by_label("Folder on the daemon").fill(str(daemon.place / "desk"))
    page.get_by_role("button", name="Submit job").click()
    expect(page.get_by_role("alert")).to_contain_text("input")
    expect(page.get_by_label("Goal")).to_have_value("What is in there?")
    assert daemon.jobs() == [] and errors.pop()

    page.context.clear_cookies()
    page.goto(f"file://{file}")
    expect(page.get_by_role("alert")).to_contain_text("used already")
    assert "401" in errors.pop()
    link = json.loads(daemon.run("console", "--no-open", "--json").stdout)["url"]
    page.goto(link)
    expect(page.get_by_role("heading", name="Needs me")).to_be_visible()
    assert request(f"{daemon.url}/console/links", b"")[0] == 401


def test_a_session_ends_with_its_key_or_by_signing_out(daemon, page, errors):
    daemon.start()
    page.goto(f"{daemon.url}/console/")
    page.get_by_label("API key").fill("anthill_wrong")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("key")
    assert "401" in errors.pop()
    made = daemon.api("keys", {"name": "a", "tenant": "web"})
    sign_in(page, f"{daemon.url}/console/sign-in?next=//example.org/../x", made["key"])
    assert page.url == f"{daemon.url}/console/"
    stored = b"".join(f.read_bytes() for f in daemon.place.glob(".anthill/control*"))
    cookies = page.context.cookies()
    assert all(cookie["httpOnly"] for cookie in cookies)
    (token,) = (c["value"] for c in cookies if "session" in c["name"])
    assert round((int(token.split(".")[0], 16) / 1000 - time.time()) / 3600) == 12
    assert not any(c["value"][-20:].encode() in stored for c in cookies)
    assert stored and made["key"][-20:].encode() not in stored

    page.get_by_text("Account").click()
    page.get_by_role("button", name="Sign out").click()
    expect(page.locator("#notice")).to_have_text("You are signed out.")
    page.context.add_cookies(cookies)
    sign_in(page, f"{daemon.url}/console/", made["key"])
    expect(page.locator("#live")).to_have_text("Live")
    daemon.run("key", "revoke", made["row"]["id"]).check_returncode()
    expect(page.get_by_role("alert")).to_contain_text("session has ended")


def test_changes_need_the_token_and_the_permission(daemon, page):
    daemon.start()
    job = daemon.submit(pay(amount=99), key=daemon.key())
    daemon.until(job, "paused")
    approval = daemon.api("approvals")["rows"][0]["approval"]["approval_id"]
    lesson = daemon.api("knowledge/signals")["rows"][0]["signal"]
    form = {"jobs": job, "scope": "all", "level": "1", "because": "x", "goal": "x"}
    paths = ["jobs/cancel", f"jobs/{job}/resume", f"knowledge/{lesson}/revoke"]
    paths += [f"approvals/{approval}/{verb}" for verb in ("approve", "deny")]
    paths += [f"fleet/{verb}" for verb in ("pause", "kill", "degrade", "lift")]

    def statuses(token):
        root, fields = f"{daemon.url}/console", form | {"csrf": token}
        responses = [page.request.post(f"{root}/{p}", form=fields) for p in paths]
        responses.append(page.request.post(f"{root}/jobs/new", multipart=fields))
        return {response.status for response in responses}

    sign_in(page, f"{daemon.url}/console/", daemon.key(role="viewer"))
    expect(page.get_by_text("requires the permission approver")).to_be_visible()
    viewers = token_of(page)
    assert statuses(viewers) == {403}
    sign_in(page, f"{daemon.url}/console/sign-in", daemon.admin)
    assert statuses("") == statuses(viewers) == {403}
    for path in ("sign-in", "sign-out"):
        url = f"{daemon.url}/console/{path}"
        assert page.request.post(url, form={"key": daemon.admin}).status == 403
    assert daemon.api(f"jobs/{job}")["reason"] == "awaiting_approval"
    # The session's cookie is no credential of the API.
    assert page.request.get(f"{daemon.url}/v1/jobs").status == 401


def fill_every_field(daemon, key, mark):
    """Puts `mark(FIELD)` into every field that a model, tool, file or person writes."""
    boundary = {"amount": 99, mark("name"): mark("argument")}
    jobs = [
        daemon.submit(CLERK, key=key, goal=mark("goal")),
        daemon.submit(pay(**boundary), key=key),
        daemon.submit(pay(amount=1, note="lost", more=mark("doubt")), key=key),
        daemon.submit(ask(mark("question"), choices=[mark("choice"), "no"]), key=key),
        daemon.submit(EACH | {"items": [mark("item")]}, ALL, key=key),
    ]
    for job in jobs:
        daemon.until(job, "paused")
    daemon.api("holds", {"scope": "tool:x", "because": mark("hold")}, key)
    proposal = {"polarity": "do", "body": {"text": {"text": mark("lesson")}}}
    daemon.api("knowledge/signals", {"scope": "read", "proposal": proposal}, key)


def test_markup_stays_text_and_tenants_stay_apart(daemon, page):
    def mark(field):
        return f"canary-{field}\"'></textarea></title><i class=injected>&amp;"

    call = {"tool": "pay", "args": {"amount": 70, "to": "a\u202eb"}}
    daemon.script([{"text": mark("reason"), "tool_calls": [call]}])
    daemon.start()
    key, root = daemon.key(approver=True), f"{daemon.url}/console/"
    fill_every_field(daemon, key, mark)
    sign_in(page, f"{root}jobs/new", key)
    page.get_by_label("Goal").fill("How do ants mark paths?")
    text = f"Ants mark paths with {mark('document')} and pheromone.".encode()
    file = {"name": "canary-file\"'><i class=injected>.txt", "mimeType": "text/plain"}
    page.get_by_label("Documents").set_input_files(file | {"buffer": text})
    page.get_by_role("button", name="Submit job").click()
    expect(page.locator("h1")).to_contain_text("succeeded")

    shown, pages = "", []
    for url in crawl(page, root):
        assert page.locator(".injected").count() == 0, url
        shown += page.locator("main").text_content()
        pages.append(url)
    fields = "goal name argument doubt question choice item hold lesson reason document"
    for field in fields.split():
        assert mark(field) in shown.replace('\\"', '"'), field
    assert file["name"] in shown and "a\\u202eb" in shown
    page.goto(f"{root}jobs?search={mark('query')}&state={mark('query')}")
    assert page.locator(".injected").count() == 0
    policy = page.request.get(root).headers["content-security-policy"]
    assert "default-src 'none'; script-src 'self'" in policy and "unsafe" not in policy

    sign_in(page, f"{root}sign-in", daemon.key("other", "admin"))
    for url in [*pages, *(f"{root}{p}?tenant=web" for p in ("", "jobs", "knowledge"))]:
        assert "canary" not in page.request.get(url).text(), url
    streamed = page.evaluate(
        """(page) => new Promise((resolve) => {
            const source = new EventSource("live?" + new URLSearchParams({ page }));
            source.onmessage = (event) => (source.close(), resolve(event.data));
        })""",
        next(url for url in pages if "/tasks/" in url).removeprefix(root),
    )
    assert "o such job" in streamed


@pytest.fixture
def issuer():
    app = oidc_provider_mock.app()
    server = make_server("127.0.0.1", 0, app, threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}"
    app.test_client().put("/users/alice", base_url=url, json={"groups": ["staff"]})
    yield url
    server.shutdown()


def test_oidc_below_a_base_path(daemon, browser, issuer):
    daemon.start(
        f"""url = "{daemon.url}/ops/anthill/"
        [serve.oidc.corp]
        issuer = "{issuer}"
        audience = "console"
        client_id = "console"
        client_secret = "env:HOOK_SECRET"
        tenant = "web"
        role_claim = "groups"
        roles = {{ staff = "developer" }}"""
    )
    page, root = browser.new_page(), f"{daemon.url}/ops/anthill/console/"
    page.route(re.compile("^https:"), lambda route: route.abort())

    def attempt(subject):
        # This is the path that the daemon sees behind a proxy that removes the base.
        page.goto(f"{daemon.url}/console/jobs?state=paused")
        page.get_by_role("link", name="Sign in with corp").click()
        page.locator("input[name=sub]").fill(subject)
        page.keyboard.press("Enter")

    attempt("mallory")
    expect(page.get_by_role("alert")).to_contain_text("Token rejected")
    page.goto(f"{root}callback?code=x&state=y")
    expect(page.get_by_role("alert")).to_contain_text("another browser")
    attempt("alice")
    expect(page).to_have_url(f"{root}jobs?state=paused")
    expect(page.locator("#live")).to_have_text("Live")
    expect(page.locator(".account")).to_contain_text("corp:alice")
    assert len(list(crawl(page, root))) > 5
    page.close()


def test_the_console_can_be_switched_off(daemon):
    daemon.start("console = false")
    assert request(f"{daemon.url}/console/sign-in")[0] == 401
    assert "serve.console = true" in daemon.run("console").stderr


def test_an_access_token_is_used_and_renewed(daemon, page):
    key, issued = RSAKey.generate_key(2048, {"kid": "a"}), []
    renewing = threading.Event()
    dropped = threading.Event()

    @Request.application
    def provider(request):
        url = request.host_url.rstrip("/")
        if request.path == "/authorize":
            issued.append(request.args["nonce"])
            query = f"code=c&state={request.args['state']}"
            return redirect(f"{request.args['redirect_uri']}?{query}")
        body = {"issuer": url, "jwks_uri": url, "keys": [key.as_dict(private=False)]}
        body |= {
            "authorization_endpoint": f"{url}/authorize",
            "token_endpoint": f"{url}/token",
        }
        if request.path == "/token":
            issued.append(request.form["grant_type"])
            if issued[-1] == "refresh_token":
                renewing.set()
                dropped.wait(60)
                time.sleep(0.5)
            # Only the second token has the group that the reload below asks for.
            claims = {
                "iss": url,
                "sub": "bo",
                "nonce": issued[0],
                "groups": issued[-1],
                "exp": int(time.time()) + 600,
            }
            body = {"refresh_token": "r"}
            for name, audience in [("id_token", "console"), ("access_token", "api")]:
                body[name] = jwt.encode(
                    {"alg": "RS256", "kid": "a"}, claims | {"aud": audience}, key
                )
        return Response(json.dumps(body), content_type="application/json")

    server = make_server("127.0.0.1", 0, provider, threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    config = f"""[serve.oidc.corp]
        issuer = "http://127.0.0.1:{server.server_port}"
        audience = "api"
        client_id = "console"
        tenant = "web"
        role_claim = "groups"
        roles."""
    daemon.start(config + 'authorization_code = "viewer"')
    page.goto(f"{daemon.url}/console/sign-in?provider=corp")
    expect(page.locator(".account")).to_contain_text("viewer")
    daemon.configure(config + 'refresh_token = "developer"')
    daemon.run("reload").check_returncode()
    # The page's requests start a renewal, and are dropped before it ends.
    page.evaluate("void fetch(location)")
    assert renewing.wait(60)
    page.goto("about:blank")
    dropped.set()
    page.goto(f"{daemon.url}/console/")
    expect(page.locator(".account")).to_contain_text("developer")
    assert issued[1:] == ["authorization_code", "refresh_token"]
    server.shutdown()
