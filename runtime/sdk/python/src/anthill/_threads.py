"""Blocking calls in the background."""

import asyncio
import contextvars
import functools
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import Empty, SimpleQueue
from typing import TypeVar

T = TypeVar("T")

_IDLE_SECONDS_MAX = 30
# The inboxes of idle threads. Whoever removes one must put a call into it.
_idle: list[SimpleQueue[Callable[[], object]]] = []
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_idle.clear)


def start(function: Callable[[], object]) -> None:
    """Calls `function` in an idle daemon thread, or in a new one.

    A bounded pool would deadlock when its threads all wait for a call in its queue.
    """
    try:
        inbox = _idle.pop()
    except IndexError:
        inbox = SimpleQueue()
        threading.Thread(target=_serve, args=(inbox,), daemon=True).start()
    inbox.put(functools.partial(contextvars.copy_context().run, function))


def _serve(inbox: SimpleQueue[Callable[[], object]]) -> None:
    while True:
        try:
            call = inbox.get(timeout=_IDLE_SECONDS_MAX)
        except Empty:
            try:
                return _idle.remove(inbox)
            except ValueError:
                continue
        call()
        del call
        _idle.append(inbox)


def spawn(function: Callable[[], T]) -> Future[T]:
    """Like `start`, and returns the call's outcome."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(function())
        except BaseException as error:
            future.set_exception(error)

    start(run)
    return future


async def in_thread(function: Callable[[], T]) -> T:
    return await asyncio.wrap_future(spawn(function))
