"""Kills of the worker and of the daemon, under agents that have a nested agent and an approval."""

import os
import random

from example_agents import FRAMEWORKS, graph_handler, handler_of, shop_tools
from mock_world import in_doubt, until

# The points of an inner agent. Its outer agent makes a call before it and one after it.
POINTS = ["model0", "model1", "model2", "refund", "search1", "search2"]
EFFECTS = {"search": "read", "delegate": "read", "refund": "ask"}
ROLES = [*FRAMEWORKS, "langgraph"]


def delegating(framework, shop):
    inner = framework.agent(shop, shop_tools(shop))

    async def delegate(order: str) -> str:
        """Asks a colleague."""
        return await framework.run(inner, order)

    return framework.agent(shop, [delegate])


def all_frameworks(new_worker, shop):
    worker = new_worker()
    for name, framework in FRAMEWORKS.items():
        worker.role(name)(handler_of(framework, delegating(framework, shop), **EFFECTS))
    worker.role("langgraph")(graph_handler(shop, search="read", refund="ask"))
    worker.run()


def test_kills_repeat_no_recorded_model_call_and_no_write(anthill_daemon, client, fork, submit, world):
    """Each kill hits one job of every framework, while a seeded request of each is in flight."""
    seed = int(os.environ.get("ANTHILL_TEST_SEED", 1))
    points = random.Random(seed).sample(POINTS, len(POINTS))
    worker, failed = fork(all_frameworks, lease_seconds=2), set()
    inner_script = world.script
    world.script = lambda order: [[("delegate", {"order": order[4:]})]] if order[:4] == "ask " else inner_script(order)

    def have_reached(jobs, point=None):
        for call in client.approvals():
            client.approve(call["approval"]["approval_id"])
        for call in in_doubt(client):
            order = call["arguments"]["order"]
            found = {"finding": "done", "result": "refunded 10"}
            if "refund" not in world.points(order):
                found = {"finding": "failed"}
                failed.add(order)
            client._change(f"/effects/{call['call_id']}/resolve", found)
        return all(
            point in world.points(order) or client.show(job)["status"] in ("succeeded", "failed")
            for order, job in jobs.items()
        )

    for kill in range(int(os.environ.get("ANTHILL_TEST_KILLS", 5))):
        # Every second pass over the points swaps the victims.
        point, kills_worker = points[kill % len(points)], (kill + kill // len(points)) % 2
        world.hold(point)
        limits = {"budget": {"tokens_out": 800}, "work": {"answer_tokens_max": 100, "attempts_max": 10}}
        goals = {name: f"{'ask ' * (name in FRAMEWORKS)}{name} {kill}" for name in ROLES}
        jobs = {goal.removeprefix("ask "): submit(name, goal, **limits) for name, goal in goals.items()}
        # The outer agents have points of the same names, which are held too.
        if point == "model0":
            until(lambda goals=goals: all(map(world.points, goals.values())))
        else:
            until(lambda jobs=jobs, point=point: have_reached(jobs, point))
        if kills_worker:
            worker.kill()
            worker.join()
            worker = fork(all_frameworks, lease_seconds=2)
        else:
            anthill_daemon.kill()
            anthill_daemon.start()
        world.release()
        until(lambda jobs=jobs: have_reached(jobs))

        for order, job in jobs.items():
            seen = [each if of == order else f"outer {each}" for of, each, _ in world.log if of.endswith(order)]
            context = seed, order, point, kills_worker, seen
            result = client.result(job)
            assert seen.count("refund") <= 1, context
            assert order in failed or ("refund" in seen and "refunded 10" in result), context
            assert result.startswith("page 1") and result.endswith("page 2"), context
            # A model call has been recorded once anything that follows from it was seen.
            for call, consequences in [
                ("outer model0", {"model0"}),
                ("model0", {"search1", "refund", "model1"}),
                ("model1", {"search2", "model2"}),
            ]:
                first = min(index for index, each in enumerate(seen) if each in consequences)
                assert call not in seen[first:], context
            paid = sum("model" in each for each in seen)
            assert 100 * paid <= client.show(job)["spent"]["tokens_out"] <= 800, context
