"""HTTP to a daemon, over keep-alive connections. Redirects are never followed."""

import asyncio
import base64
import contextlib
import ipaddress
import json
import os
import random
import selectors
import socket
import ssl
import threading
import time
import urllib.request
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, quote, unquote, urlsplit

from ._errors import AnthillError
from ._wire import Response, decode, encode, receive

UNREACHABLE = "AH0703"
_IDLE_SECONDS_MAX = 10
_CONNECT_SECONDS_MAX = 10


class _Connection:
    def __init__(self, sock: socket.socket) -> None:
        self.sock, self.reader = sock, sock.makefile("rb")
        self.idle_since = 0.0

    def is_usable(self) -> bool:
        # Servers close connections that are idle, so one that was just used needs no check.
        if (idle_seconds := time.monotonic() - self.idle_since) < 0.1:
            return True
        with selectors.DefaultSelector() as selector:
            selector.register(self.sock, selectors.EVENT_READ)
            return idle_seconds < _IDLE_SECONDS_MAX and not selector.select(0)

    def close(self) -> None:
        self.reader.close()
        self.sock.close()


class Transport:
    """Connections to one daemon with one key. Thread-safe."""

    def __init__(self, server: str | None, key: str | None) -> None:
        self.server = server or os.environ.get("ANTHILL_SERVER") or _default_server()
        is_host_and_port = "/" not in self.server and self.server.rpartition(":")[2].isdigit()
        self._url = urlsplit(f"http://{self.server}" if is_host_and_port else self.server)
        self._is_socket = "://" not in self.server and not is_host_and_port
        if is_host_and_port and not _is_loopback(self._url.hostname or ""):
            raise ValueError("invalid address for the daemon: expected `https://` or `http://` before `HOST:PORT`")
        if not self._is_socket and (
            self._url.scheme not in ("http", "https") or not self._url.hostname or "@" in self._url.netloc
        ):
            raise ValueError("invalid address for the daemon: expected `http(s)://HOST:PORT` or a socket path")
        self._tls = ssl.create_default_context() if self._url.scheme == "https" else None
        self._address = self._url.hostname, self._url.port or (443 if self._tls else 80)
        self._prefix = "" if self._is_socket else quote(self._url.path.rstrip("/"), safe="/%")
        host = "localhost" if self._is_socket else self._url.netloc.encode("idna").decode()
        self._headers = _header("host", host)
        if not self._is_socket and (key := (key or _key_from_environment()).strip()):
            self._headers += _header("authorization", f"Bearer {key}")
        self._proxy = None if self._is_socket else _proxy_for(self._url)
        if self._proxy and not self._tls:
            self._prefix = f"http://{host}{self._prefix}"
            self._headers += _proxy_authorization(self._proxy)
        self._lock = threading.Lock()
        self._idle: list[_Connection] = []
        self._busy: set[_Connection] = set()
        self._is_interrupted = False
        self.loop: asyncio.AbstractEventLoop | None = None
        self._streams: list[tuple[asyncio.StreamReader, asyncio.StreamWriter, float]] = []

    @contextlib.contextmanager
    def open(
        self, method: str, path: str, body: bytes | None, headers: Mapping[str, str], timeout: float | None
    ) -> Iterator[Response]:
        """Sends one request and yields its successful response."""
        request = self._request(method, path, body or b"", headers)
        connection = response = None
        try:
            connection = self._reuse() or self._connect()
            if connection.sock.gettimeout() != timeout:
                connection.sock.settimeout(timeout)
            with self._lock:
                if self._is_interrupted:
                    raise ConnectionAbortedError("interrupted")
                self._busy.add(connection)
            try:
                connection.sock.sendall(request)
            except (BrokenPipeError, ConnectionResetError):
                # A server may reject a large body before it has read it.
                raise _problem(Response(connection.reader)) from None
            if (response := Response(connection.reader)).status >= 300:
                raise _problem(response)
            yield response
        except ssl.SSLCertVerificationError as error:
            detail = f"the certificate of {self.server} is not trusted: {error.verify_message}"
            raise AnthillError("AH0720", detail, "set SSL_CERT_FILE to the certificate of its authority") from error
        except OSError as error:
            raise self._unreachable(error) from error
        finally:
            if connection:
                with self._lock:
                    self._busy.discard(connection)
                    if response and response.is_reusable:
                        connection.idle_since = time.monotonic()
                        self._idle.append(connection)
                    else:
                        connection.close()

    def post(self, path: str, body: object, timeout: float = 60) -> Any:
        """Sends JSON once and returns the JSON response."""
        with self.open("POST", path, encode(body), {}, timeout) as response:
            return decode(response.read())

    @contextlib.contextmanager
    def on_running_loop(self) -> Iterator[None]:
        """Lets `apost` keep connections on the running event loop."""
        self.loop = asyncio.get_running_loop()
        try:
            yield
        finally:
            self.loop = None
            while self._streams:
                self._streams.pop()[1].transport.abort()

    def is_on_its_loop(self) -> bool:
        """Whether the caller can use `apost`."""
        return asyncio.get_running_loop() is self.loop and not self._proxy

    async def apost(self, path: str, body: bytes, headers: Mapping[str, str], timeout: float | None) -> bytes:
        """Sends one request without a thread, and returns the body of its successful response."""
        writer = deadline = None
        try:
            reader, writer = await self._stream()
            if timeout:
                deadline = asyncio.get_running_loop().call_later(timeout, writer.transport.abort)
            writer.write(self._request("POST", path, body, headers))
            status, fields, content = await receive(reader)
            if status >= 300:
                raise _error(status, fields, content)
            if fields.get("connection") != "close":
                self._streams.append((reader, writer, time.monotonic()))
                writer = None
            return content
        except (OSError, EOFError, asyncio.LimitOverrunError, asyncio.TimeoutError) as error:
            raise self._unreachable(error) from error
        finally:
            if deadline:
                deadline.cancel()
            if writer:
                writer.transport.abort()

    async def try_post(self, path: str, body: bytes, timeout: float = 60) -> Any:
        """Sends a repeatable request without a thread. Returns the JSON of a plain success, and otherwise None."""
        # The caller repeats the request with `open`, which reports the cause.
        with contextlib.suppress(AnthillError):
            return decode(await self.apost(path, body, {}, timeout)) if self.is_on_its_loop() else None

    def interrupt(self) -> None:
        """Ends the requests in flight, and fails later ones. A response that was already sent is still read."""
        with self._lock:
            self._is_interrupted = True
            for connection in self._busy:
                with contextlib.suppress(OSError):
                    # SSLSocket's own method would discard the state that the reader needs.
                    socket.socket.shutdown(connection.sock, socket.SHUT_WR)

    def close(self) -> None:
        with self._lock:
            while self._idle:
                self._idle.pop().close()

    def _unreachable(self, error: Exception) -> AnthillError:
        detail = f"cannot reach the daemon at {self.server}: {error}"
        return AnthillError(UNREACHABLE, detail, "start `anthill serve`, or correct ANTHILL_SERVER")

    def _request(self, method: str, path: str, body: bytes, headers: Mapping[str, str]) -> bytes:
        headers = {"content-type": "application/json", **headers}
        head = f"{method} {self._prefix}/v1{path} HTTP/1.1\r\n{self._headers}content-length: {len(body)}\r\n"
        for name, value in headers.items():
            head += _header(name, value)
        return f"{head}\r\n".encode() + body

    def _reuse(self) -> _Connection | None:
        with self._lock:
            while self._idle:
                if (connection := self._idle.pop()).is_usable():
                    return connection
                connection.close()
        return None

    def _connect(self) -> _Connection:
        if self._is_socket:
            with socket.socket(socket.AF_UNIX) as sock:
                sock.connect(self.server)
                return _Connection(sock.dup())
        address = (self._proxy.hostname, self._proxy.port or 80) if self._proxy else self._address
        sock = socket.create_connection(address, _CONNECT_SECONDS_MAX)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._proxy and self._tls:
            target = self._url.netloc.encode("idna").decode() + ("" if self._url.port else ":443")
            head = f"CONNECT {target} HTTP/1.1\r\n{_header('host', target)}{_proxy_authorization(self._proxy)}\r\n"
            sock.sendall(head.encode())
            with sock.makefile("rb") as reader:
                if (status := Response(reader).status) != 200:
                    sock.close()
                    raise ConnectionError(f"the proxy {self._proxy.hostname} responded with status {status}")
        return _Connection(self._tls.wrap_socket(sock, server_hostname=self._url.hostname) if self._tls else sock)

    async def _stream(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        while self._streams:
            reader, writer, idle_since = self._streams.pop()
            if time.monotonic() - idle_since < _IDLE_SECONDS_MAX and not reader.at_eof():
                return reader, writer
            writer.transport.abort()
        if self._is_socket:
            return await asyncio.open_unix_connection(self.server)
        return await asyncio.wait_for(asyncio.open_connection(*self._address, ssl=self._tls), _CONNECT_SECONDS_MAX)


def is_transient(error: AnthillError) -> bool:
    return error.code == UNREACHABLE or error.status in (408, 429, 502, 503, 504)


def delay(failures: int, error: AnthillError | None = None) -> float:
    """Returns the seconds to wait before a retry: exponential with jitter, or what the daemon asked for."""
    backoff = min(0.05 * 2.0 ** min(failures, 10), 5) * random.uniform(0.5, 1)
    return max(backoff, error.retry_after) if error else backoff


def _header(name: str, value: str) -> str:
    if not (value.isascii() and value.isprintable()):
        # The value may be a key, so the message leaves it out.
        raise ValueError(f"invalid value for the header `{name}`: expected one line of ASCII")
    return f"{name}: {value}\r\n"


def _problem(response: Response) -> AnthillError:
    return _error(response.status, response.headers, response.read())


def _error(status: int, headers: Mapping[str, str], body: bytes) -> AnthillError:
    try:
        problem = json.loads(body)
        # The model endpoint has OpenAI's format.
        problem = problem.get("error", problem)
        fields = problem["code"], problem.get("detail") or problem["message"], problem.get("remedy", "")
    except (ValueError, KeyError, AttributeError, TypeError):
        fields = "AH0706", f"unexpected response with status {status}", "check ANTHILL_SERVER"
    error = AnthillError(*fields, status)
    error.body = body
    if (seconds := headers.get("retry-after", "")).isdecimal():
        error.retry_after = min(float(seconds), 60)
    return error


def _proxy_for(url: SplitResult) -> SplitResult | None:
    """Returns the proxy that HTTP_PROXY or HTTPS_PROXY names, unless the host is this machine or in NO_PROXY."""
    proxy = urllib.request.getproxies().get(url.scheme)
    if not proxy or _is_loopback(url.hostname or "") or urllib.request.proxy_bypass(url.netloc):
        return None
    if (parts := urlsplit(proxy if "://" in proxy else f"http://{proxy}")).scheme != "http" or not parts.hostname:
        raise ValueError(f"invalid {url.scheme.upper()}_PROXY: expected `http://HOST:PORT`, or the daemon in NO_PROXY")
    return parts


def _proxy_authorization(proxy: SplitResult) -> str:
    credentials = base64.b64encode(unquote(f"{proxy.username}:{proxy.password or ''}").encode()).decode()
    return _header("proxy-authorization", f"Basic {credentials}") if proxy.username else ""


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _default_server() -> str:
    path = Path(os.environ.get("ANTHILL_DATA_DIR") or ".anthill", "anthill.sock")
    return str(path.absolute())


def _key_from_environment() -> str:
    key, file = os.environ.get("ANTHILL_KEY", "").strip(), os.environ.get("ANTHILL_KEY_FILE")
    return Path(file).read_text("utf-8-sig") if file and not key else key
