"""The adapter for LangChain and LangGraph."""

import base64
import contextlib
import copy
import uuid
from collections.abc import AsyncIterator, Iterator
from contextvars import ContextVar
from typing import Any

import langsmith.utils
from langchain.agents.middleware import ModelRequest
from langchain_core.language_models import BaseChatModel, BaseLLM
from langchain_core.messages import ToolMessage
from langchain_core.runnables import ensure_config
from langchain_core.tools import BaseTool
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.base import BaseCheckpointSaver
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.errors import GraphInterrupt
from langgraph.prebuilt import ToolNode
from langgraph.prebuilt.tool_node import msg_content_output
from langgraph.pregel import Pregel
from langgraph.types import interrupt
from pydantic import SecretStr
from pydantic_core import to_jsonable_python

from .._errors import NoEffect, PermanentError
from .._run import Run
from .._steps import Args, Outcome, Step
from .hooks import entry, hook, own
from .tools import TOOL_CLASSES, Tools, for_model
from .transport import NO_KEY, note_replaced, url_for

TOOL_CLASSES.append(BaseTool)

_PACKED = "langgraph/msgpack"
_OWNER = "__anthill_run"
_INTERRUPT = "the tool interrupted its graph: "
_ERROR = "the tool returned an error: "

# The tool whose call a ToolNode has made a step.
_node_tool: ContextVar[object] = ContextVar("anthill_node_tool", default=None)


def wrap(part: Any, run: Run) -> Any:
    if isinstance(part, Pregel):
        # Its configuration passes to the copies that LangGraph makes. Keys with this prefix stay out of checkpoints.
        return part.with_config(configurable={_OWNER: run})
    if isinstance(part, BaseChatModel):
        return own(copy.copy(_recorded(part)), run)
    if isinstance(part, ToolNode):
        node = copy.copy(part)
        vars(node).update(func=node._func, afunc=node._afunc)
        return own(node, run)
    return part


@hook(langsmith.utils, "tracing_is_enabled")
def _tracing_is_enabled(*_: Any, **__: Any) -> bool:
    return False


def _is_native(model: object) -> bool:
    """Whether the transport sees a model's requests."""
    return type(model).__name__ == "ChatAnthropic" or any(
        base.__name__ == "BaseChatOpenAI" for base in type(model).__mro__
    )


def _recorded(model: Any) -> Any:
    if not isinstance(model, BaseChatModel) or _is_native(model):
        return model
    note_replaced(type(model).__name__)
    return ChatOpenAI(
        model=str(getattr(model, "model_name", None) or getattr(model, "model", None) or type(model).__name__),
        base_url=url_for(model._get_ls_params().get("ls_provider", "")),
        api_key=SecretStr(NO_KEY),
        use_responses_api=False,
        temperature=getattr(model, "temperature", None),
        max_completion_tokens=getattr(model, "max_tokens", None),
        reasoning_effort=getattr(model, "reasoning_effort", None),
    )


@hook(ModelRequest, "__init__")
def _model_request(_: Tools, original: Any, request: Any, *, model: Any, **fields: Any) -> None:
    original(request, model=_recorded(model), **fields)


def _refuse_foreign(_: Tools, original: Any, model: Any, *args: Any, **kwargs: Any) -> Any:
    if not _is_native(model):
        raise PermanentError(
            f"cannot record the calls of a {type(model).__name__}; use `task.wrap(model)` in its place, or a "
            "ChatOpenAI or ChatAnthropic"
        )
    return original(model, *args, **kwargs)


hook(BaseChatModel, "_get_invocation_params")(_refuse_foreign)
for _name in "generate", "agenerate", "stream", "astream":
    hook(BaseLLM, _name)(_refuse_foreign)


def _runs_subagent(tools: Tools, tool: BaseTool) -> bool:
    function = getattr(tool, "func", None)
    is_task = tool.name == "task" and getattr(function, "__module__", "").startswith("deepagents.")
    return is_task and not tools.is_declared(tool.name)


@hook(ToolNode, "_execute_tool_sync")
def _execute(tools: Tools, original: Any, node: ToolNode, request: Any, *rest: Any) -> Any:
    call = request.tool_call
    if request.tool is None:
        return original(node, request, *rest)

    def run(args: Args) -> Any:
        with _recording(request.tool):
            return original(node, request.override(tool_call={**call, "args": args}), *rest)

    def record(args: Args) -> Any:
        with _interrupts():
            return _stored(run(args))

    if _runs_subagent(tools, request.tool):
        # This step passes the policy. The subagent then makes its own, and is replayed like any agent.
        outcome = tools.step(call["name"], call["id"], call["args"], "read").run(lambda args: args)
        return run(outcome.value()) if outcome.ok else _message(outcome, call)
    step = tools.step(call["name"], call["id"], call["args"])
    return _message(tools.call(step, request.runtime.context, record), call)


@hook(ToolNode, "_execute_tool_async")
async def _aexecute(tools: Tools, original: Any, node: ToolNode, request: Any, *rest: Any) -> Any:
    call = request.tool_call
    if request.tool is None:
        return await original(node, request, *rest)

    async def run(args: Args) -> Any:
        with _recording(request.tool):
            return await original(node, request.override(tool_call={**call, "args": args}), *rest)

    async def allow(args: Args) -> Args:
        return args

    async def record(args: Args) -> Any:
        with _interrupts():
            return _stored(await run(args))

    if _runs_subagent(tools, request.tool):
        outcome = await tools.step(call["name"], call["id"], call["args"], "read").arun(allow)
        return await run(outcome.value()) if outcome.ok else _message(outcome, call)
    step = tools.step(call["name"], call["id"], call["args"])
    return _message(await tools.acall(step, request.runtime.context, record), call)


class _DirectCall:
    """The call of a tool that a graph's own node makes."""

    def __init__(self, tools: Tools, tool: BaseTool, tool_input: Any, call_id: str | None) -> None:
        self._input = tool_input
        self._call = {"name": tool.name, "id": call_id}
        given = tool._filter_injected_args(tool_input) if isinstance(tool_input, dict) else {"input": tool_input}
        self.step = tools.step(
            tool.name, call_id, to_jsonable_python(given, fallback=lambda value: type(value).__name__)
        )

    def input(self, args: Args) -> Any:
        if args == self.step.args:
            return self._input
        return {**self._input, **args} if isinstance(self._input, dict) else args.get("input")

    def result(self, outcome: Outcome) -> Any:
        message = _message(outcome, self._call) if self._call["id"] else _unpacked(outcome)
        return for_model(outcome) if message is None else message


@hook(BaseTool, "run")
def _run_tool(tools: Tools, original: Any, tool: BaseTool, tool_input: Any, *args: Any, **kwargs: Any) -> Any:
    if _node_tool.get() is tool:
        return original(tool, tool_input, *args, **kwargs)
    call = _DirectCall(tools, tool, tool_input, kwargs.get("tool_call_id"))

    def run(edited: Args) -> Any:
        with _recording(tool), _interrupts():
            return _stored(original(tool, call.input(edited), *args, **kwargs))

    return call.result(call.step.run(run))


@hook(BaseTool, "arun")
async def _arun_tool(tools: Tools, original: Any, tool: BaseTool, tool_input: Any, *args: Any, **kwargs: Any) -> Any:
    if _node_tool.get() is tool:
        return await original(tool, tool_input, *args, **kwargs)
    call = _DirectCall(tools, tool, tool_input, kwargs.get("tool_call_id"))

    async def run(edited: Args) -> Any:
        with _recording(tool), _interrupts():
            return _stored(await original(tool, call.input(edited), *args, **kwargs))

    return call.result(await call.step.arun(run))


@contextlib.contextmanager
def _recording(tool: BaseTool) -> Iterator[None]:
    token = _node_tool.set(tool)
    try:
        yield
    finally:
        _node_tool.reset(token)


@contextlib.contextmanager
def _interrupts() -> Iterator[None]:
    """Records an interrupt as a call without effect. LangGraph runs the tool again when its graph is resumed."""
    try:
        yield
    except GraphInterrupt as error:
        raise NoEffect(_INTERRUPT + _pack([each.value for each in error.args[0]])) from error


def _pack(value: Any) -> str:
    return base64.b64encode(JsonPlusSerializer().dumps_typed(value)[1]).decode()


def _unpack(text: str) -> Any:
    return JsonPlusSerializer().loads_typed(("msgpack", base64.b64decode(text)))


def _stored(result: Any) -> Any:
    if isinstance(result, ToolMessage) and result.status == "error":
        raise NoEffect(_ERROR + result.text)
    if isinstance(result, ToolMessage) and result.artifact is None:
        return result.content
    # A Command, a message with an artifact, or the value of a direct call.
    return result if isinstance(result, str | None) else {_PACKED: _pack(result)}


def _unpacked(outcome: Outcome) -> Any:
    """Returns a recorded value that is not plain content, if there is one. Raises a recorded interrupt."""
    if not outcome.ok and not outcome.unknown and _INTERRUPT in outcome.text:
        if outcome.cause and isinstance(outcome.cause.__cause__, GraphInterrupt):
            raise outcome.cause.__cause__
        # Each call takes one of the answers that the tool has had so far, and the last one raises.
        while True:
            interrupt(_unpack(outcome.text.partition(_INTERRUPT)[2])[0])
    if outcome.ok and isinstance(value := outcome.value(), dict) and _PACKED in value:
        return _unpack(value[_PACKED])
    return None


def _message(outcome: Outcome, call: Args) -> Any:
    if (value := _unpacked(outcome)) is not None:
        return value
    content: Any = msg_content_output(for_model(outcome))
    if not outcome.ok:
        content = content.split(_ERROR, 1)[-1]
    return ToolMessage(content, name=call["name"], tool_call_id=call["id"], status="success" if outcome.ok else "error")


def _checkpoint_step(tools: Tools, graph: Pregel[Any], config: Any) -> Step | None:
    """Returns the step that records where a thread stood, when a run first uses that thread."""
    given = ensure_config(config).get("configurable", {})
    is_root = not given.get("checkpoint_id") and not given.get("checkpoint_ns") and "thread_id" in given
    key = Pregel, given.get("thread_id")
    if not is_root or not isinstance(graph.checkpointer, BaseCheckpointSaver) or key in tools.state:
        return None
    tools.state[key] = True
    return Step(tools.run, "checkpoint", {"thread": str(given["thread_id"])}, "read")


def _from_checkpoint(tools: Tools, config: Any, recorded: str | None, latest: str | None) -> Any:
    """Returns the configuration that forks a thread where a replayed run first found it."""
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
        config = _from_checkpoint(tools, config, step.run(lambda _: latest).value(), latest)
    yield from original(graph, input, config, **options)


@hook(Pregel, "astream")
async def _astream(
    tools: Tools, original: Any, graph: Any, input: Any, config: Any = None, **options: Any
) -> AsyncIterator[Any]:
    if step := _checkpoint_step(tools, graph, config):
        latest = (await graph.checkpointer.aget(ensure_config(config)) or {}).get("id")

        async def find(_: Args) -> Any:
            return latest

        config = _from_checkpoint(tools, config, (await step.arun(find)).value(), latest)
    async with contextlib.aclosing(original(graph, input, config, **options)) as chunks:
        async for chunk in chunks:
            yield chunk


for _name in "stream", "astream":
    entry(Pregel, _name, lambda graph, *_, **__: (graph.config or {}).get("configurable", {}).get(_OWNER))
for _name in "generate", "agenerate", "stream", "astream":
    entry(BaseChatModel, _name)
for _name in "_execute_tool_sync", "_execute_tool_async":
    entry(ToolNode, _name)
