"""Runs a workload on DBOS Transact, and prints its rate per second.

Usage: dbos_driver.py URL fan-out|chains JOBS SIZE
"""

import asyncio
import sys
import time

from dbos import DBOS


async def noop() -> int:
    return 1


STEP = DBOS.step()(noop)


async def fan_out(tasks: int) -> int:
    """One planning step, the tasks at once, and one step that joins them."""
    await STEP()
    results = await asyncio.gather(*[STEP() for _ in range(tasks)])
    await STEP()
    return sum(results)


async def chain(steps: int) -> int:
    return sum([await STEP() for _ in range(steps)])


WORKFLOWS = {"fan-out": DBOS.workflow()(fan_out), "chains": DBOS.workflow()(chain)}


async def main(url: str, workload: str, jobs: int, size: int) -> None:
    DBOS(config={"name": "bench", "system_database_url": url, "log_level": "ERROR"})
    DBOS.launch()

    async def job(steps: int) -> int:
        handle = await DBOS.start_workflow_async(WORKFLOWS[workload], steps)
        return int(await handle.get_result())

    await job(10)
    began = time.perf_counter()
    if workload == "chains":
        done = await asyncio.gather(*[job(size) for _ in range(jobs)])
    else:
        done = [await job(size) for _ in range(jobs)]
    assert sum(done) == jobs * size
    print(jobs * size / (time.perf_counter() - began))
    DBOS.destroy()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])))
