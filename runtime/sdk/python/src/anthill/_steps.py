"""Steps: work that the handler does itself, between a recorded intent and a recorded outcome."""

import asyncio
import contextlib
import json
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Literal

from ._errors import LeaseLost, NoEffect, StepFailed
from ._lease import Message
from ._run import OpenStep, Run, Scope, open_steps, path, scope
from ._wire import to_json

Effect = Literal["read", "idempotent", "write", "ask"]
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
    owner: Run
    name: str
    args: Mapping[str, Any]
    effect: Effect
    key: str | None = None
    reason: str | None = None

    def run(self, function: Callable[[Args], Any]) -> Outcome:
        answer, cause = self.owner.send(self._intent()), None
        while step := answer.get("run"):
            try:
                with self._opened(step):
                    text = to_json(function(step.args))
                # If the daemon rejects the value as too large, the step must not stay open.
                answer, cause = self.owner.send({"done": {"ok": True, "text": text}}, step), None
            except Exception as error:
                answer, cause = self.owner.send({"done": self._failure(error)}, step), error
            if _repeats_requests(step, answer):
                self._restart()
            answer = answer or self.owner.send(self._intent())
        return Outcome.of(answer, cause)

    async def arun(self, function: Callable[[Args], Awaitable[Any]]) -> Outcome:
        answer, cause = await self.owner.asend(self._intent()), None
        while step := answer.get("run"):
            try:
                try:
                    with self._opened(step):
                        text = to_json(await function(step.args))
                except asyncio.CancelledError:
                    self.owner.cancel(step)
                    raise
                answer, cause = await self.owner.asend({"done": {"ok": True, "text": text}}, step), None
            except Exception as error:
                answer, cause = await self.owner.asend({"done": self._failure(error)}, step), error
            if _repeats_requests(step, answer):
                await self.owner.in_thread(self._restart)
            answer = answer or await self.owner.asend(self._intent())
        return Outcome.of(answer, cause)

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

    def _failure(self, error: Exception) -> Args:
        if isinstance(error, NoEffect):
            return {"ok": False, "text": str(error)}
        log.warning("step `%s` raised an exception, so its outcome is unknown", self.name, exc_info=error)
        return {"ok": False, "unknown": True, "text": describe(error)}


def _repeats_requests(step: OpenStep, answer: Message | None) -> bool:
    """Whether a step may run again after it has made requests, which only a replay would not repeat."""
    return step.has_inner_requests and (answer is None or "run" in answer)


def key_within(key: str | None) -> str | None:
    """Returns the key of a request, after the steps that it is made within."""
    return path() + (key or "") or None


def present(**fields: Any) -> Args:
    return {name: value for name, value in fields.items() if value is not None}


def describe(error: BaseException) -> str:
    return f"{type(error).__name__}: {error}"[:4000].encode(errors="replace").decode()
