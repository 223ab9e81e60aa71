"""OpenAI clients whose requests are model calls of a task.

They send through the task's lease, so the key and the token are in no object that a framework could log or trace.
"""

import json

import httpx2
from openai import AsyncOpenAI, OpenAI

from .._errors import AnthillError, PermanentError
from .._lease import Lease
from .._threads import in_thread

# The daemon chooses the model, and the transport the address and the key.
NAME = "anthill"
_BASE_URL = "http://anthill.invalid/v1"


class _Transport(httpx2.BaseTransport, httpx2.AsyncBaseTransport):
    def __init__(self, lease: Lease) -> None:
        self._lease = lease

    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        body = request.read()
        try:
            content = self._lease.call_model(request.url.path.removeprefix("/v1"), body)
        except (AnthillError, PermanentError) as error:
            # The client would report an exception as "Connection error".
            status, code = (error.status, error.code) if isinstance(error, AnthillError) else (None, None)
            return httpx2.Response(status or 400, json={"error": {"message": str(error), "code": code}})
        kind = "text/event-stream" if json.loads(body).get("stream") else "application/json"
        return httpx2.Response(200, content=content, headers={"content-type": kind})

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        await request.aread()
        return await in_thread(lambda: self.handle_request(request))


def client(lease: Lease) -> OpenAI:
    http_client = httpx2.Client(transport=_Transport(lease), trust_env=False)
    return OpenAI(base_url=_BASE_URL, api_key="unused", max_retries=0, http_client=http_client)


def async_client(lease: Lease) -> AsyncOpenAI:
    http_client = httpx2.AsyncClient(transport=_Transport(lease), trust_env=False)
    return AsyncOpenAI(base_url=_BASE_URL, api_key="unused", max_retries=0, http_client=http_client)
