import asyncio
import contextlib
import dataclasses
import json
import os
import signal
import subprocess
import threading
import time

import pytest
from mock_world import approve, call_shop, in_doubt, until

from anthill import AnthillError, JobError, LeaseLost, NoEffect, PermanentError, StepFailed, Worker, step_id

ONCE = {"attempts_max": 1}


@dataclasses.dataclass
class Point:
    x: tuple


def test_a_sync_handler(client, run, world):
    def handler(task, goal):
        task.progress("started")
        task.propose("do", "Look up the order first.")
        point = task.step("point", lambda x: Point((x, task.step_id is not None)), {"x": 1})
        assert point == {"x": [1, True]}
        assert task.step("large", lambda: "é" * 100_000, effect="read") == "é" * 100_000
        assert task.now().tzinfo
        tools = [{"name": name, "description": name, "args": {"type": "object"}} for name in ("search", "refund")]
        reply = task.ask(goal, tools=tools)
        return {"calls": [call["name"] for call in reply.calls], "out": reply.tokens["out"], **task.params}

    result = client.result(run(handler, params={"a": 1}, work=ONCE))
    assert json.loads(result) == {"calls": ["search", "refund"], "out": 100, "a": 1}


def test_an_async_handler_with_more_parallel_steps_than_may_be_in_flight(client, run):
    async def double(n):
        return 2 * n

    async def handler(task) -> str:
        await task.progress("started")
        await task.propose("avoid", "Refunding an order twice.")
        await task.now()
        steps = [task.step("double", double, {"n": n}, effect="read" if n % 10 else "write") for n in range(80)]
        total = sum(await asyncio.gather(*steps)) + await task.step("one", lambda: 1)
        return (await task.ask(str(total))).text

    assert client.result(run(handler, work=ONCE)) == "echo 6321"


def test_a_handler_asks_for_its_task_if_the_lease_lacks_it(client, start, submit):
    worker = Worker()
    post = worker._polls.post

    def without_begin(path, body):
        for task in (response := post(path, body)).get("tasks", ()):
            task["begin"] = None
        return response

    async def later(task, goal):
        return [goal, await task.step("one", lambda: 1)]

    worker._polls.post = without_begin
    worker.role("plain")(lambda task, goal: [goal, task.step("one", lambda: 1)])
    worker.role("later")(later)
    start(worker)
    assert [json.loads(client.result(submit(role))) for role in ("plain", "later")] == [["order", 1]] * 2


def test_roles_of_a_bundle_get_their_inputs_and_tools(client, start, tmp_path):
    files = {
        "bundle.toml": 'name = "orders"',
        "roles/reader.md": "---\ntools: [claim]\nanthill: {input: item, output: json, run: {worker: {}}}\n---\n",
        "roles/adder.md": "---\ntools: [claim]\nanthill: {input: outputs, output: json, run: {worker: {}}}\n---\n",
    }
    (tmp_path / "roles").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    subprocess.run([os.environ.get("ANTHILL_BIN", "anthill"), "bundle", "push", tmp_path], check=True)
    worker, seen = Worker(declare=False), []

    @worker.role("reader")
    def reader(task, value):
        with pytest.raises(StepFailed, match="unlisted"):
            task.tool("unlisted")
        return {"city": value["items"][0]["text"], "claim": task.tool("claim", {"name": "first"})}

    @worker.role("adder")
    async def adder(task, value):
        seen.append(value)
        return [await task.tool("claim", {"name": name}) for name in ("first", "second")]

    start(worker)
    nodes = [
        {"id": "cities", "kind": "list", "items": ["Rome", "Oslo"]},
        {"id": "read", "kind": "map", "role": "reader", "over": "cities", "deps": ["cities"]},
        {"id": "add", "kind": "agent", "role": "adder", "deps": ["read"]},
    ]
    job = client.submit("orders", "Add.", model="mock/model", shape="plan", plan={"nodes": nodes}, work=ONCE)
    assert json.loads(client.result(job)) == ["taken", "yours"]
    [value] = seen
    assert value["kind"] == "outputs" and all(word in str(value) for word in ("Rome", "Oslo", "yours", "taken"))


def test_an_exception_is_retried_unless_it_is_permanent(client, run):
    runs = []

    def flaky(task) -> str:
        runs.append("flaky")
        if len(runs) == 1:
            raise RuntimeError("try again")
        return "fine"

    def hopeless(task):
        runs.append("hopeless")
        raise PermanentError("no such order")

    assert client.result(run(flaky)) == "fine"
    with pytest.raises(JobError, match="no such order"):
        client.result(run(hopeless))
    assert runs == ["flaky", "flaky", "hopeless"]


def test_a_result_of_the_wrong_type_fails_at_once(client, run):
    def handler(task) -> str:
        return Point(())

    with pytest.raises(JobError, match="expected str, got Point") as caught:
        client.result(run(handler, model=None))
    assert "crashed" not in str(caught.value)


def test_a_rejected_result_fails_with_the_violations(client, start):
    client._change("/worker/roles", {"name": "writer", "output": "text"})
    worker = Worker(declare=False)
    worker.role("writer")(lambda task: {"not": "text"})
    start(worker)
    with pytest.raises(JobError, match=r"the result was rejected: .*contract_violation.*expected text"):
        client.result(client.submit("writer", "Write."))


def test_failed_steps(client, run):
    def declined():
        raise NoEffect("card declined")

    def handler(task):
        failures = []
        for function, effect in (declined, "write"), (lambda: 1 / 0, "read"):
            try:
                task.step(effect, function, effect=effect)
            except StepFailed as error:
                failures.append([error.text, error.unknown])
        return failures

    assert json.loads(client.result(run(handler))) == [
        ["the call had no effect: card declined", False],
        ["ZeroDivisionError: division by zero", True],
    ]


@pytest.mark.parametrize("effect", ["read", "write"])
def test_calls_within_a_step_are_skipped_with_it_in_a_replay(effect, client, run, world):
    notes = []

    def handler(task):
        def outer():
            task.progress("started")
            task.step("note", lambda: notes.append(task.step("look", lambda: 1, effect="read")))
            return task.ask("inner").text

        return [task.step("outer", outer, effect=effect), task.step("mail", lambda: "sent", effect="ask")]

    approve(client, job := run(handler, waits=False, work=ONCE))
    assert json.loads(client.result(job, through_pauses=True)) == ["echo inner", "sent"]
    assert (notes, len(world.log)) == ([1], 1)


def waiting_worker(starts, **options):
    worker = Worker(**options)

    @worker.role("waiting")
    def handler(task, goal) -> str:
        starts.append(goal)
        task.propose("do", "Look up the order first.")
        task.ask(goal)
        return task.step("refund", lambda: "paid", effect="read" if goal == "quick" else "ask") + task.ask(goal).text

    return worker


def test_a_handler_waits_for_approvals_without_its_slot_and_gets_its_task_back(client, start, submit, world):
    starts, others = [], []
    start(waiting_worker(starts, slots=1))
    jobs = [submit("waiting", goal) for goal in ("first", "second")]
    assert [client.wait(job)["status"] for job in jobs] == ["paused"] * 2
    assert client.result(submit("waiting", "quick")) == "paidecho quick"
    start(other := waiting_worker(others))
    until(lambda: other._polls._busy)
    for job in jobs:
        approve(client, job)
    assert [client.result(job, through_pauses=True) for job in jobs] == ["paidecho first", "paidecho second"]
    assert (sorted(starts), others) == (["first", "quick", "second"], [])
    # The second call equals the first, and is not its replay.
    assert world.points("first") == ["model0"] * 2


@pytest.mark.parametrize("is_suspended_again", [False, True])
def test_eviction_waits_for_the_outcome_of_a_resume(is_suspended_again, client, start, submit, monkeypatch):
    worker, starts = Worker(waiting_max=1), []

    @worker.role("patient")
    def patient(task, goal):
        starts.append(goal)
        return task.step("refund", lambda: "paid", effect="ask")

    def accepted_after_an_eviction(lease, resume):
        waiting = list(worker._waiting)
        submit("patient", "second")
        until(lambda: list(worker._waiting) != waiting)
        if is_suspended_again:
            lease.end(is_suspended=True)
        return not lease.send(resume)

    monkeypatch.setattr("anthill._run._is_accepted", accepted_after_an_eviction)
    start(worker)
    job = submit("patient", "first", work=ONCE)
    until(lambda: worker._waiting)
    (run,) = worker._waiting.values()
    approve(client, job)
    if is_suspended_again:
        until(lambda: run.has_ended)
    else:
        assert client.result(job, through_pauses=True) == "paid"
        assert starts == ["first", "second"]


@pytest.mark.parametrize("limit", [{"waiting_max": 1}, {"wait_seconds": 0.01}], ids=["number", "time"])
def test_a_handler_that_may_wait_no_longer_is_replayed(limit, client, start, submit, world):
    start(worker := waiting_worker(starts := [], **limit))
    client.wait(first := submit("waiting", "first"))
    client.wait(submit("waiting", "second"))
    until(lambda: len(worker._runs) <= limit.get("waiting_max", 0))
    approve(client, first)
    assert client.result(first, through_pauses=True) == "paidecho first"
    assert (starts, world.points("first")) == (["first", "second", "first"], ["model0"] * 2)


def test_a_timeout_in_the_handler_does_not_lose_an_approved_write(client, run):
    timeouts = [0.5, None]

    async def handler(task) -> str:
        await task.progress("started")
        with contextlib.suppress(asyncio.TimeoutError):
            return await asyncio.wait_for(task.step("refund", lambda: "paid", effect="ask"), timeouts[0])
        return "gave up"

    job = run(handler)
    client.wait(job)
    timeouts.pop(0)
    time.sleep(1)
    approve(client, job)
    assert client.result(job, through_pauses=True) == "paid"


def test_an_idempotent_write_is_repeated_with_its_key(client, run):
    keys = []

    def charge():
        keys.append(step_id())
        if len(keys) == 1:
            raise ConnectionResetError
        return "charged"

    job = run(lambda task: task.step("charge", charge, effect="idempotent"), work=ONCE)
    assert "charged" in client.result(job)
    assert keys == [keys[0]] * 2 and keys[0].startswith("call_")


@pytest.mark.parametrize("effect", ["idempotent", "write"])
def test_a_step_that_runs_again_does_not_repeat_the_writes_within_it(effect, client, run):
    charges, tries = [], []

    def handler(task):
        def order():
            task.step("charge", lambda: charges.append(1))
            tries.append(1)
            if len(tries) == 1:
                raise ConnectionResetError

        task.step("order", order, effect=effect)

    job = run(handler)
    if effect == "write":
        [call] = until(lambda: in_doubt(client))
        client._change(f"/effects/{call['call_id']}/resolve", {"finding": "retry"})
    client.result(job, through_pauses=True)
    assert (charges, tries) == ([1], [1, 1])


def test_an_approved_write_within_one_in_doubt_runs_when_that_is_retried(client, run):
    job = run(lambda task: task.step("order", lambda: task.step("refund", lambda: "paid", effect="ask")), waits=False)
    approve(client, job)
    [call] = until(lambda: in_doubt(client))
    client._change(f"/effects/{call['call_id']}/resolve", {"finding": "retry"})
    assert "paid" in client.result(job, through_pauses=True)


def test_many_parallel_writes_within_a_write(client, run):
    async def handler(task):
        async def outer():
            return sum(await asyncio.gather(*(task.step("inner", lambda n: n, {"n": n}) for n in range(80))))

        return await task.step("outer", outer)

    assert client.result(run(handler, work=ONCE)) == "3160"


def test_a_read_after_an_approval_is_not_answered_by_an_earlier_one(client, run):
    balances = iter([1, None, 3])

    def handler(task):
        def balance():
            with contextlib.suppress(StepFailed):
                return task.step("balance", lambda: next(balances) + 0, effect="read")

        return [balance(), balance(), task.step("refund", lambda: "paid", effect="ask"), balance()]

    approve(client, job := run(handler))
    assert json.loads(client.result(job, through_pauses=True)) == [1, None, "paid", 3]


def test_a_waiting_handler_keeps_its_lock_until_it_continues_or_its_job_is_cancelled(client, start, submit):
    worker, lock, starts = Worker(slots=1), threading.Lock(), []

    @worker.role("locking")
    def handler(task, goal) -> str:
        starts.append(goal)
        with lock:
            return task.step("refund", lambda: goal, effect="ask")

    start(worker)
    client.wait(first := submit("locking", "first"))
    second = submit("locking", "second")
    until(lambda: len(starts) == 2)
    approve(client, first)
    assert client.result(first, through_pauses=True) == "first"
    client.wait(second)
    client.cancel(second)
    until(lambda: not lock.locked())


def test_a_write_that_a_person_retries_runs_again_in_the_waiting_handler(client, run):
    outcomes = iter([ConnectionResetError(), None])

    def refund():
        if error := next(outcomes):
            raise error
        return "paid"

    job = run(lambda task: task.step("refund", refund))
    [call] = until(lambda: in_doubt(client))
    client._change(f"/effects/{call['call_id']}/resolve", {"finding": "retry"})
    assert "paid" in client.result(job, through_pauses=True)


def test_approval_with_edited_arguments_and_denial(client, run):
    refunds = []

    def handler(task) -> str:
        task.step("refund", lambda amount: refunds.append(amount), {"amount": 100}, effect="ask", reason="broken")
        try:
            task.step("refund", lambda amount: refunds.append(amount), {"amount": 200}, effect="ask")
        except StepFailed as error:
            return error.text

    job = run(handler)
    assert client.wait(job, timeout=120)["status"] == "paused"
    [call] = client.approvals(job_id=job)
    assert (call["arguments"], call["reason"], refunds) == ({"amount": 100}, "broken", [])
    client.approve(call["approval"]["approval_id"], arguments={"amount": 60})
    [call] = until(lambda: [call for call in client.approvals() if call["arguments"] == {"amount": 200}])
    client.deny(call["approval"]["approval_id"], "once is enough")
    assert "once is enough" in client.result(job)
    assert refunds == [60]


@pytest.mark.parametrize("how", ["raises", "is cancelled"])
def test_a_write_is_in_doubt_if_it(how, client, run):
    writes = []

    async def handler(task):
        started = asyncio.Event()

        async def write():
            writes.append(1)
            if how == "raises":
                raise TimeoutError
            started.set()
            await asyncio.Event().wait()

        step = asyncio.ensure_future(task.step("refund", write))
        step.add_done_callback(lambda _: started.set())
        await started.wait()
        step.cancel()
        await asyncio.wait([step])
        return "cancelled" if step.cancelled() else step.result()

    job = run(handler)
    [call] = until(lambda: client._get("/effects?state=in_doubt")["rows"])
    client._change(f"/effects/{call['call_id']}/resolve", {"finding": "done", "result": "paid by hand"})
    assert "paid by hand" in client.result(job, through_pauses=True)
    assert writes == [1]


def test_a_write_that_is_cancelled_before_it_starts_has_no_effect(client, run):
    writes = []

    async def handler(task):
        step = asyncio.ensure_future(task.step("refund", lambda: writes.append(1)))
        await asyncio.sleep(0)
        step.cancel()
        await asyncio.wait([step])
        return step.cancelled()

    assert client.result(job := run(handler, work=ONCE)) == "true"
    assert (writes, [call["state"] for call in client._get(f"/effects?job_id={job}&state=failed")["rows"]]) == (
        [],
        ["failed"],
    )


def test_a_value_that_is_too_large_fails_its_step(client, run):
    def handler(task):
        with pytest.raises(StepFailed) as caught:
            task.step("large", lambda: "x" * 40_000_000, effect="read")
        return caught.value.__cause__.status

    assert client.result(run(handler, work=ONCE), timeout=120) == "413"


def test_a_spent_budget_stops_the_handler_until_the_job_is_resumed(client, run, world):
    stopped = []

    def handler(task) -> str:
        try:
            return " ".join(task.ask(str(n)).text for n in range(4))
        except LeaseLost:
            stopped.append(True)
            raise

    job = run(handler, budget={"tokens_out": 250}, work={"answer_tokens_max": 100})
    row = client.wait(job)
    assert row["status"] == "paused" and row["spent"]["tokens_out"] <= 250
    until(lambda: stopped)
    client.resume(job, budget={"tokens_out": 1000})
    assert client.result(job) == "echo 0 echo 1 echo 2 echo 3"
    assert len(world.log) == 4


def test_a_hung_handler_meets_seconds_max_and_frees_its_slot(client, start, submit):
    worker, started, cancelled = Worker(slots=1, lease_seconds=4), threading.Event(), threading.Event()

    @worker.role("hung", seconds_max=1)
    async def hung(task):
        try:
            started.set()
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    worker.role("next")(lambda task: 1)
    start(worker)
    assert client.wait(submit("hung", work=ONCE))["status"] == "failed"
    assert client.result(submit("next")) == "1"
    assert not started.is_set() or cancelled.wait(120)


def test_a_job_is_pinned_to_a_version(client, start, submit):
    def worker(version, **options):
        worker = Worker(version=version, **options)
        worker.role("pinned")(lambda task: int(version))
        return worker

    running = start(first := worker("1"))
    assert client.result(submit("pinned")) == "1"
    first.stop()
    running.result(120)
    old = submit("pinned", "old")
    bundle = client._get("/bundles/pinned")
    start(worker("2"))
    until(lambda: client._get("/bundles/pinned") != bundle)
    assert client.result(submit("pinned", "new")) == "2"
    assert client.show(old)["status"] == "running"
    start(worker("1", declare=False))
    assert client.result(old) == "1"


def test_a_bad_key_or_role_is_fatal(anthill_daemon):
    for key, name, status in ("wrong", "role", 401), (None, "not a name", 400):
        worker = Worker(key=key)
        worker.role(name)(lambda task: 1)
        with pytest.raises(AnthillError) as caught:
            worker.run()
        assert caught.value.status == status
    with pytest.raises(TypeError, match="must take"):
        worker.role("other")(lambda: 1)


def refunding(new_worker, shop):
    worker = new_worker()

    @worker.role("refunding")
    def handler(task, order):
        now = task.now()
        reply = task.ask(order)
        task.step("refund", lambda at: call_shop(shop, "refund", order, amount=10, at=at), {"at": now.isoformat()})
        task.step("search", lambda: call_shop(shop, "search", order, page=1), effect="read")
        return [reply.text, now.isoformat(), os.getpid()]

    worker.run()


def test_replay_after_a_kill_of_the_worker(client, fork, submit, world):
    world.hold("search1")
    worker = fork(refunding, lease_seconds=4)
    job = submit("refunding")
    until(lambda: "search1" in world.points("order"))
    worker.kill()
    worker = fork(refunding)
    until(lambda: world.points("order").count("search1") == 2)
    world.release()
    assert json.loads(client.result(job)) == ["echo order", world.bodies("refund")[0]["at"], worker.pid]
    assert world.points("order") == ["model0", "refund", "search1", "search1"]


@pytest.mark.parametrize("point", ["refund", "search1"])
def test_a_worker_without_a_free_slot_outlives_its_daemon_in(point, anthill_daemon, client, fork, submit, world):
    world.hold(point)
    fork(refunding, slots=1)
    job = submit("refunding")
    until(lambda: point in world.points("order"))
    anthill_daemon.kill()
    anthill_daemon.start()
    world.release()
    assert json.loads(client.result(job))[0] == "echo order"
    assert world.points("order") == ["model0", "refund", "search1"]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_drains_the_worker(number, client, fork, submit, world):
    world.hold("refund")
    worker = fork(refunding)
    job = submit("refunding")
    until(lambda: world.bodies("refund"))
    os.kill(worker.pid, number)
    world.release()
    worker.join(120)
    assert worker.exitcode == 0
    assert json.loads(client.result(job, timeout=120))[2] == worker.pid
    assert world.points("order") == ["model0", "refund", "search1"]


def test_a_draining_worker_takes_no_task(client, start, submit):
    old, new, started, finish = Worker(), Worker(), threading.Event(), threading.Event()
    old.role("drained")(lambda task, goal: started.set() or (finish.wait(120) and "old"))
    new.role("drained")(lambda task: "new")
    running = start(old)
    first = submit("drained", "first")
    assert started.wait(120)
    old.stop()
    until(lambda: not old._polls._busy)
    second = submit("drained", "second")
    start(new)
    assert "new" in client.result(second)
    assert not running.done()
    finish.set()
    assert "old" in client.result(first)
    assert running.result(120) is None


def test_a_worker_gets_each_row_of_a_table_and_needs_a_key_to_write(client, run, tmp_path):
    (file := tmp_path / "größe.csv").write_text("id;text\n007;a\n8;b\n")
    sent = []

    def handler(task, row) -> str:
        task.step("send", lambda: sent.append(row["id"]))
        return row["text"].upper()

    assert client.wait(job := run(handler, "", rows=client.upload(file)))["reason"] == "rows_failed"
    assert "--key" in client.rows(job)[0]["error"] and not sent
    client.result(job := run(handler, "", rows={"path": client.upload(file), "key": "id"}))
    assert client.table(job) == b"id;text;output;status;error\n007;a;A;succeeded;\n8;b;B;succeeded;\n"
    assert sorted(sent) == ["007", "8"]


def test_a_read_that_keeps_failing_pauses_its_job(client, run):
    outage = [ConnectionError("the database is restarting")]

    def query():
        if outage:
            raise outage[0]
        return "rows"

    def handler(task) -> str:
        return task.step("query", query, effect="read")

    job = run(handler)
    assert client.wait(job)["status"] == "paused"
    outage.clear()
    client.resume(job)
    assert client.result(job, through_pauses=True) == "rows"


def test_a_long_integer_keeps_its_digits(client, run):
    sim = 89014103211118510000

    def handler(task):
        args = {"n": sim, "more": [{"n": -sim}, str(sim)]}
        assert task.step("twice", lambda n, more: [n * 2, more], args) == [sim * 2, args["more"]]
        return {"sim": sim, "mass": 1e20}

    assert json.loads(client.result(run(handler, work=ONCE))) == {"sim": str(sim), "mass": 1e20}
