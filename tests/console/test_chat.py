"""The chat example with the AI SDK's `useChat`, and conversations in the console."""

import json
import os
import queue
import re
import shutil
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote

import pytest
from playwright.sync_api import expect
from rig import ROOT, free_port, sign_in, wait_for

END = object()
BREAK = object()


class Model(BaseHTTPRequestHandler):
    """Streams the texts and tool calls that the test queues for a request."""

    def do_POST(self):
        pieces = queue.Queue()
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        self.server.requests.put((body, pieces))
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        while isinstance(piece := pieces.get(), str):
            self.send({"content": piece})
        if piece is END:
            self.send({}, "stop")
        elif piece is not BREAK:
            function = {"name": piece[0], "arguments": json.dumps(piece[1])}
            self.send(
                {"tool_calls": [{"index": 0, "id": "c", "function": function}]},
                "tool_calls",
            )

    def send(self, delta, finish=None):
        chunk = json.dumps(
            {"choices": [{"index": 0, "delta": delta, "finish_reason": finish}]}
        )
        done = "data: [DONE]\n\n" if finish else ""
        self.wfile.write(f"data: {chunk}\n\n{done}".encode())


class Shop:
    def __init__(self, daemon, page):
        self.page = page
        self.model = ThreadingHTTPServer(("127.0.0.1", 0), Model)
        self.model.requests = queue.Queue()
        threading.Thread(target=self.model.serve_forever, daemon=True).start()
        port = str(free_port())
        shutil.copytree(ROOT / "examples/chat/helpdesk", daemon.place / "helpdesk")
        tool = daemon.place / "helpdesk/tools/refund.toml"
        tool.write_text(tool.read_text().replace("8098", port))
        daemon.write("policy.toml", "")
        url = f"http://127.0.0.1:{self.model.server_port}/v1"
        daemon.start(
            f'bundles.helpdesk = "helpdesk"\n[models.providers.mock]\nkind = "openai"\nbase_url = "{url}"'
        )
        key = daemon.key("default", "developer")
        variables = {
            "ANTHILL_KEY": key,
            "ANTHILL_SERVER": daemon.url,
            "MODEL": "mock/m",
            "PORT": port,
        }
        self.server = subprocess.Popen(
            ["node", os.environ["CHAT_WEB"] + "/server.js"],
            env=daemon.environment | variables,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.url = self.server.stdout.readline().strip()
        page.goto(self.url)

    def write(self, text):
        self.page.get_by_label("Message").fill(text)
        self.page.get_by_role("button", name="Send").click()

    def respond(self, *pieces):
        """Starts the response to the next request, and returns that request."""
        request, self.pieces = self.model.requests.get(timeout=60)
        self.add(*pieces)
        return request

    def add(self, *pieces):
        for piece in pieces:
            self.pieces.put(piece)

    def shows(self, *replies):
        expect(self.page.locator(".assistant")).to_have_text(list(replies))


@pytest.fixture
def shop(daemon, page):
    shop = Shop(daemon, page)
    yield shop
    shop.server.kill()
    shop.model.shutdown()


def test_a_reply_survives_reloads_a_failed_try_an_approval_and_a_stop(
    daemon, page, shop
):
    shop.write("I live in Delft.")
    shop.respond(("remember", {"name": "town", "text": "Delft"}))
    shop.respond("Wrong")
    shop.shows("Wrong (running)")
    shop.add(BREAK)
    shop.respond("<b>Not")
    shop.shows("<b>Not (running)")
    page.reload()
    shop.shows("<b>Not (running)")
    shop.add("ed.", END)
    shop.shows("<b>Noted.")
    with page.expect_response(
        lambda response: response.request.method == "POST"
    ) as feedback:
        page.get_by_role("button", name="Helpful").click()
    assert feedback.value.ok

    page.goto(shop.url + "/?chat=other")
    shop.write("Order 7 is broken.")
    assert "Delft" in shop.respond("Sorry.", ("refund", {"order": 7}))
    shop.shows("Sorry. (waiting)")
    page.reload()
    shop.shows("Sorry. (waiting)")
    [call] = daemon.api("approvals")["rows"]
    daemon.api(f"approvals/{call['approval']['approval_id']}/approve", {})
    shop.respond("It is pa")
    assert shop.server.stdout.readline() == 'refund {"order":7}\n'
    shop.shows("Sorry. It is pa (running)")
    page.reload()
    shop.shows("Sorry. It is pa (running)")
    page.get_by_role("button", name="Stop").click()
    shop.shows("Sorry. It is pa (cancelled)")
    page.reload()
    shop.shows("Sorry. It is pa (cancelled)")
    shop.write("Well?")
    request = shop.respond("Yes.", END)
    assert "refunded" in request and "It is pa" in request
    stopped = daemon.api("conversations/helpdesk%2Fada%2Fother/entries")["rows"]
    [reply] = [entry for entry in stopped if entry.get("status") == "cancelled"]
    # The mock counts no tokens, so both calls are charged at their limit.
    assert 2000 <= reply["spent"]["tokens_out"] <= 2 * 2000


def test_a_recovered_turn_ends_in_its_own_message(daemon, page, shop, errors):
    shop.write("One")
    shop.respond("First.", END)
    shop.write("Two")
    shop.respond("Lost")
    shop.shows("First.", "Lost (running)")
    daemon.kill()
    expect(page.get_by_role("alert")).not_to_be_empty()
    daemon.start(None)
    shop.respond("Sec")
    shop.shows("First.", "Sec (running)")
    shop.add("ond.", END)
    shop.shows("First.", "Second.")
    expect(page.get_by_role("alert")).to_be_empty()

    expect(page.get_by_role("button", name="Send")).to_be_enabled()
    daemon.kill()
    shop.write("Three")
    expect(page.get_by_role("alert")).not_to_be_empty()
    daemon.start(None)
    expect(page.get_by_text("Three (not sent)")).to_be_visible()
    shop.write("Four")
    shop.respond("Fourth.", END)
    shop.shows("First.", "Second.", "Fourth.")
    errors.clear()


def test_the_page_works_at_localhost_and_explains_a_rejection(page, shop, errors):
    page.goto(shop.url.replace("127.0.0.1", "localhost") + "/?chat=other")
    expect(page).to_have_url(shop.url + "/?chat=other")
    shop.write(" ")
    expect(page.get_by_role("alert")).to_have_text(re.compile("^invalid `text`"))
    errors.clear()


def test_the_console_sorts_chats_and_links_to_their_approvals(daemon, page, shop):
    for chat in "abcde":
        page.goto(f"{shop.url}/?chat={chat}")
        shop.write("Order 7 is broken.")
        shop.respond("Sorry.", ("refund", {"order": 7}) if chat == "e" else END)
        shop.shows("Sorry. (waiting)" if chat == "e" else "Sorry.")
    sign_in(page, f"{daemon.url}/console/conversations", daemon.admin)
    keys = [f"helpdesk/ada/{chat}" for chat in "edcba"]
    expect(page.locator("tbody td:first-child")).to_have_text(keys)
    approval = page.get_by_role("link", name="Approval of refund")
    expect(approval).to_have_count(1)
    page.get_by_role("link", name=keys[0]).click()
    expect(page.get_by_role("heading", name=keys[0])).to_be_visible()
    expect(page.get_by_text("Cost of ended turns")).to_be_visible()
    approval.click()
    expect(page.get_by_role("heading", name="Call of refund")).to_be_visible()
    expect(page.locator("article .sent .bubble")).to_have_text("Order 7 is broken.")
    page.locator("article").get_by_role("link", name=keys[0]).click()
    expect(page.get_by_role("heading", name=keys[0])).to_be_visible()


def test_the_console_lists_reads_sends_and_deletes(daemon, page):
    daemon.script([{"text": "<i>Hello</i>"}])
    key = daemon.start().key()
    name = "a/<b> ü?#%"
    settings = {"job": {"name": "desk", "bundle": "desk", "model": "scripted/script"}}
    daemon.api(
        f"conversations/{quote(name, '')}/messages",
        {"text": "One", "settings": settings},
        key,
    )
    sign_in(page, f"{daemon.url}/console/conversations?tenant=web", daemon.admin)
    page.get_by_role("link", name=name).click()
    page.wait_for_load_state()
    page.get_by_label("Message").fill("Two")
    with page.expect_event("load"):
        page.get_by_role("button", name="Send").click()
    expect(page.locator(".bubble")).to_have_text(
        ["One", "<i>Hello</i>", "Two", "<i>Hello</i>"]
    )
    sent, reply = (
        page.locator(f"{side} .bubble").first for side in [".sent", ".reply"]
    )
    assert sent.bounding_box()["x"] > reply.bounding_box()["x"] + 200
    page.get_by_text("Delete…").click()
    page.get_by_role("button", name="Delete").click()
    expect(page.get_by_text("No conversations yet")).to_be_visible()
    wait_for(lambda: not daemon.api("conversations", key=key)["rows"])
