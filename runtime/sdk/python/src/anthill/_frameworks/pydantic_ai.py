"""The adapter for pydantic-ai: a durability capability that each run gets.

The framework's engines record models and tools through `execute`. Here the daemon records the model's calls, because it
pays for them, and `_Toolset` records the tools: `execute` cannot pass on an approver's edit, and would miss toolsets
that have no `id` or that are added to a run.
"""

import hashlib
import json
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any

from pydantic import TypeAdapter, ValidationError
from pydantic_ai import RunContext
from pydantic_ai._enqueue import UnitSideEffects, recording_unit_side_effects, unit_bodies_run_here
from pydantic_ai.agent import AbstractAgent, WrapperAgent
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.durable_exec import (
    JSON_CODEC,
    BaseDurabilityCapability,
    DurabilityEngineSpec,
    JournalCallableOperationBackend,
    RoleBasedOperationConfig,
    durable_unit_scope,
)
from pydantic_ai.durable_exec._toolset import apply_unit_side_effects
from pydantic_ai.exceptions import ApprovalRequired, CallDeferred, ModelRetry, ToolFailed, UserError
from pydantic_ai.messages import ToolCallPart, ToolReturn
from pydantic_ai.models import Model, ModelRequestParameters
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider
from pydantic_ai.settings import ModelSettings
from pydantic_ai.toolsets import AbstractToolset, FunctionToolset, ToolsetTool, WrapperToolset
from pydantic_core import to_jsonable_python

from .._errors import NoEffect, PermanentError
from .._steps import Args, Outcome, Step
from . import model
from .tools import Tools, for_model, paused

_RETRY = "ModelRetry: "
# What a tool has emitted and enqueued is recorded next to its value, or after the text of its failure.
_EFFECTS = "pydantic-ai/side-effects"
_SIDE_EFFECTS = TypeAdapter(UnitSideEffects)
_TOOL_RETURN: TypeAdapter[ToolReturn[Any]] = TypeAdapter(ToolReturn)


def wrap(agent: object, tools: Tools) -> WrapperAgent[Any, Any]:
    if not isinstance(agent, AbstractAgent):
        raise PermanentError(f"cannot wrap a {type(agent).__name__}; pass the `Agent`")
    return _Agent(agent, tools)


class _Agent(WrapperAgent[Any, Any]):
    def __init__(self, wrapped: AbstractAgent[Any, Any], tools: Tools) -> None:
        super().__init__(wrapped)
        self._tools = tools
        self._model = _Model(
            model.NAME,
            provider=OpenAIProvider(openai_client=model.async_client(tools.lease)),
            settings=wrapped.model.settings if isinstance(wrapped.model, Model) else None,
        )
        self._name = wrapped.name or "agent"

    # A run names an agent that has no name, which would change the user's object.
    @property
    def name(self) -> str | None:
        return self._name

    @name.setter
    def name(self, value: str | None) -> None:
        self._name = value or "agent"

    @asynccontextmanager
    async def iter(self, *args: Any, **kwargs: Any) -> AsyncIterator[Any]:
        # These include tools that a `prepare` function hides at first.
        names = [name for each in self.toolsets if isinstance(each, FunctionToolset) for name in each.tools]
        durability = _Durability(self._name, self._tools, self._model)
        ours = [_RecordTools(durability, names), durability]
        kwargs.update(model=self._model, infer_name=False, capabilities=[*ours, *(kwargs.get("capabilities") or ())])
        async with self.wrapped.iter(*args, **kwargs) as run:
            yield run


class _Model(OpenAIChatModel):
    @classmethod
    def supported_native_tools(cls) -> frozenset[Any]:
        return frozenset()

    def prepare_request(
        self, model_settings: ModelSettings | None, model_request_parameters: ModelRequestParameters
    ) -> tuple[ModelSettings | None, ModelRequestParameters]:
        try:
            return super().prepare_request(model_settings, model_request_parameters)
        except UserError as error:
            if names := [tool.kind for tool in model_request_parameters.native_tools]:
                raise PermanentError(f"cannot record the hosted tools {names}; use function tools") from error
            raise


class _Durability(BaseDurabilityCapability[Any]):
    engine_spec = DurabilityEngineSpec(
        engine_name="anthill",
        durable_unit_noun="step",
        durable_container_noun="task",
        codec=JSON_CODEC,
        wrapped_toolset_kinds=frozenset(),
    )

    def __init__(self, name: str, tools: Tools, task_model: _Model) -> None:
        super().__init__(name=name)
        self.tools, self._task_model = tools, task_model
        self._backend = _Backend(name, tools)

    @property
    def in_durable_context(self) -> bool:
        return True

    def get_durable_operation_backend(self) -> "_Backend":
        return self._backend

    def get_wrapper_model(self, model: Model) -> Model:
        """Replaces a model that another capability has selected, and keeps the name by which that one knows it."""
        if isinstance(model, _Model):
            return model
        ours = self._task_model
        return _Model(model.model_name, provider=ours._provider, profile=ours.profile, settings=ours.settings)

    async def wrap_model_request(self, ctx: RunContext[Any], *, request_context: Any, handler: Any) -> Any:
        return await handler(request_context)

    async def _ensure_durable_model(self, ctx: RunContext[Any], request_context: Any) -> Any:
        return request_context

    def _bind_to_agent(self, agent: AbstractAgent[Any, Any]) -> None:
        """Registers no toolsets, which would need an `id` each."""

    def _bind_models(self, agent: AbstractAgent[Any, Any]) -> None:
        self._models_by_id = {"default": self._task_model}

    def _find_model_id(self, model: Model) -> None:
        return None

    async def _resolve_model_for_request(self, model_id: str | None, run_context: RunContext[Any]) -> Model:
        return self._task_model


class _Backend(JournalCallableOperationBackend[None]):
    """Records the `@durable_operation` methods of capabilities as reads, so that they can call the model."""

    def __init__(self, name: str, tools: Tools) -> None:
        super().__init__(
            agent_name=name, config=RoleBasedOperationConfig(model=None, event=None, capability=None, tool=None)
        )
        self._tools = tools
        self._counts: Counter[str] = Counter()

    async def execute(
        self, *, name: str, body: Callable[[], Awaitable[object]], cache_key: tuple[object, ...], **_: Any
    ) -> object:
        # Arguments may contain the time. The prompt and the call's ID tell parallel runs and tool calls apart.
        contexts = [each for each in cache_key if isinstance(each, RunContext)]
        runs = [[ctx.prompt if isinstance(ctx.prompt, str) else None, ctx.tool_call_id] for ctx in contexts]
        key = hashlib.sha256(json.dumps([name, runs]).encode()).hexdigest()[:16]
        self._counts[key] += 1
        step = Step(self._tools.lease, "durable_operation", {"name": name}, "read", f"{key}-{self._counts[key]}")
        if (outcome := await step.arun(lambda _: body())).cause:
            raise outcome.cause
        return outcome.value()


@dataclass
class _RecordTools(AbstractCapability[Any]):
    durability: _Durability
    names: list[str]

    def get_ordering(self) -> CapabilityOrdering:
        return CapabilityOrdering(position="outermost")

    def get_wrapper_toolset(self, toolset: AbstractToolset[Any]) -> AbstractToolset[Any]:
        return _Toolset(toolset, self.durability, self.names)


@dataclass
class _Toolset(WrapperToolset[Any]):
    durability: _Durability
    names: list[str]

    async def get_tools(self, ctx: RunContext[Any]) -> dict[str, ToolsetTool[Any]]:
        found = await super().get_tools(ctx)
        self.names += found.keys() - self.names
        self.durability.tools.check(self.names)
        return found

    async def call_tool(self, name: str, tool_args: Args, ctx: RunContext[Any], tool: ToolsetTool[Any]) -> Any:
        requested = _requested_args(ctx, tool_args)

        async def call(args: Args) -> Any:
            try:
                valid = tool_args if args == requested else tool.args_validator.validate_python(args)
            except ValidationError as error:
                raise NoEffect(f"the edited arguments are invalid: {error}") from error
            with self.durability._tool_run_context_scope(ctx) as step_ctx, durable_unit_scope():
                try:
                    with recording_unit_side_effects() as effects:
                        value = await self._call(name, valid, step_ctx, tool)
                except NoEffect as error:
                    if effects:
                        raise NoEffect(f"{error}\n{_EFFECTS} {_SIDE_EFFECTS.dump_json(effects).decode()}") from error
                    raise
            return {"value": value, _EFFECTS: _SIDE_EFFECTS.dump_python(effects, mode="json")} if effects else value

        with unit_bodies_run_here() as run_here:
            outcome, effects = _split(await self.durability.tools.step(name, ctx.tool_call_id, requested).arun(call))
        await apply_unit_side_effects(ctx, effects, run_here=run_here)
        if not outcome.ok and _RETRY in outcome.text:
            raise ModelRetry(outcome.text.partition(_RETRY)[2])
        value = for_model(outcome)
        if isinstance(value, dict) and value.get("kind") == "tool-return":
            return _TOOL_RETURN.validate_python(value)
        return _TOOL_RETURN.validate_python({"return_value": value}).return_value

    async def _call(self, name: str, args: Args, ctx: RunContext[Any], tool: ToolsetTool[Any]) -> Any:
        try:
            value = await self.wrapped.call_tool(name, args, ctx, tool)
        except ModelRetry as error:
            # The framework reports a tool's timeout as a retry, although the tool may have had its effect.
            if isinstance(error.__context__, TimeoutError):
                raise
            raise NoEffect(_RETRY + error.message) from error
        except ToolFailed as error:
            raise NoEffect(error.message) from error
        except (ApprovalRequired, CallDeferred) as error:
            raise paused(name) from error
        if isinstance(value, ToolReturn):
            return _TOOL_RETURN.dump_python(value, mode="json")
        return _TOOL_RETURN.dump_python(ToolReturn(value), mode="json")["return_value"]


def _split(outcome: Outcome) -> tuple[Outcome, UnitSideEffects | None]:
    if not outcome.ok:
        text, _, effects = outcome.text.partition(f"\n{_EFFECTS} ")
        return replace(outcome, text=text), _SIDE_EFFECTS.validate_json(effects) if effects else None
    if isinstance(record := outcome.value(), dict) and _EFFECTS in record:
        return replace(outcome, text=json.dumps(record["value"])), _SIDE_EFFECTS.validate_python(record[_EFFECTS])
    return outcome, None


def _requested_args(ctx: RunContext[Any], validated: Args) -> Args:
    """Returns the arguments as the model sent them. Validation may add defaults that differ on replay."""
    for message in reversed(ctx.messages):
        for part in message.parts:
            if isinstance(part, ToolCallPart) and part.tool_call_id == ctx.tool_call_id:
                return part.args_as_dict()
    return dict(to_jsonable_python(validated))
