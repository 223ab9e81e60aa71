"""Measures jobs over Banking77's rows against a mock model, and checks them under kills.

Linux only. tests/lab/README.md describes the method.
"""

import argparse
import asyncio
import csv
import itertools
import json
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

AT_ONCE = 32
BASELINE = """
import asyncio, csv, json, sys, openai
url, schema, at_once = sys.argv[1], json.loads(sys.argv[2]), int(sys.argv[3])
client = openai.AsyncOpenAI(base_url=url, api_key="none")
form = {"type": "json_schema", "json_schema": {"name": "a", "schema": schema}}
rows, out = csv.DictReader(open("t.csv")), csv.writer(open("out.csv", "w"))
async def work():
    for row in rows:
        messages = [{"role": "system", "content": "Classify the request."}, {"role": "user", "content": row["text"]}]
        reply = await client.chat.completions.create(model="m", messages=messages, response_format=form)
        out.writerow([row["text"], json.loads(reply.choices[0].message.content)["intent"]])
async def main():
    await asyncio.gather(*(work() for _ in range(at_once)))
asyncio.run(main())
"""


class Model:
    """Answers each request with its true intent."""

    def __init__(self, intents: dict[str, str]) -> None:
        self.intents = intents
        self.calls: list[str] = []
        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1"))
        self.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/v1"
        threading.Thread(target=loop.run_forever, daemon=True).start()

    async def serve(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with suppress(EOFError, ConnectionError):
            while head := await reader.readuntil(b"\r\n\r\n"):
                length = int(re.findall(rb"(?i)content-length: (\d+)", head)[0])
                kind, body = self.reply(json.loads(await reader.readexactly(length)))
                writer.write(
                    f"HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()
                )
        writer.close()

    def reply(self, request: Any) -> tuple[str, str]:
        text = (
            request["messages"][-1]["content"].split(" text>>>\n")[-1].split("\n<<<")[0]
        )
        text = sys.intern(text.split(" ##")[0])
        self.calls.append(text)
        message = {
            "role": "assistant",
            "content": json.dumps({"intent": self.intents[text]}),
        }
        choice = {
            "index": 0,
            "delta" if request.get("stream") else "message": message,
            "finish_reason": "stop",
        }
        body = json.dumps(
            {
                "choices": [choice],
                "usage": {"prompt_tokens": 500, "completion_tokens": 9},
            }
        )
        if request.get("stream"):
            return "text/event-stream", f"data: {body}\n\ndata: [DONE]\n\n"
        return "application/json", body


class Lab:
    def __init__(self, program: Path, data: Path) -> None:
        self.program = program
        self.data = data
        with data.open(newline="") as file:
            self.rows = list(csv.reader(file))[1:]
        self.model = Model({text: intent for text, intent in self.rows})
        self.intents = sorted({intent for _, intent in self.rows})
        Path("classify.md").write_text(
            f"---\nanthill:\n  fields:\n    intent: {json.dumps(self.intents)}\n---\nClassify the request {{{{ text }}}}.\n"
        )
        Path("job.toml").write_text(
            f'name = "classify"\nbundle = "classify.md"\nmodel = "mock/m"\nrows = "t.csv"\nwork.workers_max = {AT_ONCE}\n'
        )
        Path("anthill.toml").write_text(
            f'[models.providers.mock]\nkind = "openai"\nproxy = "none"\nbase_url = "{self.model.url}"\nconcurrency_max = {AT_ONCE}\n'
        )
        os.environ |= {"ANTHILL_CONFIG": "anthill.toml", "NO_PROXY": "127.0.0.1"}

    def start(self, *arguments: str | Path) -> "subprocess.Popen[bytes]":
        return subprocess.Popen(
            [self.program, *arguments, "--quiet"], stdout=subprocess.DEVNULL
        )

    def prepare(self, rows: int) -> None:
        """Writes a table of distinct rows, and removes earlier jobs."""
        for folder in ".anthill", "anthill-out":
            shutil.rmtree(folder, ignore_errors=True)
        self.model.calls.clear()
        with open("t.csv", "w", newline="") as file:
            file.write("text\n")
            csv.writer(file).writerows(
                [f"{text} ##{number}"]
                for number, (text, _) in zip(range(rows), itertools.cycle(self.rows))
            )

    def kills(self, kills: int) -> None:
        self.prepare(0)
        calls = self.model.calls
        recorded: list[tuple[int, set[str]]] = []
        once = {
            text
            for text, count in Counter(text for text, _ in self.rows).items()
            if count == 1
        }
        process = self.start("run", "job.toml", "--rows", self.data)
        for kill in range(1, kills + 1):
            goal = kill * len(self.rows) // (kills + 1) + random.Random(kill).randrange(
                20
            )
            while len(calls) < goal:
                assert process.poll() is None
                time.sleep(0.001)
            process.kill()
            process.wait()
            lines = subprocess.check_output(
                [self.program, "job", "rows", "classify", "--json"]
            ).splitlines()
            recorded.append(
                (
                    len(calls),
                    {row["text"] for row in map(json.loads, lines) if row["intent"]},
                )
            )
            process = self.start("job", "resume", "classify")
        assert process.wait() == 0
        assert not any(done & once & set(calls[start:]) for start, done in recorded)
        job = json.loads(Path("anthill-out/classify/result.json").read_text())
        assert job["spent"]["steps"] + job["tasks_reused"] == len(self.rows), job
        with open("anthill-out/classify/classify.csv", newline="") as file:
            assert list(csv.reader(file))[1:] == [
                [*row, row[1], "succeeded", ""] for row in self.rows
            ]
        print(
            f"{kills} kills: {len(self.rows)} rows in order, {job['spent']['steps']} recorded calls, {len(calls)} requests"
        )

    def measure(self, name: str, rows: int, process: "subprocess.Popen[bytes]") -> None:
        start = time.monotonic()
        _, status, usage = os.wait4(process.pid, 0)
        assert status == 0 and len(self.model.calls) == rows
        disk = sum(file.stat().st_size for file in Path(".anthill").rglob("*"))
        cpu = usage.ru_utime + usage.ru_stime
        print(
            f"{name}, {rows} rows: {cpu / rows * 1000:.2f} ms of CPU a row, {usage.ru_maxrss >> 10} MiB of memory, {disk >> 20} MiB on disk, {time.monotonic() - start:.0f} s",
            flush=True,
        )

    def scale(self, rows: int) -> None:
        self.prepare(rows)
        self.measure("anthill", rows, self.start("run", "job.toml"))

    def baseline(self, rows: int) -> None:
        self.prepare(rows)
        schema = {
            "type": "object",
            "properties": {"intent": {"type": "string", "enum": self.intents}},
        }
        self.measure(
            "asyncio",
            rows,
            subprocess.Popen(
                [
                    sys.executable,
                    "-c",
                    BASELINE,
                    self.model.url,
                    json.dumps(schema),
                    str(AT_ONCE),
                ]
            ),
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the anthill binary")
    parser.add_argument("data", type=Path, help="Banking77's test.csv")
    parser.add_argument(
        "parts",
        nargs="*",
        default=["kills=20", "baseline=20000", "scale=100000", "scale=1000000"],
    )
    options = parser.parse_args()
    paths = options.program.resolve(), options.data.resolve()
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        lab = Lab(*paths)
        for part, size in (part.split("=") for part in options.parts):
            getattr(lab, part)(int(size))


if __name__ == "__main__":
    main()
