import asyncio
import contextlib
import datetime
import io
import ipaddress
import json
import socket

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from mock_world import until

from anthill import AnthillError, Client, Worker
from anthill._http import Transport
from anthill._threads import spawn
from anthill._wire import Response, receive


def serve_tls(daemon):
    """Restarts the daemon with a self-signed certificate, and returns that file."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.timezone.utc)
    name, days = x509.Name.from_rfc4514_string("CN=test"), datetime.timedelta(days=30)
    addresses = x509.SubjectAlternativeName(
        [x509.IPAddress(ipaddress.ip_address("127.0.0.1")), x509.DNSName("daemon.test")]
    )
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - days, now + days)
    certificate = builder.add_extension(addresses, critical=False).sign(key, hashes.SHA256())
    pem, directory = serialization.Encoding.PEM, daemon.directory
    (directory / "certificate.pem").write_bytes(certificate.public_bytes(pem))
    (directory / "key.pem").touch(0o600)
    (directory / "key.pem").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    with (directory / "anthill.toml").open("a") as config:
        config.write('serve.tls = { certificate = "certificate.pem", key = "key.pem" }\n')
    daemon.kill()
    daemon.start()
    return directory / "certificate.pem"


@pytest.mark.parametrize("how", ["tls", "socket"])
def test_a_worker_connects_by(how, anthill_daemon, monkeypatch, start):
    if how == "tls":
        certificate = serve_tls(anthill_daemon)
        monkeypatch.setenv("ANTHILL_SERVER", anthill_daemon.url.replace("http", "https"))
        with pytest.raises(AnthillError, match="AH0720"):
            Client().jobs()
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    else:
        monkeypatch.delenv("ANTHILL_SERVER")
        monkeypatch.delenv("ANTHILL_KEY")
        monkeypatch.setenv("ANTHILL_DATA_DIR", str(anthill_daemon.directory / ".anthill"))
    worker = Worker()

    @worker.role("connected")
    async def handler(task):
        return [await task.step("large", lambda: "x" * 200_000), len(worker._transport._streams)]

    running = start(worker)
    with Client() as client:
        until(lambda: "connected" in str(client._get("/bundles")))
        job = client.submit("connected", "Go.", model="mock/model")
        # The handler's messages have used one connection of the event loop.
        assert json.loads(client.result(job)) == ["x" * 200_000, 1]
        assert [event.kind for event in client.events(job)][-1] == "end"
    worker.stop()
    assert running.result(120) is None


@contextlib.contextmanager
def proxy_to(port, heads):
    """Yields the port of a proxy that forwards everything to one local port, and notes the start of each connection."""

    def pipe(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def forward(client):
        with client, socket.create_connection(("127.0.0.1", port)) as daemon:
            heads.append(head := client.recv(65536))
            client.sendall(b"HTTP/1.1 200 OK\r\n\r\n") if head.startswith(b"CONNECT") else daemon.sendall(head)
            spawn(lambda: pipe(client, daemon))
            pipe(daemon, client)

    def accept():
        while client := listener.accept()[0]:
            spawn(lambda client=client: forward(client))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        spawn(accept)
        yield listener.getsockname()[1]


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_worker_and_a_client_use_a_proxy(scheme, anthill_daemon, monkeypatch, start):
    if scheme == "https":
        monkeypatch.setenv("SSL_CERT_FILE", str(serve_tls(anthill_daemon)))
    with proxy_to(int(anthill_daemon.url.rpartition(":")[2]), heads := []) as port:
        monkeypatch.setenv(f"{scheme}_proxy", f"http://user:p%40ss@127.0.0.1:{port}")
        monkeypatch.setenv("no_proxy", "other.test")
        monkeypatch.setenv("ANTHILL_SERVER", f"{scheme}://daemon.test")
        assert Transport(f"{scheme}://other.test", None)._proxy is Transport(anthill_daemon.url, None)._proxy is None
        worker = Worker()

        @worker.role("proxied")
        async def handler(task) -> str:
            return (await task.ask("Hi")).text

        start(worker)
        with Client() as client:
            until(lambda: "proxied" in str(client._get("/bundles")))
            assert client.result(client.submit("proxied", "Go.", model="mock/model")) == "echo Hi"
    assert all(b"daemon.test" in head.split()[1] and b"Basic dXNlcjpwQHNz" in head for head in heads)


@pytest.mark.parametrize("response", [None, {"pending": True}], ids=["lost", "pending"])
def test_a_message_without_an_answer_is_repeated_under_its_number(response, client, start, submit):
    worker, writes = Worker(), []
    try_post = worker._transport.try_post

    async def without_answer(*request):
        await try_post(*request)
        return response

    @worker.role("repeated")
    async def handler(task):
        return await task.step("write", lambda: writes.append(1) or "written")

    worker._transport.try_post = without_answer
    start(worker)
    job = submit("repeated", work={"attempts_max": 1})
    assert "written" in client.result(job)
    assert (writes, client.show(job)["spent"]["tool_calls"]) == ([1], 1)


def respond(raw):
    return Response(io.BufferedReader(io.BytesIO(raw)))


async def receive_body(raw):
    reader = asyncio.StreamReader()
    reader.feed_data(raw)
    reader.feed_eof()
    return (await receive(reader))[2]


OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"


@pytest.mark.parametrize(
    ("raw", "is_reusable"),
    [
        (OK + b"Content-Length: 4\r\n\r\na\nb\nnext", True),
        (OK + b"Content-Length: 4\r\nConnection: Close\r\n\r\na\nb\n", False),
        (b"HTTP/1.1 103 Early Hints\r\n\r\n" + OK + b"\r\na\nb\n", False),
        (CHUNKED + b"3;x=y\r\na\nb\r\n1\r\n\n\r\n0\r\nTrailer: 1\r\n\r\nnext", True),
    ],
)
def test_each_framing_of_a_response(raw, is_reusable):
    assert ((response := respond(raw)).read(), response.is_reusable) == (b"a\nb\n", is_reusable)
    assert list(respond(raw).lines()) == [b"a", b"b"]
    assert asyncio.run(receive_body(raw)) == b"a\nb\n"


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"SSH-2.0\r\n\r\n",
        OK + b"a: b\r\n" * 20_000,
        OK + b"Content-Length: -1\r\n\r\n",
        OK + b"Content-Length: 4\r\n\r\nabc",
        CHUNKED + b"1\r\na\r\n",
        CHUNKED + b"z\r\n",
    ],
    ids=range(7),
)
def test_a_broken_response_is_a_connection_error(raw):
    with pytest.raises(ConnectionError):
        respond(raw).read()
