"""Checks conversations on three nodes under faults, with four of them for each fault."""

import json
import random
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from teams import Lab, World, main

SETTINGS = {"job": {"name": "chat", "bundle": "chat", "model": "mock/m"}}


class Reminding(World):
    """A model that sets a reminder for each message, and counts the turns before it."""

    def reply(self, request: str) -> dict[str, Any]:
        time.sleep(0.1)
        messages = json.loads(request)["messages"]
        asked = [each["content"] for each in messages if each["role"] == "user"]
        if messages[-1]["role"] == "tool" or "is due]" in asked[-1]:
            return {"content": str(len(asked) - 1)}
        text = asked[-1].split()[-1]
        arguments = json.dumps({"name": text, "text": text, "seconds": 2})
        function = {"name": "remind", "arguments": arguments}
        return {"tool_calls": [{"index": 0, "id": "c", "function": function}]}


class ConversationLab(Lab):
    world_type = Reminding

    def send(self, key: int, texts: list[str]) -> None:
        for text in texts:
            body = {"text": text, "id": text, "settings": SETTINGS}
            self.ask(f"/{key}/messages", body, "conversations")
            self.nodes = [*self.nodes[1:], self.nodes[0]]

    def check_log(self, key: int, sent: list[str]) -> None:
        for _ in range(600):
            row = json.loads(self.ask(f"/{key}", of="conversations"))
            if not row["pending"] and not row["reminders"]:
                break
            if row["job_id"]:
                self.finish(row["job_id"])
            time.sleep(0.2)
        log: list[Any] = []
        while len(log) < row["seq"]:
            page = self.ask(f"/{key}/entries?after={len(log)}", of="conversations")
            log += json.loads(page)["rows"]
        messages = [entry for entry in log if entry["kind"] == "message"]
        assert [each["text"] for each in messages if each["id"]] == sent, log
        assert [each["text"] for each in messages if not each["id"]] == sent, log
        replies = [
            (each["to"], each["text"]) for each in log if each["kind"] == "reply"
        ]
        assert replies == [(each["seq"], str(n)) for n, each in enumerate(messages)], (
            log
        )

    def measure_faults(self) -> None:
        draw = random.Random(self.options.seed)
        sent: dict[int, list[str]] = defaultdict(list)
        with self.cluster(3, 16, "3s"), ThreadPoolExecutor(8) as pool:
            for number in range(self.options.faults):
                texts = [f"m{number}.{n}" for n in range(2)]
                keys = range(max(4 * number - 4, 0), 4 * number + 4)
                sending = [pool.submit(self.send, key, texts) for key in keys]
                time.sleep(draw.uniform(0, 1.2))
                fault = ("kill", "freeze", "database")[number % 3]
                self.inject(fault, draw.choice(self.nodes))
                for key, future in zip(keys, sending, strict=True):
                    future.result()
                    sent[key] += texts
            for key, texts in sent.items():
                self.check_log(key, texts)
            query = "SELECT count(*) FROM anthill.journals WHERE seq > 0"
            # Each node has run one job to warm up.
            jobs = int(self.postgres.sql(self.url, query)) - len(self.nodes)
            assert jobs == 2 * sum(map(len, sent.values())), jobs
        print(f"{len(sent)} conversations, {jobs} turns: all checks hold")
        print(f"{self.set_aside} had been set aside, and were resumed")


if __name__ == "__main__":
    main(ConversationLab, ("faults",))
