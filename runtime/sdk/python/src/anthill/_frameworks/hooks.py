"""Hooks that act only within a task that has wrapped an agent, and the threads that such a task starts."""

import contextlib
import functools
import inspect
import logging
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.pool import ThreadPool
from typing import Any, TypeVar

from .._errors import PermanentError
from .._run import Run, Scope, open_steps, scope
from .queues import check_reader, senders, watch_queues
from .tools import Tools, wrapped

T = TypeVar("T")

lock = threading.RLock()

# The runs of the stand-ins that `wrap` has returned, by their `id`.
_owners: dict[int, Run] = {}


def _run_of_caller() -> Run | None:
    found = scope.get()
    return found.run if found and not (found.is_loose and found.run.has_finished) else None


def current() -> Tools | None:
    """Returns the tools of the task that the caller belongs to, if that has wrapped an agent."""
    return run.tools if (run := _run_of_caller()) else None


def own(stand_in: T, run: Run) -> T:
    """Makes the calls of an object belong to a run, in whichever thread they are made."""
    _owners[id(stand_in)] = run
    weakref.finalize(stand_in, _owners.pop, id(stand_in), None)
    return stand_in


def owner_of(stand_in: object) -> Run | None:
    return _owners.get(id(stand_in))


def note_outside() -> None:
    """Checks an agent that runs without a stand-in. Outside any task, it cannot be told from one that a task sent."""
    check_reader(_run_of_caller())
    if wrapped and not _run_of_caller():
        if any(run.tools.is_strict for run in list(wrapped)):
            raise PermanentError(
                "an agent runs outside any task while a strict one is open; run the stand-in that `task.wrap` returns"
            )
        _warn_of_escape()


@functools.cache
def _warn_of_escape() -> None:
    logging.getLogger("anthill").warning(
        "an agent runs outside any task, so its calls have no record, budget or approvals; if a task has passed it to "
        "this thread, run the stand-in that `task.wrap` returns. This is logged once.",
        stack_info=True,
    )


@contextlib.contextmanager
def entering(run: Run | None) -> Iterator[None]:
    """Runs an agent for this run, or else for the caller's. It then stops with that run, even in a loose thread."""
    found = scope.get()
    is_presumed = not run and bool(found and (found.is_loose or found.is_presumed))
    if not run:
        note_outside()
    run = run or _run_of_caller()
    if not run or (found and found.run is run and not found.is_loose and not senders.get()):
        yield
        return
    token = scope.set(Scope(run, found.steps if found and found.run is run else (), is_presumed=is_presumed))
    earlier = senders.set(frozenset())
    try:
        yield
    finally:
        # A generator may be closed in another context.
        with contextlib.suppress(ValueError):
            scope.reset(token)
            senders.reset(earlier)


def entry(owner: type, name: str, find: Callable[..., Run | None] = lambda self, *_, **__: owner_of(self)) -> None:
    """Marks a method that runs an agent or a model. `find` gets its arguments, and returns their run, if any."""
    method = getattr(owner, name)

    def call(*args: Any, **kwargs: Any) -> Any:
        with entering(find(*args, **kwargs)):
            return method(*args, **kwargs)

    async def acall(*args: Any, **kwargs: Any) -> Any:
        with entering(find(*args, **kwargs)):
            return await method(*args, **kwargs)

    def stream(*args: Any, **kwargs: Any) -> Iterator[Any]:
        with entering(find(*args, **kwargs)):
            yield from method(*args, **kwargs)

    async def astream(*args: Any, **kwargs: Any) -> AsyncIterator[Any]:
        with entering(find(*args, **kwargs)):
            async with contextlib.aclosing(method(*args, **kwargs)) as parts:
                async for part in parts:
                    yield part

    kinds = {
        inspect.iscoroutinefunction: acall,
        inspect.isgeneratorfunction: stream,
        inspect.isasyncgenfunction: astream,
    }
    wrapper = next((each for is_kind, each in kinds.items() if is_kind(inspect.unwrap(method))), call)
    setattr(owner, name, functools.wraps(method)(wrapper))


def hook(owner: Any, name: str, otherwise: Callable[[], None] = lambda: None) -> Callable[[Callable[..., Any]], None]:
    """Within a task, has the decorated function called instead of an attribute, with the tools and the original."""

    def install(replacement: Callable[..., Any]) -> None:
        original = getattr(owner, name)

        def hooked(*args: Any, **kwargs: Any) -> Any:
            if tools := current():
                return replacement(tools, original, *args, **kwargs)
            otherwise()
            return original(*args, **kwargs)

        async def ahooked(*args: Any, **kwargs: Any) -> Any:
            return await hooked(*args, **kwargs)

        setattr(owner, name, functools.wraps(original)(ahooked if inspect.iscoroutinefunction(original) else hooked))

    return install


@functools.cache
def follow_threads() -> None:
    """Makes work that a task gives to another thread belong to that task. asyncio and anyio do that themselves."""

    watch_queues()
    submit: Any = ThreadPoolExecutor.submit
    start: Any = threading.Thread.start

    @functools.wraps(submit)
    def submit_for_task(pool: Any, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        if not _run_of_caller():
            return submit(pool, function, *args, **kwargs)
        # A thread that the pool starts now serves other callers too.
        return _within(None, submit, pool, _within, scope.get(), function, *args, **kwargs)

    @functools.wraps(start)
    def start_for_task(thread: threading.Thread) -> None:
        if run := _run_of_caller():
            vars(thread)["run"] = functools.partial(_within, Scope(run, open_steps(), is_loose=True), thread.run)
        start(thread)

    def for_caller(method: Any) -> Any:
        @functools.wraps(method)
        def call(pool: ThreadPool, func: Any, *args: Any, **kwargs: Any) -> Any:
            return method(pool, functools.partial(_within, scope.get(), func), *args, **kwargs)

        return call

    for name in "apply_async", "map", "map_async", "starmap", "starmap_async", "imap", "imap_unordered":
        setattr(ThreadPool, name, for_caller(getattr(ThreadPool, name)))
    ThreadPoolExecutor.submit = submit_for_task  # type: ignore[method-assign]
    threading.Thread.start = start_for_task  # type: ignore[assignment,method-assign]


def _within(inherited: Scope | None, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    token = scope.set(inherited)
    try:
        return function(*args, **kwargs)
    finally:
        scope.reset(token)
