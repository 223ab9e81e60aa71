"""A daemon that this process starts on its own machine."""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import Iterator, Mapping
from pathlib import Path
from subprocess import PIPE

from ._client import Client
from ._errors import AnthillError
from ._http import UNREACHABLE
from ._threads import spawn

#: The configuration of a daemon that takes no fixed port. Only its owner can reach its socket, and so may approve.
PRIVATE_CONFIG = 'serve.listen = "off"\ntelemetry.metrics_addr = "127.0.0.1:0"\npolicy.self_approval = true\n'
_DRAIN_SECONDS_MAX = 5
# Kills the daemon if this process dies, which closes the guard's standard input. A drain would block the next run.
_GUARD = [sys.executable, "-IS", "-c", "import os, sys; sys.stdin.read(); os.kill(int(sys.argv[1]), 9)"]


def program() -> str:
    if not (binary := shutil.which(os.environ.get("ANTHILL_BIN") or "anthill")):
        raise FileNotFoundError("cannot find the `anthill` program; put it on PATH, or set ANTHILL_BIN")
    return os.path.abspath(binary)


@contextlib.contextmanager
def daemon(data: Path, config: str | None, environment: Mapping[str, str]) -> Iterator[bool]:
    """Runs a daemon on a data directory. `config` is TOML, or None to use ANTHILL_CONFIG."""
    with tempfile.TemporaryDirectory(prefix="anthill-") as directory:
        command = [program(), "serve", "--json", "--data-dir", str(data)]
        if config is not None:
            (file := Path(directory, "anthill.toml")).write_text(config, "utf-8")
            command += ["--config", str(file)]
        # In a session of its own, it outlives a Ctrl-C until the worker has drained.
        with (
            subprocess.Popen(command, env=environment, stdout=PIPE, stderr=PIPE, start_new_session=True) as process,
            subprocess.Popen([*_GUARD, str(process.pid)], stdin=PIPE, start_new_session=True) as guard,
        ):
            last_words = spawn(lambda: _forward_log(process))
            try:
                assert process.stdout
                if "ready" not in json.loads((line := process.stdout.readline()) or "{}"):
                    raise RuntimeError(f"the daemon did not start: {line.decode() or last_words.result()}")
                yield True
            finally:
                guard.kill()
                process.terminate()
                # After an interrupt, the drain would wait for a lease that nobody uses.
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(_DRAIN_SECONDS_MAX)
                process.kill()


def _forward_log(process: subprocess.Popen[bytes]) -> str:
    """Copies a process's standard error to this one's, and returns its last lines."""
    last: deque[str] = deque(maxlen=3)
    for line in process.stderr or ():
        last.append(line.decode(errors="replace"))
        with contextlib.suppress(OSError, ValueError):
            print(last[-1], end="", file=sys.stderr)
    return "".join(last).strip()


def daemon_if_needed(server: str, is_default: bool) -> contextlib.AbstractContextManager[bool]:
    """Starts a daemon if `server` is the default socket and nothing listens on it. Yields whether it has."""
    try:
        if is_default:
            with Client(server, retries=0) as client:
                client.jobs(limit=1)
    except AnthillError as error:
        if error.code == UNREACHABLE:
            return daemon(Path(server).parent, None if os.environ.get("ANTHILL_CONFIG") else PRIVATE_CONFIG, os.environ)
    return contextlib.nullcontext(False)
