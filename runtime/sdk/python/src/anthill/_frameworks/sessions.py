"""The session stores of openai-agents, as a replayed run must see them: without what its first run has added."""

import functools
import json
from collections.abc import Awaitable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from .._steps import Args, Step
from .hooks import hook, lock
from .tools import Tools

_ALL = 2**31 - 1
# Of a longer history only the length is recorded, and a replay reads its items from the store.
_RECORDED_BYTES_MAX = 1024 * 1024

# Whether a store's own method is running. It may call others of its own, or those of a store that it wraps.
_is_in_store = ContextVar("anthill_in_store", default=False)


@dataclass
class _Replay:
    #: The items as the run has seen and changed them, with None for each that the store has lost.
    items: list[Any]
    #: The position in the store from which the first run's further items are expected.
    cursor: int


def follow(store: type) -> None:
    with lock:
        _follow(store)


@functools.cache
def _follow(store: type) -> None:
    @hook(store, "get_items")
    async def get_items(tools: Tools, original: Any, session: Any, limit: int | None = None, **more: Any) -> Any:
        if not (replay := await _replay_of(tools, session)):
            return await _stored(original(session, limit, **more))
        if None in replay.items:
            tools.pause("after a restart, the session has lost its earlier items; use a persistent store")
        limit = getattr(getattr(session, "session_settings", None), "limit", None) if limit is None else limit
        return json.loads(json.dumps(replay.items[0 if limit is None else max(len(replay.items) - limit, 0) :]))

    @hook(store, "add_items")
    async def add_items(tools: Tools, original: Any, session: Any, items: list[Any], **more: Any) -> None:
        if replay := await _replay_of(tools, session):
            added = json.loads(json.dumps(items))
            replay.items += added
            stored = await _stored(session.get_items(_ALL))
            for start in range(replay.cursor, len(stored)):
                if stored[start : start + len(added)] == added:
                    replay.cursor = start + len(added)
                    return
            replay.cursor = len(stored) + len(added)
        await _stored(original(session, items, **more))

    @hook(store, "pop_item")
    async def pop_item(tools: Tools, original: Any, session: Any, **more: Any) -> Any:
        if _is_in_store.get():
            return await original(session, **more)
        if (replay := await _replay_of(tools, session)) and replay.items:
            replay.items.pop()
            replay.cursor -= 1
        return (await _step(tools, session, "pop").arun(lambda _: _stored(original(session, **more)))).value()

    @hook(store, "clear_session")
    async def clear_session(tools: Tools, original: Any, session: Any, **more: Any) -> Any:
        if _is_in_store.get():
            return await original(session, **more)
        if replay := await _replay_of(tools, session):
            replay.items.clear()
            replay.cursor = 0
        return (await _step(tools, session, "clear").arun(lambda _: _stored(original(session, **more)))).value()


async def _stored(call: Awaitable[Any]) -> Any:
    token = _is_in_store.set(True)
    try:
        return await call
    finally:
        _is_in_store.reset(token)


def _step(tools: Tools, session: Any, action: str) -> Step:
    return Step(tools.run, "session", {"id": str(session.session_id), "action": action}, "read")


async def _replay_of(tools: Tools, session: Any) -> _Replay | None:
    """Records a session when a run first uses it. Returns None unless that was replayed."""
    if _is_in_store.get():
        return None
    key = type(session), session.session_id
    if key not in tools.state:
        is_live = False

        async def read(_: Args) -> Any:
            nonlocal is_live
            is_live = True
            items = await _stored(session.get_items(_ALL))
            return items if len(json.dumps(items)) <= _RECORDED_BYTES_MAX else len(items)

        items = (await _step(tools, session, "read").arun(read)).value()
        if not is_live and isinstance(items, int):
            items = [*await _stored(session.get_items(_ALL)), *[None] * items][:items]
        replay = None if is_live else _Replay(items, len(items))
        tools.state.setdefault(key, replay)
    found: _Replay | None = tools.state[key]
    return found
