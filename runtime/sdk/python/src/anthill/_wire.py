"""JSON, and the reading of HTTP/1.1 responses. `http.client` would cost several times the rest of a step's CPU."""

import asyncio
import dataclasses
import datetime
import decimal
import enum
import json
import pathlib
import re
import uuid
from collections.abc import Iterator
from io import BufferedReader
from typing import Any

from ._errors import AnthillError

_LINE_BYTES_MAX = 1 << 16
_LONG_INTEGER = re.compile(r"-?[1-9][0-9]{18,}")


class Response:
    """A response whose head has been read. A malformed or truncated one raises ConnectionError."""

    def __init__(self, reader: BufferedReader) -> None:
        self._reader = reader
        self.is_reusable = False
        self.status = 100
        while self.status < 200:
            self.status, self.headers = parse_head(self._block())

    def read(self) -> bytes:
        return b"".join(self.parts())

    def lines(self) -> Iterator[bytes]:
        """Yields the body's complete lines as they arrive."""
        rest = b""
        for part in self.parts():
            *lines, rest = (rest + part).split(b"\n")
            yield from lines

    def parts(self) -> Iterator[bytes]:
        """Yields the body as it arrives."""
        if "chunked" in self.headers.get("transfer-encoding", ""):
            while size := _number(self._line().partition(b";")[0], 16):
                yield self._exactly(size + 2)[:-2]
            self._block()
        elif "content-length" in self.headers:
            yield self._exactly(_number(self.headers["content-length"]))
        elif self.status != 204:
            yield from iter(self._reader.read1, b"")
            return
        self.is_reusable = self.headers.get("connection") != "close"

    def _block(self) -> bytes:
        block = b""
        while (line := self._line()) != b"\r\n":
            if len(block := block + line) > _LINE_BYTES_MAX:
                raise ConnectionError("the response's head is too long")
        return block

    def _line(self) -> bytes:
        if not (line := self._reader.readline(_LINE_BYTES_MAX)).endswith(b"\n"):
            raise ConnectionError("the connection was closed")
        return line

    def _exactly(self, size: int) -> bytes:
        if len(data := self._reader.read(size)) < size:
            raise ConnectionError("the connection was closed")
        return data


async def receive(reader: asyncio.StreamReader) -> tuple[int, dict[str, str], bytes]:
    """Returns the status, the headers and the body of a whole response."""
    status = 100
    while status < 200:
        status, headers = parse_head(await reader.readuntil(b"\r\n\r\n"))
    if "chunked" not in headers.get("transfer-encoding", ""):
        length = headers.get("content-length")
        return status, headers, await (reader.readexactly(_number(length)) if length else reader.read())
    parts = []
    while size := _number((await reader.readuntil()).partition(b";")[0], 16):
        parts.append((await reader.readexactly(size + 2))[:-2])
    while await reader.readuntil() != b"\r\n":
        pass
    return status, headers, b"".join(parts)


def parse_head(head: bytes) -> tuple[int, dict[str, str]]:
    """Returns the status and the headers, whose names and values are in lower case."""
    first, *lines = head.decode("latin-1").lower().split("\r\n")
    if not first.startswith("http/1."):
        raise ConnectionError("the response is not HTTP")
    headers = {"connection": "close"} if first.startswith("http/1.0") else {}
    for line in lines:
        name, _, value = line.partition(":")
        headers[name] = value.strip()
    return _number(first[9:12]), headers


def _number(text: str | bytes, base: int = 10) -> int:
    try:
        if (number := int(text, base)) >= 0:
            return number
    except ValueError:
        pass
    raise ConnectionError("the response is not HTTP")


def _plain(value: Any) -> Any:
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json")
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return dataclasses.asdict(value)
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    if isinstance(value, decimal.Decimal | uuid.UUID | pathlib.PurePath):
        return str(value)
    if isinstance(value, enum.Enum):
        return value.value
    raise TypeError(f"cannot record a value of type {type(value).__name__}; use JSON, a dataclass or a pydantic model")


to_json = json.JSONEncoder(separators=(",", ":"), allow_nan=False, default=_plain).encode


def encode(value: object) -> bytes:
    return to_json(value).encode()


def decode(body: bytes) -> Any:
    try:
        return json.loads(body.decode()) if body else None
    except ValueError:
        raise AnthillError("AH0706", "the response is not JSON", "check ANTHILL_SERVER") from None


def restore_integers(received: Any, sent: Any) -> Any:
    """The daemon returns an integer beyond 64 bits as a string. Converts those that are where an integer was sent."""
    if isinstance(received, dict) and isinstance(sent, dict):
        return {name: restore_integers(value, sent.get(name)) for name, value in received.items()}
    if isinstance(received, list) and isinstance(sent, list):
        return [*map(restore_integers, received, sent), *received[len(sent) :]]
    is_quoted = type(sent) is int and isinstance(received, str) and _LONG_INTEGER.fullmatch(received)
    return int(received) if is_quoted else received
