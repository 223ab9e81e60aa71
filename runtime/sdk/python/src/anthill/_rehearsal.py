"""Rehearses a crash: runs a job once, replays it in new processes, and compares what they did."""

import contextlib
import difflib
import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from . import _local
from ._client import Client, is_pending
from ._probe import KILL_VARIABLE, LOG_VARIABLE

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._options import JobOptions

Entry = dict[str, Any]

# Once a task of a job with this label starts again, the daemon serves it only from its record.
_LABEL = "anthill-rehearsal"
_DIFF_LINES_MAX = 20
# By table: the setting that a rehearsal's daemon needs.
_SETTINGS = {"serve": 'listen = "off"', "telemetry": 'metrics_addr = "127.0.0.1:0"', "policy": "self_approval = true"}
# The keys that those replace, and those by which it would act in place of the real daemon.
_OMITTED = re.compile(r"(serve\.(listen|tls|triggers|webhooks)|telemetry\.metrics_addr|policy\.self_approval)[.=]")
_REMEDY = "declare it as `memory` if it changes nothing else, or return the change in its result"


class RehearsalFailed(AssertionError):
    """A job would not end the same after a crash, or did not end at all."""


@dataclass(frozen=True)
class Rehearsal:
    """A rehearsal that passed: the job's result, the names of its steps, and the steps after which it was killed."""

    result: Any
    steps: list[str]
    kills: list[int]


def rehearse(
    worker: str | os.PathLike[str] | Sequence[str],
    goal: str,
    *,
    role: str | None = None,
    at: Collection[int | str] | None = None,
    approve: bool = False,
    ignore: Collection[str] = (),
    config: str | None = None,
    timeout: float = 600,
    **job: "Unpack[JobOptions]",
) -> Rehearsal:
    """Runs a job on a temporary daemon, and raises RehearsalFailed unless it ends the same after a crash.

    `worker` is the path of a worker's script, or its command. Only the first run calls models and tools. It is killed
    when its handler has returned, and a replay is killed after each step in `at`, by number or name; by default after
    the middle one. `approve` approves the first run's calls. `ignore` names variables that a crash may reset, and hosts
    that may get a request twice. `config` is TOML for the daemon, by default that in ANTHILL_CONFIG. `timeout`
    applies to each process.
    """
    __tracebackhide__ = True
    command = [sys.executable, os.fspath(worker)] if isinstance(worker, str | os.PathLike) else list(worker)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("ANTHILL_")}
    with (
        tempfile.TemporaryDirectory(prefix="anthill-") as directory,
        _config_file(config, directory) as file,
        _local.daemon(Path(directory), None, {**environment, "ANTHILL_CONFIG": file}),
        Client(server := os.path.join(directory, "anthill.sock")) as client,
    ):
        runs = _Runs(command, {**environment, "ANTHILL_SERVER": server}, Path(directory), client, timeout)
        job["labels"] = {**(job.get("labels") or {}), _LABEL: "true"}
        first = runs.first(lambda roles: client.submit(role or _only(roles), goal, **job), approve)
        _check_outside(first, ignore)
        steps = [entry["step"] for entry in first if "step" in entry]
        kills = _kill_points(steps, at)
        for kill in [None, *kills]:
            replay = runs.replay(kill) if kill else []
            if not _last(replay, "stopped"):
                replay = runs.replay(None)
            if faults := _compare(first, replay, ignore):
                when = f"after step {kill}, `{steps[kill - 1]}`" if kill else "after its last step"
                raise RehearsalFailed("\n".join([f"the job does not end the same if its worker dies {when}:", *faults]))
        _check_inner(first, ignore)
        return Rehearsal(_last(first, "result")["result"], steps, kills)


@contextlib.contextmanager
def _config_file(config: str | None, directory: str) -> Iterator[str]:
    if config is None and (given := os.environ.get("ANTHILL_CONFIG")):
        config = Path(given).read_text("utf-8-sig")
        # Its paths are relative to its directory.
        if os.access(parent := Path(given).absolute().parent, os.W_OK):
            directory = str(parent)
    handle, file = tempfile.mkstemp(".toml", ".anthill-rehearsal-", directory)
    try:
        with open(handle, "w", encoding="utf-8") as opened:
            opened.write(_with_settings(config or ""))
        yield file
    finally:
        os.remove(file)


def _with_settings(config: str) -> str:
    """Edits TOML by its lines, because Python 3.10 cannot parse it. The daemon rejects a key that is left twice."""
    lines, table, missing = [], "", dict(_SETTINGS)
    for line in config.split("\n"):
        bare = re.sub(r"""[\s"']""", "", line)
        if header := re.fullmatch(r"\[+([^],]+)]+(#.*)?", bare):
            table = f"{header[1]}."
        if not _OMITTED.match(table if header else table + bare):
            lines.append(line)
        if header and header[1] in missing:
            lines.append(missing.pop(header[1]))
    return "\n".join([*(f"{name}.{setting}" for name, setting in missing.items()), *lines])


class _Runs:
    """Runs the worker's processes, one at a time, and returns their logs."""

    def __init__(
        self, command: list[str], environment: dict[str, str], directory: Path, client: Client, timeout: float
    ) -> None:
        self._command = command
        self._environment = environment
        self._logs = (directory / f"run-{number}.jsonl" for number in itertools.count())
        self._client = client
        self._timeout = timeout
        self._job_id = ""

    def first(self, submit: Callable[[list[str]], str], approve: bool) -> list[Entry]:
        __tracebackhide__ = True
        with self._process(None) as (ticks, read):
            for _ in ticks:
                if not self._job_id and (connected := _last(read(), "roles")):
                    self._job_id = submit(connected["roles"])
                if calls := self._job_id and self._client.approvals(job_id=self._job_id):
                    if not approve:
                        raise RehearsalFailed("a call needs approval; use the option `approve` to let it run once")
                    self._client.approve(calls[0]["approval"]["approval_id"])
                elif self._job_id and self._has_stopped() and not self._client.approvals(job_id=self._job_id):
                    break
            if not _last(log := read(), "result"):
                raise RehearsalFailed(f"the first run did not end, so there is nothing to replay: {self._why(log)}")
            return log

    def replay(self, kill: int | None) -> list[Entry]:
        with self._process(kill) as (ticks, read):
            has_stopped = any(self._has_stopped() for _ in ticks)
            log = read()
            has_failed = has_stopped or _last(log, "error") or not (kill or _last(log, "result"))
            return [*log, {"stopped": self._why(log)}] if has_failed else log

    def _has_stopped(self) -> bool:
        return not is_pending(self._client.show(self._job_id), through_pauses=False)

    def _why(self, log: list[Entry]) -> str:
        if error := _last(log, "error"):
            return str(error["error"])
        detail = self._job_id and self._client.show(self._job_id).get("detail")
        return detail or f"`{' '.join(self._command)}` exited without a result; it must run an anthill worker"

    @contextlib.contextmanager
    def _process(self, kill: int | None) -> Iterator[tuple[Iterator[None], Callable[[], list[Entry]]]]:
        """Starts a worker, and yields an iterator that ticks until it has exited, and a reader of its log."""
        (log := next(self._logs)).touch()
        environment = {**self._environment, LOG_VARIABLE: str(log), KILL_VARIABLE: str(kill or "")}
        deadline = time.monotonic() + self._timeout

        def ticks() -> Iterator[None]:
            while process.poll() is None:
                if time.monotonic() > deadline:
                    raise RehearsalFailed(f"the worker has not ended its job after {self._timeout} s")
                time.sleep(0.05)
                yield

        with subprocess.Popen(self._command, env=environment) as process:
            try:
                yield ticks(), lambda: [json.loads(line) for line in log.read_text("utf-8").split("\n")[:-1]]
            finally:
                process.kill()


def _only(roles: list[str]) -> str:
    if len(roles) != 1:
        raise ValueError(f"the worker has the roles {', '.join(roles)}; choose one with the option `role`")
    return roles[0]


def _last(log: list[Entry], kind: str) -> Entry:
    return next((entry for entry in reversed(log) if kind in entry), {})


def _check_outside(first: list[Entry], ignore: Collection[str]) -> None:
    """Stops the rehearsal before a replay can repeat a request."""
    lines = {entry["outside"]: entry["line"] for entry in first if "outside" in entry}
    faults = [f"- {line or 'a library'} sends to `{host}`" for host, line in lines.items() if host not in ignore]
    if faults:
        remedy = "make each a step with `task.as_step`, or name its host in `ignore` if it may be repeated"
        raise RehearsalFailed("\n".join([f"a replay would repeat requests outside any step; {remedy}:", *faults]))


def _check_inner(first: list[Entry], ignore: Collection[str]) -> None:
    """A replay skips the steps within a recorded read, so only the first run shows what a crash among them loses."""
    for entry in first:
        if lost := sorted(set(entry.get("variables", ())) - set(ignore)):
            step = _named({**entry, "step": entry["inner"]})
            fault = f"- {step} changes `{'`, `'.join(lost)}`, which a crash loses; {_REMEDY}"
            raise RehearsalFailed(f"the job does not end the same if its worker dies within a read:\n{fault}")


def _kill_points(steps: list[str], at: Collection[int | str] | None) -> list[int]:
    if at is None:
        return [(len(steps) + 1) // 2] if steps else []
    if unknown := [each for each in at if each not in steps and each not in range(1, len(steps) + 1)]:
        raise ValueError(f"the job has no step {unknown[0]!r}; its steps, from 1, are {steps}")
    return [number for number, name in enumerate(steps, 1) if number in at or name in at]


def _compare(first: list[Entry], replay: list[Entry], ignore: Collection[str]) -> list[str]:
    """Describes how a replay differs from the first run, and names the tools that may be the cause."""
    faults = []
    old, new = _last(first, "result"), _last(replay, "result")
    if stopped := _last(replay, "stopped"):
        faults.append(f"- the replay stopped: {stopped['stopped']}")
        if (request := _last(replay, "request")).get("line"):
            faults.append(f"- its last request was {request['request']}, at {request['line']}")
    else:
        if old["result"] != new["result"]:
            faults += ["- its result differs:", *_diff(old["result"], new["result"])]
        writes = [(entry["step"], entry["args"]) for entry in replay if "step" in entry]
        for entry in first:
            if entry.get("effect", "read") != "read" and (entry["step"], entry["args"]) not in writes:
                faults.append(f"- it does not ask for the write `{entry['step']}` again")
    if losses := _lost_memory(first, replay, ignore):
        return [*faults, *losses, "- if a variable is only a cache, name it in `ignore`"]
    # The change may be inside a library's object.
    skipped = ", ".join({_named(entry): None for entry in first if entry.get("step") and entry["line"]})
    if faults and skipped:
        faults.append(f"- a replay may skip {skipped}; if one changes memory, {_REMEDY}")
    return faults


def _named(step: Entry) -> str:
    return f"`{step['step']}`" + (f" ({step['line']})" if step["line"] else "")


def _lost_memory(first: list[Entry], replay: list[Entry], ignore: Collection[str]) -> list[str]:
    faults = []
    old, new = _last(first, "result"), _last(replay, "result")
    for entry in {each["step"]: each for each in first if each.get("changed")}.values():
        changed = {name for each in first if each.get("step") == entry["step"] for name in each["changed"]}
        # If the replay did not end, a change is restored if the replayed step made it too.
        restored = {name for each in replay if each.get("step") == entry["step"] for name in each["changed"]}
        if new:
            restored = {name for name in changed if old["memory"].get(name) == new["memory"].get(name)}
        if lost := sorted(changed - restored - set(ignore)):
            faults.append(f"- {_named(entry)} changes `{'`, `'.join(lost)}`, which a crash loses; {_REMEDY}")
    return faults


def _diff(old: Any, new: Any) -> list[str]:
    old, new = [each if isinstance(each, str) else json.dumps(each, indent=1) for each in (old, new)]
    lines = difflib.unified_diff(old.splitlines(), new.splitlines(), "first run", "replay", n=1, lineterm="")
    return [f"    {line:.200}" for line in itertools.islice(lines, _DIFF_LINES_MAX)]
