"""A role's check function."""

import pytest
from mock_world import until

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


def test_a_check_cannot_change_the_result(client, start, submit):
    worker = Worker()
    worker.role("listed", check=lambda _, result: result.pop() == 3)(lambda task: [1, 2, 3])
    start(worker)
    assert "".join(client.result(submit("listed", "Count.")).split()) == "[1,2,3]"
