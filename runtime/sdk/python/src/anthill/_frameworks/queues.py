"""Finds the readers of queues that may be working for a task, so that an agent does not run there unrecorded.

Which item such a reader works on cannot be known: it may take a batch, or read several queues. So its agent is rejected
and not attributed to a task.
"""

import asyncio
import functools
import queue
import threading
import weakref
from contextvars import ContextVar
from typing import Any

from .._errors import PermanentError
from .._run import Run, scope
from .._steps import log

# The attribute of a queue that has the tasks which have sent its items, by the `id` of each item.
_SENDERS = "_anthill_senders"
_QUEUES_MAX = 16

#: The tasks whose items the caller has taken, each with the `id` of the queue.
senders: ContextVar[frozenset[tuple[int, Run]]] = ContextVar("anthill_senders", default=frozenset())
# The queues that the caller has read last. If it puts something into one, that is a pool.
_read: ContextVar[tuple[weakref.ref[Any], ...]] = ContextVar("anthill_queues", default=())


def check_reader(own: Run | None) -> None:
    """Raises PermanentError if the caller may be working for another task than its own."""
    if any(run is not own and not run.has_finished for _, run in senders.get()):
        message = (
            "this code has taken a task's item from a queue, so its agent cannot be recorded; send the stand-in that "
            "`task.wrap` returns through the queue, and run that"
        )
        # The exception may end a reader that nobody awaits.
        log.error(message, stack_info=True)
        raise PermanentError(message)


def watch_queues() -> None:
    for kind in queue.Queue, queue.PriorityQueue, asyncio.Queue, asyncio.PriorityQueue:
        _watch(kind)
    _note_reads(queue.Queue, "get")
    _note_reads(asyncio.Queue, "get_nowait")


def _note_reads(kind: type, name: str) -> None:
    """Hooks the method behind every read, which also counts if a pool is empty."""
    read = getattr(kind, name)

    @functools.wraps(read)
    def noting_read(self: object, *args: Any, **kwargs: Any) -> Any:
        if weakref.ref(self) not in _read.get():
            _read.set((weakref.ref(self), *_read.get()[:_QUEUES_MAX]))
        return read(self, *args, **kwargs)

    setattr(kind, name, noting_read)


def _watch(kind: Any) -> None:
    """Hooks the methods that subclasses override. They run under the queue's lock, also for a reader that waits."""
    put = kind._put
    get = kind._get

    @functools.wraps(put)
    def put_noting_sender(self: Any, item: object) -> None:
        put(self, item)
        if weakref.ref(self) in _read.get():
            return
        if (found := scope.get()) and found.run.tools:
            vars(self).setdefault(_SENDERS, {}).setdefault(id(item), []).append(found.run)

    @functools.wraps(get)
    def get_noting_sender(self: Any) -> Any:
        item = get(self)
        if _SENDERS in vars(self):
            _note_taken(self, item)
        return item

    kind._put = put_noting_sender
    kind._get = get_noting_sender


def _note_taken(channel: object, item: object) -> None:
    runs = vars(channel)[_SENDERS].pop(id(item), [])
    if runs[1:]:
        vars(channel)[_SENDERS][id(item)] = runs[1:]
    # The main thread is the application, which reads a task's results.
    if isinstance(channel, asyncio.Queue) or threading.current_thread() is not threading.main_thread():
        # An item from outside any task ends the work on that queue's earlier ones.
        kept = {(key, run) for key, run in senders.get() if not run.has_ended and (runs or key != id(channel))}
        senders.set(frozenset(kept | {(id(channel), run) for run in runs[:1]}))
