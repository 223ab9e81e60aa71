"""A folder with a project, a bundle and a daemon, in which one scenario runs."""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from provider import Provider

ROOT = Path(__file__).resolve().parents[3]
NOTIFY = """description = "Tells the team."
effect = "irreversible"
arguments = "note"
url = "http://127.0.0.1:{port}/notify"
hosts = ["127.0.0.1:{port}"]
"""
CONFIG = """serve.listen = "127.0.0.1:0"
telemetry.metrics_addr = "127.0.0.1:0"
policy = {{ self_approval = true, file = "policy.toml" }}
models.providers.mock = {{ kind = "{kind}", base_url = "http://127.0.0.1:{port}/v1", key_env = "PROVIDER_KEY" }}
models.prices."mock/*" = {{ usd_per_million_in = 1.0, usd_per_million_out = 4.0 }}
"""


def wait_for(condition: Callable[[], Any], what: str) -> Any:
    deadline = time.monotonic() + float(os.environ.get("WAIT_SECONDS", "180"))
    while not (found := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)
    return found


class World:
    def __init__(self, folder: Path, anthill: Path, agent: str, kind: str) -> None:
        self.folder = folder
        self.agent = agent
        self.provider = Provider()
        self.daemon: subprocess.Popen[bytes] | None = None
        self.url = ""
        self.environment = {
            "PATH": f"{folder}/bin:{os.environ['PATH']}",
            "ANTHILL_CONFIG": str(folder / "anthill.toml"),
            "PROVIDER_KEY": "key-of-the-provider",
            "TEAM_TOKEN": "token-of-the-team",
            "OPENAI_API_KEY": "key-of-a-login",
        }
        (folder / "bin").mkdir()
        (folder / "bin/anthill").symlink_to(anthill)
        port = self.provider.server_port
        shutil.copytree(ROOT / "examples/code-change/project", folder / "project")
        self.write("anthill.toml", CONFIG.format(kind=kind, port=port))
        self.write("policy.toml", 'default = "allow"')
        self.write("team/bundle.toml", 'name = "team"')
        self.write("team/tools/notify.toml", NOTIFY.format(port=port))
        schema = {"type": "object", "properties": {"text": {"type": "string"}}}
        self.write("team/contracts/note.json", json.dumps(schema))
        toy = Path(__file__).with_name("toy_agent.py")
        self.write("team/programs/toy.py", toy.read_text())

    def write(self, path: str, text: str) -> None:
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / path).write_text(text + "\n")

    def command(self, flags: str = "") -> str:
        """Returns the value of `agent` in a role."""
        if self.agent == "toy":
            return f"[python3, programs/toy.py, {flags}]"
        return self.agent

    def role(
        self, top: str = "", own: str = "", run: str = "", flags: str = ""
    ) -> None:
        """Writes the role `coder`, with further keys at each level of its front matter."""
        keys = f"run: {{agent: {self.command(flags)}, {run}}}, {own}"
        text = f"---\ndescription: Codes.\n{top}\nanthill: {{{keys}}}\n---\nYou code."
        self.write("team/roles/coder.md", text)

    def rule(self, tool: str, decision: str, when: str = "true") -> None:
        name = tool.replace("_", "-")
        rule = f"name = '{name}'\ntools = ['{tool}']\ndecision = '{decision}'"
        self.write(
            "policy.toml", f"default = 'allow'\n[[rules]]\n{rule}\nwhen = '{when}'"
        )

    def start(self, *command: str) -> "subprocess.Popen[bytes]":
        return subprocess.Popen(
            command,
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )

    def shell(self, script: str, code: int | None = 0) -> str:
        process = self.start("bash", "-ec", script)
        try:
            output = process.communicate(timeout=300)[0].decode()
        finally:
            process.kill()
        assert code in (None, process.returncode), f"{process.returncode}: {output}"
        return output

    def run(
        self, flags: str = "--input project --workspace", code: int | None = 0
    ) -> str:
        return self.shell(f"anthill run team --goal GOAL --model mock/m {flags}", code)

    def serve(self) -> None:
        self.daemon = self.start("anthill", "serve", "--json", "--log", "off")
        assert self.daemon.stdout
        while b'"ready"' not in (line := self.daemon.stdout.readline()):
            assert line, "the daemon did not start"
        self.url = "http://" + json.loads(line)["ready"]["http"]

    def close(self) -> None:
        if self.daemon:
            self.daemon.kill()
            self.daemon.wait()

    def json(self, command: str) -> Any:
        return json.loads(self.shell(f"anthill {command} --json 2>/dev/null", None))

    def status(self) -> str:
        jobs = self.json("job list")["jobs"]
        return str(jobs[0]["status"]) if jobs else ""

    def added(self) -> list[str]:
        """Returns the lines that the job's patch adds."""
        listed = self.shell("anthill artifact list job_").splitlines()
        patch = next(line.split()[0] for line in listed if "workspace.patch" in line)
        lines = self.shell(f"anthill artifact show job_ {patch}").splitlines()
        return [line[1:] for line in lines if line[:1] == "+" and line[:3] != "+++"]

    def processes(self) -> list[int]:
        """Returns the processes of agents, without those of their commands."""
        found = []
        for entry in Path("/proc").glob("[0-9]*"):
            try:
                variables = (entry / "environ").read_bytes()
                program = (entry / "exe").resolve().name
            except OSError:
                continue
            is_agent = program.startswith(("python", "node", "claude", "codex"))
            is_own = f"ANTHILL_GOAL=GOAL {self.folder.name}".encode() in variables
            if is_agent and is_own:
                found.append(int(entry.name))
        return found


Scenario = Callable[[World], None]


def guide_scripts(name: str) -> list[str]:
    """Returns the `bash` blocks of a guide."""
    text = (ROOT / f"docs/guides/{name}.md").read_text()
    return re.findall(r"```bash\n(.*?)```", text, re.DOTALL)


def argument_parser(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("only", nargs="*", help="the scenarios to run")
    parser.add_argument("--anthill", type=Path, required=True)
    parser.add_argument("--keep", action="store_true", help="keep the folders")
    return parser


def run_all(
    scenarios: list[tuple[str, Scenario]],
    options: argparse.Namespace,
    agent: str,
    kind: str,
) -> None:
    """Runs the chosen scenarios, each in its own world, and exits."""

    def passes(entry: tuple[str, Scenario]) -> bool:
        name, scenario = entry
        folder = Path(tempfile.mkdtemp(prefix=f"{name}-"))
        world = World(folder, options.anthill.resolve(), agent, kind)
        began = time.monotonic()
        try:
            scenario(world)
        except Exception:  # noqa: BLE001
            shown = world.shell("anthill job show job_", None)
            print(f"FAIL  {name} in {folder}\n{traceback.format_exc()}{shown}")
            return False
        finally:
            world.close()
        print(f"ok    {name}, {time.monotonic() - began:.0f} s", flush=True)
        if not options.keep:
            shutil.rmtree(folder)
        return True

    chosen = [entry for entry in scenarios if entry[0] in (options.only or entry)]
    with ThreadPoolExecutor(2) as pool:
        sys.exit(not chosen or not all(list(pool.map(passes, chosen))))
