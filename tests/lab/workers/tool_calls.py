"""Measures the CPU time of a call to a Python function that reads, with and without a warm process.

It counts the whole machine's CPU time, so run it on an idle one. Linux only.
"""

import argparse
import os
import subprocess
import tempfile
from pathlib import Path
from statistics import median

CALLS = 300
FUNCTION = """# anthill: effect = "read"
def {name}(number: int) -> dict[str, int]:
    "Looks a number up."
    return {{"found": number}}
"""
FILES = {
    "bundle.toml": 'name = "calls"\n',
    "roles/caller.md": "---\ntools: [warm, cold]\nanthill:\n  input: none\n"
    "  output: text\n  run: {program: [sh, programs/caller.sh]}\n---\n",
    "programs/caller.sh": """read -r line
set -- $ANTHILL_GOAL
for number in $(seq "$2"); do
    echo '{"tool":{"name":"'"$1"'","args":{"number":'"$number"'}}}'; read -r line
    case $line in *found*) ;; *) exit 1 ;; esac
done
echo '{"finish":"done"}'
""",
    "tools/warm.py": FUNCTION.format(name="warm"),
    # A module that holds an iterator gets a new process for each call.
    "tools/cold.py": FUNCTION.format(name="cold") + "ONCE = iter([])\n",
}


def cpu_ms() -> float:
    user, nice, system = Path("/proc/stat").read_text().split()[1:4]
    return 1000 * (int(user) + int(nice) + int(system)) / os.sysconf("SC_CLK_TCK")


def run(program: str, bundle: Path, tool: str, calls: int) -> float:
    with tempfile.TemporaryDirectory() as folder:
        job = f'name = "calls"\ngoal = "{tool} {calls}"\nbundle = "{bundle}"\n'
        Path(folder, "job.toml").write_text(job + "work.steps_per_task_max = 1000\n")
        before = cpu_ms()
        command = [program, "run", "--quiet", "job.toml"]
        subprocess.run(command, cwd=folder, check=True, stdout=subprocess.DEVNULL)
        return cpu_ms() - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    program = parser.parse_args().program
    with tempfile.TemporaryDirectory() as name:
        bundle = Path(name)
        for path, text in FILES.items():
            (bundle / path).parent.mkdir(exist_ok=True)
            (bundle / path).write_text(text)
        samples: dict[str, list[float]] = {"warm": [], "cold": []}
        for tool in [*samples] * 3:
            spent = run(program, bundle, tool, CALLS + 1) - run(
                program, bundle, tool, 1
            )
            samples[tool].append(spent / CALLS)
    warm, cold = map(median, samples.values())
    print(f"warm {warm:.2f} ms, cold {cold:.2f} ms, ratio {warm / cold:.2f}")


if __name__ == "__main__":
    main()
