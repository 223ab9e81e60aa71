"""The messages of a task under one lease."""

import asyncio
import contextlib
import itertools
import threading
from collections.abc import Callable, Generator, Mapping
from concurrent.futures import Future, wait
from typing import Any

from ._errors import AnthillError, LeaseLost
from ._http import Transport, delay, is_transient
from ._threads import in_thread, spawn
from ._wire import decode, encode

_MESSAGES = "/worker/messages"
_CHECK_SECONDS_MAX = 10

Message = dict[str, Any]
#: A limit on the requests in flight, if there is one.
Room = threading.Semaphore | None


class Lease:
    """Sends a task's messages until the lease ends. Thread-safe."""

    def __init__(self, transport: Transport, token: str, job_id: str) -> None:
        self.transport = transport
        self.job_id = job_id
        self.token = token
        #: Whether it has ended, and its task is expected to continue under another lease.
        self.is_suspended = False
        self._envelope = b'{"token":%b,"n":' % encode(token)
        self._numbers = itertools.count(1)
        self._lock = threading.Lock()
        self._ended = threading.Event()
        self._on_end: list[Callable[[], object]] = []
        self._reports: list[Future[Any]] = []

    @property
    def has_ended(self) -> bool:
        return self._ended.is_set()

    def end(self, *, is_suspended: bool = False) -> None:
        with self._lock:
            if not self.has_ended:
                self.is_suspended = is_suspended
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
        return self._deliver(self._envelope + b"0}", None)

    def ledger(self) -> list[Message]:
        """Returns the job's effect ledger, or nothing if one request cannot read all of it."""
        path = f"/effects?job_id={self.job_id}&limit=1000"
        with contextlib.suppress(AnthillError), self.transport.open("GET", path, None, {}, 60) as response:
            if not (page := decode(response.read())).get("next"):
                return list(page["rows"])
        return []

    def send(self, message: Message, room: Room = None) -> Any:
        """Sends a message and returns its answer."""
        if self._reports and ("finish" in message or "fail" in message):
            wait(self._reports)
        return self._deliver(self._admit(message, room, blocking=True), room)

    async def asend(
        self, message: Message, room: Room = None, *, if_cancelled: Callable[[Any], object] = lambda _: None
    ) -> Any:
        """Like `send`. After a cancellation the message is still delivered, and `if_cancelled` gets its answer."""
        if self._reports and "finish" in message:
            await in_thread(lambda: wait(self._reports))
        body, delivery = self._admit(message, room, blocking=False), None

        def deliver() -> Any:
            return self._deliver(body, room) if body else self.send(message, room)

        try:
            response = body and not self.has_ended and await self.transport.try_post(_MESSAGES, body)
            if not response or response["pending"]:
                return await asyncio.wrap_future(delivery := spawn(deliver))
        except asyncio.CancelledError:
            self.report(lambda: if_cancelled(delivery.result() if delivery else deliver()))
            raise
        if room:
            room.release()
        return response.get("answer")

    def report(self, send: Callable[[], object]) -> None:
        """Calls `send` in the background. The task's last message waits for it."""
        self._reports.append(spawn(send))

    def await_reports(self) -> None:
        """Waits for the reports so far, and raises if one of them has failed."""
        for report in list(self._reports):
            report.result()

    def call_model(
        self, path: str, body: bytes, headers: Mapping[str, str], room: Room
    ) -> Generator[bytes, None, None]:
        """Yields the endpoint's response as it arrives. The call has no number, so only a rejected one is repeated."""
        headers = {**headers, "anthill-task": self.token}
        with room or contextlib.nullcontext():
            for failures in itertools.count(1):
                self._check_alive()
                try:
                    with self.transport.open("POST", path, body, headers, None) as response:
                        for part in response.parts():
                            # A stream that has begun reports the end of the lease in an event.
                            if b'"code":"AH072' in part:
                                self._ask_daemon()
                                self._check_alive()
                            yield part
                    return
                except AnthillError as error:
                    self.recover(error, failures)

    async def acall_model(self, path: str, body: bytes, headers: Mapping[str, str]) -> bytes:
        """Returns the endpoint's whole response to one try."""
        return await self.transport.apost(path, body, {**headers, "anthill-task": self.token}, None)

    def recover(self, error: AnthillError, failures: int) -> None:
        """Returns when a failed model call may be sent again, and raises if it may not."""
        self._raise_if_ended(error)
        if error.status in (429, 503):
            self._ended.wait(delay(failures, error))
            return
        if not is_transient(error):
            raise error
        while not self.has_ended and not self._ask_daemon():
            self._ended.wait(1)
        self.fail(f"the response to a model call was lost: {error.detail}", again=True)
        raise LeaseLost from error

    def fail(self, message: str, **how: bool) -> None:
        try:
            with contextlib.suppress(LeaseLost):
                self.send({"fail": {"message": message, **how}})
        finally:
            self.end()

    def _admit(self, message: Message, room: Room, *, blocking: bool) -> bytes:
        """Takes room and a number for a message, and returns its request. That is empty if there is no room."""
        encoded = encode(message)
        if room and not room.acquire(blocking):
            return b""
        with self._lock:
            return b'%b%d,"message":%b}' % (self._envelope, next(self._numbers), encoded)

    def _deliver(self, body: bytes, room: Room) -> Any:
        """Repeats an admitted request until it is answered, and frees its room."""
        failures = 0
        try:
            while True:
                self._check_alive()
                try:
                    with self.transport.open("POST", _MESSAGES, body, {}, 60) as response:
                        answer = decode(response.read())
                except AnthillError as error:
                    self._raise_if_ended(error)
                    if not is_transient(error):
                        raise
                    failures += 1
                    self._ended.wait(delay(failures, error))
                    continue
                if not answer["pending"]:
                    return answer.get("answer")
        finally:
            if room:
                room.release()

    def _check_alive(self) -> None:
        if self.has_ended:
            raise LeaseLost("the task's lease has ended")

    def _raise_if_ended(self, error: AnthillError) -> None:
        if error.status in (402, 409):
            # A daemon that does not respond has stopped, and its tasks continue later.
            self.end(is_suspended=not self._ask_daemon())
            raise LeaseLost(error.detail) from None

    def _ask_daemon(self) -> bool:
        """Ends the lease if the daemon has, and returns whether the daemon responded."""
        try:
            ended = self.transport.post("/worker/heartbeat", {"tokens": [self.token]}, _CHECK_SECONDS_MAX)
        except AnthillError:
            return False
        if ended["lost"]:
            self.end(is_suspended=bool(ended.get("suspended")))
        return True
