"""The adapter for LangChain's `create_agent`, and for the chat models and tool nodes of other LangGraph graphs.

A compiled graph has no public way to replace its model or to add middleware, so this copies the two nodes that
`create_agent` builds. A graph of any other shape is refused.
"""

import base64
import contextlib
import copy
from collections.abc import Iterator
from types import CellType, FunctionType
from typing import Any

import langsmith
from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.language_models import BaseChatModel
from langchain_core.messages import ToolMessage
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.errors import GraphBubbleUp
from langgraph.prebuilt import ToolNode
from langgraph.prebuilt.tool_node import msg_content_output
from pydantic import SecretStr

from .._errors import NoEffect, PermanentError
from .._lease import open_step
from .._steps import Args, Outcome
from . import model
from .tools import Tools, for_model, paused

_PACKED = "langgraph/msgpack"


def wrap(part: Any, tools: Tools) -> Any:
    # For the whole process, because a tool or middleware can start a run of its own with the same prompt.
    langsmith.configure(enabled=False)
    if isinstance(part, BaseChatModel):
        tools.check(())
        return _chat_model(part, tools)
    if type(part) is ToolNode:
        tools.check(part.tools_by_name)
        return _with_steps(part, tools)
    return _wrap_agent(part, tools)


def _wrap_agent(graph: Any, tools: Tools) -> Any:
    nodes = dict(getattr(graph, "nodes", {}))
    model_node = copy.copy(getattr(nodes.get("model"), "bound", None))
    tool_node = getattr(nodes.get("tools"), "bound", None)
    if not (
        _closes_over(getattr(model_node, "func", None), "_execute_model_sync")
        and _closes_over(getattr(model_node, "afunc", None), "_execute_model_async")
        and (tool_node is None or type(tool_node) is ToolNode)
    ):
        raise PermanentError(
            f"cannot replace the model and tools of this {type(graph).__name__}; wrap the result of `create_agent`, "
            "or build the graph from a wrapped chat model and a wrapped `ToolNode`"
        )
    if graph.checkpointer:
        raise PermanentError("cannot replay a graph with a checkpointer, which would resume it too; remove it")
    tools.check(tool_node.tools_by_name if tool_node else ())

    assert model_node is not None
    model_node.func = _with_task_model(model_node.func, "_execute_model_sync", tools)
    model_node.afunc = _with_task_model(model_node.afunc, "_execute_model_async", tools)
    nodes["model"] = nodes["model"].copy({"bound": model_node})
    if tool_node:
        nodes["tools"] = nodes["tools"].copy({"bound": _with_steps(tool_node, tools)})
    return graph.copy({"nodes": nodes}).with_config(callbacks=[_RefuseOtherModels()])


class _RefuseOtherModels(BaseCallbackHandler):
    """Stops middleware from calling a model of its own, outside the budget and the journal."""

    raise_error = run_inline = True

    def on_chat_model_start(self, serialized: Any, messages: Any, **kwargs: Any) -> None:
        name = (kwargs.get("metadata") or {}).get("ls_model_name")
        if name != model.NAME and open_step.get() is None:
            raise PermanentError(f"cannot record the call of model `{name}` by middleware; remove that middleware")


def _closes_over(function: Any, name: str) -> bool:
    return isinstance(function, FunctionType) and name in function.__code__.co_freevars


def _with_task_model(node: FunctionType, name: str, tools: Tools) -> FunctionType:
    """Copies the model node, and replaces the function `name`, which it calls after all middleware."""
    cells = dict(zip(node.__code__.co_freevars, node.__closure__ or (), strict=True))
    execute = cells[name].cell_contents

    def execute_in_task(request: Any) -> Any:
        if hosted := [tool for tool in request.tools if isinstance(tool, dict)]:
            names = [tool.get("type") or tool.get("name") for tool in hosted]
            raise PermanentError(f"cannot record the hosted tools {names}; use function tools")
        return execute(request.override(model=_chat_model(request.model, tools)))

    cells[name] = CellType(execute_in_task)
    return FunctionType(node.__code__, node.__globals__, node.__name__, node.__defaults__, tuple(cells.values()))


def _chat_model(original: Any, tools: Tools) -> ChatOpenAI:
    client, async_client = model.client(tools.lease), model.async_client(tools.lease)
    return ChatOpenAI(
        model=model.NAME,
        api_key=SecretStr("unused"),
        root_client=client,
        client=client.chat.completions,
        root_async_client=async_client,
        async_client=async_client.chat.completions,
        use_responses_api=False,
        cache=False,
        temperature=getattr(original, "temperature", None),
        max_completion_tokens=getattr(original, "max_tokens", None),
        reasoning_effort=getattr(original, "reasoning_effort", None),
    )


def _with_steps(node: ToolNode, tools: Tools) -> ToolNode:
    """Copies the tool node, and replaces the methods that it calls after all middleware."""

    def execute(request: Any, *rest: Any) -> Any:
        call = request.tool_call
        if request.tool is None:
            return node._execute_tool_sync(request, *rest)

        def run(args: Args) -> Any:
            with _no_pause(call["name"]):
                return _record(node._execute_tool_sync(request.override(tool_call={**call, "args": args}), *rest))

        return _restore(tools.step(call["name"], call["id"], call["args"]).run(run), call)

    async def aexecute(request: Any, *rest: Any) -> Any:
        call = request.tool_call
        if request.tool is None:
            return await node._execute_tool_async(request, *rest)

        async def run(args: Args) -> Any:
            with _no_pause(call["name"]):
                edited = request.override(tool_call={**call, "args": args})
                return _record(await node._execute_tool_async(edited, *rest))

        return _restore(await tools.step(call["name"], call["id"], call["args"]).arun(run), call)

    clone = copy.copy(node)
    vars(clone).update(func=clone._func, afunc=clone._afunc, _execute_tool_sync=execute, _execute_tool_async=aexecute)
    return clone


@contextlib.contextmanager
def _no_pause(name: str) -> Iterator[None]:
    try:
        yield
    except GraphBubbleUp as error:
        raise paused(name) from error


def _record(result: Any) -> Any:
    if isinstance(result, ToolMessage) and result.status == "error":
        raise NoEffect(result.text)
    if isinstance(result, ToolMessage) and result.artifact is None:
        return result.content
    # A Command, or a message with an artifact.
    return {_PACKED: base64.b64encode(JsonPlusSerializer().dumps_typed(result)[1]).decode()}


def _restore(outcome: Outcome, call: Args) -> Any:
    if outcome.ok and isinstance(value := outcome.value(), dict) and _PACKED in value:
        return JsonPlusSerializer().loads_typed(("msgpack", base64.b64decode(value[_PACKED])))
    content: Any = msg_content_output(for_model(outcome))
    return ToolMessage(content, name=call["name"], tool_call_id=call["id"], status="success" if outcome.ok else "error")
