"""A role's check function."""

import pytest
from mock_world import approve, until

from anthill import Worker

LESSON = "Name the number of the order."


def check(value, result):
    if value == "raise":
        raise KeyError(value)
    return LESSON in result or {"half": 0.5, "none": None}.get(value, LESSON + " Really." * 100)


def handler(task, value) -> str:
    return " ".join(task.description["lessons"])


async def async_handler(task, value) -> str:
    return handler(task, value)


@pytest.mark.parametrize("function", [handler, async_handler])
def test_a_check_scores_each_result_and_its_text_becomes_a_lesson(client, start, submit, caplog, function):
    worker = Worker()
    worker.role("checked", check=check)(function)
    start(worker)

    def score(goal, learns=False):
        client.result(job := submit("checked", goal, knowledge={"use": learns}))
        return (client.tasks(job)[0]["score"] or {}).get("score_milli")

    assert [score(goal) for goal in ("half", "raise", "none")] == [500, None, None]
    assert "invalid result None of a check" in caplog.text
    assert score("Refund the order of a saddle.", learns=True) == 0
    assert "cut to 600 bytes" in caplog.text
    until(lambda: score("Refund the order of a saddle.", learns=True) == 1000)


def test_ask_adds_the_lessons_but_replays_a_call_that_another_sdk_made(client, start, submit, world):
    older_starts = []

    def asker(task, goal) -> str:
        task.ask(goal, **(older_starts.pop() if older_starts else {}))
        task.step("pause", lambda: None, effect="ask")
        return " ".join(task.description["lessons"])

    worker = Worker(waiting_max=0)
    worker.role("asker", check=lambda _, result: LESSON in result or LESSON)(asker)
    start(worker)

    def has_lesson(*options):
        older_starts.extend(options)
        calls = len(world.log)
        approve(client, job := submit("asker", "Refund the order of a saddle.", knowledge={"use": True}))
        result = client.result(job, through_pauses=True)
        assert len(world.log) == calls + 1
        return LESSON in result

    until(has_lesson)
    assert LESSON in str(world.bodies("model0")[-1])
    until(lambda: has_lesson({"lessons": False}))
    assert LESSON not in str(world.bodies("model0")[-1])
    until(lambda: has_lesson({"lessons": False}, {}))
    assert LESSON in str(world.bodies("model0")[-1])


def test_a_check_cannot_change_the_result(client, start, submit):
    worker = Worker()
    worker.role("listed", check=lambda _, result: result.pop() == 3)(lambda task: [1, 2, 3])
    start(worker)
    assert "".join(client.result(submit("listed", "Count.")).split()) == "[1,2,3]"
