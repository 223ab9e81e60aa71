"""Runs coding agents as roles against a scripted provider. Claude Code and Codex must be on PATH to be chosen."""

import functools
import os
import random
import re
import signal
import subprocess
import threading
import time

from provider import TOKENS_IN, TOKENS_OUT, Call, Round
from world import Scenario, World, argument_parser, guide_scripts, run_all, wait_for

GUIDE = guide_scripts("coding-agents")
NOTIFY: Call = ("notify", {"text": "halfway"})


def append(*lines: str) -> list[Round]:
    """Returns rounds whose repetition shows in the patch."""
    return [Round([f"echo {line} >> log.txt"]) for line in lines]


def start_job(world: World) -> "subprocess.Popen[bytes]":
    world.serve()
    flags = ["--input", "project", "--workspace", "--model", "mock/m"]
    goal = f"GOAL {world.folder.name}"
    return world.start("anthill", "run", "team", "--goal", goal, *flags)


def decide(world: World, verdict: str) -> str:
    """Approves or denies the next call that waits, and returns its description."""
    [call] = wait_for(lambda: world.json("approval list")["approvals"], "a call")
    world.shell(f"anthill approval {verdict} {call['approval']['approval_id']}")
    return str(call)


def finish(world: World) -> str:
    wait_for(lambda: world.status() in ("succeeded", "failed"), "the end")
    assert world.status() == "succeeded"
    return world.shell("anthill job show job_")


def guide(world: World) -> None:
    def delegate(role: str, task: str) -> Call:
        return ("delegate", {"role": role, "task": task})

    both = [delegate("claude", "Fix subtotal."), delegate("codex", "Fix discounted.")]
    world.provider.scripts = {
        "Split the goal": [
            Round(both),
            Round([delegate("codex", "Fix total.")], after="5000"),
        ],
        "Fix subtotal.": [
            Round(["sed -i 's/price for price, _/price * n for price, n/' cart.py"])
        ],
        "Fix discounted.": [
            Round(["sed -i 's/\\* percent/* (100 - percent)/' cart.py"])
        ],
        "Fix total.": [Round(["sed -i 's/cents > FREE/cents >= FREE/' cart.py"])],
    }
    members = threading.Barrier(2, timeout=90)

    def meet() -> None:
        """Holds each member's first call until the other has made its own."""
        if len(world.provider.requests) in (2, 3):
            members.wait()

    world.provider.on_request = meet
    script = GUIDE[0].split("\n", 1)[1].replace("anthropic/claude-sonnet-5-5", "mock/m")
    if world.agent == "toy":
        script = script.replace("agent: $agent", f"agent: {world.command()}")
    # The guide's folder has only roles. The toy agent needs its program too.
    kept = (
        "rm -r team/tools team/contracts"
        if world.agent == "toy"
        else "rm -r team; mkdir team"
    )
    world.shell(f"git init -q project; {kept}\n" + script.replace("mkdir team", ""))
    assert "OK" in world.shell("cd project; python3 -m unittest")
    assert not members.broken


def clis(world: World) -> None:
    world.serve()
    key = world.shell("anthill key create cli --role developer 2>/dev/null").strip()
    script = GUIDE[1].replace("anthropic/claude-sonnet-5-5", "mock/m")
    variables = f"export HOME=$PWD ANTHILL_URL={world.url} ANTHILL_KEY={key}\n"
    for command in script.split("\n\n"):
        assert "Done." in world.shell(variables + command)


def transcript(world: World) -> None:
    world.role(run="secrets: {TOKEN: 'env:TEAM_TOKEN'}")
    world.provider.scripts = {"GOAL": [*append("one"), Round(["env; echo $((6 * 7))"])]}
    world.shell("anthill knowledge contribute work/coder --do 'Mind the barcode.'")
    world.run()
    assert world.added() == ["one"]
    assert len(world.provider.requests) == 3
    assert not any("key-of-" in request for request in world.provider.requests)
    shown = world.shell("anthill job transcript job_ task_")
    for text in ["echo one >> log.txt", "+one", "42", "Working."]:
        assert text in shown, f"{text} is not in {shown}"
    for _ in range(12):
        if any("barcode" in request for request in world.provider.requests):
            return
        world.run()
    raise AssertionError("the lesson never arrived")


def secrets(world: World) -> None:
    world.role(top="tools: [notify]", run="secrets: {TOKEN: 'env:TEAM_TOKEN'}")
    world.rule("notify", "ask")
    world.provider.scripts = {"GOAL": [Round(['echo "is $TOKEN"']), Round([NOTIFY])]}
    start_job(world)
    decide(world, "approve")
    finish(world)
    assert "is [TOKEN]" in world.provider.requests[-1]
    assert not any("token-of-the" in request for request in world.provider.requests)


def rejection(world: World) -> None:
    check = "grep -q two $ANTHILL_WORKSPACE/log.txt || { echo LACKS; exit 1; }"
    world.role(
        top="tools: [notify]",
        own=f"checks: [{{program: [sh, -c, '{check}']}}], fields: {{count: integer}}",
    )
    second = Round(["echo two >> log.txt"], after="LACKS")
    world.provider.scripts = {"GOAL": [*append("one"), Round([NOTIFY]), second]}
    world.provider.answer = lambda request: (
        '{"count": 2}' if "was rejected" in request else "Two."
    )
    world.run()
    assert world.added() == ["one", "two"]
    assert len(world.provider.writes) == 1


def approvals(world: World, flags: str = "") -> None:
    world.role(flags=flags)
    world.rule("bash", "ask", 'args.command.contains("risky")')
    denied = Round(["echo risky-denied >> log.txt"], unless="was not allowed")
    world.provider.scripts = {"GOAL": [*append("one", "risky"), denied, *append("two")]}
    start_job(world)
    assert "echo risky >>" in decide(world, "approve")
    assert "risky-denied" in decide(world, "deny --because No")
    finish(world)
    assert world.added() == ["one", "risky", "two"]
    assert len(world.provider.requests) == 5


def unasked(world: World) -> None:
    approvals(world, "--unasked")


def withheld(world: World) -> None:
    world.role(top="tools: Read, Edit", flags="--unasked")
    world.provider.scripts = {
        "GOAL": [Round(["echo one >> log.txt"], unless="was not allowed")]
    }
    world.run()
    assert world.added() == []


def interrupted_write(world: World, flags: str) -> str:
    world.role(top="tools: [notify]", flags=flags)
    world.rule("notify", "ask")
    mixed = Round(["echo two >> log.txt", NOTIFY], unless="earlier session")
    first = Round(["echo one >> log.txt"], unless="earlier session")
    world.provider.scripts = {"GOAL": [first, mixed, *append("three")]}
    start_job(world)
    assert "halfway" in decide(world, "approve")
    shown = finish(world)
    assert len(world.provider.writes) == 1
    return shown


def writes(world: World) -> None:
    interrupted_write(world, "")
    assert world.added() == ["one", "two", "three"]
    assert len(world.provider.requests) == 4


def lazy(world: World) -> None:
    interrupted_write(world, "--lazy")
    assert world.added() == ["one", "two", "three"]
    assert len(world.provider.requests) == 4


def forgetful(world: World) -> None:
    assert "started over with its files" in interrupted_write(world, "--forgetful")
    assert world.added() == ["one", "three"]
    assert "halfway" in world.provider.requests[-1]


def repeated_denial(world: World) -> None:
    world.role(flags="--unasked")
    world.rule("bash", "deny", 'args.command.contains("cart.py")')
    world.provider.scripts = {"GOAL": [Round(["cat cart.py"])] * 4}
    shown = world.run(code=None)
    assert world.agent == "claude" or "keeps repeating a denied call" in shown
    assert not any("FREE" in request for request in world.provider.requests)


def delegating_role(world: World, flags: str = "") -> Call:
    world.role(own="delegates: [member]", flags=flags)
    program = "[sh, -c, 'cd $ANTHILL_WORKSPACE; cat >> log.txt; echo Written.']"
    member = f"---\ndescription: Writes.\nanthill: {{run: {{program: {program}, speaks: text}}}}\n---"
    world.write("team/roles/member.md", member)
    return ("delegate", {"role": "member", "task": "two"})


def delegation(world: World) -> None:
    call = Round([delegating_role(world)])
    world.provider.scripts = {"GOAL": [*append("one"), call, *append("three")]}
    world.run()
    assert world.added() == ["one", "two", "three"]
    assert len(world.provider.requests) == 4
    assert "Written." in world.provider.requests[-1]


def edit_with_delegation(world: World) -> None:
    call = delegating_role(world)
    again = Round([call], after="Nothing was delegated")
    world.provider.scripts = {"GOAL": [Round(["echo one >> log.txt", call]), again]}
    world.run()
    assert world.added() == ["one", "two"]


def unsaved_delegation(world: World) -> None:
    call = Round([delegating_role(world, "--forgetful")], unless="Written.")
    first = Round(["echo one >> log.txt"], unless="Written.")
    world.provider.scripts = {"GOAL": [first, call, *append("three")]}
    world.run()
    assert world.added() == ["one", "two", "three"]


def rejected_program(world: World) -> None:
    program = "[sh, -c, 'echo one >> $ANTHILL_WORKSPACE/log.txt; date +%N']"
    keys = (
        f"run: {{program: {program}, speaks: text}}, checks: [{{program: ['false']}}]"
    )
    world.write("team/roles/coder.md", f"---\nanthill: {{{keys}}}\n---")
    world.run(code=None)
    assert world.added() == ["one"]


def programs(world: World) -> None:
    script = 'echo "$HOME $ANTHILL_ASSIGNMENT $ANTHILL_LESSONS" >&2; kill -9 $$'
    role = f"anthill: {{run: {{program: [sh, -c, '{script}'], speaks: text}}}}"
    world.write("team/roles/coder.md", f"---\n{role}\n---")
    world.shell("anthill knowledge contribute work/coder --do 'Mind the barcode.'")
    for flags in ["", "--input project --workspace"] * 6:
        world.run(flags, None)
        job = world.json("job list")["jobs"][0]["job_id"]
        events = world.shell(f"anthill job events {job} --json")
        homes = re.findall(r": (/\S+) GOAL", events)
        assert len(homes) > 1 and len(set(homes)) == 1, events
        if flags and "GOAL Tip: Mind the barcode" in events:
            return
    raise AssertionError("the lesson never arrived")


def missing(world: World) -> None:
    world.agent = "codex"
    world.role()
    world.environment["PATH"] = world.environment["PATH"].split(":")[0] + ":/bin"
    install = "npm install -g @agentclientprotocol/codex-acp"
    assert install in world.run(code=None)
    assert install in world.shell("anthill doctor")


def budget(world: World) -> None:
    world.role()
    world.provider.scripts = {"GOAL": append(*map(str, range(60)))}
    assert "budget" in world.run("--input project --workspace --budget usd=0.1", None)
    cost = (TOKENS_IN + 4 * TOKENS_OUT) / 1e6
    paid = len(world.provider.requests)
    assert world.status() == "paused" or paid == 61
    assert paid * cost <= 0.1
    world.shell("anthill job resume job_ --budget usd=5")
    assert world.added() == list(map(str, range(60)))
    assert len(world.provider.requests) == 61


def refusal(world: World) -> None:
    world.role()
    world.provider.status = 400
    assert "the provider objects" in world.run(code=None)
    assert world.status() != "succeeded"


def login(world: World) -> None:
    world.role(flags="--offline")
    assert "without calling the task's model" in world.run(code=None)
    world.role(run="env: [OPENAI_API_KEY]", flags="--offline")
    assert "bypass the budget" in world.run(code=None)
    world.rule("agent_login", "allow")
    world.run("--out result")
    assert "base URL: None" in world.shell("cat result/*")


def cancel(world: World) -> None:
    world.role()
    world.provider.scripts = {"GOAL": [Round(["sleep 600"]), Round(["sleep 600"])]}
    start_job(world)
    for stop, resume in [("kill all", "resume all"), ("job cancel job_", "")]:
        wait_for(lambda: world.provider.requests and world.processes(), "the agent")
        world.shell(f"anthill {stop}")
        wait_for(lambda: not world.processes(), "the agent's end")
        if resume:
            world.shell(f"anthill {resume}")


def chat(world: World) -> None:
    world.role()
    world.provider.scripts = {"first words": [Round(["echo one > a; cat a"])]}
    shown = world.shell(
        "printf 'first words\\nsecond words\\n' | anthill chat team --model mock/m"
    )
    assert shown.count("Done.") == 2
    assert "first words" in world.provider.requests[-1]
    assert "second words" in world.provider.requests[-1]


def kill(world: World, seed: int) -> None:
    """Kills the agent or the daemon at a random time after one of five model calls."""
    chance = random.Random(seed)
    world.role(top="tools: [notify]")
    mixed = Round(["echo two >> log.txt", NOTIFY])
    world.provider.scripts = {"GOAL": [*append("one"), mixed, *append("three", "four")]}
    world.provider.on_request = lambda: time.sleep(0.15)
    start_job(world)
    calls = chance.randint(1, 4)
    wait_for(lambda: len(world.provider.requests) >= calls, "a model call")
    time.sleep(chance.uniform(0, 0.35))
    if seed % 2:
        os.kill(chance.choice(world.processes()), signal.SIGKILL)
    else:
        world.close()
        world.serve()
    wait_for(lambda: world.status() in ("succeeded", "failed", "paused"), "the end")
    for effect in world.json("effect list --state in_doubt")["effects"]:
        outcome = "--done" if world.provider.writes else "--retry"
        world.shell(f"anthill effect resolve {effect['call_id']} {outcome}")
    finish(world)
    assert world.added() == ["one", "two", "three", "four"], world.added()
    assert len(world.provider.writes) == 1
    assert len(world.provider.requests) <= 6
    print(f"      model calls paid twice: {len(world.provider.requests) - 5}")


SHARED: list[Scenario] = [guide, transcript, secrets, rejection, approvals, withheld]
SHARED += [writes, delegation, budget, refusal, cancel, chat]
SHARED += [edit_with_delegation, repeated_denial]
OWN: dict[str, list[Scenario]] = {
    "toy": [unasked, lazy, forgetful, login, programs, missing],
    "claude": [clis],
    "codex": [],
}
OWN["toy"] += [unsaved_delegation, rejected_program]
# The protocol of the provider behind the endpoint.
NATIVE = {"toy": "openai", "claude": "anthropic", "codex": "responses"}


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--agent", choices=NATIVE, default="toy")
    parser.add_argument("--provider", choices=NATIVE.values())
    parser.add_argument("--kills", type=int, default=4)
    options = parser.parse_args()
    scenarios = [(each.__name__, each) for each in SHARED + OWN[options.agent]]
    for seed in range(options.kills):
        scenarios.append(("kill", functools.partial(kill, seed=seed)))

    run_all(
        scenarios, options, options.agent, options.provider or NATIVE[options.agent]
    )


if __name__ == "__main__":
    main()
