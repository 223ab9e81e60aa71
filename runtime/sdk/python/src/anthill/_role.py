"""A role's handler, and one run of it."""

import asyncio
import functools
import inspect
from collections.abc import Callable
from typing import Any

from ._check import Check, ascore, score
from ._errors import AnthillError, PermanentError
from ._exceptions import describe
from ._run import Run, Scope, scope
from ._source import raised_at
from ._steps import log
from ._task import AsyncTask, Task, value_of
from ._threads import start
from ._wire import decode, encode


class Role:
    def __init__(
        self, name: str, handler: Callable[..., Any], declaration: dict[str, Any], check: Check | None
    ) -> None:
        signature = inspect.signature(handler)
        self._takes_value = _accepts(signature, 2)
        if not self._takes_value and not _accepts(signature, 1):
            raise TypeError(f"the handler of role `{name}` must take `(task)` or `(task, value)`")
        self._name, self._handler = name, handler
        self._is_async = inspect.iscoroutinefunction(handler)
        if inspect.iscoroutinefunction(check) and not self._is_async:
            raise TypeError(f"the check of role `{name}` is async; make the handler async too")
        self._check = check
        output = "text" if signature.return_annotation in (str, "str") else "json"
        self.declaration = {"name": name, "output": output, **declaration}

    def start(self, run: Run, loop: asyncio.AbstractEventLoop) -> None:
        """Starts the handler, on `loop` if it is async."""
        if self._is_async:
            loop.call_soon_threadsafe(loop.create_task, self._arun(run))
        else:
            start(lambda: self._run(run))

    def _run(self, run: Run) -> None:
        scope.set(Scope(run))
        try:
            task = Task(run)
            work = self._checked(self._call(task))
            run.note_result(work)
            result = self._snapshot(work)
            if self._check and (lesson := score(task, self._check, work)):
                task.propose("do", lesson)
            run.finish(result)
        except BaseException as error:
            self._fail(run, error)
        finally:
            run.end()

    async def _arun(self, run: Run) -> None:
        scope.set(Scope(run))
        running = asyncio.current_task()
        run.on_end(lambda: running and running.get_loop().call_soon_threadsafe(running.cancel))
        try:
            task = AsyncTask(run)
            work = self._checked(await self._call(task))
            run.note_result(work)
            result = self._snapshot(work)
            if self._check and (lesson := await ascore(task, self._check, work)):
                await task.propose("do", lesson)
            await run.afinish(result)
        except BaseException as error:
            running = None
            start(functools.partial(self._fail, run, error))
        else:
            running = None
            run.end()

    def _call(self, task: Task | AsyncTask) -> Any:
        if not self._takes_value:
            return self._handler(task)
        return self._handler(task, value_of(task))

    def _checked(self, work: Any) -> Any:
        if self.declaration["output"] == "text" and not isinstance(work, str):
            raise PermanentError(f"invalid result of role `{self._name}`: expected str, got {type(work).__name__}")
        return work

    def _snapshot(self, work: Any) -> Any:
        """Returns the work in a form that the check cannot change."""
        return decode(encode(work)) if self._check else work

    def _fail(self, run: Run, error: BaseException) -> None:
        if run.has_ended:
            log.info("a task of role `%s` lost its lease: %s", self._name, error)
            return
        log.warning("a task of role `%s` failed", self._name, exc_info=error)
        permanent = _permanent(error)
        line = raised_at(permanent or error)
        try:
            run.fail(
                f"{describe(permanent or error):.1500}" + (f" (at {line})" if line else ""), again=permanent is None
            )
        except AnthillError as problem:
            log.warning("cannot report the failure: %s", problem)


def _accepts(signature: inspect.Signature, count: int) -> bool:
    try:
        signature.bind(*[None] * count)
    except TypeError:
        return False
    return True


def _permanent(error: BaseException) -> PermanentError | None:
    """Finds a PermanentError, which a framework may have wrapped in an exception or a group of its own."""
    pending, seen = [error], set()
    while pending:
        if isinstance(error := pending.pop(), PermanentError):
            return error
        if id(error) not in seen:
            seen.add(id(error))
            # That attribute of a replayed exception may be lost.
            members = getattr(error, "exceptions", ())
            pending += filter(None, [error.__cause__, *(members if type(members) in (tuple, list) else ())])
    return None
