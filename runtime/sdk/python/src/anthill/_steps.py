"""Steps: work that the handler does itself, between a recorded intent and a recorded outcome."""

import asyncio
import contextlib
import json
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal

from ._errors import LeaseLost, NoEffect, StepFailed
from ._lease import Lease, Message, OpenStep, open_step
from ._wire import to_json

Effect = Literal["read", "write", "ask"]
Args = dict[str, Any]

log = logging.getLogger("anthill")


@dataclass(frozen=True)
class Outcome:
    """The recorded result of a step or tool call."""

    ok: bool
    text: str
    unknown: bool
    note: str | None
    cause: Exception | None = None

    @staticmethod
    def of(answer: Mapping[str, Any], cause: Exception | None = None) -> "Outcome":
        result = answer["result"]
        return Outcome(result["ok"], result["text"], result.get("unknown", False), result.get("note"), cause)

    def checked_text(self) -> str:
        if not self.ok:
            raise StepFailed(self.text, self.unknown) from self.cause
        return self.text

    def value(self) -> Any:
        text = self.checked_text()
        try:
            return json.loads(text)
        except ValueError:
            # A person who resolves a write in doubt may supply any text, or none.
            return text or None


@dataclass(frozen=True)
class Step:
    lease: Lease
    name: str
    args: Mapping[str, Any]
    effect: Effect
    key: str | None = None
    reason: str | None = None

    def run(self, function: Callable[[Args], Any]) -> Outcome:
        answer = self.lease.send(self._intent())
        if not (run := answer.get("run")):
            return Outcome.of(answer)
        try:
            with self._opened(run):
                text = to_json(function(run["args"]))
            # If the daemon rejects the value as too large, the step must not stay open.
            return Outcome.of(self._done(run, ok=True, text=text))
        except Exception as error:
            return Outcome.of(self._done(run, **self._failure(error)), error)

    async def arun(self, function: Callable[[Args], Awaitable[Any]]) -> Outcome:
        answer = await self.lease.asend(self._intent(), if_cancelled=self._withdraw)
        if not (run := answer.get("run")):
            return Outcome.of(answer)
        try:
            try:
                with self._opened(run):
                    text = to_json(await function(run["args"]))
            except asyncio.CancelledError:
                self.lease.report(lambda: self._done(run, ok=False, unknown=True, text="the step was cancelled"))
                raise
            return Outcome.of(await self._adone(run, ok=True, text=text))
        except Exception as error:
            return Outcome.of(await self._adone(run, **self._failure(error)), error)

    def _intent(self) -> Message:
        step = present(name=self.name, args=dict(self.args), effect=self.effect, key=self.key, reason=self.reason)
        return {"step": step}

    @contextlib.contextmanager
    def _opened(self, run: Args) -> Iterator[None]:
        if self.lease.has_ended:
            raise LeaseLost("the task's lease has ended")
        token = open_step.set(OpenStep(self.name, run["id"], run["exclusive"]))
        try:
            yield
        finally:
            open_step.reset(token)

    def _withdraw(self, answer: Args) -> None:
        if run := answer.get("run"):
            self._done(run, ok=False, text="the step was cancelled before it started")

    def _failure(self, error: Exception) -> Args:
        if isinstance(error, NoEffect):
            return {"ok": False, "text": str(error)}
        log.warning("step `%s` raised an exception, so its outcome is unknown", self.name, exc_info=error)
        return {"ok": False, "unknown": True, "text": describe(error)}

    def _done(self, run: Args, **outcome: Any) -> Any:
        return self.lease.send({"done": {"id": run["id"], **outcome}}, is_held=not run["exclusive"])

    async def _adone(self, run: Args, **outcome: Any) -> Any:
        return await self.lease.asend({"done": {"id": run["id"], **outcome}}, is_held=not run["exclusive"])


def present(**fields: Any) -> Args:
    return {name: value for name, value in fields.items() if value is not None}


def describe(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"[:4000].encode(errors="replace").decode()
