"""Routes a ticket to the first queue that its lessons name."""

import json
import re

lessons: list[str] = json.loads(input())["lessons"]
queue = re.search("payments|workshop|stations|accounts|legal", " ".join(lessons))
print(json.dumps({"finish": {"queue": queue[0] if queue else "unsorted"}}))
