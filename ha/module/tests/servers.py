"""Build the module under the sanitizers, and run it in conda-forge's PostgreSQL of each major version."""

import fcntl
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from ha.tests.local_postgres import Postgres, local_postgres

SOURCES = Path(__file__).parents[1]
USER = "postgres" if os.getuid() == 0 else None
"""PostgreSQL refuses to run as root. So its files are outside root's home and pytest's folders."""
SANITIZED = "-O1 -g -Werror -fsanitize=address,undefined -fno-sanitize-recover=all -fno-omit-frame-pointer"
INITDB = "--no-sync", "--wal-segsize=1", "--locale=C.utf8", "--username=postgres", "--auth-host=scram-sha-256"


def _run(*command: str | Path, user: str | None = None) -> str:
    return subprocess.run(command, user=user, cwd="/", check=True, stdout=subprocess.PIPE, text=True).stdout


def _installed(major: int) -> Path:
    """Return the folder of this major version, which is downloaded once for each machine."""
    home = Path(tempfile.gettempdir(), f"kube-flask-postgresql-{major}-{os.getuid()}")
    # conda-forge's headers include this file, which glibc has merged into locale.h. It is written last.
    last = home / "include/xlocale.h"
    with home.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not last.exists():
            if not shutil.which("micromamba"):
                pytest.skip(f"downloads PostgreSQL {major} with micromamba")
            channel = "--override-channels", "--channel=conda-forge"
            _run(
                "micromamba",
                "create",
                "--yes",
                "--quiet",
                *channel,
                f"--prefix={home}",
                f"postgresql={major}",
            )
            last.write_text("#include <locale.h>\n")
    return home


@dataclass(frozen=True)
class Servers:
    """Starts servers of one major version. `folder` has the module, an empty database and the sanitizers' reports."""

    major: int
    binaries: Path
    folder: Path

    def primary(self, *parameters: str, with_module: bool = True) -> AbstractContextManager[Postgres]:
        """Run a new server. Each parameter is `name=value`."""
        copy = partial(_run, "cp", "--archive", self.folder / "empty")
        return self.start(copy, *parameters, with_module=with_module)

    def standby_of(
        self, primary: Postgres, *parameters: str, name: str = "standby", with_module: bool = True
    ) -> AbstractContextManager[Postgres]:
        """Run a streaming standby, whose application_name is `name`."""
        source = f"--dbname=host={primary.folder} port={primary.port} user=postgres dbname=postgres"
        flags = "--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--pgdata"
        clone = partial(_run, self.binaries / "pg_basebackup", source, *flags, user=USER)
        return self.start(clone, f"cluster_name={name}", *parameters, with_module=with_module)

    @contextmanager
    def start(self, new_database, *parameters: str, with_module: bool = True) -> Iterator[Postgres]:
        """Run a server on the data that `new_database` writes, and fail if a sanitizer reports anything."""
        module = [f"shared_preload_libraries={self.folder / 'kube_flask.so'}"] if with_module else []
        common = "shared_buffers=16MB", "restart_after_crash=off", "max_prepared_transactions=2"
        try:
            with local_postgres(
                new_database, *module, *common, *parameters, program=self.folder / "postgres"
            ) as one:
                yield one
        finally:
            reports = [
                file.rename(file.with_name("seen")).read_text() for file in self.folder.glob("report.*")
            ]
            assert not reports, reports[0]


@contextmanager
def built_for(major: int) -> Iterator[Servers]:
    """Build the module for this major version."""
    home = _installed(major)
    with tempfile.TemporaryDirectory(prefix="ha-module-") as name:
        folder = Path(name)
        headers = f"HEADERS={home}/include/server {home}/include"
        _run("make", f"--directory={SOURCES}", headers, f"OUT={folder}", f"CFLAGS={SANITIZED}")
        runtime = _run("cc", "-print-file-name=libasan.so").strip()
        # PostgreSQL leaves its memory to the kernel at exit, and measures the depth of its real stack.
        options = f"log_path={folder}/report:detect_leaks=0:detect_stack_use_after_return=0"
        environment = f"LD_PRELOAD={runtime} ASAN_OPTIONS={options} UBSAN_OPTIONS={options}"
        (folder / "postgres").write_text(f'#!/bin/sh\n{environment} exec {home}/bin/postgres "$@"\n')
        (folder / "postgres").chmod(0o755)
        if USER:
            shutil.chown(folder, USER)
        _run(home / "bin/initdb", f"--pgdata={folder}/empty", "--auth-local=trust", *INITDB, user=USER)
        yield Servers(major, home / "bin", folder)
