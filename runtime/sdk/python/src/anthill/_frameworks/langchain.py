"""The adapter for LangChain and LangGraph, and their models."""

import copy
from typing import Any

import langsmith.utils
from langchain.agents.middleware import ModelRequest
from langchain_core.language_models import BaseChatModel, BaseLLM
from langchain_openai import ChatOpenAI
from langgraph.prebuilt import ToolNode
from langgraph.pregel import Pregel
from pydantic import SecretStr

from .._errors import PermanentError
from .._run import Run
from . import langchain_fallbacks, langchain_tools, langgraph_stores, langgraph_threads  # noqa: F401
from .hooks import entry, hook, own
from .tools import Tools
from .transport import NO_KEY, is_test_model, note_replaced, url_for

_OWNER = "__anthill_run"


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
    """Whether the transport sees a model's requests, if it makes any."""
    if is_test_model(model, "langchain_core.language_models.fake"):
        return True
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


for _name in "stream", "astream":
    entry(Pregel, _name, lambda graph, *_, **__: (graph.config or {}).get("configurable", {}).get(_OWNER))
for _name in "generate", "agenerate", "stream", "astream":
    entry(BaseChatModel, _name)
for _name in "_execute_tool_sync", "_execute_tool_async":
    entry(ToolNode, _name)
