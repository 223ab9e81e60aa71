"""Checked by mypy, and never run. Each `ignore` marks an error that it must find, because an unused one is an error."""

from datetime import date

from anthill import AsyncTask, Client, Task, Worker, rehearse


def book(room: int, day: date) -> date:
    return day


async def abook(room: int) -> str:
    return str(room)


def options(client: Client, worker: Worker, task: Task) -> None:
    client.submit("support", "Hi.", model="openai/gpt", budget={"usd": 0.5, "wall": "10m"})
    client.submit("support", "Hi.", budgett={"usd": 0.5})  # type: ignore[call-arg]
    client.submit("support", "Hi.", budget={"dollars": 0.5})  # type: ignore[arg-type]
    client.recall("Hi.", knd="billing")  # type: ignore[call-arg]
    worker.run_job("support", "Hi.", modell="openai/gpt")  # type: ignore[call-arg]
    rehearse("worker.py", "Hi.", aprove=True)  # type: ignore[call-arg]
    task.ask("Hi.", system="Help.")
    task.ask("Hi.", sytsem="Help.")  # type: ignore[call-arg]
    task.wrap(object(), effects={"note": "memry"})  # type: ignore[dict-item]


def steps(task: Task) -> date:
    task.as_step(book)("12", date.today())  # type: ignore[arg-type]
    task.as_step(book)(room=12)  # type: ignore[call-arg]
    task.as_step(book, effect="memory")  # type: ignore[arg-type]
    return task.as_step(book)(12, date.today())


async def async_steps(task: AsyncTask) -> tuple[date, str]:
    await task.as_step(abook)("12")  # type: ignore[arg-type]
    return await task.as_step(book)(12, date.today()), await task.as_step(abook)(12)
