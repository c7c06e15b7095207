"""gunicorn's configuration, used as `gunicorn -c python:app.gunicorn_conf`."""

from __future__ import annotations

import logging
import os
from typing import Any

from app import drain
from app.settings import Settings

settings = Settings.from_env()

wsgi_app = "app:create_app()"
# Import the application once instead of in every worker, to save CPU. During a node drain, new pods start while
# PostgreSQL's switchover needs the same CPUs.
preload_app = True
bind = [settings.listen]
if settings.metrics_port:
    bind.append(f"{settings.listen.rpartition(':')[0]}:{settings.metrics_port}")
workers = settings.workers
worker_class = "app.worker.Worker"
threads = settings.threads
keepalive = settings.keepalive_s
graceful_timeout = settings.graceful_s
# Keep the heartbeat file in memory if possible, else in /tmp. The root file system may be read-only.
worker_tmp_dir = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
control_socket_disable = True
accesslog = "-"
access_log_format = '%(t)s %(h)s %({x-forwarded-for}i)s "%(r)s" %(s)s %(b)s %(M)sms'


def when_ready(server: Any) -> None:
    """Delay SIGTERM. gunicorn calls this in the arbiter, after it has installed its signal handlers."""
    drain.delay_sigterm(settings.drain_s)


def pre_request(worker: Any, request: Any) -> None:
    """Turn keep-alive off during shutdown. gunicorn calls this in the worker before each request."""
    if drain.begun():
        # Make clients reconnect to another pod before this one stops.
        worker.cfg.set("keepalive", 0)


def quiet(record: logging.LogRecord) -> bool:
    """Drop the access log lines of successful probes, which arrive every second."""
    atoms: Any = record.args
    return not (atoms["U"] in ("/healthz", "/readyz", "/metrics") and atoms["s"] == "200")


def plain(record: logging.LogRecord) -> bool:
    """Log an IPv4 client's address as IPv4, even if it arrived on the dual-stack socket."""
    atoms: Any = record.args
    atoms["h"] = atoms["h"].removeprefix("::ffff:")
    return True


def post_fork(server: Any, worker: Any) -> None:
    """Prepare a new worker process."""
    # Do not share the connections that the arbiter opened for SQLite's migration.
    worker.app.wsgi().extensions["db"].kw["bind"].dispose(close=False)
    worker.waits_s = settings.deadline_s
    worker.log.access_log.addFilter(quiet)
    worker.log.access_log.addFilter(plain)
