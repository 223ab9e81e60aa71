import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
from mock_world import until
from packaging.requirements import Requirement
from packaging.version import Version

from anthill import Budget, JobOptions, rehearse

ROOT = Path(__file__).parent.parent
README = (ROOT / "README.md").read_text()
EXAMPLES = re.findall(r"```python\n(.*?)```", README, re.DOTALL)
GUIDE = (ROOT / "../../../docs/guides/workers.md").read_text()
FIRST, ONE_PROCESS, *HANDLERS, REHEARSAL = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)

SUPPORT = """
from pydantic_ai import Agent

agent = Agent("openai:gpt-5", defer_model_check=True)

@agent.tool_plain
def search(order: str, page: int) -> str:
    return f"page {page}"

@agent.tool_plain
def refund(order: str, amount: int) -> str:
    return f"refunded {amount}"
"""


def pip(*args):
    offline = ["--quiet", "--no-index", "--no-build-isolation", "--no-cache-dir", "--disable-pip-version-check"]
    subprocess.run([sys.executable, "-m", "pip", *map(str, args), *offline], check=True)


def run_example(new_worker, shop):
    """Runs the files of the current test, with the environment that the README describes."""
    server, key = new_worker.args
    os.environ.update(ANTHILL_SERVER=server, ANTHILL_KEY=key)
    sys.modules["support"] = support = type(sys)("support")
    exec(SUPPORT, vars(support))
    exec(EXAMPLES[0], {})


def test_the_first_examples_of_the_readme(client, fork, capsys):
    fork(run_example)
    until(lambda: "support" in str(client._get("/bundles")))
    exec(EXAMPLES[1].replace("openai/gpt-6.2-sol", "mock/model"), {})
    assert capsys.readouterr().out.endswith("page 1 | refunded 10 | page 2\n")


def run_guide(new_worker, shop):
    server, key = new_worker.args
    os.environ.update(ANTHILL_SERVER=server, ANTHILL_KEY=key)
    exec(FIRST, {})


@pytest.mark.parametrize("handler", [None, *HANDLERS], ids=["pydantic-ai", "openai-agents", "langchain", "client"])
def test_the_examples_of_the_workers_guide(handler, anthill_daemon, capsys, world):
    world.script = lambda order: [[("order_status", {"order": 1002})]]
    start = FIRST[: FIRST.index("@worker.role")] + handler if handler else FIRST.removesuffix("worker.run()\n")
    exec(start + ONE_PROCESS.replace("budget=", 'model="mock/model", budget='), {})
    assert "shipped" in capsys.readouterr().out


def test_the_commands_of_the_workers_guide(anthill_daemon, client, fork, world):
    world.script = lambda order: [[("order_status", {"order": 1002})]]
    fork(run_guide)
    until(lambda: "support" in str(client._get("/bundles")))
    command = shlex.split(re.search(r"^anthill (run .*)", GUIDE, re.MULTILINE)[1])
    place = {"cwd": anthill_daemon.directory, "env": {}, "timeout": 120}
    subprocess.run([os.environ["ANTHILL_BIN"], *command, "--model=mock/model"], check=True, **place)
    assert (anthill_daemon.directory / "anthill-out/support/support.md").read_text().strip() == "shipped"


def test_the_rehearsal_of_the_workers_guide(anthill_config, monkeypatch, tmp_path, world):
    world.script = lambda order: [[("order_status", {"order": 1002})]]
    (tmp_path / "worker.py").write_text(FIRST)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "src"))
    monkeypatch.setattr("anthill.rehearse", partial(rehearse, config=anthill_config, model="mock/model", at=[]))
    exec(REHEARSAL + "test_support_survives_a_crash()", {})
    assert len(world.log) == 2


def test_the_projects_readme_shows_the_same_first_example():
    assert EXAMPLES[0] in (ROOT / "../../../README.md").read_text()


def test_the_typed_options_are_the_keys_of_a_job():
    keys = json.loads(subprocess.check_output([os.environ["ANTHILL_BIN"], "schema", "job"]))["properties"]
    assert {"bundle", "goal", *JobOptions.__annotations__} == keys.keys()
    assert Budget.__annotations__.keys() == keys["budget"]["default"].keys()


def test_the_links_of_the_readme_resolve():
    links = re.findall(r"\]\(([^)#]+)", README)
    assert links and [link for link in links if not (ROOT / link).exists()] == []


def test_the_extras_begin_at_the_oldest_tested_versions_and_end_at_the_next_major_ones():
    extras = re.search(r"optional-dependencies]\n(.*?)\n\n", (ROOT / "pyproject.toml").read_text(), re.DOTALL)[1]
    oldest = dict(re.findall(r"(.+)==(.+)", (ROOT / "tests/requirements-oldest.txt").read_text()))
    for each in map(Requirement, re.findall(r'"(.+?)"', extras)):
        assert each.specifier == f">={oldest[each.name]},<{Version(oldest[each.name]).major + 1}"


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_installation_from(source, tmp_path):
    repository, site = tmp_path / "repository", tmp_path / "site"
    project = shutil.copytree(
        ROOT, repository / "runtime/sdk/python", ignore=shutil.ignore_patterns(".*", "__pycache__")
    )
    if source == "wheel":
        pip("wheel", project, "--wheel-dir", tmp_path)
        [package] = tmp_path.glob("anthill_sdk-*-py3-none-any.whl")
    else:
        environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
        for command in "init -q", "add .", "-c user.name=test -c user.email=test@example.com commit -qm test":
            subprocess.run(["git", *command.split()], cwd=repository, env=environment, check=True)
        package = f"git+{repository.as_uri()}#subdirectory=runtime/sdk/python"
    pip("install", package, "--target", site)
    assert (site / "anthill/py.typed").exists()
    environment = {**os.environ, "PYTHONPATH": str(site)}
    # -S hides all other packages.
    subprocess.run([sys.executable, "-S", "-c", "from anthill import *"], cwd=site, env=environment, check=True)

    if source == "wheel":
        # The README's test finds the fixtures through the entry point alone.
        (tmp_path / "test_readme.py").write_text(EXAMPLES[-1])
        command = [sys.executable, "-m", "pytest", "-q", "-p", "no:langsmith_plugin", "test_readme.py"]
        subprocess.run(command, cwd=tmp_path, env=environment, check=True, timeout=120)


def test_the_worker_template_runs(anthill_daemon):
    variables = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT / "src")}
    place = {"cwd": anthill_daemon.directory, "env": variables}
    program = os.environ["ANTHILL_BIN"]
    subprocess.run([program, "init", "--template", "worker"], check=True, **place)
    with subprocess.Popen([sys.executable, "worker/worker.py"], **place) as worker:
        try:
            until(lambda: b"orders" in subprocess.check_output([program, "bundle", "list"], **place))
            subprocess.run([program, "run", "worker/job.toml"], check=True, timeout=120, **place)
        finally:
            worker.kill()
    assert (anthill_daemon.directory / "anthill-out/order/order.md").read_text().strip() == "Order 1002: shipped"
