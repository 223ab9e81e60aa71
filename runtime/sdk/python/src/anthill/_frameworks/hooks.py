"""Hooks that act only within a task that has wrapped an agent, and the threads that such a task starts."""

import functools
import inspect
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from .._errors import PermanentError
from .._run import Scope, scope
from .tools import Tools

lock = threading.RLock()


def current() -> Tools | None:
    """Returns the tools of the task that the caller belongs to, if that has wrapped an agent."""
    found = scope.get()
    # A thread that a task has started may go on to serve others.
    return found.run.tools if found and not found.run.has_finished else None


def hook(owner: Any, name: str) -> Callable[[Callable[..., Any]], None]:
    """Within a task, has the decorated function called instead of an attribute, with the tools and the original."""

    def install(replacement: Callable[..., Any]) -> None:
        if (original := getattr(owner, name, None)) is None:
            raise PermanentError(f"this version of `{owner.__name__}` has no `{name}`; upgrade anthill-sdk")

        def hooked(*args: Any, **kwargs: Any) -> Any:
            tools = current()
            return replacement(tools, original, *args, **kwargs) if tools else original(*args, **kwargs)

        async def ahooked(*args: Any, **kwargs: Any) -> Any:
            return await hooked(*args, **kwargs)

        setattr(owner, name, functools.wraps(original)(ahooked if inspect.iscoroutinefunction(original) else hooked))

    return install


@functools.cache
def follow_threads() -> None:
    """Makes work that a task gives to another thread belong to that task."""

    @hook(ThreadPoolExecutor, "submit")
    def submit(_: Tools, original: Any, pool: Any, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        # A thread that the pool starts now serves other callers too.
        return _within(None, original, pool, _within, scope.get(), function, *args, **kwargs)

    @hook(threading.Thread, "start")
    def start(_: Tools, original: Any, thread: threading.Thread) -> None:
        vars(thread)["run"] = functools.partial(_within, scope.get(), thread.run)
        original(thread)


def _within(inherited: Scope | None, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    token = scope.set(inherited)
    try:
        return function(*args, **kwargs)
    finally:
        scope.reset(token)
