"""Rehearsals and `run_job`, which start their own daemons."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from mock_world import until

from anthill import Client, RehearsalFailed, Worker, rehearse
from anthill._threads import spawn

WORKER = """
import random
import sys
from anthill import Worker

worker, cart = Worker(), []

def add(item):
    cart.append(item)

def send(text):
    with open("sent", "a") as file:
        file.write(text)

@worker.role("shop")
def shop(task, goal):
    reply = task.ask(goal + (str(random.random()) if goal == "request" else "")).text
    task.step("add", add if goal == "memory" else lambda item: None, {"item": "tea"}, effect="read")
    task.step("send", send, {"text": reply}, effect="ask" if goal == "ask" else "write")
    task.progress("sent")
    return [reply, cart, random.random() if goal == "result" else task.params["missing"] if goal == "error" else 1]
"""


@pytest.fixture(autouse=True)
def directory(monkeypatch):
    # The paths of `tmp_path` can be too long for a socket.
    with tempfile.TemporaryDirectory(prefix="anthill-") as directory:
        monkeypatch.chdir(directory)
        monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent.parent / "src"))
        Path("worker.py").write_text(f"{WORKER}\nworker.run()")
        yield


@pytest.fixture
def options(anthill_config):
    return {"config": anthill_config, "model": "mock/model", "timeout": 100}


def test_a_rehearsal_calls_models_and_writes_once(options, world):
    passed = rehearse("worker.py", "ask", at=[1, "send"], approve=True, **options)
    assert (passed.result, passed.steps, passed.kills) == (["echo ask", [], 1], ["add", "send"], [1, 2])
    assert (Path("sent").read_text(), len(world.log)) == ("echo ask", 1)


@pytest.mark.parametrize(
    ("goal", "message"),
    [
        ("memory", r'(?s)result differs.*"tea".*`add` \(worker.py:8\) changes `cart`.*`memory`'),
        ("result", r"(?s)result differs.*- 0\.\d+.*\+ 0\.\d+.*may skip `add` \(worker.py:8\), `send`"),
        ("request", r"(?s)replay stopped.*a model call, at worker.py:17"),
        ("error", r"first run did not end.*KeyError.*worker.py:21"),
        ("ask", "needs approval"),
    ],
)
def test_a_rehearsal_names_the_fault(goal, message, options, world):
    with pytest.raises(RehearsalFailed, match=message):
        rehearse("worker.py", goal, **options)
    assert len(world.log) == 1


SWALLOWING = """
@worker.role("later")
async def later(task):
    try:
        await task.ask(str(random.random()))
    finally:
        return 1
"""


def test_a_rehearsal_names_the_line_that_awaits_a_request_even_if_that_swallows_errors(options):
    Path("worker.py").write_text(f"{WORKER}{SWALLOWING}worker.run()")
    with pytest.raises(RehearsalFailed, match=r"a model call, at worker\.py:26"):
        rehearse("worker.py", "any", role="later", **options)


def test_a_rehearsal_can_ignore_a_variable(options):
    Path("worker.py").write_text(f"{WORKER.replace('[reply, cart,', '[reply,')}\nworker.run()")
    with pytest.raises(RehearsalFailed, match="changes `cart`"):
        rehearse("worker.py", "memory", role="shop", **options)
    rehearse("worker.py", "memory", ignore=["cart"], at=[], **options)


NESTED = """
def research(task):
    sources = []

    def search():
        sources.append("a book")

    task.step("search", search)
    return sources

worker.role("nested")(lambda task, effect: task.step("research", lambda: research(task), effect=effect))
"""


def test_a_rehearsal_names_a_variable_that_a_crash_within_a_read_loses(options):
    Path("worker.py").write_text(f"{WORKER}{NESTED}worker.run()")
    with pytest.raises(
        RehearsalFailed, match=r"within a read:\n- `search` \(worker.py:26\) changes `research.sources`"
    ):
        rehearse("worker.py", "read", role="nested", at=[], **options)
    rehearse("worker.py", "read", role="nested", at=[], ignore=["research.sources"], **options)
    rehearse("worker.py", "write", role="nested", at=[], **options)


OUTSIDE = """
import httpx2, urllib.request

@worker.role("outside")
def outside(task, url):
    task.step("post", lambda: httpx2.post(url, json={"order": "inside"}).text)
    POST
"""


@pytest.mark.parametrize(
    "post", ["httpx2.post(url, json={'order': 'x'})", 'urllib.request.urlopen(url, b\'{"order": "x"}\')']
)
def test_a_rehearsal_does_not_repeat_a_request_outside_steps(post, options, world):
    Path("worker.py").write_text(f"{WORKER}{OUTSIDE.replace('POST', post)}worker.run()")
    with pytest.raises(RehearsalFailed, match=r"outside any step.*\n- worker\.py:28 sends to `127\.0\.0\.1`$"):
        rehearse("worker.py", f"{world.url}/mail", role="outside", **options)
    assert len(world.log) == 2
    rehearse("worker.py", f"{world.url}/mail", role="outside", ignore=["127.0.0.1"], at=[], **options)


LOSING = """
import openai
from anthill import _frameworks

@worker.role("losing")
def losing(task):
    task.wrap(openai.OpenAI(api_key="unused"))
    tools, context = _frameworks.hooks.current(), {}
    tools.call(tools.step("connect", None, {}), context, lambda _: context.update(connection=object()))
"""


def test_a_rehearsal_fails_if_a_replay_would_pause_at_its_result(options):
    Path("worker.py").write_text(f"{WORKER}{LOSING}worker.run()")
    with pytest.raises(RehearsalFailed, match=r"replay stopped.*`connection`.*could not be restored"):
        rehearse("worker.py", "any", role="losing", **options)


def test_the_owner_of_a_scripts_daemon_may_approve(monkeypatch):
    monkeypatch.delenv("ANTHILL_CONFIG", raising=False)
    worker = Worker()
    worker.role("pay")(lambda task: task.step("pay", lambda: ["paid"], effect="ask"))
    result = spawn(lambda: worker.run_job("pay", "any"))
    until(Path(".anthill/anthill.sock").exists)
    with Client() as client:
        client.approve(until(client.approvals)[0]["approval"]["approval_id"])
    assert json.loads(result.result(120)) == ["paid"]


def test_the_command_rehearses_a_script_that_runs_its_own_job(anthill_config):
    Path("config.toml").write_text(anthill_config)
    Path("script.py").write_text(f"{WORKER}\nprint(worker.run_job('shop', 'other'))")
    command = [sys.executable, "-m", "anthill", "rehearse", "script.py", "--config=config.toml", "--model=mock/model"]
    passed = subprocess.run([*command, "--goal=order"], capture_output=True, text=True, timeout=120)
    assert passed.returncode == 0 and passed.stdout.startswith("The job ends the same"), passed.stderr
    failed = subprocess.run([*command, "--goal=memory"], capture_output=True, text=True, timeout=120)
    assert failed.returncode == 1 and "changes `cart`" in failed.stderr


def test_a_script_runs_its_own_job_and_continues_it_after_a_crash(anthill_config, world):
    Path("config.toml").write_text(f'serve.listen = "off"\ntelemetry.metrics_addr = "127.0.0.1:0"{anthill_config}')
    call = "worker.run_job('shop', sys.argv[1], model='mock/model', idempotency_key=sys.argv[1])"
    crash = "if os.getenv('CRASH'):\n    Task.progress = lambda *_: os._exit(1)"
    Path("script.py").write_text(f"import os\nfrom anthill import Task\n{crash}\n{WORKER}\nprint({call})")

    def script(goal, **variables):
        environment = {**os.environ, "ANTHILL_CONFIG": "config.toml", **variables}
        # This also waits for the daemon, which has inherited the pipes.
        command = [sys.executable, "script.py", goal]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)

    assert (script("order", CRASH="1").returncode, Path("sent").read_text()) == (1, "echo order")
    assert json.loads(script("order").stdout) == ["echo order", [], 1]
    assert (Path("sent").read_text(), len(world.log)) == ("echo order", 1)
    assert "JobError" in script("error").stderr


def test_a_script_without_a_key_continues_its_abandoned_job_and_refuses_another(anthill_config):
    Path("config.toml").write_text(f'serve.listen = "off"\ntelemetry.metrics_addr = "127.0.0.1:0"{anthill_config}')
    crash = "if os.getenv('CRASH'):\n    Task.progress = lambda *_: os._exit(1)"
    call = "worker.run_job('shop', sys.argv[1], model='mock/model')"
    Path("script.py").write_text(f"import os\nfrom anthill import Task\n{crash}\n{WORKER}\nprint({call})")

    def script(goal, **variables):
        environment = {**os.environ, "ANTHILL_CONFIG": "config.toml", **variables}
        command = [sys.executable, "script.py", goal]
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120).stderr

    script("order", CRASH="1")
    assert "anthill job cancel job_" in script("other")
    assert "continuing the unfinished job" in script("order")
    assert Path("sent").read_text() == "echo order"
    assert "anthill job why job_" in script("error")


def test_a_rehearsal_uses_the_daemons_configuration(anthill_config, monkeypatch):
    tables = '[serve]\nlisten = "bad"\n[policy] # rules\nself_approval = false\nfile = "rules.toml"\n[telemetry]'
    Path("own").mkdir()
    Path("own/config.toml").write_text(anthill_config + tables)
    Path("own/rules.toml").write_text('default = "allow"')
    monkeypatch.setenv("ANTHILL_CONFIG", "own/config.toml")
    assert rehearse("worker.py", "ask", approve=True, at=[], model="mock/model").result[0] == "echo ask"
    assert len(os.listdir("own")) == 2
    with pytest.raises(RuntimeError, match=r"did not start.*unknown key `colour`"):
        rehearse("worker.py", "any", config="colour = 1")
