"""A role's check function."""

import pytest
from mock_world import until

from anthill import Worker

LESSON = "Name the number of the order."


@pytest.mark.parametrize("is_async", [False, True])
def test_a_check_scores_each_result_and_its_text_becomes_a_lesson(client, start, submit, is_async):
    def check(value, result):
        return (
            True if LESSON in result else {"half": 0.5, "none": None}.get(value, LESSON) if value != "raise" else 1 / 0
        )

    def handler(task, value) -> str:
        return " ".join(task.description["lessons"])

    async def async_handler(task, value) -> str:
        return handler(task, value)

    worker = Worker()
    worker.role("checked", check=check)(async_handler if is_async else handler)
    start(worker)

    def score(job):
        client.wait(job)
        return client.tasks(job)[0]["score"]["score_milli"]

    assert score(submit("checked", "half")) == 500
    unscored = client.wait(submit("checked", "raise"))
    assert (unscored["status"], unscored["score"]) == ("succeeded", None)
    assert "invalid result None of a check" in client.wait(submit("checked", "none"))["detail"]

    def learn():
        return score(submit("checked", "Refund the order of a saddle.", knowledge={"use": True}))

    assert learn() == 0
    until(lambda: learn() == 1000)
