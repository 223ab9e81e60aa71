"""Routes a ticket by the first lesson that names a queue."""

import json
import re

task = json.loads(input())
params = task["task"]["params"]
queues: list[str] = params["queues"]
passages = task["input"]["passages"]

advice = " ".join(task["lessons"])
names = {queue.lower(): queue for queue in queues}
words = re.findall(r"[\w-]+", advice.lower())
queue = next((names[word] for word in words if word in names), "unsorted")
print(json.dumps({"finish": {"ticket": passages[0]["path"], "queue": queue}}))
