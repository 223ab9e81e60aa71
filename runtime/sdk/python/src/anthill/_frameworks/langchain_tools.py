"""LangChain's tool calls as steps, whether a ToolNode makes them or a graph's own code."""

import asyncio
import base64
import contextlib
import inspect
import json
import traceback
from collections.abc import AsyncIterator, Iterator, Mapping
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import replace
from typing import Any

from langchain_core.messages import BaseMessage, ToolMessage
from langchain_core.runnables import ensure_config
from langchain_core.tools import BaseTool, ToolException
from langchain_core.tools.base import _get_runnable_config_param, _is_injected_arg_type, get_all_basemodel_annotations
from langgraph._internal._constants import CONFIG_KEY_RUNTIME, CONFIG_KEY_SEND
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.errors import GraphInterrupt
from langgraph.prebuilt import ToolNode
from langgraph.prebuilt.tool_node import msg_content_output
from langgraph.pregel._runner import PregelRunner
from langgraph.types import interrupt
from pydantic_core import to_jsonable_python

from .._errors import NoEffect
from .._run import open_steps
from .._steps import Args, Outcome
from .context import is_changeable
from .hooks import hook
from .tools import TOOL_CLASSES, Tools, for_model

TOOL_CLASSES.append(BaseTool)

PACKED = "langgraph/msgpack"
_WRITES = "langgraph/writes"
_INTERRUPT = "the tool interrupted its graph: "
_ERROR = "the tool returned an error: "

# The innermost call that has been made a step.
_current: "ContextVar[_Call | None]" = ContextVar("anthill_tool_call", default=None)


def _changes_only_its_graph(tool: BaseTool) -> bool:
    """Whether a tool is a framework's own subagent, to-do list or handoff."""
    module = getattr(getattr(tool, "func", None), "__module__", None) or ""
    if tool.name == "task" and module.startswith("deepagents."):
        return True
    return module.startswith(("langchain.agents.middleware.todo", "langgraph_swarm.", "langgraph_supervisor."))


def _reaches_graph(tool: BaseTool, config: Any) -> bool:
    """Whether a tool can change the state or the context of the graph that runs it."""
    function = inspect.unwrap(getattr(tool, "func", None) or getattr(tool, "coroutine", None) or tool._run)
    names = set(getattr(getattr(function, "__code__", None), "co_names", ()))
    annotations = get_all_basemodel_annotations(tool.get_input_schema()).values()
    if tool._injected_args_keys or any(map(_is_injected_arg_type, annotations)) or names & {"Command", "get_config"}:
        return True
    context = getattr(config["configurable"].get(CONFIG_KEY_RUNTIME), "context", None)
    return is_changeable(context) and bool("get_runtime" in names or _get_runnable_config_param(function))


class _Call:
    """One call of a tool: its step, and what it does to the graph besides returning a value."""

    def __init__(
        self, tools: Tools, tool: BaseTool, call_id: str | None, args: Args, config: Any, state: object = None
    ) -> None:
        self.tool = tool
        self.id = call_id
        self.is_in_memory = tools.is_in_memory(tool.name, default=_changes_only_its_graph(tool))
        self.step = tools.step(tool.name, call_id, args, "read" if self.is_in_memory else "write")
        #: The configuration to run the tool with. It notes the tool's writes to the graph's channels.
        self.config = config
        self._send = ensure_config(config).get("configurable", {}).get(CONFIG_KEY_SEND)
        self.has_access = False
        if self._send and not self.is_in_memory:
            config = ensure_config(config)
            self.has_access = self.step.effect != "read" and _reaches_graph(tool, config)
            self.config = {**config, "configurable": {**config["configurable"], CONFIG_KEY_SEND: self._note_writes}}
        self._state = state
        self._writes: list[Any] = []
        self._has_run = False
        self._error: Exception | None = None

    def _note_writes(self, writes: Any) -> None:
        self._writes += (writes := list(writes))
        self._send(writes)  # type: ignore[misc]

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        self._has_run = True
        self._error = None
        token = _current.set(self)
        try:
            with contextlib.nullcontext() if self.is_in_memory else recording_interrupts():
                yield
        finally:
            _current.reset(token)
            if self._writes:
                # They count even if the call has no value to record them with.
                open_steps()[-1].changes = {_WRITES: pack(self._writes)}

    @contextlib.contextmanager
    def noting_error(self) -> Iterator[None]:
        """Notes the tool's exception before a ToolNode can turn it into a message."""
        try:
            yield
        except Exception as error:
            frames = {frame.f_code.co_name for frame, _ in traceback.walk_tb(error.__traceback__)}
            # Invalid arguments are rejected before the function runs, and a ToolException reports a plain failure.
            if not isinstance(error, NoEffect | ToolException) and ("_parse_input" not in frames or "_run" in frames):
                self._error = error
            raise

    def stored(self, result: Any) -> Any:
        """Returns the value to record."""
        if self._error and self.step.effect != "read":
            raise self._error
        if isinstance(result, ToolMessage) and result.status == "error":
            raise NoEffect(_ERROR + result.text)
        if isinstance(result, ToolMessage) and result.artifact is None:
            result = result.content
        elif not isinstance(result, str | None):
            # A Command, a message with an artifact, or the value of a direct call.
            try:
                data = base64.b64decode(packed := pack(result))
            except TypeError:
                # The function has returned, so this must not look like its failure. The step reports the value.
                return result
            ids = {str(place): each for place, each in enumerate(self._message_ids()) if each and each.encode() in data}
            result = {PACKED: packed, **({"ids": ids} if ids else {})}
        opened = open_steps()[-1]
        writes, opened.changes = opened.changes, None
        return {**writes, "value": result} if writes else result

    def result(self, outcome: Outcome) -> Any:
        """Returns a message for the model if the call has an ID. Otherwise it returns the value, or raises."""
        raise_interrupt(outcome)
        writes = outcome.record.get("changes", {}).get(_WRITES)
        if outcome.ok and isinstance(record := outcome.value(), dict) and _WRITES in record:
            writes, outcome = record[_WRITES], replace(outcome, text=json.dumps(record["value"]))
        if writes and not self._has_run and self._send:
            self._send([tuple(write) for write in unpack(writes)])
        if outcome.ok and isinstance(record := outcome.value(), dict) and PACKED in record:
            # The messages of this run's state have other random IDs, by which a graph tells new ones from known ones.
            ids = dict(enumerate(self._message_ids()))
            return unpack(record[PACKED], {old: ids.get(int(place)) for place, old in record.get("ids", {}).items()})
        if not self.id:
            return outcome.value_for_code()
        content: Any = msg_content_output(for_model(outcome))
        if not outcome.ok:
            content = content.split(_ERROR, 1)[-1]
        status = "success" if outcome.ok else "error"
        return ToolMessage(content, name=self.tool.name, tool_call_id=self.id, status=status)

    def _message_ids(self) -> list[str | None]:
        state = self._state
        fields = state.values() if isinstance(state, Mapping) else getattr(state, "__dict__", {"": state}).values()
        lists = (field for field in fields if isinstance(field, list))
        return [each.id for field in lists for each in field if isinstance(each, BaseMessage)]


def _node_call(tools: Tools, request: Any, config: Any) -> _Call:
    return _Call(tools, request.tool, request.tool_call["id"], request.tool_call["args"], config, request.state)


def _with_args(request: Any, args: Args) -> Any:
    return request.override(tool_call={**request.tool_call, "args": args})


@hook(ToolNode, "_execute_tool_sync")
def _execute(tools: Tools, original: Any, node: ToolNode, request: Any, input_type: Any, config: Any) -> Any:
    if request.tool is None:
        return original(node, request, input_type, config)
    call = _node_call(tools, request, config)

    def run(args: Args) -> Any:
        with call.running():
            return original(node, _with_args(request, args), input_type, call.config)

    if call.is_in_memory:
        # A subagent then makes its own steps, and is replayed like any agent.
        return run(outcome.value()) if (outcome := tools.admit(call.step)).ok else call.result(outcome)
    return call.result(
        tools.call(call.step, request.runtime.context, lambda args: call.stored(run(args)), call.has_access)
    )


@hook(ToolNode, "_execute_tool_async")
async def _aexecute(tools: Tools, original: Any, node: ToolNode, request: Any, input_type: Any, config: Any) -> Any:
    if request.tool is None:
        return await original(node, request, input_type, config)
    call = _node_call(tools, request, config)

    async def run(args: Args) -> Any:
        with call.running():
            return await original(node, _with_args(request, args), input_type, call.config)

    async def record(args: Args) -> Any:
        return call.stored(await run(args))

    if call.is_in_memory:
        return await run(outcome.value()) if (outcome := await tools.aadmit(call.step)).ok else call.result(outcome)
    return call.result(await tools.acall(call.step, request.runtime.context, record, call.has_access))


def _has_memory_call(tools: Tools, calls: Any) -> bool:
    """Whether these calls, or the input of a node, name a `memory` tool. A replay must run those in the same order."""
    found = (
        each.get("tool_call", each)
        for each in (calls if isinstance(calls, list) else [calls])
        if isinstance(each, dict)
    )
    return any(
        isinstance(each, dict) and "args" in each and tools.is_in_memory(str(each.get("name"))) for each in found
    )


def _batches(tools: Tools, tasks: Any) -> list[list[Any]]:
    """An agent sends each call of a reply to a task of its own."""
    tasks = list(tasks)
    return [[task] for task in tasks] if any(_has_memory_call(tools, task.input) for task in tasks) else [tasks]


@hook(PregelRunner, "tick")
def _tick(tools: Tools, original: Any, runner: PregelRunner, tasks: Any, **options: Any) -> Iterator[None]:
    for batch in _batches(tools, tasks):
        yield from original(runner, batch, **options)


@hook(PregelRunner, "atick")
async def _atick(tools: Tools, original: Any, runner: PregelRunner, tasks: Any, **options: Any) -> AsyncIterator[None]:
    for batch in _batches(tools, tasks):
        async with contextlib.aclosing(original(runner, batch, **options)) as ticks:
            async for _ in ticks:
                yield


@hook(ToolNode, "_parse_input")
def _parse_input(tools: Tools, original: Any, *args: Any) -> Any:
    """A ToolNode that gets several calls starts them at once, so each is given the end of the one before it."""
    calls, input_type = original(*args)
    if len(calls) > 1 and _has_memory_call(tools, calls):
        calls, before = [dict(call) for call in calls], None
        for call in calls:
            ended: Future[None] = Future()
            ended.set_running_or_notify_cancel()
            # The call stays referenced, so that its `id` is not reused.
            tools.state[ToolNode, id(call)], before = (before, ended, call), ended
    return calls, input_type


@contextlib.contextmanager
def _turn(tools: Tools, call: object) -> Iterator[Future[None] | None]:
    before, ended, _ = tools.state.pop((ToolNode, id(call)), (None, Future(), None))
    try:
        yield before
    finally:
        ended.set_result(None)


@hook(ToolNode, "_run_one")
def _run_one(tools: Tools, original: Any, node: ToolNode, call: object, *args: Any) -> Any:
    with _turn(tools, call) as before:
        if before:
            before.result()
        return original(node, call, *args)


@hook(ToolNode, "_arun_one")
async def _arun_one(tools: Tools, original: Any, node: ToolNode, call: object, *args: Any) -> Any:
    with _turn(tools, call) as before:
        if before:
            await asyncio.wrap_future(before)
        return await original(node, call, *args)


def _direct_call(tools: Tools, tool: BaseTool, tool_input: Any, options: Args) -> _Call:
    given = tool._filter_injected_args(tool_input) if isinstance(tool_input, dict) else {"input": tool_input}
    args = to_jsonable_python(given, fallback=lambda value: type(value).__name__)
    return _Call(tools, tool, options.get("tool_call_id"), args, options.get("config"))


def _edited(call: _Call, tool_input: Any, args: Args) -> Any:
    if args == call.step.args:
        return tool_input
    return {**tool_input, **args} if isinstance(tool_input, dict) else args.get("input")


@hook(BaseTool, "run")
def _run_tool(tools: Tools, original: Any, tool: BaseTool, tool_input: Any, *args: Any, **options: Any) -> Any:
    if (outer := _current.get()) and outer.tool is tool:
        with outer.noting_error():
            return original(tool, tool_input, *args, **options)
    call = _direct_call(tools, tool, tool_input, options)

    def run(approved: Args) -> Any:
        with call.running():
            return original(tool, _edited(call, tool_input, approved), *args, **{**options, "config": call.config})

    if call.is_in_memory:
        return run(outcome.value()) if (outcome := tools.admit(call.step)).ok else call.result(outcome)
    return call.result(tools.call(call.step, None, lambda approved: call.stored(run(approved)), call.has_access))


@hook(BaseTool, "arun")
async def _arun_tool(tools: Tools, original: Any, tool: BaseTool, tool_input: Any, *args: Any, **options: Any) -> Any:
    if (outer := _current.get()) and outer.tool is tool:
        with outer.noting_error():
            return await original(tool, tool_input, *args, **options)
    call = _direct_call(tools, tool, tool_input, options)

    async def run(approved: Args) -> Any:
        with call.running():
            edited = _edited(call, tool_input, approved)
            return await original(tool, edited, *args, **{**options, "config": call.config})

    async def record(approved: Args) -> Any:
        return call.stored(await run(approved))

    if call.is_in_memory:
        return await run(outcome.value()) if (outcome := await tools.aadmit(call.step)).ok else call.result(outcome)
    return call.result(await tools.acall(call.step, None, record, call.has_access))


@contextlib.contextmanager
def recording_interrupts() -> Iterator[None]:
    """Records an interrupt as a call without effect. LangGraph runs the tool again when its graph is resumed."""
    try:
        yield
    except GraphInterrupt as error:
        raise NoEffect(_INTERRUPT + pack([each.value for each in error.args[0]])) from error


def raise_interrupt(outcome: Outcome) -> None:
    if not outcome.ok and not outcome.unknown and _INTERRUPT in outcome.text:
        if outcome.cause and isinstance(outcome.cause.__cause__, GraphInterrupt):
            raise outcome.cause.__cause__
        # Each call takes one of the answers that the tool has had so far, and the last one raises.
        while True:
            interrupt(unpack(outcome.text.partition(_INTERRUPT)[2])[0])


def pack(value: Any) -> str:
    return base64.b64encode(JsonPlusSerializer().dumps_typed(value)[1]).decode()


def unpack(text: str, ids: Mapping[str, str | None] | None = None) -> Any:
    """`ids` maps recorded message IDs to those that replace them, wherever they occur."""
    data = base64.b64decode(text)
    for old, new in (ids or {}).items():
        # msgpack stores the length of a string. Generated IDs of one kind have the same, and others do not change.
        if new and len(new.encode()) == len(old.encode()) >= 32:
            data = data.replace(old.encode(), new.encode())
    return JsonPlusSerializer().loads_typed(("msgpack", data))
