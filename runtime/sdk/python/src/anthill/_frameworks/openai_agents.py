"""The adapter for openai-agents."""

import copy
import json
import weakref
from typing import Any

from agents import (
    Agent,
    FunctionTool,
    Handoff,
    ModelBehaviorError,
    OpenAIChatCompletionsModel,
    OpenAIResponsesModel,
    set_tracing_disabled,
)
from agents.models._openai_shared import get_use_responses_by_default
from agents.run_internal import run_loop, turn_preparation
from agents.tool import maybe_invoke_function_tool_failure_error_function, set_function_tool_failure_error_function
from agents.tool_context import ToolContext
from pydantic_core import to_jsonable_python

from .._errors import NoEffect, PermanentError, StepFailed
from .._steps import Args
from . import model
from .tools import Tools, for_model


class _Chat(OpenAIChatCompletionsModel):
    """The task's model, through chat completions."""


class _Responses(OpenAIResponsesModel):
    """The task's model, through responses."""


def _uses_responses(agent: Agent[Any]) -> bool:
    """Whether an agent would call that API by itself, and has no setting that may be meant for chat completions."""
    settings = agent.model_settings
    if settings.frequency_penalty or settings.presence_penalty or settings.extra_args or settings.extra_body:
        return False
    if agent.model is None or isinstance(agent.model, str):
        return get_use_responses_by_default()
    return isinstance(agent.model, OpenAIResponsesModel)


_select_configured_model = turn_preparation.get_model_selection


def _select_model(agent: Agent[Any], run_config: Any) -> Any:
    return agent.model if isinstance(agent.model, _Chat | _Responses) else _select_configured_model(agent, run_config)


# A model in RunConfig would replace a wrapped agent's, and no hook can see that. Other agents are unaffected.
for _module in turn_preparation, run_loop:
    vars(_module)["get_model_selection"] = _select_model


def wrap(agent: object, tools: Tools) -> Agent[Any]:
    # For the whole process, because a guardrail or a tool can start a run of its own with the same prompt.
    set_tracing_disabled(True)
    copier = _Copier(tools)
    wrapped = copier.agent(agent)
    tools.check(tool.name for _, each in copier.agents.values() for tool in each.tools)
    return wrapped


class _Copier:
    """Copies an agent and all that it hands off to."""

    def __init__(self, tools: Tools) -> None:
        self._tools = tools
        self._client = model.async_client(tools.lease)
        # The original stays referenced, so that its `id` is not reused.
        self.agents: dict[int, tuple[Agent[Any], Agent[Any]]] = {}

    def agent(self, agent: object) -> Agent[Any]:
        if id(agent) in self.agents:
            return self.agents[id(agent)][1]
        if type(agent) is not Agent and (not isinstance(agent, Agent) or type(agent).__module__.startswith("agents.")):
            raise PermanentError(f"cannot wrap a {type(agent).__name__}; pass a plain `Agent`")
        if agent.mcp_servers:
            raise PermanentError(
                f"cannot record the MCP servers of agent `{agent.name}`; pass their tools in `tools` instead, "
                "from `await agent.get_mcp_tools(context)`"
            )
        own = (_Responses if _uses_responses(agent) else _Chat)(model.NAME, self._client)
        clone = agent.clone(model=own, tools=[self._tool(tool) for tool in agent.tools], handoffs=[])
        self.agents[id(agent)] = agent, clone
        clone.handoffs = [
            self._handoff(each) if isinstance(each, Handoff) else self.agent(each) for each in agent.handoffs
        ]
        return clone

    def _handoff(self, handoff: Handoff[Any, Any]) -> Handoff[Any, Any]:
        async def invoke(context: Any, arguments: str) -> Agent[Any]:
            return self.agent(await handoff.on_invoke_handoff(context, arguments))

        clone = copy.copy(handoff)
        clone.on_invoke_handoff = invoke
        if handoff._agent_ref and (target := handoff._agent_ref()):
            clone._agent_ref = weakref.ref(self.agent(target))
        return clone

    def _tool(self, tool: Any) -> FunctionTool:
        if not isinstance(tool, FunctionTool):
            raise PermanentError(f"cannot record the hosted tool `{tool.name}`; use a function tool")
        if tool._is_agent_tool:
            raise PermanentError(
                f"cannot record the agent inside tool `{tool.name}`; use a handoff, or a function tool that is "
                "declared as `read` and runs `task.wrap(inner)`"
            )
        # By default a tool turns its exceptions into results, which would hide that a write is in doubt.
        raising = set_function_tool_failure_error_function(copy.copy(tool), None)

        async def invoke(context: ToolContext[Any], arguments: str) -> Any:
            async def call(args: Args) -> Any:
                try:
                    value = await raising.on_invoke_tool(context, json.dumps(args))
                except ModelBehaviorError as error:
                    if error.message.startswith("Invalid JSON input"):
                        raise NoEffect(error.message) from error
                    raise
                return to_jsonable_python(value, fallback=str)

            try:
                requested = json.loads(arguments or "{}")
            except ValueError:
                requested = None
            if not isinstance(requested, dict):
                return f"Invalid JSON input for tool {tool.name}: expected an object"
            try:
                return for_model(await self._tools.step(tool.name, context.tool_call_id, requested).arun(call))
            except StepFailed as error:
                text = await maybe_invoke_function_tool_failure_error_function(
                    function_tool=tool, context=context, error=error
                )
                if text is None:
                    raise
                return text

        clone = copy.copy(tool)
        clone.on_invoke_tool = invoke
        return clone
