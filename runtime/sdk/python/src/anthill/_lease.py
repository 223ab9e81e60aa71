"""The messages of one leased task."""

import asyncio
import contextlib
import itertools
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from ._errors import AnthillError, LeaseLost, PermanentError
from ._http import Transport, delay, is_transient
from ._threads import in_thread, spawn
from ._wire import decode, encode, to_json

# The daemon takes 64. The rest is for the messages that end an exclusive step, which the others wait for.
_IN_FLIGHT_MAX = 48
_MESSAGES = "/worker/messages"

Message = dict[str, Any]


@dataclass(frozen=True)
class OpenStep:
    name: str
    id: str
    is_exclusive: bool


open_step: ContextVar[OpenStep | None] = ContextVar("anthill_open_step", default=None)


class Lease:
    """Sends a task's messages until the lease ends. Thread-safe."""

    def __init__(self, transport: Transport, token: str) -> None:
        self._transport, self._token = transport, token
        self._envelope = b'{"token":%b,"n":' % encode(token)
        self._numbers = itertools.count(1)
        self._lock = threading.Lock()
        self._room = threading.Semaphore(_IN_FLIGHT_MAX)
        self._ended = threading.Event()
        self._on_end: list[Callable[[], object]] = []
        self._reports: list[Future[Any]] = []

    @property
    def has_ended(self) -> bool:
        return self._ended.is_set()

    def end(self) -> None:
        with self._lock:
            self._ended.set()
            callbacks, self._on_end = self._on_end, []
        for callback in callbacks:
            callback()

    def on_end(self, callback: Callable[[], object]) -> None:
        with self._lock:
            if not self.has_ended:
                self._on_end.append(callback)
                return
        callback()

    def begin(self) -> Any:
        """Asks for the task's description."""
        return self._deliver(self._envelope + b"0}", is_held=False)

    def send(self, message: Message, *, is_held: bool = True) -> Any:
        """Sends a message and returns its answer. It `is_held` if the daemon delays it while a step is exclusive."""
        return self._deliver(self._admit(message, is_held, blocking=True), is_held)

    async def asend(
        self, message: Message, *, is_held: bool = True, if_cancelled: Callable[[Any], object] = lambda _: None
    ) -> Any:
        """Like `send`. After a cancellation the message is still delivered, and `if_cancelled` gets its answer."""
        body, delivery = self._admit(message, is_held, blocking=False), None

        def deliver() -> Any:
            return self._deliver(body, is_held) if body else self.send(message)

        try:
            response = body and not self.has_ended and await self._transport.try_post(_MESSAGES, body)
            if not response or response["pending"]:
                return await asyncio.wrap_future(delivery := spawn(deliver))
        except asyncio.CancelledError:
            self.report(lambda: if_cancelled(delivery.result() if delivery else deliver()))
            raise
        except LeaseLost as error:
            if asyncio.get_running_loop() is self._transport.loop:
                # The handler is being cancelled. Its other asyncio tasks would log any other exception as a fault.
                raise asyncio.CancelledError from error
            raise
        if is_held:
            self._room.release()
        return response.get("answer")

    def report(self, send: Callable[[], object]) -> None:
        """Calls `send` in the background. The task's last message waits for it."""
        self._reports.append(spawn(send))

    def call_model(self, path: str, body: bytes) -> bytes:
        """Calls the model endpoint. The call has no number, so it is repeated only if it was turned away."""
        _refuse_nesting()
        headers = {"anthill-task": self._token}
        try:
            with self._room:
                return self._post(path, body, headers, None, lambda error: error.status in (429, 503))
        except AnthillError as error:
            if not is_transient(error):
                raise
            self.fail(f"the response to a model call was lost: {error.detail}", again=True)
            raise LeaseLost from error

    def finish(self, work: Any) -> None:
        if self._reports:
            wait(self._reports)
        _check_accepted(self.send({"finish": work}))

    async def afinish(self, work: Any) -> None:
        if self._reports:
            await in_thread(lambda: wait(self._reports))
        _check_accepted(await self.asend({"finish": work}))

    def fail(self, message: str, *, again: bool) -> None:
        wait(self._reports)
        try:
            with contextlib.suppress(LeaseLost):
                self.send({"fail": {"message": message, "again": again}}, is_held=False)
        finally:
            self.end()

    def _admit(self, message: Message, is_held: bool, *, blocking: bool) -> bytes:
        """Takes room and a number for a message, and returns its request. That is empty if there is no room."""
        encoded = encode(message)
        if is_held:
            _refuse_nesting()
            if not self._room.acquire(blocking):
                return b""
        with self._lock:
            return b'%b%d,"message":%b}' % (self._envelope, next(self._numbers), encoded)

    def _deliver(self, body: bytes, is_held: bool) -> Any:
        """Repeats an admitted request until it is answered, and frees its room."""
        try:
            while True:
                response = decode(self._post(_MESSAGES, body, {}, 60, is_transient))
                if not response["pending"]:
                    return response.get("answer")
        finally:
            if is_held:
                self._room.release()

    def _post(
        self,
        path: str,
        body: bytes,
        headers: dict[str, str],
        timeout: float | None,
        may_retry: Callable[[AnthillError], bool],
    ) -> bytes:
        failures = 0
        while not self.has_ended:
            try:
                with self._transport.open("POST", path, body, headers, timeout) as response:
                    return response.read()
            except AnthillError as error:
                if error.status in (402, 409):
                    self.end()
                    raise LeaseLost(error.detail) from None
                if not may_retry(error):
                    raise
                failures += 1
                self._ended.wait(delay(failures, error))
        raise LeaseLost("the task's lease has ended")


def _check_accepted(answer: Any) -> None:
    if answer:
        raise PermanentError(f"the result was rejected: {to_json(answer['rejected'])}")


def _refuse_nesting() -> None:
    if (step := open_step.get()) and step.is_exclusive:
        raise PermanentError(
            f"a step, tool or model call inside the step `{step.name}` would wait for ever, because that step is a "
            "write or is covered by a policy rule; make the call before or after the step"
        )
