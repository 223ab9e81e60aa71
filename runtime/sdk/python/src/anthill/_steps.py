"""Steps: work that the handler does itself, between a recorded intent and a recorded outcome."""

import asyncio
import contextlib
import json
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NoReturn

from . import _exceptions
from ._errors import AnthillError, LeaseLost, NoEffect, PermanentError, StepFailed
from ._lease import Message
from ._options import Effect
from ._run import OpenStep, Run, Scope, open_steps, path, scope
from ._wire import to_json

Args = dict[str, Any]

# Starts the text that is recorded in place of a value that is too large or not JSON.
_UNRECORDED = "The call succeeded, but anthill could not record its result: "

log = logging.getLogger("anthill")


@dataclass(frozen=True)
class Outcome:
    """The recorded result of a step or tool call."""

    ok: bool
    text: str
    unknown: bool
    note: str | None
    run: Run
    cause: Exception | None = None
    #: The record of the exception that the step's function raised, if any.
    exception: str = ""

    @staticmethod
    def of(run: Run, answer: Mapping[str, Any], cause: Exception | None = None) -> "Outcome":
        result = answer["result"]
        text, _, exception = (
            (result["text"], "", "") if result["ok"] else result["text"].partition(_exceptions.SEPARATOR)
        )
        return Outcome(result["ok"], text, result.get("unknown", False), result.get("note"), run, cause, exception)

    def checked_text(self) -> str:
        if not self.ok:
            raise _exceptions.restore(
                self.text, self.unknown, self.exception, self.cause, self.run.pause
            ) from self.cause
        return self.text

    def value_for_code(self) -> Any:
        """Like `value`, but a value that was not recorded fails the task when it is used."""
        return _Unrecorded(self.text) if self.ok and self.text.startswith(_UNRECORDED) else self.value()

    def value(self) -> Any:
        text = self.checked_text()
        try:
            return json.loads(text)
        except ValueError:
            # A person who resolves a write in doubt may supply any text, or none.
            return text or None


class _Unrecorded:
    def __init__(self, why: str) -> None:
        self._why = why

    def _fail(self, *_: object) -> NoReturn:
        raise PermanentError(f"the handler used the value of a step that has none. {self._why}")

    __getattr__ = __getitem__ = __iter__ = __bool__ = __len__ = __eq__ = __repr__ = _fail


@dataclass(frozen=True)
class Step:
    owner: Run
    name: str
    args: Mapping[str, Any]
    effect: Effect
    key: str | None = None
    reason: str | None = None

    def run(self, function: Callable[[Args], Any]) -> Outcome:
        with self.owner.taking(self):
            answer, cause = self.owner.send(self._intent()), None
            while step := answer.get("run"):
                try:
                    with self._opened(step):
                        done, cause = self._success(function(step.args)), None
                except Exception as error:
                    done, cause = self._failure(error), error
                try:
                    answer = self.owner.send({"done": done}, step)
                except AnthillError as error:
                    answer, cause = self.owner.send({"done": self._rejected(done, error)}, step), error
                if _repeats_requests(step, answer):
                    self._restart()
                answer = answer or self.owner.send(self._intent())
        return Outcome.of(self.owner, answer, cause)

    async def arun(self, function: Callable[[Args], Awaitable[Any]]) -> Outcome:
        with self.owner.taking(self):
            answer, cause = await self.owner.asend(self._intent()), None
            while step := answer.get("run"):
                try:
                    with self._opened(step):
                        done, cause = self._success(await function(step.args)), None
                except asyncio.CancelledError:
                    self.owner.cancel(step)
                    raise
                except Exception as error:
                    done, cause = self._failure(error), error
                try:
                    answer = await self.owner.asend({"done": done}, step)
                except AnthillError as error:
                    answer, cause = await self.owner.asend({"done": self._rejected(done, error)}, step), error
                if _repeats_requests(step, answer):
                    await self.owner.in_thread(self._restart)
                answer = answer or await self.owner.asend(self._intent())
        return Outcome.of(self.owner, answer, cause)

    def _restart(self) -> None:
        self.owner.fail(f"the step `{self.name}` has to run again, which replays the calls within it", again=True)
        raise LeaseLost("the task starts again")

    def _intent(self) -> Message:
        effect = {"effect": "write", "idempotent": True} if self.effect == "idempotent" else {"effect": self.effect}
        step = present(name=self.name, args=dict(self.args), key=key_within(self.key), reason=self.reason)
        return {"step": {**step, **effect}}

    @contextlib.contextmanager
    def _opened(self, step: OpenStep) -> Iterator[None]:
        if self.owner.has_ended:
            raise LeaseLost("the task's lease has ended")
        token = scope.set(Scope(self.owner, (*open_steps(), step)))
        try:
            yield
        finally:
            scope.reset(token)

    def _success(self, value: Any) -> Args:
        try:
            return {"ok": True, "text": to_json(value)}
        except (TypeError, ValueError, RecursionError) as error:
            if self.effect == "read":
                raise
            return self._rejected({"ok": True}, error)

    def _rejected(self, done: Args, error: Exception) -> Args:
        """Returns the report for an outcome that cannot be recorded. A write that has returned is done even so."""
        if done["ok"] and self.effect != "read":
            log.warning("step `%s` is done, but its value cannot be recorded: %s", self.name, error)
            return {"ok": True, "text": _UNRECORDED + _exceptions.describe(error)}
        return self._failure(error)

    def _failure(self, error: Exception) -> Args:
        # An inner step that had no effect says nothing about this one.
        if isinstance(error, NoEffect) and not isinstance(error, StepFailed):
            return {"ok": False, "text": str(error) + ("" if type(error) is NoEffect else _exceptions.record(error))}
        log.warning("step `%s` raised an exception, so its outcome is unknown", self.name, exc_info=error)
        # A write's exception is never replayed: a person or a repeat supplies its outcome.
        record = _exceptions.record(error) if self.effect == "read" else ""
        return {"ok": False, "unknown": True, "text": _exceptions.describe(error) + record}


def _repeats_requests(step: OpenStep, answer: Message | None) -> bool:
    """Whether a step may run again after it has made requests, which only a replay would not repeat."""
    return step.has_inner_requests and (answer is None or "run" in answer)


def key_within(key: str | None) -> str | None:
    """Returns the key of a request, after the steps that it is made within."""
    return path() + (key or "") or None


def present(**fields: Any) -> Args:
    return {name: value for name, value in fields.items() if value is not None}
