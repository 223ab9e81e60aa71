"""Tells the daemon which of LangChain's model calls have a fallback left."""

import itertools
from collections.abc import Iterator
from types import FunctionType
from typing import Any

from langchain.agents.middleware import ModelFallbackMiddleware
from langchain_core.runnables import RunnableWithFallbacks

from .hooks import current, hook
from .tools import Tools
from .transport import having_fallback

# The classes of the exception that a client raises for the daemon's report of an outage.
_OUTAGE_CLASSES = {"BaseException", "Exception", "OpenAIError", "AnthropicError", "APIError", "APIStatusError"}


def _catches_outage(handled: object) -> bool:
    """A predicate is not asked, because it may have side effects."""
    return isinstance(handled, tuple | list) and any(kind.__name__ in _OUTAGE_CLASSES for kind in handled)


_runnables = vars(RunnableWithFallbacks)["runnables"].fget


def _marked_runnables(chain: RunnableWithFallbacks[Any, Any]) -> Iterator[Any]:
    """Each way to run the chain tries a runnable within its loop over these."""
    runnables = list(_runnables(chain))
    for left, runnable in zip(reversed(range(len(runnables))), runnables, strict=True):
        with having_fallback(bool(left and current()) and _catches_outage(chain.exceptions_to_handle)):
            yield runnable


RunnableWithFallbacks.runnables = property(_marked_runnables)  # type: ignore[assignment,method-assign]


def _forward(self: Any, request: Any, handler: Any) -> Any:
    return ModelFallbackMiddleware.wrap_model_call(self, request, handler)


async def _aforward(self: Any, request: Any, handler: Any) -> Any:
    return await ModelFallbackMiddleware.awrap_model_call(self, request, handler)


# An agent that exists already has bound the original functions, so these must forward to the hooks.
for _name, _forwarding in ("wrap_model_call", _forward), ("awrap_model_call", _aforward):
    if not (_method := getattr(ModelFallbackMiddleware, _name)).__closure__:
        setattr(ModelFallbackMiddleware, _name, FunctionType(_method.__code__, _method.__globals__))
        _method.__code__ = _forwarding.__code__


def _fallbacks_left(middleware: Any) -> Iterator[bool]:
    """Yields for each try whether another one would follow an outage."""
    is_caught = _catches_outage(getattr(middleware, "fallback_on", [Exception]))
    return itertools.repeat(is_caught, len(middleware.models))


@hook(ModelFallbackMiddleware, "wrap_model_call")
def _wrap_model_call(_: Tools, original: Any, middleware: Any, request: Any, handler: Any) -> Any:
    left = _fallbacks_left(middleware)

    def call(request: Any) -> Any:
        with having_fallback(next(left, False)):
            return handler(request)

    return original(middleware, request, call)


@hook(ModelFallbackMiddleware, "awrap_model_call")
async def _awrap_model_call(_: Tools, original: Any, middleware: Any, request: Any, handler: Any) -> Any:
    left = _fallbacks_left(middleware)

    async def call(request: Any) -> Any:
        with having_fallback(next(left, False)):
            return await handler(request)

    return await original(middleware, request, call)
