"""Measures anthill on a throw-away PostgreSQL server, and prints a Markdown table.

Linux only. tests/lab/README.md describes the method.
"""

import argparse
import http.client
import json
import os
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
PARTS = ("appends", "workloads", "nodes")
FAN_JOBS, FAN_TASKS = 5, 1000
CHAIN_JOBS, CHAIN_STEPS = 20, 100
SMALL_JOBS, SMALL_TASKS, CALLERS = 1500, 10, 12
IDLE_SECONDS = 20

FILES = {
    "docs/a.md": "Ants lay trails.\n",
    "chain/bundle.toml": 'name = "chain"\n',
    "chain/roles/chain.md": "---\ntools: [list_files]\nanthill:\n  input: none\n"
    "  output: text\n  run: {program: [sh, programs/chain.sh]}\n---\n",
    "chain/programs/chain.sh": f"read -r line\nfor _ in $(seq {CHAIN_STEPS}); do\n"
    """echo '{"tool":{"name":"list_files","args":{}}}'; read -r line\ndone\n"""
    """echo '{"finish":"done"}'\n""",
}


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return int(listener.getsockname()[1])


def output(command: list[str]) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True)


def wait_for(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not is_done():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting for {what}")
        time.sleep(0.05)


def cpu_seconds(pid: int) -> float:
    """Returns the CPU time of a process and its children, live or ended."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except OSError:
        return 0.0
    own = sum(map(int, stat[11:15])) / os.sysconf("SC_CLK_TCK")
    return own + sum(cpu_seconds(int(child)) for child in children)


class Postgres:
    """A server with default settings, so every commit is synced."""

    def __init__(self, programs: Path, folder: Path, stack: ExitStack) -> None:
        self.programs, self.port, self.databases = programs, free_port(), 0
        user = "postgres" if os.geteuid() == 0 else None
        folder.mkdir(mode=0o700)
        if user:
            folder.parent.chmod(0o711)
            shutil.chown(folder, user)
        initdb = [f"{programs}/initdb", "-U", "bench", "-A", "trust", "-E", "UTF8", "."]
        subprocess.run(initdb, user=user, cwd=folder, check=True, capture_output=True)
        options = ["-h", "127.0.0.1", "-p", str(self.port), "-k", ""]
        self.process = subprocess.Popen(
            [programs / "postgres", "-D", ".", *options],
            user=user,
            cwd=folder,
            stderr=subprocess.DEVNULL,
        )
        stack.callback(self.process.wait)
        stack.callback(self.process.send_signal, 2)
        ready = [f"{programs}/pg_isready", "-qd", self.url("postgres")]
        wait_for("PostgreSQL", lambda: subprocess.call(ready) == 0)

    def url(self, name: str) -> str:
        return f"postgresql://bench@127.0.0.1:{self.port}/{name}"

    def sql(self, url: str, statement: str) -> str:
        return output([str(self.programs / "psql"), "-XAtqc", statement, url])

    def database(self) -> str:
        self.databases += 1
        self.sql(self.url("postgres"), f"CREATE DATABASE bench{self.databases}")
        return self.url(f"bench{self.databases}")


class Daemon:
    """A daemon with default settings, on SQLite if it has no URL."""

    def __init__(
        self, program: str, folder: Path, url: str | None, config: str = ""
    ) -> None:
        self.port, self.metrics_port, self.key = free_port(), free_port(), ""
        own = Path(tempfile.mkdtemp(dir=folder))
        (own / "anthill.toml").write_text(
            f'[telemetry]\nmetrics_addr = "127.0.0.1:{self.metrics_port}"\n'
            f'[serve]\nlisten = "127.0.0.1:{self.port}"\n'
            "requests_per_second_max = 100000\n"
            f'folders.docs = "{folder}/docs"\nbundles.chain = "{folder}/chain"\n'
            + config
        )
        self.command = [program, f"--data-dir={own}/d", f"--config={own}/anthill.toml"]
        node = [f"--store={url}", f"--node-address=127.0.0.1:{free_port()}"]
        self.serve = [*self.command, "--log=warn", "serve", *(node if url else [])]
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(self.serve, stdout=subprocess.DEVNULL)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def ask(self, port: int, path: str, body: object = None) -> bytes:
        headers = {
            "Authorization": f"Bearer {self.key}",
            "Content-Type": "application/json",
        }
        client = http.client.HTTPConnection("127.0.0.1", port, timeout=300)
        method, content = ("POST", json.dumps(body)) if body else ("GET", None)
        client.request(method, path, content, headers)
        response = client.getresponse()
        text = response.read()
        client.close()
        if response.status >= 300:
            raise ConnectionError(f"{path}: {response.status} {text[:400]!r}")
        return text

    def is_ready(self) -> bool:
        try:
            self.ask(self.metrics_port, "/readyz")
        except ConnectionError:
            return False
        return True

    def queries(self) -> float:
        lines = self.ask(self.metrics_port, "/metrics").decode().splitlines()
        name = "anthill_postgres_queries_total"
        return sum(float(line.split()[1]) for line in lines if line.startswith(name))

    def run(self, spec: dict[str, object], event: bytes, count: int) -> None:
        """Submits a job, and follows its events until it has succeeded."""
        job = json.loads(self.ask(self.port, "/v1/jobs", spec))["job_id"]
        events = self.ask(self.port, f"/v1/jobs/{job}/events")
        assert b"job_succeeded" in events, events[-600:]
        assert events.count(event) >= count

    def fan_out(self, number: int, tasks: int) -> None:
        items = [str(item) for item in range(tasks)]
        nodes = [
            {"id": "fan", "kind": "map", "role": "nobody", "items": items},
            {"id": "join", "kind": "join", "deps": ["fan"]},
        ]
        spec: dict[str, object] = {"name": "fan", "goal": f"nothing {number}"}
        spec |= {"shape": "plan", "work": {"workers_max": 16}, "plan": {"nodes": nodes}}
        self.run(spec, b"task_succeeded", tasks)

    def chain(self, number: int) -> None:
        spec: dict[str, object] = {"name": "chain", "goal": f"chain {number}"}
        spec |= {"bundle": "chain", "inputs": [{"path": "docs"}]}
        spec |= {"work": {"steps_per_task_max": 2 * CHAIN_STEPS}}
        self.run(spec, b"step_recorded", CHAIN_STEPS)


@contextmanager
def daemons(
    program: str, folder: Path, url: str | None, count: int, config: str = ""
) -> Iterator[list[Daemon]]:
    """Starts daemons that share a key, and warms each up with one job."""
    with ExitStack() as stack:
        nodes = []
        for _ in range(count):
            node = Daemon(program, folder, url, config)
            stack.callback(node.stop)
            wait_for("a daemon", node.is_ready)
            nodes.append(node)
        create = ["key", "create", "bench", "--role=developer", "--tenant=bench"]
        key = subprocess.check_output(
            nodes[0].command + create, stderr=subprocess.DEVNULL
        )
        time.sleep(1)
        for number, node in enumerate(nodes):
            node.key = key.decode().strip()
            node.fan_out(-1 - number, SMALL_TASKS)
        yield nodes


def at_once(callers: int, jobs: int, job: Callable[[int], None]) -> float:
    """Runs jobs, and returns their number per second."""
    began = time.perf_counter()
    with ThreadPoolExecutor(callers) as pool:
        list(pool.map(job, range(jobs)))
    return jobs / (time.perf_counter() - began)


def workloads(program: str, folder: Path, url: str | None) -> tuple[float, float]:
    """Returns the tasks per second of the fan-out, and the steps per second of the chains."""
    with daemons(program, folder, url, 1) as [node]:
        fans = at_once(1, FAN_JOBS, lambda number: node.fan_out(number, FAN_TASKS))
        chains = at_once(CHAIN_JOBS, CHAIN_JOBS, node.chain)
    return fans * FAN_TASKS, chains * CHAIN_STEPS


def compare(
    program: str, folder: Path, server: Postgres, dbos: str | None
) -> dict[str, float]:
    figures = {}
    local = workloads(program, folder, None)
    shared = workloads(program, folder, server.database())
    for name, unit, size, sqlite, postgres in (
        ("fan-out", "tasks", (2, FAN_TASKS), local[0], shared[0]),
        ("chains", "steps", (CHAIN_JOBS, CHAIN_STEPS), local[1], shared[1]),
    ):
        figures[f"{name}: {unit} per second on SQLite"] = sqlite
        figures[f"{name}: {unit} per second on PostgreSQL"] = postgres
        figures[f"{name}: PostgreSQL over SQLite (at least 0.33)"] = postgres / sqlite
        if dbos:
            driver = [dbos, str(HERE / "dbos_driver.py"), server.database(), name]
            rate = float(output([*driver, *map(str, size)]).split()[-1])
            figures[f"{name}: {unit} per second of DBOS"] = rate
    return figures


def small_jobs(server: Postgres, nodes: list[Daemon]) -> tuple[float, float, float]:
    """Returns the CPU milliseconds of the nodes and of the server, and the queries, per job."""

    def totals() -> list[float]:
        own = sum(cpu_seconds(node.process.pid) for node in nodes)
        queries = sum(node.queries() for node in nodes)
        return [own * 1e3, cpu_seconds(server.process.pid) * 1e3, queries]

    def job(number: int) -> None:
        nodes[number % len(nodes)].fan_out(number, SMALL_TASKS)

    # Opening and warming the connections is no cost of a job.
    at_once(CALLERS, SMALL_JOBS // 10, lambda number: job(SMALL_JOBS + number))
    before = totals()
    at_once(CALLERS, SMALL_JOBS, job)
    # The read models of the last jobs are part of their cost.
    time.sleep(1.5)
    own, database, queries = ((b - a) / SMALL_JOBS for a, b in zip(before, totals()))
    return own, database, queries


def scale(program: str, folder: Path, server: Postgres) -> dict[str, float]:
    figures, cpu = {}, []
    for count in (1, 3):
        with daemons(program, folder, server.database(), count) as nodes:
            own, database, queries = small_jobs(server, nodes)
            figures[f"{count} node(s): CPU ms per job in the nodes"] = own
            figures[f"{count} node(s): CPU ms per job in PostgreSQL"] = database
            figures[f"{count} node(s): queries per job"] = queries
            cpu.append(own + database)
            if count == 3:
                before = [node.queries() for node in nodes]
                time.sleep(IDLE_SECONDS)
                idle = max(node.queries() - n for node, n in zip(nodes, before))
    figures["CPU per job, three nodes over one (at most 1.5)"] = cpu[1] / cpu[0]
    figures["queries per second of the busiest idle node (at most 5)"] = (
        idle / IDLE_SECONDS
    )
    return figures


def appends(cargo: str, profile: str) -> Iterator[tuple[str, float]]:
    test = [cargo, "test", f"--profile={profile}", "-p", "anthill-postgres", "--lib"]
    for line in output(
        [*test, "store::rates", "--", "--ignored", "--nocapture"]
    ).splitlines():
        if "RATE" in line:
            jobs, rate, plain, ratio, unprojected = line.split("RATE")[1].split()
            yield f"{jobs} job(s): appends per second", float(rate)
            yield f"{jobs} job(s): plain rows per second", float(plain)
            yield f"{jobs} job(s): appends over plain rows (at least 0.5)", float(ratio)
            yield f"{jobs} job(s): the same until acknowledged", float(unprojected)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--only", choices=PARTS, action="append", help="default: all parts")
    add("--repetitions", type=int, default=3)
    add("--dbos", metavar="PYTHON", help="an interpreter that has the package `dbos`")
    add("--program", help="the anthill binary; by default it is built")
    add("--cargo", default="cargo")
    add("--profile", choices=("release", "dev"), default="release")
    add("--postgres", type=Path, metavar="DIR", help="the directory of `initdb`")
    return parser.parse_args()


def main() -> None:
    options = arguments()
    parts, program = options.only or PARTS, options.program
    debian = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    initdb = shutil.which("initdb") or (debian and debian[-1])
    if not options.postgres and not initdb:
        sys.exit("cannot find `initdb`: install PostgreSQL, or pass --postgres")
    programs = options.postgres or Path(str(initdb)).resolve().parent
    if not program:
        output(
            [options.cargo, "build", f"--profile={options.profile}", "-p", "anthill"]
        )
        target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
        program = str(target / options.profile.replace("dev", "debug") / "anthill")
    runs: dict[str, list[float]] = defaultdict(list)
    if "appends" in parts:
        runs |= {
            name: [value] for name, value in appends(options.cargo, options.profile)
        }
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for name, text in FILES.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
        server = Postgres(programs, folder / "postgres", stack)
        for _ in range(options.repetitions):
            figures: dict[str, float] = {}
            if "workloads" in parts:
                figures |= compare(program, folder, server, options.dbos)
            if "nodes" in parts:
                figures |= scale(program, folder, server)
            for name, value in figures.items():
                runs[name].append(value)
    print("| Measurement | Median | Range |\n|---|---|---|")
    for name, values in runs.items():
        digits = 0 if min(values) >= 100 else 2
        low, middle, high = (
            f"{pick(values):,.{digits}f}" for pick in (min, statistics.median, max)
        )
        print(f"| {name} | {middle} | {f'{low} to {high}' if values[1:] else ''} |")


if __name__ == "__main__":
    main()
