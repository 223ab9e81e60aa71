"""A role's check: it scores a result in a read step, from which the daemon takes the score."""

import hashlib
import inspect
from collections.abc import Awaitable, Callable
from typing import Any

from ._errors import NoEffect, StepFailed
from ._steps import Args, log
from ._task import AsyncTask, Task, value_of
from ._threads import in_thread
from ._wire import encode

Verdict = bool | float | str
Check = Callable[[Any, Any], Verdict | Awaitable[Verdict]]

_STEP = "anthill-check"
_LESSON_BYTES_MAX = 600


def score(task: Task, check: Check, work: Any) -> str | None:
    """Records the score of a result, and returns the check's lesson if it has one."""
    try:
        return _lesson(task.step(_STEP, lambda **_: _record(check(value_of(task), work)), _args(work), effect="read"))
    except StepFailed as error:
        return _without_score(error)


async def ascore(task: AsyncTask, check: Check, work: Any) -> str | None:
    async def run(**_: Any) -> Args:
        verdict = await in_thread(lambda: check(value_of(task), work))
        return _record(await verdict if inspect.isawaitable(verdict) else verdict)

    try:
        return _lesson(await task.step(_STEP, run, _args(work), effect="read"))
    except StepFailed as error:
        return _without_score(error)


def _args(work: Any) -> Args:
    return {"output": hashlib.sha256(encode(work)).hexdigest()}


def _record(verdict: object) -> Args:
    if isinstance(verdict, str) and verdict.strip():
        if len(encoded := verdict.encode(errors="replace")) > _LESSON_BYTES_MAX:
            log.warning("the check's lesson is cut to %d bytes", _LESSON_BYTES_MAX)
        return {"score": 0, "lesson": encoded[:_LESSON_BYTES_MAX].decode(errors="ignore")}
    if isinstance(verdict, int | float) and 0 <= verdict <= 1:
        return {"score": float(verdict)}
    raise NoEffect(f"invalid result {verdict!r:.80} of a check: expected a bool, a score from 0 to 1 or a lesson")


def _lesson(record: Args) -> str | None:
    return record.get("lesson")


def _without_score(error: StepFailed) -> str | None:
    """The agent has already acted, so a check that fails does not fail its task."""
    log.warning("the check failed, so the result has no score: %s", error)
    return None
