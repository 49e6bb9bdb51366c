"""Web applications that the tests run in gunicorn, uWSGI and uvicorn. This file is also gunicorn's configuration."""

import contextlib
import os
import uuid
from pathlib import Path

import coterie
import coterie.aio

SEEDS = os.environ["COTERIE_SEEDS"]



def join():
    member = coterie.join(seeds=SEEDS, timeout=30, tags={"server": os.environ["SERVER"]})
    report_join()
    return member


def report_join():
    """The cluster lists a member before its calls return, so the test waits for these files too."""
    Path(os.environ["JOINED"], uuid.uuid4().hex).touch()


def application():
    """Joins when the application is loaded: in each worker, or in the master with `--preload`."""
    member = join()

    def respond(_environment, start_response):
        try:
            answer = str(member.id())
        except coterie.ForkedError as error:
            answer = str(error)
        start_response("200 OK", [])
        return [answer.encode()]

    return respond


def application_with_hook():
    """Joins in each worker of uWSGI, in the hook that `uwsgidecorators.postfork` sets."""
    import uwsgi

    loaded = []
    uwsgi.post_fork_hook = lambda: loaded.append(application())
    return lambda *request: loaded[0](*request)


def post_worker_init(worker):
    worker.member = join()


async def asgi(scope, receive, send):
    async with contextlib.AsyncExitStack() as stack:
        assert (scope["type"], (await receive())["type"]) == ("lifespan", "lifespan.startup")
        member = await coterie.aio.join(seeds=SEEDS, timeout=30)
        await stack.enter_async_context(member)
        await member.set_tags({"server": os.environ["SERVER"]})
        await send({"type": "lifespan.startup.complete"})
        report_join()
        await receive()
    await send({"type": "lifespan.shutdown.complete"})
