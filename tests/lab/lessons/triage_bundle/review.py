"""Reviews a triage job as a person would: `review.py OUTPUT_DIR ANSWERS.csv`."""

import csv
import json
import subprocess
import sys
from pathlib import Path

output = Path(sys.argv[1])
job = json.loads((output / "result.json").read_text())["job_id"]
routes = json.loads((output / "triage.json").read_text())
rows = csv.reader(Path(sys.argv[2]).read_text().splitlines())
answers = {row[0]: row[1] for row in rows}
if missing := [route["ticket"] for route in routes if route["ticket"] not in answers]:
    sys.exit(f"error: add a row to {sys.argv[2]} for: {', '.join(missing)}")
right = 0
for route in routes:
    answer = answers[route["ticket"]]
    right += route["queue"] == answer
    rating = "good" if route["queue"] == answer else "bad"
    verdict = ["job", "verdict", job, route["ticket"], rating, "--answer", answer]
    subprocess.run(["anthill", *verdict], check=True, stdout=subprocess.DEVNULL)
print(f"{right} of {len(routes)} tickets were routed correctly")
