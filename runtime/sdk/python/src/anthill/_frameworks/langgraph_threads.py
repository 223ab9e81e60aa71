"""Graphs with a checkpointer: a replay forks a thread where the first run found it, and skips each finished `@task`."""

import contextlib
import functools
import hashlib
import re
import uuid
from collections.abc import AsyncIterator, Iterator
from typing import Any

from langchain_core.runnables import ensure_config
from langgraph._internal._runnable import is_async_callable
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.errors import GraphBubbleUp
from langgraph.pregel import Pregel, _algo

from .._steps import Args, Outcome, Step
from .hooks import hook
from .langchain_tools import PACKED, pack, raise_interrupt, recording_interrupts, unpack
from .tools import Tools

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def _checkpoint_step(tools: Tools, graph: Pregel[Any], config: Any) -> Step | None:
    """Returns the step that records where a thread stood, when a run first uses that thread."""
    given = ensure_config(config).get("configurable", {})
    is_root = not given.get("checkpoint_id") and not given.get("checkpoint_ns") and "thread_id" in given
    key = Pregel, given.get("thread_id")
    if not is_root or not isinstance(graph.checkpointer, BaseCheckpointSaver) or key in tools.state:
        return None
    tools.state[key] = False
    return Step(tools.run, "checkpoint", {"thread": str(given["thread_id"])}, "read")


def _from_checkpoint(tools: Tools, config: Any, recorded: Any, latest: str | None) -> Any:
    """Returns the configuration that forks a thread where a replayed run first found it."""
    # A bare ID is from a run whose `@task` calls were not steps, and must be replayed in the same way.
    if isinstance(recorded, dict):
        tools.state[Pregel, ensure_config(config)["configurable"]["thread_id"]] = True
        recorded = recorded["id"]
    if recorded == latest:
        return config
    if latest is None:
        tools.pause("after a restart, the checkpointer has lost the thread's earlier turns; use a persistent one")
    config = ensure_config(config)
    # A thread starts empty from a checkpoint that does not exist.
    return {**config, "configurable": {**config["configurable"], "checkpoint_id": recorded or str(uuid.UUID(int=0))}}


@hook(Pregel, "stream")
def _stream(tools: Tools, original: Any, graph: Any, input: Any, config: Any = None, **options: Any) -> Iterator[Any]:
    if step := _checkpoint_step(tools, graph, config):
        latest = (graph.checkpointer.get(ensure_config(config)) or {}).get("id")
        config = _from_checkpoint(tools, config, step.run(lambda _: {"id": latest}).value(), latest)
    yield from original(graph, input, config, **options)


@hook(Pregel, "astream")
async def _astream(
    tools: Tools, original: Any, graph: Any, input: Any, config: Any = None, **options: Any
) -> AsyncIterator[Any]:
    if step := _checkpoint_step(tools, graph, config):
        latest = (await graph.checkpointer.aget(ensure_config(config)) or {}).get("id")

        async def find(_: Args) -> Any:
            return {"id": latest}

        config = _from_checkpoint(tools, config, (await step.arun(find)).value(), latest)
    async with contextlib.aclosing(original(graph, input, config, **options)) as chunks:
        async for chunk in chunks:
            yield chunk


def _task_step(tools: Tools, name: str, arguments: object) -> Step | None:
    """Returns the step for the current `@task`, if LangGraph would store its result."""
    config = ensure_config()
    thread = config.get("configurable", {}).get("thread_id")
    if not tools.state.get((Pregel, thread)):
        return None
    metadata = config["metadata"]
    namespace = metadata["langgraph_checkpoint_ns"]
    place = [thread, namespace, metadata["langgraph_step"], metadata["langgraph_path"]]
    # Parallel runs of one subgraph differ only in random IDs, and in their arguments.
    key = UUID.sub("", repr([place, arguments if "|" in namespace else None]))
    return Step(tools.run, "graph_task", {"name": name}, "read", hashlib.sha256(key.encode()).hexdigest()[:16])


def _task_result(outcome: Outcome, live: list[Any]) -> Any:
    raise_interrupt(outcome)
    if isinstance(outcome.cause, GraphBubbleUp):
        raise outcome.cause
    return live[0] if live else unpack(outcome.value()[PACKED])[0]


@hook(_algo, "get_runnable_for_task")
def _runnable_for_task(tools: Tools, original: Any, function: Any) -> Any:
    name = original(function).name

    def call(*args: Any, **kwargs: Any) -> Any:
        live: list[Any] = []

        def run(_: Args) -> Args:
            with recording_interrupts():
                live[:] = [function(*args, **kwargs)]
            return {PACKED: pack(live)}

        step = _task_step(tools, name, (args, kwargs))
        return _task_result(step.run(run), live) if step else function(*args, **kwargs)

    async def acall(*args: Any, **kwargs: Any) -> Any:
        live: list[Any] = []

        async def run(_: Args) -> Args:
            with recording_interrupts():
                live[:] = [await function(*args, **kwargs)]
            return {PACKED: pack(live)}

        step = _task_step(tools, name, (args, kwargs))
        return _task_result(await step.arun(run), live) if step else await function(*args, **kwargs)

    recorded = functools.wraps(function)(acall if is_async_callable(function) else call)
    recorded.__name__ = name
    return original(recorded)
