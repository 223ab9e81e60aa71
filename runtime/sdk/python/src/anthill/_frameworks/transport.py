"""The requests that a task sends to a model's provider through httpx, as calls of the daemon's model endpoint.

The daemon's key and the task's token are in no object that a framework could log or trace.
"""

import contextlib
import functools
import importlib
import json
import re
from collections.abc import AsyncIterator, Generator, Iterator
from contextvars import ContextVar
from typing import Any

from .._errors import AnthillError
from .._run import OpenStep, open_steps
from .._steps import log
from .._threads import start
from .hooks import hook
from .tools import Tools

# The key of a client that a task creates for a model without one.
NO_KEY = "unused"

_ROUTES = ("/chat/completions", "/responses", "/messages", "/messages/count_tokens", "/embeddings")
_UNSUPPORTED = ("/responses/compact", "/completions")
# The daemon retries, and a repeated request would be another step.
_HEADERS = {"content-type": "application/json", "x-should-retry": "false"}

# If the caller has a fallback model left, the steps that it is within. A step that it opens would not fall back.
_fallback_steps: ContextVar[tuple[OpenStep, ...] | None] = ContextVar("anthill_fallback", default=None)


@contextlib.contextmanager
def having_fallback(is_left: bool = True) -> Iterator[None]:
    """Has the daemon report an outage at once, with status 424, instead of waiting for the provider."""
    token = _fallback_steps.set(open_steps() if is_left else _fallback_steps.get())
    try:
        yield
    finally:
        # A generator may be closed in another context.
        with contextlib.suppress(ValueError):
            _fallback_steps.reset(token)


def url_for(provider: str) -> str:
    """Returns the address of such a client. It never connects, and tells the daemon which provider was meant."""
    return f"http://{re.sub('[^a-z0-9]+', '-', provider.lower())[:60] or 'any'}.anthill.invalid/v1"


def is_test_model(model: object, *modules: str) -> bool:
    """Whether a model's class comes from one of a framework's modules for testing. It needs no provider."""
    return any(base.__module__.startswith(modules) for base in type(model).__mro__)


@functools.cache
def note_replaced(model_class: str) -> None:
    log.warning("a plain chat model replaces `%s`, whose calls cannot be recorded; its code does not run", model_class)


@functools.cache
def intercept() -> None:
    for name in "httpx2", "httpx":
        with contextlib.suppress(ImportError):
            _intercept(importlib.import_module(name))


def _intercept(httpx: Any) -> None:
    class Stream(_Body, httpx.SyncByteStream, httpx.AsyncByteStream):  # type: ignore[misc]
        pass

    def whole(request: Any, content: bytes, status: int | None = 200) -> Any:
        return httpx.Response(status or 502, content=content, headers=_HEADERS, request=request)

    def respond(tools: Tools, request: Any, route: str, body: dict[str, Any]) -> Any:
        if route in _UNSUPPORTED:
            error = {"message": f"anthill cannot record `{route}`; use a model through Responses, chat or Messages"}
            return whole(request, json.dumps({"error": error}).encode(), 400)
        tools.note_offered(body.get("tools"))
        parts = tools.run.call_model(route, request.content, _passed_headers(request))
        try:
            first = next(parts, b"")
            if not body.get("stream"):
                return whole(request, first + b"".join(parts))
        except AnthillError as error:
            return whole(request, error.body, error.status)
        headers = {**_HEADERS, "content-type": "text/event-stream"}
        return httpx.Response(200, stream=Stream(tools, first, parts), headers=headers, request=request)

    @hook(httpx.Client, "send")
    def send(tools: Tools, original: Any, client: Any, request: Any, **options: Any) -> Any:
        if not (call := _model_call(request, httpx)):
            return original(client, request, **options)
        response = respond(tools, request, *call)
        if not options.get("stream"):
            response.read()
        return response

    @hook(httpx.AsyncClient, "send")
    async def asend(tools: Tools, original: Any, client: Any, request: Any, **options: Any) -> Any:
        if not (call := _model_call(request, httpx)):
            return await original(client, request, **options)
        route, body = call
        if route in _ROUTES and not body.get("stream"):
            tools.note_offered(body.get("tools"))
            try:
                return whole(request, await tools.run.acall_model(route, request.content, _passed_headers(request)))
            except AnthillError as error:
                return whole(request, error.body, error.status)
        response = await tools.run.in_thread(lambda: respond(tools, request, *call))
        if not options.get("stream"):
            await response.aread()
        return response


def _passed_headers(request: Any) -> dict[str, str]:
    betas = {name: request.headers[name] for name in ["anthropic-beta"] if name in request.headers}
    fallback = {"anthill-fallback": "true"} if _fallback_steps.get() == open_steps() else {}
    return {**betas, **fallback, "anthill-provider": request.url.netloc.decode()}


def _model_call(request: Any, httpx: Any) -> tuple[str, dict[str, Any]] | None:
    """Returns the route and the body of a request to a model. Other services have such paths too, but no `model`."""
    route = next((route for route in _ROUTES + _UNSUPPORTED if request.url.path.endswith(route)), None)
    if request.method != "POST" or not route:
        return None
    try:
        body = json.loads(request.content)
    except (ValueError, httpx.RequestNotRead):
        return None
    asks = isinstance(body, dict) and body.keys() & {"messages", "input", "prompt", "previous_response_id"}
    return (route, body) if asks and ("model" in body or route == "/responses") else None


class _Body:
    """The events of a response. If its reader stops early, the rest is read in the background, to count the reply."""

    def __init__(self, tools: Tools, first: bytes, rest: Generator[bytes, None, None]) -> None:
        self._tools = tools
        self._first = first
        self._rest = rest

    def __iter__(self) -> Iterator[bytes]:
        yield self._first
        # `yield from` would close the generator with this one.
        while part := next(self._rest, b""):
            yield part

    async def __aiter__(self) -> AsyncIterator[bytes]:
        yield self._first
        while part := await self._tools.run.in_thread(lambda: next(self._rest, b"")):
            yield part

    def close(self) -> None:
        def drain() -> None:
            with contextlib.suppress(BaseException):
                list(self._rest)

        start(drain)

    async def aclose(self) -> None:
        self.close()
