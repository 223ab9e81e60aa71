"""rotel, a collector for OpenTelemetry, which reads what it is sent and passes it on to FORWARD_TO.

Prints where it listens, and ends when its input does.
"""

import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import rotel


def free_port():
    """It does not tell which port it has got."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        return taken.getsockname()[1]


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


port = free_port()
options = {
    "otlp-http-endpoint": f"127.0.0.1:{port}",
    "otlp-grpc-endpoint": "127.0.0.1:0",
    "otlp-exporter-endpoint": os.environ["FORWARD_TO"],
    "otlp-exporter-protocol": "http",
    "otlp-exporter-retry-initial-backoff": "100ms",
}
program = Path(rotel.__file__).with_name("rotel-agent")
arguments = [f"--{name}={value}" for name, value in options.items()]
with subprocess.Popen([program, "start", *arguments], stdin=subprocess.DEVNULL, stdout=sys.stderr) as collector:
    while not listens(port):
        if collector.poll() is not None:
            sys.exit("it has ended")
        time.sleep(0.02)
    print(f"http://127.0.0.1:{port}", flush=True)
    sys.stdin.read()
    collector.kill()
