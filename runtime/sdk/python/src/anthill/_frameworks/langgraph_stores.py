"""The calls that a graph's own code makes to its store, as steps. A replay sees the store as its first run did."""

import contextlib
import hashlib
import itertools
from typing import Any

from langchain_core.runnables import ensure_config
from langgraph.pregel import Pregel
from langgraph.store.base import BaseStore, Item, SearchItem
from langgraph.store.base.batch import AsyncBatchedBaseStore
from langgraph.store.memory import InMemoryStore

from .._run import open_steps
from .._steps import Args, Outcome, Step
from .hooks import hook
from .langchain_tools import pack, unpack
from .langgraph_threads import UUID
from .tools import Tools

_CHANGES = "put", "delete"
_RECORDED_BYTES_MAX = 1024 * 1024


def _step(tools: Tools, store: BaseStore, action: str, namespace: object) -> Step | None:
    """Returns the step for a call, if its thread has a checkpoint step. An older record has neither."""
    config = ensure_config()
    # A crash empties an InMemoryStore, so a replay has to fill it again.
    is_repeated = action in _CHANGES and isinstance(store, InMemoryStore)
    if is_repeated or open_steps() or not tools.state.get((Pregel, config["configurable"].get("thread_id"))):
        return None
    # A call is known by its place and namespace, because its other arguments may be random.
    node = [config["metadata"].get(f"langgraph_{name}") for name in ("checkpoint_ns", "step", "path")]
    place = UUID.sub("", repr([action, node, namespace]))
    number = next(tools.state.setdefault((BaseStore, place), itertools.count()))
    key = hashlib.sha256(f"{place}{number}".encode()).hexdigest()[:16]
    return Step(tools.run, "store", {"action": action}, "read", key)


def _record(action: str, value: Any) -> str | None:
    """Returns None for a value that cannot be recorded, which a replay then reads from the store."""
    with contextlib.suppress(TypeError, ValueError):
        data = [each.dict() for each in value] if action == "search" else value and value.dict()
        return text if len(text := pack([data])) <= _RECORDED_BYTES_MAX else None
    return None


def _found(action: str, outcome: Outcome, live: list[Any]) -> list[Any]:
    """Returns the call's result in a list, which is empty if the record lacks it."""
    if live or (text := outcome.value()) is None:
        return live
    [data] = unpack(text)
    return [[SearchItem(**each) for each in data] if action == "search" else data and Item(**data)]


def _follow(owner: type, action: str) -> None:
    @hook(owner, action)
    def call(tools: Tools, original: Any, store: BaseStore, *args: Any, **kwargs: Any) -> Any:
        live: list[Any] = []

        def run(_: Args) -> Any:
            live[:] = [original(store, *args, **kwargs)]
            return _record(action, live[0])

        step = _step(tools, store, action, args[:1])
        found = step and _found(action, step.run(run), live)
        return found[0] if found else original(store, *args, **kwargs)

    @hook(owner, f"a{action}")
    async def acall(tools: Tools, original: Any, store: BaseStore, *args: Any, **kwargs: Any) -> Any:
        live: list[Any] = []

        async def run(_: Args) -> Any:
            live[:] = [await original(store, *args, **kwargs)]
            return _record(action, live[0])

        step = _step(tools, store, action, args[:1])
        found = step and _found(action, await step.arun(run), live)
        return found[0] if found else await original(store, *args, **kwargs)


for _owner in BaseStore, AsyncBatchedBaseStore:
    for _action in "get", "search", *_CHANGES:
        _follow(_owner, _action)
