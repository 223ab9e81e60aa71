"""Adapters for agent frameworks.

An adapter hooks into its framework for the whole process, but acts only within a task that has called `wrap`. So it
follows the task into subagents, guardrails and tools, whichever objects these use.
"""

import importlib
import sys
from collections.abc import Mapping
from typing import Any

from .._errors import PermanentError
from .._options import ToolEffect
from .._run import Run
from . import hooks, schemas, transport
from .tools import Tools, wrapped

# The package of each framework, and the extra that is named like its adapter.
_EXTRAS = {
    "pydantic_ai": "pydantic-ai",
    "agents": "openai-agents",
    "langchain_core": "langchain",
    "langgraph": "langchain",
}
# A module that only that framework has. A project may have an `agents` package of its own.
_MARKERS = {"pydantic_ai.agent": "pydantic-ai", "agents.run_context": "openai-agents", "langgraph.pregel": "langchain"}
# The clients whose requests the transport sees. Those for Bedrock and Vertex have other routes.
_CLIENTS = {"OpenAI", "AsyncOpenAI", "Anthropic", "AsyncAnthropic"}


def wrap(run: Run, agent: object, effects: Mapping[str, ToolEffect], strict: bool) -> Any:
    packages = [base.__module__.partition(".")[0] for base in type(agent).__mro__]
    extra = next((_EXTRAS[package] for package in reversed(packages) if package in _EXTRAS), None)
    if extra is None and _CLIENTS.isdisjoint(base.__name__ for base in type(agent).__mro__):
        raise PermanentError(
            f"cannot wrap a {type(agent).__name__}; pass an agent of pydantic-ai, openai-agents or LangChain, a "
            "LangGraph graph or an OpenAI or Anthropic client, or use `task.ask` and `task.step`"
        )
    # An agent's tool may run an agent of another framework.
    loaded = {_MARKERS[name] for name in _MARKERS if name in sys.modules}
    adapters = {each: _adapter(each) for each in {extra, *loaded} if each}
    with hooks.lock:
        transport.intercept()
        schemas.guard_builds()
        if not run.tools:
            run.tools = Tools(run)
            wrapped.add(run)
            run.on_end(lambda: wrapped.discard(run))
        run.tools.declare(effects)
        run.tools.is_strict |= strict
    # The transport sees the requests of a plain client.
    return adapters[extra].wrap(agent, run) if extra else agent


def _adapter(extra: str) -> Any:
    try:
        return importlib.import_module(f".{extra.replace('-', '_')}", __name__)
    except (ImportError, AttributeError) as error:
        raise PermanentError(
            f"cannot record the calls of {extra}: {error}; install the latest `anthill-sdk[{extra}]`, and if that "
            "does not help, an earlier version of the framework"
        ) from error
