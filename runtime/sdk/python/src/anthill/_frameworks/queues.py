"""Follows a task through a queue: the reader of its item works for it, until that reader takes another item."""

import asyncio
import functools
import queue
import threading
from collections import deque
from contextvars import ContextVar
from typing import Any

from .._run import Scope, scope

# The attribute of a queue that has the senders of its items, by the `id` of each item. It is None for a queue that a
# task's own code reads, such as a pool of connections, whose items are not work.
_SENDERS = "_anthill_senders"

# The queue from which the caller has taken a task's item, and its scope before that.
_reading: ContextVar[tuple[object, Scope | None] | None] = ContextVar("anthill_reading", default=None)


def follow_queues() -> None:
    for module, items in (queue, "queue"), (asyncio, "_queue"):
        for name in "Queue", "PriorityQueue":
            _follow(getattr(module, name), items)


def _follow(kind: Any, items: str) -> None:
    """Hooks the methods that subclasses override. They run under the queue's lock, also for a reader that waits."""
    put = kind._put
    get = kind._get

    @functools.wraps(put)
    def put_for_task(self: Any, item: object) -> None:
        found = scope.get()
        sender = Scope(found.run, found.steps, is_loose=True) if found and found.run.tools else None
        if sender and _SENDERS not in vars(self):
            vars(self)[_SENDERS] = {}
            for earlier in getattr(self, items):
                _note(self, earlier, None)
        put(self, item)
        if vars(self).get(_SENDERS) is not None:
            _note(self, item, sender)

    @functools.wraps(get)
    def get_for_task(self: Any) -> Any:
        item = get(self)
        if (found := scope.get()) and not found.is_loose:
            vars(self)[_SENDERS] = None
        elif senders := (vars(self).get(_SENDERS) or {}).get(id(item)):
            sender = senders.popleft()
            if not senders:
                del vars(self)[_SENDERS][id(item)]
            # The main thread is the application, which reads a task's results.
            if isinstance(self, asyncio.Queue) or threading.current_thread() is not threading.main_thread():
                _work_for(sender, self)
        return item

    kind._put = put_for_task
    kind._get = get_for_task


def _note(channel: Any, item: object, sender: Scope | None) -> None:
    vars(channel)[_SENDERS].setdefault(id(item), deque()).append(sender)


def _work_for(sender: Scope | None, channel: object) -> None:
    found = scope.get()
    source, before = _reading.get() or (channel, found)
    # A reader that works on an item may use other queues.
    if source is not channel and found and not found.run.has_ended:
        return
    _reading.set((channel, before) if sender else None)
    scope.set(sender or before)
