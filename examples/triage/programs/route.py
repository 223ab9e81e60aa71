"""Routes a ticket by asking a model, or else by the first lesson that names a queue."""

import json
import re

task = json.loads(input())
params = task["task"]["params"]
queues: list[str] = params["queues"]
passages = task["input"]["passages"]

if params.get("ask_model"):
    system = (
        f"Route the support ticket to one of these queues: {', '.join(queues)}. "
        "Reply with only its name. Lessons give the queues of similar tickets, "
        "the most similar first; prefer them to your own guess."
    )
    prompt = "\n".join(passage["text"] for passage in passages)
    ask = {"system": system, "prompt": prompt, "lessons": True}
    print(json.dumps({"ask": ask}), flush=True)
    advice = json.loads(input())["reply"]["text"]
else:
    advice = " ".join(task["lessons"])

names = {queue.lower(): queue for queue in queues}
words = re.findall(r"[\w-]+", advice.lower())
queue = next((names[word] for word in words if word in names), "unsorted")
print(json.dumps({"finish": {"ticket": passages[0]["path"], "queue": queue}}))
