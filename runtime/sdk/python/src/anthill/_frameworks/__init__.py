"""Adapters for agent frameworks. Each is imported only when one of its agents is wrapped."""

import importlib
from collections.abc import Mapping
from typing import Any

from .._errors import PermanentError
from .._lease import Lease
from .._steps import Effect
from .tools import Tools

# The package of an agent's class, and the extra that is named like its adapter.
_EXTRAS = {
    "pydantic_ai": "pydantic-ai",
    "agents": "openai-agents",
    "langchain_core": "langchain",
    "langgraph": "langchain",
}


def wrap(lease: Lease, agent: object, effects: Mapping[str, Effect]) -> Any:
    packages = [base.__module__.partition(".")[0] for base in type(agent).__mro__]
    extra = next((_EXTRAS[package] for package in reversed(packages) if package in _EXTRAS), None)
    if extra is None:
        raise PermanentError(
            f"cannot wrap a {type(agent).__name__}; pass an agent of pydantic-ai, openai-agents or LangChain's "
            "`create_agent`, or use `task.ask` and `task.step`"
        )
    try:
        adapter = importlib.import_module(f".{extra.replace('-', '_')}", __name__)
    except ImportError as error:
        raise PermanentError(f"cannot wrap the agent: {error}; install `anthill-sdk[{extra}]`") from error
    return adapter.wrap(agent, Tools(lease, effects))
