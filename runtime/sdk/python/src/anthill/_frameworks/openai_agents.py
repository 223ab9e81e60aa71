"""The adapter for openai-agents."""

import asyncio
import copy
import inspect
import json
import sys
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from typing import Any

import agents
from agents import FunctionTool, ModelBehaviorError, OpenAIChatCompletionsModel, OpenAIResponsesModel
from agents.editor import ApplyPatchOperationType
from agents.models import _openai_shared
from agents.run import AgentRunner
from agents.run_internal import run_loop, turn_preparation
from agents.run_internal.tool_execution import _FunctionToolBatchExecutor
from agents.tool import maybe_invoke_function_tool_failure_error_function, set_function_tool_failure_error_function
from agents.tool_context import ToolContext
from agents.tracing.provider import DefaultTraceProvider
from openai import AsyncOpenAI
from pydantic import TypeAdapter, ValidationError
from pydantic_core import to_jsonable_python

from .._errors import NoEffect, PermanentError, StepFailed
from .._run import Run
from .._steps import Args, Step, present
from . import sessions
from .context import is_changeable
from .hooks import entry, hook, own, owner_of
from .tools import TOOL_CLASSES, Tools, for_model
from .transport import NO_KEY, is_test_model, note_replaced, url_for

TOOL_CLASSES.extend([FunctionTool, agents.ShellTool, agents.ApplyPatchTool])

# Tools that the framework runs in this process, and whose calls cannot be made steps.
_LOCAL_TOOLS = ("ComputerTool", "CustomTool", "LocalShellTool")
_RICH_OUTPUTS = (agents.ToolOutputText, agents.ToolOutputImage, agents.ToolOutputFileContent)


def wrap(agent: object, run: Run) -> object:
    if not isinstance(agent, agents.Agent):
        raise PermanentError(f"cannot wrap a {type(agent).__name__}; pass an `Agent`")
    # A handler may trim a session before it runs an agent with it.
    for store in agents.SessionABC.__subclasses__():
        sessions.follow(store)
    return own(copy.copy(agent), run)


@hook(DefaultTraceProvider, "create_trace")
def _create_trace(_: Tools, original: Any, *args: Any, **kwargs: Any) -> Any:
    return original(*args, **{**kwargs, "disabled": True})


@hook(_openai_shared, "get_default_openai_key")
def _default_key(_: Tools, original: Any) -> Any:
    return original() or NO_KEY


def _get_model(tools: Tools, original: Any, agent: Any, config: Any) -> Any:
    """Replaces a model whose requests the transport would not see."""
    selection: Any = config.model or agent.model
    is_foreign = isinstance(selection, str) and selection.startswith(("litellm/", "any-llm/"))
    model = None if is_foreign else original(agent, config)
    if _is_native(model) or is_test_model(model, "agents.testing"):
        return model
    note_replaced(selection if is_foreign else type(model).__name__)
    name = selection.partition("/")[2] if is_foreign else str(getattr(model, "model", type(model).__name__))
    if AsyncOpenAI not in tools.state:
        tools.state[AsyncOpenAI] = AsyncOpenAI(base_url=url_for(""), api_key=NO_KEY)
    kind = OpenAIResponsesModel if isinstance(model, OpenAIResponsesModel) else OpenAIChatCompletionsModel
    return kind(name, tools.state[AsyncOpenAI])


def _is_native(model: object) -> bool:
    """Whether the transport sees the requests of a model, or those of all models that it wraps."""
    if isinstance(model, OpenAIChatCompletionsModel | OpenAIResponsesModel):
        return not isinstance(model, agents.OpenAIResponsesWSModel)
    fields = getattr(model, "__dict__", {}).values()
    members = [each for field in fields for each in (field if isinstance(field, list | tuple) else [field])]
    wrapped = [each for each in members if isinstance(each, agents.Model)]
    return bool(wrapped) and all(map(_is_native, wrapped))


def _run(tools: Tools, original: Any, *args: Any, **kwargs: Any) -> Any:
    if (session := kwargs.get("session")) is not None:
        sessions.follow(type(session))
    return original(*args, **kwargs)


# The modules that import this function differ between versions. Through a missed one, model calls would go unrecorded.
_original_get_model = turn_preparation.get_model
for _name, _module in list(sys.modules.items()):
    if _name.startswith("agents.") and getattr(_module, "__dict__", {}).get("get_model") is _original_get_model:
        hook(_module, "get_model")(_get_model)
for _name in "run", "run_streamed":
    hook(AgentRunner, _name)(_run)
    entry(AgentRunner, _name, lambda runner, starting_agent, *_, **__: owner_of(starting_agent))


@hook(agents.AgentBase, "get_all_tools")
async def _get_all_tools(tools: Tools, original: Any, *args: Any, **kwargs: Any) -> list[Any]:
    return [_recorded(tools, tool) for tool in await original(*args, **kwargs)]


@hook(_FunctionToolBatchExecutor, "execute")
async def _execute_batch(tools: Tools, original: Any, batch: Any) -> Any:
    """A replay must make the changes of `memory` tools in the same order."""
    if any(tools.is_in_memory(each.function_tool.name) for each in batch.tool_runs):
        batch.max_function_tool_concurrency = 1
    try:
        return await original(batch)
    except asyncio.CancelledError:
        await tools.await_cancelled()
        raise


def _recorded(tools: Tools, tool: Any) -> Any:
    """Returns a copy of a tool whose calls are steps. The daemon decides on hosted tools."""
    if any(base.__name__ in _LOCAL_TOOLS for base in type(tool).__mro__):
        raise PermanentError(f"cannot record the calls of the {type(tool).__name__} `{tool.name}`; use a function tool")
    if isinstance(tool, FunctionTool):
        member = "on_invoke_tool"
    elif isinstance(tool, agents.ShellTool) and tool.executor:
        member = "executor"
    elif isinstance(tool, agents.ApplyPatchTool):
        member = "editor"
    else:
        return tool
    # The original stays referenced, so that its `id` is not reused.
    if id(tool) not in tools.state:
        clone = copy.copy(tool)
        setattr(clone, member, _Invoker(tools, tool) if isinstance(tool, FunctionTool) else _Host(tools, tool))
        tools.state[id(tool)] = tool, clone
    return tools.state[id(tool)][1]


class _Host:
    """The executor of a shell tool, or the editor of a patch tool."""

    def __init__(self, tools: Tools, tool: Any) -> None:
        self._tools = tools
        self._tool = tool

    async def __call__(self, request: agents.ShellCommandRequest) -> Any:
        def execute(args: Args) -> Any:
            if args == step.args:
                return self._tool.executor(request)
            # `raw` has the commands as they were before the approver's edit.
            data = replace(request.data, raw=None, action=_validated(agents.ShellActionRequest, args))
            return self._tool.executor(replace(request, data=data))

        step = self._tools.step(self._tool.name, request.data.call_id, present(**asdict(request.data.action)))
        value = await self._run(step, request.ctx_wrapper, execute)
        if isinstance(value, dict) and value.keys() == asdict(agents.ShellResult([])).keys():
            output = [run_loop.normalize_shell_output(part) for part in value["output"]]
            return replace(agents.ShellResult(**value), output=output)
        return value

    async def _edit(self, operation: agents.ApplyPatchOperation) -> Any:
        def edit(args: Args) -> Any:
            edited = replace(operation, **asdict(_validated(_Patch, args)))
            return getattr(self._tool.editor, edited.type)(edited)

        patch = _Patch(operation.type, operation.path, operation.diff, operation.move_to)
        step = self._tools.step(self._tool.name, getattr(operation, "call_id", None), present(**asdict(patch)))
        return await self._run(step, operation.ctx_wrapper, edit)

    create_file = update_file = delete_file = _edit

    async def _run(self, step: Step, wrapper: Any, function: Callable[[Args], Any]) -> Any:
        async def call(args: Args) -> Any:
            value = function(args)
            return to_jsonable_python(await value if inspect.isawaitable(value) else value, fallback=str)

        outcome = await self._tools.acall(step, wrapper.context, call, is_changeable(wrapper.context))
        # The framework reports an exception to the model as a failed call, and any text as a success.
        outcome.checked_text()
        return for_model(outcome)


@dataclass
class _Patch:
    type: ApplyPatchOperationType
    path: str
    diff: str | None = None
    move_to: str | None = None


def _validated(kind: type, args: Args) -> Any:
    try:
        return TypeAdapter(kind).validate_python(args)
    except ValidationError as error:
        raise NoEffect(f"the edited arguments are invalid: {error}") from error


class _Invoker:
    def __init__(self, tools: Tools, tool: FunctionTool) -> None:
        self._tools = tools
        self._tool = tool

    async def __call__(self, context: ToolContext[Any], arguments: str) -> Any:
        try:
            requested = json.loads(arguments or "{}")
        except ValueError:
            requested = None
        if not isinstance(requested, dict):
            return f"Invalid JSON input for tool {self._tool.name}: expected an object"
        try:
            if self._tools.is_in_memory(self._tool.name, default=self._tool._is_agent_tool):
                return await self._run_in_memory(context, requested)
            return await self._run_function(context, requested)
        except StepFailed as error:
            text = await maybe_invoke_function_tool_failure_error_function(
                function_tool=self._tool, context=context, error=error
            )
            if text is None:
                raise
            return text

    async def _run_in_memory(self, context: ToolContext[Any], requested: Args) -> Any:
        """Passes the policy in a step of its own. A subagent then makes its steps, and is replayed like any other."""
        outcome = await self._tools.aadmit(self._tools.step(self._tool.name, context.tool_call_id, requested, "read"))
        if not outcome.ok:
            return for_model(outcome)
        return await self._tool.on_invoke_tool(context, json.dumps(outcome.value()))

    async def _run_function(self, context: ToolContext[Any], requested: Args) -> Any:
        # By default a tool turns its exceptions into results, which would hide that a write is in doubt.
        raising = set_function_tool_failure_error_function(copy.copy(self._tool), None)
        live: list[tuple[Any, Any]] = []

        async def call(args: Args) -> Any:
            try:
                value = await raising.on_invoke_tool(context, json.dumps(args))
            except ModelBehaviorError as error:
                if error.message.startswith("Invalid JSON input"):
                    raise NoEffect(error.message) from error
                raise
            live[:] = [(self._record(value), value)]
            return live[0][0]

        step = self._tools.step(self._tool.name, context.tool_call_id, requested)
        has_access = is_changeable(context.context) and self._takes_context()
        recorded = for_model(await self._tools.acall(step, context.context, call, has_access))
        return live[0][1] if live and live[0][0] == recorded else recorded

    def _takes_context(self) -> bool:
        if function := getattr(self._tool, "__wrapped__", None):
            # The context is the only parameter that the model does not see.
            visible = self._tool.params_json_schema.get("properties", ())
            return len(inspect.signature(function).parameters) > len(visible)
        return getattr(self._tool._tool_origin, "type", None) != "mcp"

    def _record(self, value: Any) -> Any:
        """Returns JSON that the model reads as it would read the value itself."""
        data = to_jsonable_python(value, fallback=str, inf_nan_mode="strings", bytes_mode="base64")
        is_rich = all(isinstance(part, _RICH_OUTPUTS) for part in (value if isinstance(value, list) else [value]))
        is_json = getattr(self._tool, "output_json_schema", None) is not None
        return data if is_rich or is_json or str(data) == str(value) else str(value)
