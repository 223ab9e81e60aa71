"""One run of a handler, which may outlive its lease and continue under the task's next one."""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Generator, Iterator, Mapping
from concurrent import futures
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NoReturn

from . import _exceptions
from ._errors import AnthillError, LeaseLost, PermanentError
from ._lease import Lease, Message, Room
from ._threads import in_thread, spawn
from ._wire import decode, encode, restore_integers, to_json

if TYPE_CHECKING:
    from ._steps import Step

# The daemon queues 64 messages. The rest is for those within exclusive steps, which the others wait for.
_IN_FLIGHT_MAX = 48
_INNER_IN_FLIGHT_MAX = 8
# A daemon may reject a larger request before it has read it, and asyncio would lose that response.
_ON_LOOP_BYTES_MAX = 1024 * 1024

# The model calls on an event loop, which keeps no reference to them.
_model_calls: set[asyncio.Task[bytes]] = set()


@dataclass(eq=False)
class OpenStep:
    """A step between its `run` and its result."""

    intent: bytes
    id: str
    args: dict[str, Any]
    is_exclusive: bool
    #: The number of exclusive steps that it is within.
    depth: int
    room: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(_INNER_IN_FLIGHT_MAX))
    has_inner_requests: bool = False
    #: Its result, once it has one.
    result: Message | None = None
    #: What its tool has changed in the run context. It is recorded even if the step has no value.
    changes: Message | None = None


@dataclass(frozen=True)
class Scope:
    """The run that code belongs to, and its open steps, outermost first."""

    run: "Run"
    steps: tuple[OpenStep, ...] = ()
    #: Whether it is that of a thread which the run has started, and which may go on to serve others.
    is_loose: bool = False
    #: Whether it is that of an agent which such a thread runs without a stand-in, perhaps for another task.
    is_presumed: bool = False


scope: ContextVar[Scope | None] = ContextVar("anthill_scope", default=None)
# Whether the caller is within `Run.settle`.
_is_settling = ContextVar("anthill_is_settling", default=False)


def open_steps() -> tuple[OpenStep, ...]:
    return current.steps if (current := scope.get()) else ()


def path() -> str:
    """Returns the text by which a request names the steps that it is made within, and notes the request in them."""
    for step in (steps := open_steps()):
        step.has_inner_requests = True
    return "".join(f"{step.id}/" for step in steps)


def step_id() -> str | None:
    """Returns the ID of the step that the caller is in. A write's is stable, so it can serve as an idempotency key."""
    return steps[-1].id if (steps := open_steps()) else None


class Run:
    """Sends a handler's requests, and holds them while the task has no lease. Thread-safe.

    `on_suspended` gets a future that is done when the wait is over. It must not block, and must expire a run that waits
    too long.
    """

    def __init__(
        self, lease: Lease, description: Mapping[str, Any], on_suspended: Callable[["Run", Future[None]], object]
    ) -> None:
        self.description = description
        self.has_finished = False
        #: The state of `task.wrap`, once the handler has called it.
        self.tools: Any = None
        self._on_suspended = on_suspended
        self._lock = threading.RLock()
        self._lease: Lease | None = lease
        self._latest = lease
        self._wait = _pending()
        self._ended = _pending()
        self._is_resumable = True
        self._answered: list[bytes] = []
        self._proposals: list[Message] = []
        self._open: list[OpenStep] = []
        # For each open call of `settle`, the steps that it was made within.
        self._settling: dict[Future[None], set[OpenStep]] = {}
        self._room = threading.Semaphore(_IN_FLIGHT_MAX)
        # For each reply of a model, the steps that its call was made within.
        self._replies: list[tuple[OpenStep, ...]] = []
        # For each open model call, the number of replies before it was sent.
        self._open_calls: list[int] = []
        lease.on_end(lambda: self._detach(lease))

    @property
    def has_ended(self) -> bool:
        return self._ended.done()

    @property
    def may_need_lease(self) -> bool:
        """Whether it waits for a lease, or has a step open whose lease may have ended unnoticed."""
        return self._lease is None or bool(self._open)

    def on_end(self, callback: Callable[[], object]) -> None:
        self._ended.add_done_callback(lambda _: callback())

    def end(self) -> None:
        with self._lock:
            if self.has_ended:
                return
            lease, self._lease = self._lease, None
            self._ended.set_result(None)
            self._wait.set_result(None)
        if lease:
            lease.end()

    def expire(self, wait: Future[None]) -> None:
        """Ends a run that still waits. One that is taking up a new lease is spared unless it loses that too."""
        with self._lock:
            if wait.done():
                return
            if (lease := self._latest).has_ended:
                return self.end()
        # Ending it now would cost the task an attempt.
        lease.on_end(lambda: self.expire(wait))

    def attach(self, lease: Lease, description: Mapping[str, Any]) -> bool:
        """Continues under a new lease. If it returns False, the run has ended, and the lease is free for a new one."""
        if any(description[part] != self.description[part] for part in ("task", "input", "rejected")):
            self.end()
        self._latest.end(is_suspended=True)
        self._detach(self._latest)
        with self._lock:
            self._latest = lease
            settled = self._replies[: min(self._open_calls, default=len(self._replies))]
            replies = sum(not any(step.result for step in steps) for steps in settled)
            resume = {"resume": {"replies": replies, "requests": list(map(decode, self._answered))}}
            # A step cannot be announced while an exclusive one is open that it is not within.
            steps = sorted(self._open, key=lambda step: (step.depth, step.is_exclusive))
        try:
            if self.has_ended or not self._is_resumable or not _is_accepted(lease, resume):
                self.end()
                return False
            for proposal in self._proposals:
                lease.send(proposal)
            for step in steps:
                self._announce(lease, step)
        except LeaseLost:
            if not lease.is_suspended:
                self.end()
            return True
        with self._lock:
            if not (has_ended := self.has_ended):
                self._lease = lease
                over, self._wait = self._wait, _pending()
                over.set_result(None)
        if has_ended:
            lease.fail("its handler ended while it was being resumed", again=True)
        lease.on_end(lambda: self._detach(lease))
        return True

    def send(self, message: Message, step: OpenStep | None = None) -> Any:
        """Returns the answer to a message, with an OpenStep as its `run`. A `done` needs its `step`.

        Returns None for a `done` whose outcome is unknown, if the lease ends first. Its intent must be sent again.
        """
        futures.wait(self._awaited_by(message))
        with self._model_call() if "ask" in message else contextlib.nullcontext():
            while True:
                lease = self.attached()
                if step and step.result:
                    return step.result
                if not self._prepare(lease, message, step):
                    continue
                try:
                    answer = lease.send(message, self._room_for(message, step))
                except LeaseLost:
                    answer = None
                else:
                    if self._accept(lease, message, step, answer):
                        return answer
                if step and message["done"].get("unknown"):
                    return None

    async def asend(
        self, message: Message, step: OpenStep | None = None, if_late: Callable[[Message], object] = lambda _: None
    ) -> Any:
        """Like `send`, and needs no thread while the lease lasts. `if_late` gets a result after a cancellation."""
        if settling := self._awaited_by(message):
            await in_thread(lambda: futures.wait(settling))
        lease = self._lease
        if lease and not (step and step.result) and self._prepare(lease, message, step):

            def withdraw(answer: Any) -> None:
                if run := answer and answer.get("run"):
                    done = {"id": run["id"], "ok": False, "text": "the step was cancelled before it started"}
                    lease.send({"done": done})
                elif answer:
                    if_late(answer)

            try:
                answer = await lease.asend(message, self._room_for(message, step), if_cancelled=withdraw)
                if self._accept(lease, message, step, answer):
                    return answer
            except asyncio.CancelledError:
                self._forget(step, decode(step.intent) if step else message)
                raise
            except LeaseLost:
                pass
            if step and message["done"].get("unknown"):
                return None
        try:
            return await self.in_thread(lambda: self.send(message, step))
        except asyncio.CancelledError:
            # The handler would go on without a request that a person may yet approve.
            self.end()
            raise

    async def in_thread(self, function: Callable[[], Any]) -> Any:
        try:
            return await in_thread(function)
        except LeaseLost as error:
            if asyncio.get_running_loop() is self._latest.transport.loop:
                # The handler is being cancelled. Its other asyncio tasks would log any other exception as a fault.
                raise asyncio.CancelledError from error
            raise

    def settle(self, function: Callable[[Lease], object]) -> Future[None]:
        """Calls `function` in the background with the latest lease. New requests wait for it."""
        lease = self._latest

        def call() -> None:
            _is_settling.set(True)
            try:
                function(lease)
            except BaseException:
                self.end()
                raise

        self._settling[future := spawn(call)] = set(open_steps())
        future.add_done_callback(self._settling.pop)
        return future

    def _awaited_by(self, message: Message) -> list[Future[None]]:
        if "done" in message or "progress" in message or _is_settling.get():
            return []
        # A cancelled request may be queued behind an open step that it is not within, which must be able to end.
        return [future for future, steps in self._settling.copy().items() if steps.issuperset(open_steps())]

    def cancel(self, step: OpenStep) -> None:
        """Reports in the background that a step was cancelled while it ran."""
        self._forget(step, intent := decode(step.intent))
        if not (lease := self._lease):
            return self.end()
        # A write's text is never replayed: a person or a repeat supplies its outcome.
        record = _exceptions.record(None, step.changes) if intent["step"]["effect"] == "read" else ""
        done = {"id": step.id, "ok": False, "unknown": True, "text": "the step was cancelled" + record}
        lease.report(lambda: lease.send({"done": done}))

    def call_model(self, route: str, body: bytes, headers: Mapping[str, str]) -> Generator[bytes, None, None]:
        """Yields the response of the model endpoint as it arrives."""
        headers = {**headers, "anthill-within": path()}
        room = self._room_for({}, None)
        steps = open_steps()
        has_begun = False
        with self._model_call():
            while True:
                try:
                    for part in self.attached().call_model(route, body, headers, room):
                        # Without keep-alive comments, a call that has had no output can be sent again.
                        if has_begun := has_begun or not (part.startswith(b":") and part.count(b"\n") == 2):
                            yield part
                    break
                except LeaseLost:
                    if has_begun or self.has_ended:
                        self.end()
                        raise
            with self._lock:
                self._replies.append(steps)

    async def acall_model(self, route: str, body: bytes, headers: Mapping[str, str]) -> bytes:
        """Returns the whole response. The call outlives a cancellation, because its reply has to be counted."""
        _model_calls.add(call := asyncio.create_task(self._acall_model(route, body, headers)))
        call.add_done_callback(_model_calls.discard)
        return await asyncio.shield(call)

    async def _acall_model(self, route: str, body: bytes, headers: Mapping[str, str]) -> bytes:
        """Makes the first try without a thread, if it need not wait."""
        lease = self._lease
        room = self._room_for({}, None)
        failure = None

        def retry() -> bytes:
            if lease and failure:
                with contextlib.suppress(LeaseLost):
                    lease.recover(failure, 1)
            return b"".join(self.call_model(route, body, headers))

        with self._model_call():
            if (
                lease
                and lease.transport.is_on_its_loop()
                and len(body) <= _ON_LOOP_BYTES_MAX
                and room
                and room.acquire(False)
            ):
                try:
                    reply = await lease.acall_model(route, body, {**headers, "anthill-within": path()})
                    with self._lock:
                        self._replies.append(open_steps())
                    return reply
                except AnthillError as error:
                    failure = error
                finally:
                    room.release()
            return bytes(await self.in_thread(retry))

    def finish(self, work: Any) -> None:
        self._check_finished(self.send({"finish": work}))

    async def afinish(self, work: Any) -> None:
        self._check_finished(await self.asend({"finish": work}))

    def fail(self, message: str, **how: bool) -> None:
        """Ends the run. Without a lease the failure is not reported, and the task starts again."""
        self._is_resumable = False
        try:
            if lease := self._lease:
                lease.fail(message, **how)
        finally:
            self.end()

    def pause(self, why: str) -> NoReturn:
        """Pauses the job, because its replay cannot restore something."""
        self.fail(why, pause=True)
        raise LeaseLost(why)

    def taking(self, step: "Step") -> contextlib.AbstractContextManager[None]:
        """Surrounds a step, whether it runs or is replayed."""
        return contextlib.nullcontext()

    def note_result(self, work: Any) -> None:
        """Is called when the handler has returned, before its result is checked or sent."""
        if self.tools:
            self.tools.check_restored()

    def attached(self) -> Lease:
        """Waits until the run has a lease. Raises LeaseLost once it has ended."""
        while True:
            with self._lock:
                lease, wait = self._lease, self._wait
            if self.has_ended:
                raise LeaseLost("the task's lease has ended")
            if not lease:
                wait.result()
            elif lease.has_ended:
                self._detach(lease)
            else:
                return lease

    def _room_for(self, message: Message, step: OpenStep | None) -> Room:
        if "progress" in message or (step and step.is_exclusive):
            return None
        return next((each.room for each in reversed(open_steps()) if each.is_exclusive), self._room)

    def _detach(self, lease: Lease) -> None:
        with self._lock:
            if self._lease is not lease:
                return
            self._lease = None
            wait = self._wait
        if lease.is_suspended and self._is_resumable:
            self._on_suspended(self, wait)
        else:
            self.end()

    def _announce(self, lease: Lease, step: OpenStep) -> None:
        """Opens a step again under a new lease, without repeating its work."""
        answer = lease.send({"step": {**decode(step.intent)["step"], "started": step.id}})
        with self._lock:
            if run := answer.get("run"):
                step.id = run["id"]
                step.is_exclusive = run["exclusive"]
            else:
                step.result = answer
                self._close(step)
                self._answered.append(step.intent)

    def _prepare(self, lease: Lease, message: Message, step: OpenStep | None) -> bool:
        """Completes a `done` for a lease, and returns whether that is still the current one."""
        with self._lock:
            if step and self._lease is lease:
                message["done"]["id"] = step.id
                # If a person orders a retry, the step has to run again.
                if message["done"].get("unknown"):
                    self._close(step)
            return self._lease is lease

    def _accept(self, lease: Lease, message: Message, step: OpenStep | None, answer: Any) -> bool:
        """Notes an answer for later leases. Returns False if one of these has begun without it."""
        with self._lock:
            run = answer and answer.get("run")
            if lease is not self._latest:
                if run:
                    self.end()
                return False
            self._close(step)
            if run:
                intent = step.intent if step else encode(message)
                depth = sum(each.is_exclusive for each in open_steps())
                args = restore_integers(run["args"], decode(intent)["step"].get("args"))
                answer["run"] = OpenStep(intent, run["id"], args, run["exclusive"], depth)
                self._open.append(answer["run"])
            elif answer and "result" in answer:
                self._answered.append(step.intent if step else encode(message))
                if step:
                    step.result = answer
            elif answer and "reply" in answer:
                self._replies.append(open_steps())
            elif "propose" in message:
                self._proposals.append(message)
            return True

    def _forget(self, step: OpenStep | None, intent: Message) -> None:
        """Gives up a request whose answer will not be noted. A later lease would expect a write to be repeated."""
        with self._lock:
            self._close(step)
            self._is_resumable &= intent.get("step", {}).get("effect") == "read"

    def _close(self, step: OpenStep | None) -> None:
        if step in self._open:
            self._open.remove(step)

    @contextlib.contextmanager
    def _model_call(self) -> Iterator[None]:
        with self._lock:
            self._open_calls.append(before := len(self._replies))
        try:
            yield
        finally:
            with self._lock:
                self._open_calls.remove(before)

    def _check_finished(self, answer: Any) -> None:
        if answer:
            raise PermanentError(f"the result was rejected: {to_json(answer['rejected'])}")
        self.has_finished = True


def _pending() -> Future[None]:
    future: Future[None] = Future()
    future.set_running_or_notify_cancel()
    return future


def _is_accepted(lease: Lease, resume: Message) -> bool:
    try:
        return not lease.send(resume)
    except AnthillError:
        # It may be too large.
        return False
