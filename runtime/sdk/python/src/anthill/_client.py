"""The blocking client."""

import itertools
import threading
import time
import uuid
from collections.abc import Generator, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal
from urllib.parse import quote, urlencode

from ._errors import AnthillError, JobError
from ._http import Transport, delay, is_transient
from ._options import Budget, JobOptions, OutcomeOptions, RecallOptions
from ._wire import decode, encode

if TYPE_CHECKING:
    from typing_extensions import Unpack

Row = dict[str, Any]

# The number of a client's requests that wait in the daemon for the end of a job. Further waits poll.
_LONG_POLLS_MAX = 8
_LONG_POLL_SECONDS_MAX = 5


@dataclass(frozen=True)
class Event:
    """An event of a job: `frame`, `live` or `end`. Only frames have an `id`."""

    kind: str
    data: Any
    id: str | None


class Client:
    """A thread-safe client of a daemon's HTTP API. Rows are dictionaries, as in its OpenAPI description.

    `server` and `key` default to ANTHILL_SERVER and ANTHILL_KEY. A request that is safe to repeat is sent up to
    `retries` more times while the daemon is unavailable.
    """

    def __init__(self, server: str | None = None, key: str | None = None, *, retries: int = 6) -> None:
        self._transport = Transport(server, key)
        self._retries = retries
        self._long_polls = threading.Semaphore(_LONG_POLLS_MAX)

    def __repr__(self) -> str:
        return f"Client({self._transport.server!r})"

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        self._transport.close()

    def submit(
        self,
        /,
        bundle: str,
        goal: str = "",
        *,
        idempotency_key: str | None = None,
        traceparent: str | None = None,
        **job: "Unpack[JobOptions]",
    ) -> str:
        """Submits a job for a bundle or a worker's role, and returns its ID. `job` has further keys of a job file."""
        body = {"name": bundle, "bundle": bundle, "goal": goal, **{k: v for k, v in job.items() if v is not None}}
        return str(self._change("/jobs", body, idempotency_key, traceparent)["job_id"])

    def show(self, job_id: str) -> Row:
        """Returns a job's row."""
        return dict(self._get(f"/jobs/{_part(job_id)}"))

    def jobs(
        self, *, state: str | None = None, user: str | None = None, label: str | None = None, limit: int | None = 100
    ) -> list[Row]:
        """Returns up to `limit` jobs, newest first. A `label` is `NAME=VALUE`."""
        query = {"state": state, "user": user, "label": label}
        return list(itertools.islice(self._rows("/jobs", "before", query), limit))

    def wait(self, job_id: str, *, timeout: float | None = None, through_pauses: bool = False) -> Row:
        """Returns a job's row once it has ended or paused. Raises TimeoutError after `timeout` seconds."""
        delays = poll_delays(job_id, deadline := deadline_after(timeout), timeout)
        while is_pending(job := self._show_at_end(job_id, deadline), through_pauses):
            time.sleep(next(delays))
        return job

    def _show_at_end(self, job_id: str, deadline: float) -> Row:
        if not self._long_polls.acquire(blocking=False):
            return self.show(job_id)
        try:
            seconds = max(min(deadline - time.monotonic(), _LONG_POLL_SECONDS_MAX), 0)
            return dict(self._get(f"/jobs/{_part(job_id)}?wait_ms={int(seconds * 1000)}"))
        finally:
            self._long_polls.release()

    def result(self, job_id: str, *, timeout: float | None = None, through_pauses: bool = False) -> str:
        """Waits like `wait` and returns the job's output as text. Raises JobError unless the job has succeeded."""
        return self._output(job_id, self.wait(job_id, timeout=timeout, through_pauses=through_pauses))

    def _output(self, job_id: str, job: Row) -> str:
        if job["status"] != "succeeded":
            raise JobError(job)
        if not job.get("output"):
            return ""
        body = self._send("GET", f"/jobs/{_part(job_id)}/bodies/{_part(job['output'])}")
        # An output is stored as a file, with a final line break.
        return body.decode().removesuffix("\n")

    def cancel(self, job_id: str) -> Row:
        """Cancels a job permanently, and returns how it ended."""
        return dict(self._change(f"/jobs/{_part(job_id)}/cancel", None))

    def resume(self, job_id: str, *, budget: Budget | None = None, model: str | None = None) -> None:
        """Resumes a paused job, optionally with higher limits. A table retries its failed rows, on `model` if given."""
        self._change(f"/jobs/{_part(job_id)}/resume", {"budget": budget, **({"model": model} if model else {})})

    def upload(self, file: str | Path) -> str:
        """Uploads a file, and returns the path by which a job's `rows` or `inputs` name it."""
        headers = {"content-type": "application/octet-stream"}
        response = self._send("POST", f"/uploads?name={_part(Path(file).name)}", Path(file).read_bytes(), headers)
        return str(decode(response)["path"])

    def table(self, job_id: str, format: Literal["csv", "tsv", "xlsx", "jsonl"] | None = None) -> bytes:
        """Returns the file with a job's rows and their results so far."""
        return self._send("GET", f"/jobs/{_part(job_id)}/table" + (f"?format={_part(format)}" if format else ""))

    def rows(self, job_id: str) -> list[Row]:
        """Returns a job's rows with their results so far, in order."""
        return [decode(line) for line in self.table(job_id, "jsonl").splitlines()]

    def why(self, job_id: str) -> Row:
        """Explains why a job is not progressing."""
        return dict(self._get(f"/jobs/{_part(job_id)}/why"))

    def tasks(self, job_id: str) -> list[Row]:
        """Returns a job's tasks."""
        return list(self._rows(f"/jobs/{_part(job_id)}/tasks", "from", {}))

    def verdict(
        self,
        job_id: str,
        rating: Literal["good", "bad", "harmful"],
        *,
        task_id: str | None = None,
        comment: str | None = None,
        answer: str | None = None,
    ) -> Row:
        """Records or changes a person's verdict on a job or one task. `comment` and `answer` become a lesson."""
        body = {"rating": rating, "task_id": task_id, "comment": comment, "answer": answer}
        return dict(self._change(f"/jobs/{_part(job_id)}/verdict", body))

    def events(self, job_id: str, *, after: str | None = None) -> Generator[Event, None, None]:
        """Yields a job's events after the ID `after`, up to `end`. Reconnects without repeating or losing a frame."""
        yield from self._events(f"/jobs/{_part(job_id)}/events", after)

    def _events(self, path: str, after: str | None) -> Generator[Event, None, None]:
        failures = 0
        while True:
            problem = None
            try:
                with self._transport.open("GET", path, None, {"last-event-id": after} if after else {}, 60) as response:
                    if response.status == 204:
                        return
                    failures = 0
                    for event in _parse_events(response.lines()):
                        after = event.id or after
                        if event.kind not in ("delay", "problem"):
                            yield event
                        if event.kind == "end":
                            return
            except AnthillError as error:
                if not is_transient(error) or failures >= self._retries:
                    raise
                problem = error
            failures += 1
            time.sleep(delay(failures, problem))

    def send(
        self,
        key: str,
        text: str,
        *,
        message_id: str | None = None,
        if_busy: Literal["queue", "steer", "interrupt", "reject"] = "queue",
        settings: Mapping[str, Any] | None = None,
    ) -> int:
        """Sends a message to a conversation, and returns its number. The first message needs `settings`."""
        body = {"text": text, "id": message_id or uuid.uuid4().hex, "if_busy": if_busy, "settings": settings}
        return int(decode(self._send("POST", f"/conversations/{_part(key)}/messages", encode(body)))["seq"])

    def reply(self, key: str, message: int, *, timeout: float | None = None) -> str:
        """Waits for the reply to a message, also through approvals. Raises JobError unless its turn succeeds."""
        deadline = deadline_after(timeout)
        path = f"/conversations/{_part(key)}/entries"
        rows = self._get(f"{path}?after={max(message - 1, 0)}")["rows"]
        if not rows or rows[0]["seq"] != message or rows[0]["kind"] != "message":
            raise ValueError(f"{key!r} has no message {message}: pass the number that `send` returned")
        while True:
            for entry in rows:
                after = entry["seq"]
                if entry["kind"] == "reply" and entry["to"] == message:
                    if entry["status"] != "succeeded":
                        raise JobError(entry)
                    return str(entry["text"])
            seconds = max(min(deadline - time.monotonic(), _LONG_POLL_SECONDS_MAX), 0)
            rows = self._get(f"{path}?after={after}&wait_ms={int(seconds * 1000)}")["rows"]
            if not rows and not seconds:
                raise TimeoutError(f"message {message} of {key!r} has no reply after {timeout} s")

    def entries(self, key: str, *, after: int = 0) -> list[Row]:
        """Returns a conversation's entries after the number `after`."""
        return list(self._rows(f"/conversations/{_part(key)}/entries", "after", {"after": after}))

    def follow(self, key: str, *, after: int = 0) -> Generator[Row, None, None]:
        """Yields a conversation's entries after the number `after`, and its live text, without an end. Reconnects."""
        for event in self._events(f"/conversations/{_part(key)}/events", str(after)):
            yield event.data

    def feedback(
        self, key: str, message: int, rating: Literal["good", "bad", "harmful"], comment: str | None = None
    ) -> Row:
        """Records feedback on the reply to a message, and returns its entry."""
        return dict(
            self._change(f"/conversations/{_part(key)}/feedback", {"to": message, "rating": rating, "comment": comment})
        )

    def chat_token(
        self,
        origin: str,
        settings: Mapping[str, Any],
        *,
        chat: str | None = None,
        seconds: int | None = None,
        ai_sdk: int | None = None,
    ) -> Row:
        """Returns a `token` for the browser of the user in `settings`, and its `expires_at`."""
        return dict(
            self._change(
                "/chat-tokens",
                {"origin": origin, "settings": settings, "chat": chat, "seconds": seconds, "ai_sdk": ai_sdk},
            )
        )

    def conversations(self, *, user: str | None = None, label: str | None = None) -> list[Row]:
        """Returns the tenant's conversations. A `label` is `NAME=VALUE`."""
        return list(self._rows("/conversations", "after", {"user": user, "label": label}))

    def stop_turn(self, key: str) -> None:
        """Has a conversation's current turn cancelled."""
        self._change(f"/conversations/{_part(key)}/stop", None)

    def delete_conversation(self, key: str) -> None:
        """Cancels a conversation's turn, and deletes its log."""
        self._send("DELETE", f"/conversations/{_part(key)}")

    def approvals(self, *, job_id: str | None = None) -> list[Row]:
        """Returns the calls that wait for approval. A row's ID is `row["approval"]["approval_id"]`."""
        return list(self._rows("/approvals", "after", {"job_id": job_id}))

    def approve(self, approval_id: str, *, arguments: Mapping[str, Any] | None = None) -> Row:
        """Approves a call. `arguments` replaces all of its arguments."""
        body = {} if arguments is None else {"arguments": arguments}
        return dict(self._change(f"/approvals/{_part(approval_id)}/approve", body))

    def deny(self, approval_id: str, because: str) -> Row:
        """Denies a call. The agent reads the reason."""
        return dict(self._change(f"/approvals/{_part(approval_id)}/deny", {"because": because}))

    def recall(self, /, task: str, **fields: "Unpack[RecallOptions]") -> Row:
        """Returns lessons and a receipt. `fields` are `kind`, `tags`, `tokens_max`, `options` and `episode`."""
        # The episode makes a retry return the same receipt.
        return self._knowledge("recall", {"task": task, **fields, "episode": fields.get("episode") or uuid.uuid4().hex})

    def outcome(self, /, receipt: str, score: float, **fields: "Unpack[OutcomeOptions]") -> Row:
        """Reports a score from 0 to 1. `fields` are `cost`, `tried`, `why`, `evidence` and `used`.

        With a key of the class `human` it replaces an earlier outcome, and `comment` and `answer` become a lesson.
        """
        return self._knowledge("outcome", {"receipt": receipt, "score": score, **fields})

    def propose(
        self, receipt: str, polarity: Literal["do", "avoid"], text: str, *, supersedes: str | None = None
    ) -> Row:
        """Proposes a lesson. `supersedes` is the ID of a recalled lesson that it corrects."""
        correction = {} if supersedes is None else {"supersedes": supersedes}
        return self._knowledge("propose", {"receipt": receipt, "polarity": polarity, "text": text, **correction})

    def _knowledge(self, call: str, body: Row) -> Row:
        # These need no idempotency key: a receipt counts once, and an equal lesson is stored once.
        return dict(decode(self._send("POST", f"/knowledge/{call}", encode(body))))

    def _get(self, path: str) -> Any:
        return decode(self._send("GET", path))

    def _change(self, path: str, body: Row | None, key: str | None = None, traceparent: str | None = None) -> Any:
        headers = {"idempotency-key": key or uuid.uuid4().hex}
        if traceparent:
            headers["traceparent"] = traceparent
        return decode(self._send("POST", path, None if body is None else encode(body), headers))

    def _rows(self, path: str, cursor: str, query: Row) -> Iterator[Row]:
        while True:
            page = self._get(f"{path}?{urlencode({name: value for name, value in query.items() if value is not None})}")
            yield from page["rows"]
            if page.get("next") is None:
                return
            query = {**query, cursor: page["next"]}

    def _send(self, method: str, path: str, body: bytes | None = None, headers: Row | None = None) -> bytes:
        failures = 0
        while True:
            try:
                with self._transport.open(method, path, body, headers or {}, 60) as response:
                    return response.read()
            except AnthillError as error:
                if not is_transient(error) or failures >= self._retries:
                    raise
                failures += 1
                time.sleep(delay(failures, error))


def is_pending(job: Row, through_pauses: bool) -> bool:
    if job["status"] != "paused":
        return bool(job["status"] == "running")
    # A job that was just resumed or approved, or only interrupted, continues by itself.
    return bool(through_pauses or job.get("is_led") or job.get("reason") == "interrupted")


def deadline_after(timeout: float | None) -> float:
    return time.monotonic() + (float("inf") if timeout is None else timeout)


def poll_delays(job_id: str, deadline: float, timeout: float | None) -> Iterator[float]:
    seconds = 0.025
    while (left := deadline - time.monotonic()) > 0:
        yield min(seconds, left)
        seconds = min(seconds * 1.5, 1)
    raise TimeoutError(f"job {job_id} has not ended after {timeout} s")


def _part(text: str) -> str:
    if text in ("", ".", ".."):
        raise ValueError(f"invalid ID {text!r}")
    return quote(text, safe="")


def _parse_events(lines: Iterable[bytes]) -> Iterator[Event]:
    fields: dict[str, str] = {}
    for line in lines:
        if text := line.decode(errors="replace").rstrip("\r\n"):
            name, _, value = text.partition(":")
            value = value.removeprefix(" ")
            fields[name] = f"{fields[name]}\n{value}" if name == "data" and name in fields else value
            continue
        if "data" in fields:
            yield Event(fields.get("event", "message"), decode(fields["data"].encode()), fields.get("id"))
        fields = {}
