"""The worker: leases tasks, keeps their leases alive, and drains."""

import asyncio
import contextlib
import functools
import hashlib
import json
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING, Any, Literal, TypedDict, TypeVar

from ._check import Check
from ._client import Client, is_pending
from ._errors import AnthillError, LeaseLost
from ._frameworks.hooks import follow_threads
from ._http import Transport, delay, is_transient
from ._lease import Lease
from ._local import daemon_if_needed
from ._options import JobOptions
from ._probe import RehearsedRun, is_rehearsed, watch_requests, write_log
from ._role import Role
from ._run import Run
from ._steps import log, present
from ._threads import spawn, start
from ._wire import decode, encode

if TYPE_CHECKING:
    from typing_extensions import Unpack

# How often a worker without a free slot asks for the tasks that it holds. The daemon reserves them for two seconds.
_HELD_POLL_SECONDS = 0.5
# The longest time between two checks of whether the job of a waiting handler has ended.
_JOB_CHECK_SECONDS_MAX = 30
# Identifies the goal and the options of a job that `run_job` has submitted without an idempotency key.
_CALL_LABEL = "anthill-run-job"

Handler = TypeVar("Handler", bound=Callable[..., Any])


class Card(TypedDict, total=False):
    """What a role can do, beside its description. `cost` is in US dollars per task."""

    version: str
    tags: list[str]
    tools: list[str]
    cost: float
    sensitivity: Literal["public", "internal", "confidential", "restricted"]


class Worker:
    """Runs up to `slots` tasks at once for a daemon. `server` and `key` default to ANTHILL_SERVER and ANTHILL_KEY.

    A task moves to another worker `lease_seconds` after this one's last sign of life. A job's tasks go only to
    workers of the `version` that its bundle names. A `candidate` version gets jobs only from a rollout.

    A handler whose task waits for a person or for the daemon frees its slot, and waits in place for up to
    `wait_seconds`. Beyond that or `waiting_max` handlers, the oldest is stopped, and its task is later replayed.
    A handler continues without waiting for a slot, because those that have one may be waiting for its locks.
    """

    def __init__(
        self,
        server: str | None = None,
        key: str | None = None,
        *,
        version: str | None = None,
        slots: int = 8,
        lease_seconds: int = 30,
        declare: bool = True,
        candidate: bool = False,
        wait_seconds: float = 3600,
        waiting_max: int = 256,
    ) -> None:
        if slots < 1 or not 1 <= lease_seconds <= 300:
            raise ValueError("`slots` must be at least 1, and `lease_seconds` from 1 to 300")
        if not 0 <= wait_seconds <= 30 * 86400 or not 0 <= waiting_max <= 5000:
            raise ValueError("`wait_seconds` must be from 0 to 30 days, and `waiting_max` from 0 to 5000")
        if is_rehearsed():
            # Whatever the script says, it must not take the tasks of a real daemon.
            server, slots, lease_seconds, declare, candidate = os.environ["ANTHILL_SERVER"], 1, 10, True, False
        self._key = key
        self._has_default_server = not (server or os.environ.get("ANTHILL_SERVER"))
        self._connected: Future[None] = Future()
        self._wait_seconds = wait_seconds
        self._waiting_max = waiting_max
        # Polls have their own transport, so that a drain can interrupt them alone.
        self._transport, self._polls = Transport(server, key), Transport(server, key)
        self._version, self._slots, self._lease_seconds, self._declares = version, slots, lease_seconds, declare
        self._is_candidate = candidate
        self._roles: dict[str, Role] = {}
        self._leases: dict[str, Lease] = {}
        self._runs: dict[str, Run] = {}
        self._waiting: dict[Future[None], Run] = {}
        self._changed = threading.Condition()
        self._stopping = threading.Event()

    def role(
        self,
        name: str,
        *,
        description: str | None = None,
        output: Literal["text", "json"] | None = None,
        model: str | None = None,
        seconds_max: int | None = None,
        card: Card | None = None,
        check: Check | None = None,
    ) -> Callable[[Handler], Handler]:
        """Registers the decorated function, `(task)` or `(task, value)`, as the handler of a role.

        `output` is `text` by default if the handler is annotated to return `str`, and otherwise `json`.

        `check(value, result)` returns a bool, a score from 0 to 1, or a lesson for later tasks, which scores 0.
        """
        declaration = present(
            version=self._version,
            description=description,
            output=output,
            model=model,
            seconds_max=seconds_max,
            card=card,
            check=bool(check) or None,
            candidate=self._is_candidate or None,
        )

        def register(handler: Handler) -> Handler:
            if name in self._roles:
                raise ValueError(f"role `{name}` already has a handler")
            self._roles[name] = Role(name, handler, declaration, check)
            return handler

        return register

    def run(self) -> None:
        """Runs tasks until `stop`, SIGTERM or SIGINT, and returns when those in flight have ended.

        Raises AnthillError if the daemon rejects the key or a role. An unavailable daemon is retried for ever.
        """
        if not self._roles:
            raise ValueError("the worker has no roles; add one with `@worker.role(NAME)`")
        follow_threads()
        loop: Future[asyncio.AbstractEventLoop] = Future()
        drained: Future[None] = Future()
        drained.set_running_or_notify_cancel()

        async def host_async_handlers() -> None:
            with self._transport.on_running_loop():
                loop.set_result(asyncio.get_running_loop())
                await asyncio.wrap_future(drained)

        spawn(lambda: asyncio.run(host_async_handlers()))
        spawn(lambda: self._send_heartbeats(drained))
        try:
            with self._stopped_by_signals():
                serving = spawn(lambda: self._serve(loop.result()))
                # A signal that another thread receives does not interrupt this wait, so it needs a timeout.
                while not wait([serving], 0.5).done:
                    pass
                serving.result()
        finally:
            drained.set_result(None)
            self._transport.close()
            self._polls.close()

    def run_job(
        self, role: str, goal: str = "", *, idempotency_key: str | None = None, **job: "Unpack[JobOptions]"
    ) -> str:
        """Submits a job for one of this worker's roles, works until it has ended, and returns its output as text.

        If no daemon is named and none runs on the data directory, one runs for the time of this call. It waits for
        approvals, and raises JobError if the job fails or pauses for another reason. After a crash, a call with the
        same `idempotency_key` continues the same job. Without a key, a call that starts its own daemon continues an
        unfinished job with the same goal and options, and raises RuntimeError if there is another. A worker runs once.
        """
        if role not in self._roles:
            raise ValueError(f"the worker has no role `{role}`; add it with `@worker.role({role!r})`")
        if self._stopping.is_set():
            raise RuntimeError("this worker has stopped; create another one for the next job")
        if is_rehearsed():
            self.run()
            sys.exit()
        server = self._transport.server
        call = json.dumps(decode(encode([role, goal, present(**job)])), sort_keys=True)
        digest = None if idempotency_key else hashlib.sha256(call.encode()).hexdigest()[:32]
        if digest:
            job["labels"] = {**(job.get("labels") or {}), _CALL_LABEL: digest}
        with daemon_if_needed(server, self._has_default_server) as own, Client(server, self._key) as client:
            job_id = self._abandoned_job(client, digest) if own else None
            running = spawn(self.run)
            try:
                wait([running, self._connected], return_when="FIRST_COMPLETED")
                if running.done():
                    running.result()
                job_id = job_id or client.submit(role, goal, idempotency_key=idempotency_key, **job)
                return client._output(job_id, _wait_through_approvals(client, job_id))
            finally:
                self.stop()
                # After an interrupt, a task may still be running. Its job resumes with the next worker.
                for run in list(self._runs.values()):
                    run.end()
                wait([running])

    def _abandoned_job(self, client: Client, digest: str | None) -> str | None:
        """Returns the unfinished job of an equal call. This worker would also resume any other, so that is an error."""
        found = None
        # A filter by state would miss a job that the daemon is just resuming.
        for job in client.jobs(limit=None):
            job_id, label = job["job_id"], (job.get("labels") or {}).get(_CALL_LABEL)
            if job["status"] not in ("running", "paused") or job.get("bundle") not in self._roles:
                continue
            if not digest and not label:
                continue
            if found or label != digest:
                raise RuntimeError(
                    f"job {job_id} of the role `{job['bundle']}` is unfinished, with the goal {job['goal']!r:.200}; "
                    f"repeat the call that submitted it to continue it, or run `anthill job cancel {job_id}`"
                )
            found = job_id
        if found:
            log.warning("continuing the unfinished job %s, which has the same goal and options", found)
        return found

    def stop(self) -> None:
        """Starts a drain: the worker takes no more tasks. Any thread may call it."""
        with self._changed:
            self._stopping.set()
            self._changed.notify_all()
            waiting = dict(self._waiting)
        self._polls.interrupt()
        # A signal handler may call this, and must not wait for a run's lock.
        for over, run in waiting.items():
            start(functools.partial(run.expire, over))

    def _serve(self, loop: asyncio.AbstractEventLoop) -> None:
        request = present(roles=list(self._roles), version=self._version, lease_seconds=self._lease_seconds)
        try:
            for role in self._roles.values() if self._declares else ():
                self._persist("/worker/roles", role.declaration)
            is_connected = False
            while (slots := self._free_slots()) is not None:
                with self._changed:
                    poll = {"slots": slots, "holding": list(self._runs), "wait_seconds": 25 if slots else 0}
                if not is_connected:
                    poll["wait_seconds"] = 0
                response = self._persist("/worker/lease", {**request, **poll}) if slots or poll["holding"] else None
                if response and not is_connected:
                    is_connected = True
                    self._log_connection()
                for task in response["tasks"] if response else ():
                    self._take(task, loop)
        finally:
            with self._changed:
                log.info("draining %d tasks", len(self._leases))
                self._changed.wait_for(lambda: not self._leases)

    def _log_connection(self) -> None:
        self._connected.set_result(None)
        if is_rehearsed():
            return write_log(roles=list(self._roles))
        version = f", version {self._version}" if self._version else ""
        text = f"connected to {self._transport.server} for the roles {', '.join(self._roles)}{version}"
        if log.hasHandlers():
            log.info("%s", text)
        else:
            print(f"anthill: {text}", file=sys.stderr)

    def _free_slots(self) -> int | None:
        """Returns the number of slots for the next poll, or None when the worker stops."""
        with self._changed:
            while not self._changed.wait_for(
                lambda: self._stopping.is_set() or len(self._leases) < self._slots, _HELD_POLL_SECONDS
            ):
                if any(run.may_need_lease for run in self._runs.values()):
                    return 0
            return None if self._stopping.is_set() else self._slots - len(self._leases)

    def _take(self, task: dict[str, Any], loop: asyncio.AbstractEventLoop) -> None:
        lease = Lease(self._transport, task["token"], task["job_id"])
        begin = task.get("begin")
        with self._changed:
            self._leases[lease.token] = lease
            is_new = begin and begin["task"]["id"] not in self._runs
        lease.on_end(functools.partial(self._release, lease))
        if is_new:
            self._start(self._roles[task["role"]], lease, begin, loop)
        else:
            start(lambda: self._continue(self._roles[task["role"]], lease, begin, loop))

    def _continue(self, role: Role, lease: Lease, begin: Any, loop: asyncio.AbstractEventLoop) -> None:
        """Gives a lease to the task's waiting handler if possible, and otherwise to a new one."""
        try:
            begin = begin or lease.begin()
            with self._changed:
                run = self._runs.get(begin["task"]["id"])
            if not (run and run.attach(lease, begin)):
                self._start(role, lease, begin, loop)
        except (AnthillError, LeaseLost) as error:
            log.info("a leased task did not start: %s", error)
            lease.end()

    def _start(self, role: Role, lease: Lease, begin: Any, loop: asyncio.AbstractEventLoop) -> None:
        task_id = begin["task"]["id"]
        kind = RehearsedRun if is_rehearsed() else Run
        run = kind(lease, begin, lambda run, over: self._hold(run, lease.job_id, over))
        if isinstance(run, RehearsedRun):
            run.stop_worker = self.stop
            watch_requests()

        def forget() -> None:
            with self._changed:
                if self._runs.get(task_id) is run:
                    del self._runs[task_id]

        with self._changed:
            self._runs[task_id] = run
        run.on_end(forget)
        role.start(run, loop)

    def _hold(self, run: Run, job_id: str, over: Future[None]) -> None:
        """Lets a run wait for its next lease, within the limits on time and number, and while its job is open."""
        with self._changed:
            self._waiting[over] = run
            surplus = len(self._waiting) - (0 if self._stopping.is_set() else self._waiting_max)
            evicted = {key: self._waiting.pop(key) for key in list(self._waiting)[: max(surplus, 0)]}
        for key, each in evicted.items():
            each.expire(key)
        start(lambda: self._time_out(run, job_id, over))

    def _time_out(self, run: Run, job_id: str, over: Future[None]) -> None:
        left, pause = self._wait_seconds, 1.0
        while not wait([over], min(pause, left)).done:
            left, pause = left - pause, min(2 * pause, _JOB_CHECK_SECONDS_MAX)
            if left <= 0 or self._has_ended(job_id):
                run.expire(over)
                over.result()
        with self._changed:
            self._waiting.pop(over, None)

    def _has_ended(self, job_id: str) -> bool:
        try:
            with self._transport.open("GET", f"/jobs/{job_id}", None, {}, 10) as response:
                return decode(response.read())["status"] in ("succeeded", "failed", "cancelled")
        except AnthillError:
            return False

    def _release(self, lease: Lease) -> None:
        with self._changed:
            del self._leases[lease.token]
            self._changed.notify_all()

    def _persist(self, path: str, body: dict[str, Any]) -> Any:
        """Repeats a request until it succeeds, or returns None when the worker stops."""
        failures = 0
        while not self._stopping.is_set():
            try:
                return self._polls.post(path, body)
            except AnthillError as error:
                if not is_transient(error) and (error.status or 0) < 500:
                    raise
                if failures == 0 and not self._stopping.is_set():
                    log.warning("%s (retrying)", error)
                failures += 1
                self._stopping.wait(min(delay(failures, error), _HELD_POLL_SECONDS if self._runs else 60))
        return None

    def _send_heartbeats(self, drained: Future[None]) -> None:
        while not wait([drained], self._lease_seconds / 4).done:
            with self._changed:
                leases = dict(self._leases)
            if not leases:
                continue
            try:
                response = self._transport.post("/worker/heartbeat", {"tokens": list(leases)}, self._lease_seconds / 3)
            except AnthillError as error:
                log.info("heartbeat failed: %s", error)
                # Without a valid key, no lease can be extended.
                response = {"lost": list(leases) if error.status in (401, 403) else []}
            for token in response["lost"]:
                leases[token].end(is_suspended=token in response.get("suspended", ()))

    @contextlib.contextmanager
    def _stopped_by_signals(self) -> Iterator[None]:
        def on_signal(number: int, _: object) -> None:
            if self._stopping.is_set():
                raise SystemExit(128 + number)
            self.stop()

        numbers = (signal.SIGTERM, signal.SIGINT) if threading.current_thread() is threading.main_thread() else ()
        previous = {number: signal.signal(number, on_signal) for number in numbers}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler)


def _wait_through_approvals(client: Client, job_id: str) -> dict[str, Any]:
    announced: set[str] = set()
    while (job := client.wait(job_id))["status"] == "paused":
        calls = {call["approval"]["approval_id"] for call in client.approvals(job_id=job_id)}
        if not calls and not is_pending(job := client.show(job_id), through_pauses=False):
            break
        for approval_id in calls - announced:
            print(f"anthill: a call needs approval; see `anthill approval show {approval_id}`", file=sys.stderr)
        announced |= calls
        time.sleep(0.5)
    return job
