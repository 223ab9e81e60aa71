"""Steps: work that the handler does itself, between a recorded intent and a recorded outcome."""

import asyncio
import contextlib
import json
import logging
import sys
import traceback
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NoReturn

from . import _exceptions
from ._errors import AnthillError, LeaseLost, NoEffect, PermanentError, StepFailed
from ._lease import Message
from ._options import Effect
from ._run import OpenStep, Run, Scope, open_steps, path, scope
from ._source import location
from ._wire import to_json

Args = dict[str, Any]

# Starts the text that is recorded in place of a value that is too large or not JSON.
_UNRECORDED = "The call succeeded, but anthill could not record its result: "
# The daemon keeps 16,000 characters of a failed write, which must include the start of its record.
_FAILURE_LENGTH_MAX = 15_000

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
    #: The exception that the step's function raised, and the changes of a tool that has no recorded value.
    record: Mapping[str, Any] = field(default_factory=dict)

    @staticmethod
    def of(run: Run, answer: Mapping[str, Any], cause: Exception | None = None) -> "Outcome":
        result = answer["result"]
        text, separator, recorded = result["text"], "", ""
        if not result["ok"] or text.startswith(_UNRECORDED):
            text, separator, recorded = text.partition(_exceptions.SEPARATOR)
        try:
            record = json.loads(recorded) if separator else {}
        except ValueError:
            # The daemon cuts a long failure of a write short.
            if not cause:
                run.pause(f"after a restart, a step's exception was too large to be restored: {text:.200}")
            record = _exceptions.parts_of(cause)
        return Outcome(result["ok"], text, result.get("unknown", False), result.get("note"), run, cause, record)

    def checked_text(self) -> str:
        if not self.ok:
            raise _exceptions.restore(self.text, self.unknown, self.record, self.cause, self.run.pause) from self.cause
        return self.text

    def value_for_code(self) -> Any:
        """Like `value`, but a value that was not recorded fails the task when it is used."""
        return _Unrecorded(self.run, self.text) if self.ok and self.text.startswith(_UNRECORDED) else self.value()

    def value(self) -> Any:
        text = self.checked_text()
        try:
            return json.loads(text)
        except ValueError:
            # A person who resolves a write in doubt may supply any text, or none.
            return text or None


class _ContextLost(NoEffect):
    """A write would run with another context than the one that led to it."""


class _Unrecorded:
    def __init__(self, run: Run, why: str) -> None:
        self._run, self._why = run, why

    def _fail(self, *_: object) -> NoReturn:
        why = f"the handler used the value of a step that has none. {self._why}"
        line = location(traceback.walk_stack(sys._getframe()))
        # The handler may catch the exception.
        self._run.fail(f"{why:.1500}" + (f" (at {line})" if line else ""), again=False)
        raise PermanentError(why)

    __getattr__ = __getitem__ = __iter__ = __bool__ = __len__ = __eq__ = __repr__ = _fail


@dataclass(frozen=True)
class Step:
    owner: Run
    name: str
    args: Mapping[str, Any]
    effect: Effect
    key: str | None = None
    reason: str | None = None
    encode: Callable[[Any], str] = to_json

    def run(self, function: Callable[[Args], Any]) -> Outcome:
        with self.owner.taking(self):
            answer, cause = self.owner.send(self._intent()), None
            while step := answer.get("run"):
                try:
                    with self._opened(step):
                        done, cause = self._success(step, function(step.args)), None
                except Exception as error:
                    done, cause = self._failure(step, error), error
                try:
                    answer = self.owner.send({"done": done}, step)
                except AnthillError as error:
                    answer, cause = self.owner.send({"done": self._rejected(step, done, error)}, step), error
                if _repeats_requests(step, answer):
                    self._restart()
                answer = answer or self.owner.send(self._intent())
        return self._outcome(answer, cause)

    async def arun(
        self, function: Callable[[Args], Awaitable[Any]], if_late: Callable[[Message], object] = lambda _: None
    ) -> Outcome:
        """`if_late` gets the recorded answer, in another thread, if the call is cancelled before that arrives."""
        with self.owner.taking(self):
            answer, cause = await self.owner.asend(self._intent(), if_late=if_late), None
            while step := answer.get("run"):
                try:
                    with self._opened(step):
                        done, cause = self._success(step, await function(step.args)), None
                except asyncio.CancelledError:
                    self.owner.cancel(step)
                    raise
                except Exception as error:
                    done, cause = self._failure(step, error), error
                try:
                    answer = await self.owner.asend({"done": done}, step)
                except AnthillError as error:
                    answer, cause = await self.owner.asend({"done": self._rejected(step, done, error)}, step), error
                if _repeats_requests(step, answer):
                    await self.owner.in_thread(self._restart)
                answer = answer or await self.owner.asend(self._intent())
        return self._outcome(answer, cause)

    def _outcome(self, answer: Message, cause: Exception | None) -> Outcome:
        if isinstance(cause, _ContextLost):
            remedy = "keep JSON values or annotated fields there, and submit the job again"
            self.owner.pause(f"`{self.name}` did not run: {cause}; {remedy}")
        return Outcome.of(self.owner, answer, cause)

    def _restart(self) -> None:
        self.owner.fail(f"the step `{self.name}` has to run again, which replays the calls within it", again=True)
        raise LeaseLost("the task starts again")

    def _intent(self) -> Message:
        if str(self.effect) == "memory":
            raise PermanentError(
                f"the step `{self.name}` cannot have the effect `memory`, which is for tools; "
                "call its function directly"
            )
        effect = {"effect": "write", "idempotent": True} if self.effect == "idempotent" else {"effect": self.effect}
        step = present(name=self.name, args=dict(self.args), key=key_within(self.key), reason=self.reason)
        return {"step": {**step, **effect}}

    @contextlib.contextmanager
    def _opened(self, step: OpenStep) -> Iterator[None]:
        if self.owner.has_ended:
            raise LeaseLost("the task's lease has ended")
        if self.effect != "read" and self.owner.tools and (loss := self.owner.tools.loss):
            raise _ContextLost(loss)
        token = scope.set(Scope(self.owner, (*open_steps(), step)))
        try:
            yield
        finally:
            scope.reset(token)

    def _success(self, step: OpenStep, value: Any) -> Args:
        try:
            return {"ok": True, "text": self.encode(value)}
        except (TypeError, ValueError, RecursionError) as error:
            if self.effect == "read":
                raise
            return self._rejected(step, {"ok": True}, error)

    def _rejected(self, step: OpenStep, done: Args, error: Exception) -> Args:
        """Returns the report for an outcome that cannot be recorded. A write that has returned is done even so."""
        if done["ok"] and self.effect != "read":
            log.warning("step `%s` is done, but its value cannot be recorded: %s", self.name, error)
            return {
                "ok": True,
                "text": _UNRECORDED + _exceptions.describe(error) + _exceptions.record(None, step.changes),
            }
        return self._failure(step, error)

    def _failure(self, step: OpenStep, error: Exception) -> Args:
        # An inner step that had no effect says nothing about this one.
        if isinstance(error, NoEffect) and not isinstance(error, StepFailed):
            record = _exceptions.record(None if type(error) is NoEffect else error, step.changes)
            return {"ok": False, "text": str(error)[:_FAILURE_LENGTH_MAX] + record if record else str(error)}
        log.warning("step `%s` raised an exception, so its outcome is unknown", self.name, exc_info=error)
        # A write's exception is never replayed: a person or a repeat supplies its outcome.
        record = _exceptions.record(error, step.changes) if self.effect == "read" else ""
        return {"ok": False, "unknown": True, "text": _exceptions.describe(error) + record}


def _repeats_requests(step: OpenStep, answer: Message | None) -> bool:
    """Whether a step may run again after it has made requests, which only a replay would not repeat."""
    return step.has_inner_requests and (answer is None or "run" in answer)


def key_within(key: str | None) -> str | None:
    """Returns the key of a request, after the steps that it is made within."""
    return path() + (key or "") or None


def present(**fields: Any) -> Args:
    return {name: value for name, value in fields.items() if value is not None}
