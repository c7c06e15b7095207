"""Runs the independent jobs of one step at the same time, so that downloads overlap with compiling."""

import queue
import threading
from collections.abc import Callable, Mapping

from kube_flask.base.shell import Shell

Job = Callable[[Shell], object]


def run(shell: Shell, jobs: Mapping[str, Job]) -> None:
    """Run each job in a thread, with a log file that is named after the step's log and the job.

    The first exception is raised at once, after that job's log is appended to the step's. The threads are daemons
    (unlike those of concurrent.futures), so that neither a failure nor Ctrl-C waits for a compiler to finish.
    """
    finished: queue.SimpleQueue[tuple[Shell, Exception | None]] = queue.SimpleQueue()

    def work(job: Job, own: Shell) -> None:
        try:
            job(own)
        except Exception as error:  # noqa: BLE001 - the calling thread raises it
            finished.put((own, error))
        else:
            finished.put((own, None))

    for name, job in jobs.items():
        own = Shell(shell.log.with_stem(f"{shell.log.stem}-{name}"), shell.say, shell.announce)
        shell.note(f"# job {name} logs to {own.log}")
        threading.Thread(target=work, args=(job, own), daemon=True).start()
    for _ in jobs:
        own, error = finished.get()
        if error:
            shell.note(own.log.read_text(errors="replace"))
            raise error
        shell.note(f"# the job that logs to {own.log.name} has finished")
