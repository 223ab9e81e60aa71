"""A real daemon in a directory of its own, a server that it calls, and a browser."""

import base64
import json
import os
import shutil
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, TypeVar

from playwright.sync_api import Browser, Page, Playwright, ViewportSize

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = os.environ.get("ANTHILL_BIN", str(ROOT / "target/debug/anthill"))
SECRET = "whsec_" + base64.b64encode(b"a secret of thirty-two bytes....").decode()
DESKTOP: ViewportSize = {"width": 1280, "height": 800}
PHONE: ViewportSize = {"width": 375, "height": 740}


def wait_for(look: Callable[[], T | None], seconds: float = 60) -> T:
    """Returns the first true value of `look`."""
    deadline = time.monotonic() + seconds
    while not (found := look()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
    return found


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


def request(
    url: str, body: bytes | None = None, headers: dict[str, str] | None = None
) -> tuple[int, bytes]:
    """Returns the status and body of a response."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(url, body, headers or {})) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


class Receiver:
    """Records requests, and responds with the status that `status` returns."""

    def __init__(self) -> None:
        self.requests: list[tuple[str, dict[str, str], bytes, int]] = []
        self.status: Callable[[bytes], int] = lambda body: (
            500 if b'"lost"' in body else 200
        )
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                status = receiver.status(body)
                receiver.requests.append((self.path, dict(self.headers), body, status))
                self.send_response(status)
                self.send_header("content-length", "4")
                self.send_header("location", "/elsewhere")
                self.end_headers()
                self.wfile.write(b"PAID")

            def log_message(self, *_: Any) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def accepted(self, path: str) -> list[Any]:
        """Returns the bodies that a path has accepted."""
        found = [each for each in self.requests if each[0] == path and each[3] == 200]
        return [json.loads(each[2]) for each in found]


class Daemon:
    """A daemon with the bundle `desk`, whose tool `pay` needs approval above 50."""

    def __init__(self, place: Path, receiver: Receiver) -> None:
        self.place, self.port = place, free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        self.process: subprocess.Popen[bytes] | None = None
        self.environment = {"PATH": os.environ["PATH"], "HOOK_SECRET": SECRET}
        self.write("desk/bundle.toml", 'name = "desk"')
        self.write("desk/contracts/any.json", '{"type": "object"}')
        self.write("desk/roles/clerk.md", "---\ntools: [pay]\n---\nHandle the ticket.")
        self.write(
            "desk/roles/each.md",
            "---\ntools: [pay]\nanthill: {input: item}\n---\nDo it.",
        )
        self.write(
            "desk/plans/default.toml",
            'nodes = [{id = "a", kind = "agent", role = "clerk"}]',
        )
        self.write("desk/roles/all.md", "---\nanthill: {input: outputs}\n---\nSum up.")
        self.write(
            "desk/tools/pay.toml",
            f"""description = "Pays."
            effect = "irreversible"
            arguments = "any"
            url = "http://{receiver.address}/pay"
            hosts = ["{receiver.address}"]""",
        )
        self.write(
            "policy.toml",
            """[[rules]]
            name = "small-payments"
            decision = "allow"
            [[rules]]
            name = "large-payments"
            tools = ["pay"]
            when = "args.amount > 50"
            decision = "ask"
            message = "payments above 50 euros need approval" """,
        )
        self.script([{"extract": True}])

    def write(self, path: str, text: str) -> None:
        (self.place / path).parent.mkdir(parents=True, exist_ok=True)
        (self.place / path).write_text(text)

    def script(self, rules: list[Any]) -> None:
        self.write("script.json", json.dumps({"rules": rules}))

    def configure(self, config: str) -> None:
        """Writes the configuration. `config` continues `[serve]`."""
        self.write(
            "anthill.toml",
            f"""telemetry.metrics_addr = "127.0.0.1:0"
            policy.file = "policy.toml"
            models.scripts = {{ script = "script.json" }}
            [serve]
            listen = "127.0.0.1:{self.port}"
            bundles.desk = "desk"
            {config}""",
        )

    def start(self, config: str | None = "", command: str = "serve") -> "Daemon":
        if config is not None:
            self.configure(config)
        with (self.place / "log").open("ab") as log:
            self.process = process = subprocess.Popen(
                [PROGRAM, command, "--config", "anthill.toml"],
                cwd=self.place,
                env=self.environment,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        assert process.stdout and process.stdout.readline(), self.log()
        self.admin = (self.place / ".anthill/admin.key").read_text().strip()
        return self

    def log(self) -> str:
        return (self.place / "log").read_text()

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.communicate()
        self.process = None

    def run(self, *arguments: str) -> "subprocess.CompletedProcess[str]":
        """Runs a command beside the daemon."""
        return subprocess.run(
            [PROGRAM, *arguments],
            cwd=self.place,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )

    def api(self, path: str, body: Any = None, key: str = "") -> Any:
        """Sends a GET, or a POST if there is a body, and returns the JSON response."""
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        headers = {"authorization": f"Bearer {key or self.admin}"}
        status, response = request(f"{self.url}/v1/{path}", data, headers)
        assert status == 200, response
        return json.loads(response or "null")

    def key(self, tenant: str = "web", role: str = "operator", **more: Any) -> str:
        wanted = {"name": role, "role": role, "tenant": tenant, **more}
        return str(self.api("keys", wanted)["key"])

    def submit(self, *nodes: Any, key: str = "", **more: Any) -> str:
        """Submits a job of `desk` with a plan of these nodes."""
        spec = {"name": "ticket", "goal": "Handle it.", "bundle": "desk", **more}
        spec |= {"shape": "plan", "plan": {"nodes": nodes}, "model": "scripted/script"}
        return str(self.api("jobs", spec, key)["job_id"])

    def until(self, job: str, status: str) -> Any:
        """Waits until a job has a status, and returns it."""

        def look() -> Any:
            row = self.api(f"jobs/{job}")
            assert row["status"] in (status, "running", "paused"), row
            return row["status"] == status and row

        return wait_for(look)

    def jobs(self, query: str = "") -> list[Any]:
        return list(self.api(f"jobs?limit=1000&{query}")["rows"])


def pay(**given: Any) -> dict[str, Any]:
    """Returns a plan node that calls `pay`."""
    return {"id": "pay", "kind": "tool", "tool": "pay", "given": given}


def ask(question: str = "Continue?", **more: Any) -> dict[str, Any]:
    """Returns a plan node that asks a person."""
    return {"id": "ask", "kind": "ask", "instructions": question, **more}


CLERK = {"id": "clerk", "kind": "agent", "role": "clerk"}
EACH = {"id": "each", "kind": "map", "role": "each"}
ALL = {"id": "all", "kind": "reduce", "role": "all", "deps": ["each"]}


def launch(playwright: Playwright) -> Browser:
    program = shutil.which("chromium")
    assert program, "these tests need chromium"
    return playwright.chromium.launch(executable_path=program)


def sign_in(page: Page, url: str, key: str) -> None:
    """Opens a page of the console, and signs in on the way."""
    page.goto(url)
    page.get_by_label("API key").fill(key)
    page.get_by_role("button", name="Sign in", exact=True).click()
    page.get_by_role("navigation", name="Sections").wait_for()
    page.wait_for_load_state()
