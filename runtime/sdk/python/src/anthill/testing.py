"""A pytest plugin that starts a temporary daemon on loopback."""

import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from ._client import Client
from ._local import program


class Daemon:
    """A daemon in `directory`, at `url`, with the admin key `key`. `config` is TOML without a `[serve]` header."""

    def __init__(self, directory: Path, config: str = "") -> None:
        self.directory, self.key = directory, ""
        self._binary = program()
        self._process: subprocess.Popen[bytes] | None = None
        self._reservation = socket.socket()
        self._reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reservation.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{self._reservation.getsockname()[1]}"
        # Linux lets the daemon listen beside this socket, which keeps others off the port across restarts.
        if sys.platform != "linux":
            self._reservation.close()
        self.url = f"http://{address}"
        (directory / "anthill.toml").write_text(
            f'serve.listen = "{address}"\ntelemetry.metrics_addr = "127.0.0.1:0"\npolicy.self_approval = true\n{config}'
        )

    def start(self) -> None:
        """Starts the daemon, or restarts it after `kill` with the same address and data."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ANTHILL_")}
        command = [self._binary, "serve", "--json", "--config", "anthill.toml"]
        self._process = subprocess.Popen(command, cwd=self.directory, env=environment, stdout=subprocess.PIPE)
        assert self._process.stdout
        line = self._process.stdout.readline()
        if "ready" not in json.loads(line or "{}"):
            self.kill()
            raise RuntimeError(f"the daemon did not start: {line.decode()}")
        self.key = (self.directory / ".anthill/admin.key").read_text().strip()

    def kill(self) -> None:
        """Kills the daemon as a crash would."""
        if self._process:
            with self._process:
                self._process.kill()
            self._process = None

    def close(self) -> None:
        self.kill()
        self._reservation.close()


@pytest.fixture
def anthill_config() -> str:
    """Further TOML for the daemon's configuration. Override it to add a model."""
    return ""


@pytest.fixture
def anthill_daemon(anthill_config: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Daemon]:
    """A running daemon, which ANTHILL_SERVER and ANTHILL_KEY point to."""
    # The paths of `tmp_path` can be too long for a socket.
    with tempfile.TemporaryDirectory(prefix="anthill-") as directory:
        daemon = Daemon(Path(directory), anthill_config)
        try:
            daemon.start()
            monkeypatch.setenv("ANTHILL_SERVER", daemon.url)
            monkeypatch.setenv("ANTHILL_KEY", daemon.key)
            yield daemon
        finally:
            daemon.close()


@pytest.fixture
def anthill_client(anthill_daemon: Daemon) -> Iterator[Client]:
    """A client of `anthill_daemon`."""
    with Client(anthill_daemon.url, anthill_daemon.key) as client:
        yield client
