"""Client and durable workers for anthill."""

from ._async_client import AsyncClient
from ._client import Client, Event
from ._errors import AnthillError, JobError, LeaseLost, NoEffect, PermanentError, StepFailed
from ._run import step_id
from ._steps import Effect
from ._task import AsyncTask, Reply, Task
from ._worker import Card, Worker

__all__ = [
    "AnthillError",
    "AsyncClient",
    "AsyncTask",
    "Card",
    "Client",
    "Effect",
    "Event",
    "JobError",
    "LeaseLost",
    "NoEffect",
    "PermanentError",
    "Reply",
    "StepFailed",
    "Task",
    "Worker",
    "step_id",
]
