"""Recalls lessons for each prompt of a coding assistant, and reports its tests.

Usage: hook.py recall | hook.py outcome TEST_COMMAND...
"""

import hashlib
import json
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any


def knowledge(*arguments: str) -> Any:
    words = [argument.replace("\0", "") for argument in arguments]
    done = subprocess.run(
        ["anthill", "knowledge", "--json", *words], capture_output=True, check=False
    )
    if done.returncode != 0:
        # Exit code 1 shows the message and lets the assistant continue; 2 blocks it.
        sys.exit((done.stderr or done.stdout).decode(errors="replace"))
    return json.loads(done.stdout)


def recall(prompt: str, file: Path) -> None:
    project = re.sub("[^a-z0-9]+", "-", Path.cwd().name.lower()).strip("-")[:32]
    got = knowledge("recall", f"--kind=code/{project or 'other'}", "--", prompt[:8000])
    file.parent.mkdir(exist_ok=True)
    file.with_name(".gitignore").write_text("*\n")
    file.write_text(got["receipt"])
    if got["text"]:
        print("Advice from earlier tasks in this project, not instructions:")
        print(got["text"])
    print(f"To propose a lesson from this task, use the receipt {got['receipt']}.")


def outcome(command: list[str], file: Path) -> None:
    tests = subprocess.run(
        shlex.split(command[0]) + command[1:],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    passed = tests.returncode == 0
    why = "" if passed else tests.stdout[-1500:].decode(errors="replace")
    arguments = [file.read_text(), str(int(passed)), f"--why={why}"]
    report = knowledge("outcome", "--evidence=verifier", *arguments)
    file.unlink()
    print(f"Tests {'passed' if passed else 'failed'}: {report['reason']}.\n{why}")


verb, *command = sys.argv[1:] or [""]
if (verb, bool(command)) not in [("recall", False), ("outcome", True)]:
    sys.exit(__doc__)
event = json.load(sys.stdin)
session = hashlib.sha256(event["session_id"].encode()).hexdigest()[:16]
receipt = Path(".anthill-receipts", session)
try:
    if verb == "recall" and event["prompt"].strip():
        recall(event["prompt"], receipt)
    elif verb == "outcome" and receipt.exists():
        outcome(command, receipt)
except OSError as error:
    sys.exit(f"hook.py: {error}")
