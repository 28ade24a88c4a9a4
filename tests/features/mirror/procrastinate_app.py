"""A team's procrastinate application, which runs in .venv-procrastinate.

python procrastinate_app.py URL schema | defer QUEUE | work QUEUE
"""

import asyncio
import sys

import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=sys.argv[1]))


@app.task(name="export")
async def export(*, ends: bool) -> None:
    if not ends:
        await asyncio.Event().wait()


async def main(command: str, queue: str = "") -> None:
    async with app.open_async():
        if command == "schema":
            await app.schema_manager.apply_schema_async()
        elif command == "defer":
            await export.configure(queue=queue).defer_async(ends=True)
            print(await export.configure(queue=queue).defer_async(ends=False))
        else:
            await app.run_worker_async(queues=[queue], update_heartbeat_interval=0.2, install_signal_handlers=False)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[2:]))
