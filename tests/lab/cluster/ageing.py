"""Ages a cluster to two sizes, and compares its costs. Prints a Markdown table.

Linux only. Every stored job has run: one model call, a budget and a webhook.
tests/lab/README.md describes the method.
"""

import argparse
import json
import statistics
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from measure import (
    FILES,
    ROOT,
    Postgres,
    at_once,
    cpu_seconds,
    daemons,
    output,
    wait_for,
)
from teams import Handler, World

ENDPOINTS = 20
CALLERS = 24
RATIO_MAX = 1.3
# A webhook scan covers the jobs of the last minute, and a cursor is written a minute later.
SETTLE_SECONDS = 130


class Receiver(Handler):
    """The mock model, which also receives webhooks."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        if not self.path.startswith("/hooks/"):
            return super().do_POST()
        self.rfile.read(int(self.headers["content-length"]))
        self.server.keys["hooks"].add(self.headers["webhook-id"])
        self.send_response(204)
        self.end_headers()


def configuration(folder: Path, host: str, keep: str) -> str:
    """Returns the settings of a node: each tenant has an endpoint, a budget and a quota."""
    lines = [
        f'bundles.clerk = "{folder}/clerk.md"',
        f'keep.jobs = "{keep}"',
        "budget.month = { tokens_out = 1_000_000_000_000 }",
    ]
    for number in range(ENDPOINTS):
        lines += [
            f'[serve.webhooks.t{number}]\nurl = "http://{host}/hooks/{number}"',
            f'secrets = ["file:{folder}/secret"]\ntenant = "t{number}"',
            f"[serve.tenants.t{number}]\njobs_bytes_max = 100_000_000_000",
            "budget.day = { tokens_out = 1_000_000_000_000 }",
        ]
    lines += [
        '[models.providers.mock]\nkind = "openai"\nproxy = "none"',
        f'base_url = "http://{host}/v1"\nconcurrency_max = 1000\n',
    ]
    return "\n".join(lines)


class AgeingCluster:
    """Nodes on a database of their own, and the number of jobs that they have run."""

    def __init__(
        self, options: argparse.Namespace, stack: ExitStack, keep: str
    ) -> None:
        self.options = options
        self.jobs = 0
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        files = {
            **FILES,
            "clerk.md": "---\ndescription: Answers.\ntools: []\n---\nAnswer.",
            "secret": "whsec_" + "abcd" * 8,
        }
        for path, text in files.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_text(text)
        self.folder = folder
        self.world = World()
        self.world.RequestHandlerClass = Receiver
        threading.Thread(target=self.world.serve_forever, daemon=True).start()
        self.postgres = Postgres(options.postgres, folder / "pg", stack)
        self.url = self.postgres.database()
        config = configuration(folder, f"127.0.0.1:{self.world.server_port}", keep)
        self.nodes = stack.enter_context(
            daemons(options.anthill, folder, self.url, options.nodes, config)
        )
        key = self.command("key", "create", "all", "--role=admin")
        for node in self.nodes:
            node.key = key

    def command(self, *words: str) -> str:
        return output([*self.nodes[0].command, *words]).strip()

    def sql(self, statement: str) -> str:
        return self.postgres.sql(self.url, statement)

    def by_name(self, query: str) -> Counter[str]:
        """Runs a query for names and numbers."""
        rows = (line.split("|") for line in self.sql(query).splitlines())
        return Counter({name: int(number) for name, number in rows})

    def job(self, number: int) -> None:
        node = self.nodes[number % len(self.nodes)]
        spec = {
            "name": "aged",
            "goal": f"GOAL j{number} 0 0 0 0 0",
            "bundle": "clerk",
            "model": "mock/m",
            "tenant": f"t{number % ENDPOINTS}",
        }
        job = json.loads(node.ask(node.port, "/v1/jobs", spec))["job_id"]
        row = json.loads(node.ask(node.port, f"/v1/jobs/{job}?wait_ms=60000"))
        assert row["status"] == "succeeded", row

    def run(self, jobs: int) -> None:
        """Runs jobs, and waits for the webhook of each."""
        first = self.jobs
        at_once(CALLERS, jobs, lambda number: self.job(first + number))
        self.jobs += jobs
        wait_for("the webhooks", lambda: len(self.world.keys["hooks"]) == self.jobs)

    def age(self, jobs: int) -> None:
        """Runs jobs until this many are stored. Their commits are not synced, to save time."""
        self.sync("off")
        while self.jobs < jobs:
            self.run(min(jobs - self.jobs, 5000))
            print(f"{self.jobs} jobs", file=sys.stderr)
        self.sync("on")
        self.sql("CHECKPOINT")

    def sync(self, value: str) -> None:
        self.sql(f"ALTER SYSTEM SET fsync = {value}")
        self.sql("SELECT pg_reload_conf()")

    def cpu_ms(self) -> dict[str, float]:
        own = sum(cpu_seconds(node.process.pid) for node in self.nodes)
        database = cpu_seconds(self.postgres.process.pid)
        return {
            "the nodes": own * 1e3,
            "PostgreSQL": database * 1e3,
            "this script": time.process_time() * 1e3,
        }

    def busy(self) -> dict[str, float]:
        """Returns the medians of three samples."""
        samples = []
        for _ in range(3):
            before = self.cpu_ms()
            self.run(self.options.sample)
            # The read models of the last jobs are part of their cost.
            time.sleep(1.5)
            samples.append(
                {name: ms - before[name] for name, ms in self.cpu_ms().items()}
            )
        return {
            f"CPU ms per job in {name}": statistics.median(
                each[name] for each in samples
            )
            / self.options.sample
            for name in samples[0]
        }

    def idle(self) -> dict[str, float]:
        """Counts only the pages of anthill's tables and indexes, and not those of catalogs."""

        def totals() -> Counter[str]:
            pages = self.by_name(
                "SELECT relname, heap_blks_hit + heap_blks_read FROM pg_statio_user_tables UNION ALL"
                " SELECT indexrelname, idx_blks_hit + idx_blks_read FROM pg_statio_user_indexes"
            )
            pages["statements"] = int(sum(node.queries() for node in self.nodes))
            return pages

        time.sleep(self.options.settle)
        # Autovacuum would do this at some time, and is no work of an idle node.
        self.sql("VACUUM ANALYZE")
        # A connection reports its statistics up to ten seconds late.
        time.sleep(11)
        before = totals()
        time.sleep(self.options.idle)
        counts = totals() - before
        statements = counts.pop("statements")
        print("idle pages:", counts.most_common(12), file=sys.stderr)
        return {
            "idle: statements per second": statements / self.options.idle,
            "idle: buffer pages per second": counts.total() / self.options.idle,
        }

    def memory_mib(self) -> float:
        """Returns the mean resident memory of the nodes."""
        files = (Path(f"/proc/{node.process.pid}/status") for node in self.nodes)
        sizes = (file.read_text().split("VmRSS:")[1].split()[0] for file in files)
        return statistics.mean(map(int, sizes)) / 1024

    def start_ms(self) -> float:
        """Restarts each node three times, and returns the median time until it is ready."""
        times = []
        for node in self.nodes * 3:
            node.stop()
            began = time.perf_counter()
            node.start()
            while not node.is_ready():
                assert node.process.poll() is None, "a node did not start"
                time.sleep(0.005)
            times.append((time.perf_counter() - began) * 1e3)
            time.sleep(1)
        return statistics.median(times)

    def measure(self) -> dict[str, float]:
        figures = self.busy() | self.idle()
        figures["MiB of memory of a node that has run the jobs"] = self.memory_mib()
        self.command("gc")
        figures["MiB of memory after a garbage collection"] = self.memory_mib()
        figures["ms to start a node"] = self.start_ms()
        figures["MiB of memory after the start"] = self.memory_mib()
        return figures

    def disk_mib(self) -> list[float]:
        """Returns the sizes of the database without its log, and of the nodes' directories."""
        database = int(self.sql("SELECT pg_database_size(current_database())"))
        files = (file for file in self.folder.glob("tmp*/d/**/*") if file.is_file())
        return [
            size / 2**20
            for size in (database, sum(file.stat().st_size for file in files))
        ]


def compare(options: argparse.Namespace) -> bool:
    """Returns whether every ratio is within its limit."""
    with ExitStack() as stack:
        cluster = AgeingCluster(options, stack, "90days")
        columns = []
        for size in options.small, options.large:
            # The samples end at this size.
            cluster.age(size - 3 * options.sample)
            columns.append(cluster.measure())
            print(columns[-1], file=sys.stderr)
    small, large = columns
    print(f"| Measurement | {options.small:,} jobs | {options.large:,} jobs | Ratio |")
    print("|---|---|---|---|")
    for name, value in small.items():
        ratio = large[name] / value
        verdict = "" if ratio <= RATIO_MAX else f", above {RATIO_MAX}"
        print(f"| {name} | {value:,.1f} | {large[name]:,.1f} | {ratio:.2f}{verdict} |")
    return all(large[name] <= value * RATIO_MAX for name, value in small.items())


def retention(options: argparse.Namespace) -> bool:
    """Runs rounds of jobs that expire at once. `gc` and `VACUUM` stand in for their timers."""
    print("\n| Jobs run | MiB in PostgreSQL | MiB on the nodes |\n|---|---|---|")
    totals = []
    with ExitStack() as stack:
        cluster = AgeingCluster(options, stack, "1s")
        for _ in range(options.rounds):
            cluster.age(cluster.jobs + options.round_jobs)
            time.sleep(2)
            cluster.command("gc")
            assert int(cluster.sql("SELECT count(*) FROM anthill.journals")) == 0
            cluster.sql("VACUUM")
            database, nodes = cluster.disk_mib()
            totals.append(database + nodes)
            sizes = "SELECT relname, pg_total_relation_size(relid) / 1024 FROM pg_stat_user_tables"
            print("KiB:", cluster.by_name(sizes).most_common(12), file=sys.stderr)
            print(f"| {cluster.jobs:,} | {database:,.1f} | {nodes:,.1f} |")
    half = len(totals) // 2
    growth = (totals[-1] - totals[half - 1]) * 2**20
    per_job = growth / ((len(totals) - half) * options.round_jobs)
    ratio = totals[-1] / totals[half - 1]
    verdict = "levels off" if ratio <= 1.1 else "does not level off"
    print(f"\nDisk use {verdict}: in the second half it changed by a factor of")
    print(f"{ratio:.2f} (at most 1.1), or by {per_job:,.0f} bytes per job.")
    return ratio <= 1.1


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--only", choices=("costs", "retention"), help="default: both")
    add("--anthill", default=f"{ROOT}/target/release/anthill")
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
    add("--postgres", type=Path, default=programs, help="the directory of `initdb`")
    add("--nodes", type=int, default=3)
    add("--small", type=int, default=10_000, help="stored jobs")
    add("--large", type=int, default=100_000, help="stored jobs")
    add("--sample", type=int, default=1000, help="jobs in each of three CPU samples")
    add("--settle", type=float, default=SETTLE_SECONDS, help="seconds before idling")
    add("--idle", type=float, default=60, help="seconds of measured idling")
    add("--rounds", type=int, default=8, help="rounds of retention")
    add("--round-jobs", type=int, default=2000)
    options = parser.parse_args()
    least = 3 * options.sample
    if options.small < least or options.large < options.small + least:
        parser.error("--small and the step to --large must each hold three samples")
    if options.rounds < 2:
        parser.error("--rounds must be at least 2")
    is_flat = options.only == "retention" or compare(options)
    # The first table is kept if the second part is interrupted.
    sys.stdout.flush()
    levels_off = options.only == "costs" or retention(options)
    sys.exit(0 if is_flat and levels_off else 1)


if __name__ == "__main__":
    main()
