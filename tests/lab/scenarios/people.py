"""Scenarios in which an agent asks a person, or delegates by naming its needs."""

import json
import re

from provider import Call, Round
from world import Scenario, World, guide_scripts, wait_for

QUESTION = "Which Washington? {{ goal }}"
ASK: Call = ("ask_person", {"question": QUESTION, "choices": ["state", "city"]})


def write_role(world: World, name: str, keys: str, description: str = "Works.") -> None:
    world.write(
        f"team/roles/{name}.md",
        f"---\ndescription: {description}\n{keys}\n---\nYou are {name.upper()}.",
    )


def team_question(world: World, spread: str = "false") -> None:
    write_role(world, "lead", "anthill: {delegates: [member]}")
    write_role(world, "member", f"tools: [ask_person]\nanthill: {{spread: {spread}}}")
    world.provider.scripts = {
        "LEAD": [Round([("delegate", {"task": "Find it."})])],
        "MEMBER": [Round([ASK])],
    }
    world.serve()
    world.start("anthill", "run", "team", "--goal", "GOAL", "--model", "mock/m")
    wait_for(lambda: world.status() == "paused", "the question")
    world.close()
    world.serve()
    job = next(
        job["job_id"] for job in world.json("job list")["jobs"] if not job.get("parent")
    )
    shown = world.shell(f"anthill job show {job}")
    assert QUESTION in shown, shown
    assert "`state` or `city`" in world.shell(
        f"anthill job answer {job} lead-sub1-question1 town", None
    )
    world.shell(f"anthill job answer {job} lead-sub1-question1 city")
    wait_for(lambda: world.status() == "succeeded", "the end")
    assert len(world.provider.requests) == 4
    assert (
        "\ncity\n" in json.loads(world.provider.requests[2])["messages"][-1]["content"]
    )
    world.shell(f"anthill job fork {job}")
    assert len(world.provider.requests) == 4


def child_job_question(world: World) -> None:
    team_question(world, "true")


def unanswered(world: World) -> None:
    write_role(world, "member", "tools: [ask_person]")
    brief = [
        Round([("ask_person", {"question": f"Is it {number}?", "wait_seconds": 0})])
        for number in range(21)
    ]
    world.provider.scripts = {"MEMBER": brief}
    assert "with failures" in world.run("")
    assert world.provider.requests[-1].count("nobody answered in time") == 20
    assert "maximum of 20 questions" in world.provider.requests[-1]
    world.provider.scripts = {"MEMBER": [Round([ASK])]}
    world.run("--draft")
    assert "asks nobody" in world.provider.requests[-1]
    world.run("", None)
    world.shell("anthill job cancel team")
    assert world.status() == "cancelled"


def corrected_answer(world: World) -> None:
    write_role(world, "member", "tools: [ask_person]")
    world.provider.scripts = {"MEMBER": [Round([ASK])]}
    world.run("", None)
    world.shell("anthill job answer job_ member-question1 city")
    world.shell("anthill job invalidate job_ member --because wrong", None)
    world.shell("anthill job answer job_ member-question2 state")
    world.shell("anthill job fork job_")
    assert "asks nobody" in world.provider.requests[-1]


def question_guide(world: World) -> None:
    world.provider.scripts = {"Washington": [Round([ASK])]}
    scripts = guide_scripts("../reference/teams")
    script = next(script for script in scripts if "ask_person" in script)
    world.shell("set +e\n" + script.replace("anthropic/claude-sonnet-5-5", "mock/m"))
    assert world.status() == "succeeded"


def needs(world: World) -> None:
    def delegate(text: str) -> str:
        world.provider.scripts = {
            "LEAD": [Round([("delegate", {"task": "Do it.", "needs": text})])]
        }
        world.provider.requests.clear()
        world.run("")
        return " ".join(
            re.findall(r"You are (?!LEAD)(\w+)", "".join(world.provider.requests))
        )

    write_role(world, "lead", "anthill: {delegates: [cashier, clerk, coder]}")
    write_role(world, "cashier", "", "Issues refunds.")
    write_role(world, "clerk", "", "Issues refunds by post.")
    write_role(world, "coder", "", "Gives a customer new code.")
    money = "Pay the customer their money back"
    assert delegate(money) == ""
    assert "`coder` (similarity" in world.provider.requests[-1]
    with (world.folder / "anthill.toml").open("a") as config:
        config.write(
            'knowledge.embeddings = { provider = "mock", model = "meaning" }\n'
        )
    assert delegate(money) == "CASHIER"
    assert delegate("Forecast the weather") == ""
    world.rule("delegate", "deny", 'args.role == "cashier"')
    assert delegate(money) == "CLERK"
    world.rule("delegate", "allow")
    world.provider.answer = lambda request: (
        "" if "You are CASHIER" in request else "Done."
    )
    assert [delegate(money) for _ in range(8)][-1] == "CLERK"


SCENARIOS: list[Scenario] = [
    team_question,
    child_job_question,
    unanswered,
    corrected_answer,
    question_guide,
    needs,
]
