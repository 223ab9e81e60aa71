"""`python -m anthill rehearse`."""

import argparse
import os
import sys

from ._errors import AnthillError
from ._rehearsal import RehearsalFailed, rehearse


def main() -> None:
    parser = argparse.ArgumentParser("python -m anthill")
    about = "Runs one job, kills its worker, and checks that a replay in a new process ends the same."
    command = parser.add_subparsers(required=True, dest="command").add_parser("rehearse", help=about, description=about)
    command.add_argument("script", help="the worker's script")
    command.add_argument("--goal", required=True, help="the job's goal")
    command.add_argument("--role", help="the role, if the worker has several")
    command.add_argument("--model", help="the job's model; by default each agent keeps its own")
    command.add_argument("--at", action="append", metavar="STEP", help="kill after this step, by number or name")
    command.add_argument("--approve", action="store_true", help="approve the first run's calls")
    command.add_argument("--ignore", action="append", default=[], metavar="NAME", help="a variable or host to ignore")
    command.add_argument("--config", metavar="FILE", help="TOML for the daemon; by default ANTHILL_CONFIG")
    given = parser.parse_args()
    if given.config:
        os.environ["ANTHILL_CONFIG"] = given.config
    try:
        passed = rehearse(
            given.script,
            given.goal,
            role=given.role,
            at=given.at and [int(step) if step.isdecimal() else step for step in given.at],
            approve=given.approve,
            ignore=given.ignore,
            model=given.model,
        )
    except (RehearsalFailed, AnthillError, OSError, RuntimeError, ValueError) as error:
        sys.exit(f"anthill: {error}")
    kills = "".join(f", and after step {kill} (`{passed.steps[kill - 1]}`)" for kill in passed.kills)
    print(f"The job ends the same if its worker dies after its last step{kills}.")


if __name__ == "__main__":
    main()
