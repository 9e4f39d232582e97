"""A Celery task whose countdown is longer than the consumer timeout. The worker holds it unacked, and runs each copy that it gets.

The worker imports this file too. The working directory is where it leaves its traces.
"""

import os
import pathlib
import re
import subprocess
import sys
import time

from celery import Celery
from kombu import Queue

QUEUE, WORKER, COUNTDOWN = "celery.timeout", "worker@timeout", 14
RUNS, LAST, LOG = pathlib.Path("runs"), pathlib.Path("last"), pathlib.Path("log")

app = Celery("scenario", broker=os.environ["AMQP_URL"])
app.conf.update(task_default_queue=QUEUE, task_queues=[Queue(QUEUE, queue_arguments={"x-consumer-timeout": 3000})])
app.conf.update(broker_connection_timeout=300, worker_proc_alive_timeout=300)


def until(done):
    while not done():
        time.sleep(0.05)


@app.task(name="trace")
def trace(file):
    with open(file, "a") as out:
        out.write("x")


def start_worker():
    environment = {**os.environ, "PYTHONPATH": os.path.dirname(__file__), "C_FORCE_ROOT": "1"}
    command = [sys.executable, "-m", "celery", "-A", "celery_timeout_scenario", "worker", "-c", "1", "-n", WORKER, "-l", "info"]
    command += ["--without-mingle", "--without-gossip", "-f", LOG]
    return subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], env=environment, stdout=sys.stderr)


def channel_error():
    found = re.search(r"PRECONDITION_FAILED - .*? ms", LOG.read_text())
    return found and found.group()


def main():
    LOG.touch()
    worker = start_worker()
    until(lambda: f"{WORKER} ready" in LOG.read_text())
    trace.apply_async([RUNS.name], countdown=COUNTDOWN)
    due = time.time() + COUNTDOWN
    until(lambda: channel_error() or RUNS.exists())
    print("the worker was told:", channel_error())

    # A worker that ran meanwhile could get the task just before another timeout, and it would then run twice on every broker.
    if not RUNS.exists():
        worker.terminate()
        worker.wait()
        until(lambda: time.time() > due)
        worker = start_worker()
    until(RUNS.exists)
    trace.delay(LAST.name)
    until(LAST.exists)
    worker.terminate()
    worker.wait()
    print("runs:", len(RUNS.read_text()))


if __name__ == "__main__":
    main()
