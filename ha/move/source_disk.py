"""Measure the free space of the source's volume, which needs a superuser."""

from __future__ import annotations

import shlex

from ha.move.scope import Session

__all__ = ["free_mb"]


def free_mb(admin: Session, folder: str) -> int | None:
    """Return the free space of a folder in the data directory, or None if the source has no `df`."""
    [data] = admin.column("SHOW data_directory")
    admin.rows("CREATE TEMPORARY TABLE kube_flask_free (kb bigint)")
    measure = f"df -Pk {shlex.quote(data)}/{folder}/ | tail -n 1 | tr -s ' ' | cut -d ' ' -f 4"
    admin.rows("COPY pg_temp.kube_flask_free FROM PROGRAM %s", (measure,))
    [megabytes] = admin.column("SELECT max(kb) / 1024 FROM pg_temp.kube_flask_free")
    admin.rows("DROP TABLE pg_temp.kube_flask_free")
    return None if megabytes is None else int(megabytes)
