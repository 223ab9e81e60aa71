"""The adapter for pydantic-ai: a durability capability that each run of a task gets.

The framework's engines record models and tools through `execute`. Here the daemon records the model's calls, because it
pays for them, and `_Toolset` records the tools: `execute` cannot pass on an approver's edit, and would miss toolsets
that have no `id` or that are added to a run.
"""

import functools
import hashlib
import json
import sys
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from openai import AsyncOpenAI
from pydantic import TypeAdapter, ValidationError
from pydantic_ai import Agent, RunContext, Tool, __version__, capabilities, direct
from pydantic_ai.agent import AbstractAgent, WrapperAgent
from pydantic_ai.capabilities import AbstractCapability, CapabilityOrdering
from pydantic_ai.durable_exec import (
    JSON_CODEC,
    BaseDurabilityCapability,
    DurabilityEngineSpec,
    JournalCallableOperationBackend,
    RoleBasedOperationConfig,
)
from pydantic_ai.exceptions import ApprovalRequired, CallDeferred, ModelHTTPError, ModelRetry, ToolFailed
from pydantic_ai.messages import ToolCallPart, ToolReturn
from pydantic_ai.models import Model, infer_model
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.models.wrapper import WrapperModel
from pydantic_ai.providers.openai import OpenAIProvider
from pydantic_ai.tool_manager import ToolManager
from pydantic_ai.toolsets import AbstractToolset, ToolsetTool, WrapperToolset
from pydantic_core import to_jsonable_python

from .._errors import NoEffect, PermanentError
from .._run import Run
from .._steps import Args, Outcome, Step
from .context import is_changeable
from .hooks import entering, hook, note_outside, own, owner_of
from .tools import TOOL_CLASSES, Tools, for_model
from .transport import NO_KEY, having_fallback, is_test_model, note_replaced, url_for

if TYPE_CHECKING or tuple(map(int, __version__.split(".")[:2])) >= (2, 79):
    from pydantic_ai._enqueue import UnitSideEffects, recording_unit_side_effects, unit_bodies_run_here
    from pydantic_ai.durable_exec import durable_unit_scope
    from pydantic_ai.durable_exec._toolset import apply_unit_side_effects
else:
    # These versions refuse `ctx.enqueue` within a step, and deliver `ctx.emit` only when the tool runs.
    from pydantic_ai.durable_exec._operation_backend import durable_unit_scope

    UnitSideEffects = type(None)
    recording_unit_side_effects = unit_bodies_run_here = nullcontext

TOOL_CLASSES.append(Tool)

# The classes of models whose requests the transport sees, and the clients that they need for that.
_NATIVE_MODELS = {"OpenAIChatModel", "OpenAIResponsesModel", "AnthropicModel"}
_NATIVE_CLIENTS = {"AsyncOpenAI", "AsyncAzureOpenAI", "AsyncAnthropic"}

_RETRY = "ModelRetry: "
# A tool that defers its call has had no effect, and runs again when its run is continued.
_DEFERRALS: dict[str, type[ApprovalRequired | CallDeferred]] = {
    "ApprovalRequired: ": ApprovalRequired,
    "CallDeferred: ": CallDeferred,
}
# What a tool has emitted and enqueued is recorded next to its value, or after the text of its failure.
_EFFECTS = "pydantic-ai/side-effects"
_TOOL_RETURN: TypeAdapter[ToolReturn[Any]] = TypeAdapter(ToolReturn)


def _capability_types(agent: Agent[Any, Any]) -> list[type]:
    return [type(each) for each in agent._effective_root_capability().capabilities]


_DEFAULT_CAPABILITIES = _capability_types(Agent())


def wrap(agent: object, run: Run) -> object:
    if not isinstance(agent, AbstractAgent):
        raise PermanentError(f"cannot wrap a {type(agent).__name__}; pass the `Agent`")
    return own(_StandIn(agent), run)


class _StandIn(WrapperAgent[Any, Any]):
    @asynccontextmanager
    async def iter(self, *args: Any, **kwargs: Any) -> AsyncIterator[Any]:
        with entering(owner_of(self)):
            async with self.wrapped.iter(*args, **kwargs) as run:
                yield run


@hook(Agent, "iter", otherwise=note_outside)
@asynccontextmanager
async def _iter(tools: Tools, original: Any, agent: Agent[Any, Any], *args: Any, **kwargs: Any) -> AsyncIterator[Any]:
    model = _recorded(tools, kwargs.get("model") or agent.model)
    durability = _Durability(agent.name or "agent", tools, model)
    added = list(kwargs.get("capabilities") or ())
    # Its hooks are costly, and needed only if something else may select a model or have durable operations.
    is_changed = added or kwargs.get("spec") or agent._override_model.get()
    is_plain = not is_changed and _capability_types(agent) == _DEFAULT_CAPABILITIES
    ours = [_RecordTools(durability), *([] if is_plain else [durability])]
    kwargs.update(model=model, infer_name=False, capabilities=[*ours, *added])
    with entering(None):
        async with original(agent, *args, **kwargs) as run:
            yield run


@hook(direct, "_prepare_model")
def _prepare_model(tools: Tools, original: Any, model: Any, *args: Any) -> Any:
    return original(_recorded(tools, model), *args)


def _recorded(tools: Tools, model: Model | str | None) -> Model:
    """Returns a model whose requests the transport sees. Another kind is replaced by one that speaks chat."""
    if isinstance(model, Model) and _is_native(model):
        return model
    if isinstance(model, WrapperModel):
        return _copy(model, wrapped=_recorded(tools, model.wrapped))
    if isinstance(model, FallbackModel):
        *others, last = [_recorded(tools, each) for each in model.models]
        members = map(_WithFallback, others) if _catches_outage(model) else others
        return _copy(model, models=[*members, last], _is_recorded=True)
    if isinstance(model, str) and model.startswith("anthropic:"):
        from pydantic_ai.providers.anthropic import AnthropicProvider

        return infer_model(model, lambda _: AnthropicProvider(api_key=NO_KEY))
    url = url_for(model.system if isinstance(model, Model) else (model or "").partition(":")[0])
    if url not in tools.state:
        tools.state[url] = OpenAIProvider(openai_client=AsyncOpenAI(base_url=url, api_key=NO_KEY))
    provider = tools.state[url]
    if isinstance(model, str) and model.startswith("openai"):
        return infer_model(model, lambda _: provider)
    if isinstance(model, Model):
        note_replaced(type(model).__name__)
        return OpenAIChatModel(model.model_name, provider=provider, settings=model.settings)
    return OpenAIChatModel((model or "unnamed").split(":", 1)[-1], provider=provider)


def _copy(model: Model, **changes: Any) -> Model:
    # `copy` recurses without end in the `__getattr__` of older versions.
    copied = object.__new__(type(model))
    vars(copied).update(vars(model), **changes)
    return copied


def _catches_outage(owner: Any) -> bool:
    """Asks the exception classes in `fallback_on`, and not its predicates, which may have side effects."""
    predicates = getattr(owner, "_predicates", None)
    handlers = predicates.exception_handlers if predicates else owner._exception_handlers
    own = (each for each in handlers if getattr(each, "__module__", "").startswith("pydantic_ai."))
    return any(handler(ModelHTTPError(424, "")) for handler in own)


class _WithFallback(WrapperModel):
    async def request(self, *args: Any, **kwargs: Any) -> Any:
        with having_fallback():
            return await self.wrapped.request(*args, **kwargs)

    @asynccontextmanager
    async def request_stream(self, *args: Any, **kwargs: Any) -> AsyncIterator[Any]:
        async with AsyncExitStack() as stack:
            with having_fallback():
                stream = await stack.enter_async_context(self.wrapped.request_stream(*args, **kwargs))
            yield stream


if hasattr(capabilities, "ModelFallback"):

    @hook(capabilities.ModelFallback, "prepare_model_request")
    async def _prepare_attempt(_: Tools, original: Any, fallback: Any, *args: Any, **kwargs: Any) -> Any:
        request_context = await original(fallback, *args, **kwargs)
        if any(not fallback._already_attempted(each) for each in fallback._remaining) and _catches_outage(fallback):
            request_context.model = _WithFallback(request_context.model)
        return request_context


def _is_native(model: Model) -> bool:
    if isinstance(model, FallbackModel):
        return "_is_recorded" in vars(model)
    if isinstance(model, WrapperModel):
        return _is_native(model.wrapped)
    if members := getattr(model, "models", None):
        return all(map(_is_native, members))
    if is_test_model(model, "pydantic_ai.models.test", "pydantic_ai.models.function"):
        return True
    classes = {base.__name__ for base in type(model).__mro__}
    return bool(classes & _NATIVE_MODELS) and type(getattr(model, "client", None)).__name__ in _NATIVE_CLIENTS


class _Durability(BaseDurabilityCapability[Any]):
    engine_spec = DurabilityEngineSpec(
        engine_name="anthill",
        durable_unit_noun="step",
        durable_container_noun="task",
        codec=JSON_CODEC,
        wrapped_toolset_kinds=frozenset(),
    )
    # Looked up here, so that `wrap` fails without it, and not a tool's step.
    tool_scope = BaseDurabilityCapability._tool_run_context_scope

    def __init__(self, name: str, tools: Tools, task_model: Model) -> None:
        super().__init__(name=name)
        self.tools, self._task_model = tools, task_model
        self._backend = _Backend(name, tools)

    @property
    def in_durable_context(self) -> bool:
        return True

    def get_durable_operation_backend(self) -> "_Backend":
        return self._backend

    def get_wrapper_model(self, model: Model) -> Model:
        """Covers a model that another capability has selected."""
        return _recorded(self.tools, model)

    async def before_model_request(self, ctx: RunContext[Any], request_context: Any) -> Any:
        """Does the same in the versions that do not call `get_wrapper_model`."""
        request_context.model = _recorded(self.tools, request_context.model)
        return request_context

    async def wrap_model_request(self, ctx: RunContext[Any], *, request_context: Any, handler: Any) -> Any:
        return await handler(await self.before_model_request(ctx, request_context))

    async def _ensure_durable_model(self, ctx: RunContext[Any], request_context: Any) -> Any:
        return request_context

    def _validate_runtime_capabilities(self, ctx: RunContext[Any], capabilities: Any) -> None:
        """Skips the adapter's own, whose classes the framework would scan for each run."""
        others = [each for each in capabilities if not isinstance(each, _Durability | _RecordTools)]
        super()._validate_runtime_capabilities(ctx, others)

    def _bind_to_agent(self, agent: AbstractAgent[Any, Any]) -> None:
        """Registers no toolsets, which would need an `id` each."""

    def _bind_models(self, agent: AbstractAgent[Any, Any]) -> None:
        self._models_by_id = {"default": self._task_model}

    def _find_model_id(self, model: Model) -> str:
        self._models_by_id[str(id(model))] = model
        return str(id(model))

    async def _resolve_model_for_request(self, model_id: str | None, run_context: RunContext[Any]) -> Model:
        return _recorded(self.tools, self._models_by_id[model_id or "default"])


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
        step = Step(self._tools.run, "durable_operation", {"name": name}, "read", f"{key}-{self._counts[key]}")
        if (outcome := await step.arun(lambda _: body())).cause:
            raise outcome.cause
        return outcome.value()


@hook(ToolManager, "is_sequential")
def _is_sequential(tools: Tools, original: Any, manager: Any, call: ToolCallPart) -> Any:
    """A replay must make the changes of `memory` tools in the same order."""
    return tools.is_in_memory(call.tool_name) or original(manager, call)


@dataclass
class _RecordTools(AbstractCapability[Any]):
    durability: _Durability

    def get_ordering(self) -> CapabilityOrdering:
        return CapabilityOrdering(position="outermost")

    def get_wrapper_toolset(self, toolset: AbstractToolset[Any]) -> AbstractToolset[Any]:
        return _Toolset(toolset, self.durability)


@dataclass
class _Toolset(WrapperToolset[Any]):
    durability: _Durability

    async def call_tool(self, name: str, tool_args: Args, ctx: RunContext[Any], tool: ToolsetTool[Any]) -> Any:
        requested = _requested_args(ctx, tool_args)

        tools = self.durability.tools
        step = tools.step(name, ctx.tool_call_id, requested)

        def validated(args: Args) -> Any:
            return tool_args if args == requested else tool.args_validator.validate_python(args)

        if tools.is_in_memory(name):
            if not (outcome := await tools.aadmit(step)).ok:
                return for_model(outcome)
            return await self.wrapped.call_tool(name, validated(outcome.value()), ctx, tool)

        async def call(args: Args) -> Any:
            try:
                valid = validated(args)
            except ValidationError as error:
                raise NoEffect(f"the edited arguments are invalid: {error}") from error
            with self.durability.tool_scope(ctx) as step_ctx, durable_unit_scope():
                try:
                    with recording_unit_side_effects() as effects:
                        value = await self._call(name, valid, step_ctx, tool)
                except NoEffect as error:
                    if effects:
                        raise NoEffect(f"{error}\n{_EFFECTS} {_side_effects().dump_json(effects).decode()}") from error
                    raise
            return {"value": value, _EFFECTS: _side_effects().dump_python(effects, mode="json")} if effects else value

        with unit_bodies_run_here() as run_here:
            has_access = is_changeable(ctx.deps) and _takes_context(tool)
            outcome, effects = _split(await tools.acall(step, ctx.deps, call, has_access))
        if effects:
            await apply_unit_side_effects(ctx, effects, run_here=run_here)
        if not outcome.ok and _RETRY in outcome.text:
            raise ModelRetry(outcome.text.partition(_RETRY)[2])
        for marker, deferral in _DEFERRALS.items():
            if not outcome.ok and not outcome.unknown and marker in outcome.text:
                raise deferral(json.loads(outcome.text.partition(marker)[2]))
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
            marker = next(marker for marker, deferral in _DEFERRALS.items() if isinstance(error, deferral))
            raise NoEffect(marker + json.dumps(to_jsonable_python(error.metadata))) from error
        try:
            if isinstance(value, ToolReturn):
                return _TOOL_RETURN.dump_python(value, mode="json")
            return _TOOL_RETURN.dump_python(ToolReturn(value), mode="json")["return_value"]
        except (TypeError, ValueError):
            # The function has returned, so this must not look like its failure. The step reports the value.
            return value


def _side_effects() -> TypeAdapter[UnitSideEffects]:
    """An adapter knows only the event classes that exist when it is built, so an import replaces it."""
    return _side_effects_with(len(sys.modules))


@functools.lru_cache(1)
def _side_effects_with(module_count: int) -> TypeAdapter[UnitSideEffects]:
    return TypeAdapter(UnitSideEffects)


def _takes_context(tool: Any) -> bool:
    while hasattr(tool, "source_tool"):
        tool = tool.source_tool
    if schema := getattr(getattr(tool, "call_func", None), "__self__", None):
        return getattr(schema, "takes_ctx", True)
    # An MCP toolset passes the context only to this hook. Any other toolset has it.
    return bool(getattr(tool.toolset, "process_tool_call", True))


def _split(outcome: Outcome) -> tuple[Outcome, UnitSideEffects | None]:
    if not outcome.ok:
        text, _, effects = outcome.text.partition(f"\n{_EFFECTS} ")
        return replace(outcome, text=text), _side_effects().validate_json(effects) if effects else None
    if isinstance(record := outcome.value(), dict) and _EFFECTS in record:
        return replace(outcome, text=json.dumps(record["value"])), _side_effects().validate_python(record[_EFFECTS])
    return outcome, None


def _requested_args(ctx: RunContext[Any], validated: Args) -> Args:
    """Returns the arguments as the model sent them. Validation may add defaults that differ on replay."""
    for message in reversed(ctx.messages):
        for part in message.parts:
            if isinstance(part, ToolCallPart) and part.tool_call_id == ctx.tool_call_id:
                return part.args_as_dict()
    return dict(to_jsonable_python(validated))
