"""Web applications that the tests run in gunicorn and uvicorn. This file is also gunicorn's configuration."""

import contextlib
import os

import coterie
import coterie.aio

SEEDS = os.environ["COTERIE_SEEDS"]



def application():
    """Joins when the application is loaded: in each worker, or in the master with `--preload`."""
    member = coterie.join(seeds=SEEDS, timeout=30, tags={"server": os.environ["SERVER"]})

    def respond(_environment, start_response):
        try:
            answer = str(member.id())
        except coterie.ForkedError as error:
            answer = str(error)
        start_response("200 OK", [])
        return [answer.encode()]

    return respond


def post_worker_init(worker):
    worker.member = coterie.join(seeds=SEEDS, timeout=30, tags={"server": os.environ["SERVER"]})


async def asgi(scope, receive, send):
    async with contextlib.AsyncExitStack() as stack:
        assert (scope["type"], (await receive())["type"]) == ("lifespan", "lifespan.startup")
        member = await coterie.aio.join(seeds=SEEDS, timeout=30)
        await stack.enter_async_context(member)
        await member.set_tags({"server": os.environ["SERVER"]})
        await send({"type": "lifespan.startup.complete"})
        await receive()
    await send({"type": "lifespan.shutdown.complete"})
