"""The SDK's exceptions."""

from typing import Any


class AnthillError(Exception):
    """A request failed. `status` is the HTTP status, or None if there was no response."""

    retry_after = 0.0
    #: The body of the response.
    body = b""

    def __init__(self, code: str, detail: str, remedy: str = "", status: int | None = None) -> None:
        super().__init__(code, detail, remedy, status)
        self.code, self.detail, self.remedy, self.status = code, detail, remedy, status

    def __str__(self) -> str:
        return f"{self.code}: {self.detail}" + (f"; {self.remedy}" if self.remedy else "")


class JobError(Exception):
    """A job has no result, because it failed, was cancelled or is paused. `job` is its row."""

    def __init__(self, job: dict[str, Any]) -> None:
        super().__init__(job)
        self.job = job

    def __str__(self) -> str:
        job_id, status = self.job["job_id"], self.job["status"]
        return f"job {job_id} has the status {status}: {self.job.get('detail')}; see `anthill job why {job_id}`"


class PermanentError(Exception):
    """Raise it in a handler to fail the task without a retry."""


class NoEffect(Exception):
    """Raise it in a step that failed and certainly changed nothing."""


class StepFailed(Exception):
    """A step or tool call failed or was denied. With `unknown`, its outcome is unknown.

    If the step's function raised an exception, this is also an instance of that exception's class.
    """

    def __init__(self, text: str, unknown: bool = False) -> None:
        super().__init__(text)
        self.text, self.unknown = text, unknown


class LeaseLost(BaseException):
    """The task is no longer this handler's. It is not an `Exception`, so that frameworks let it through."""
