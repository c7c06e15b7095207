"""Builds Kubernetes, kind and the other Go programs from the modules in `go/`, cached by content hash."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from kube_flask.base import paths
from kube_flask.base.content import Stamp, content_key
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.base.versions import GO, KUBERNETES, at_least

SELF_UPDATING_GO = "1.21"
"""From this version on, Go downloads the toolchain that go.mod requires."""
FETCH_S = 600
PROGRESS_EVERY_S = 30.0
"""Interval between progress reports of a build."""
COLLECTOR = "GOGC=400"
"""Run the compiler's garbage collector less often: a seventh less CPU time for a fifth more memory."""
QUICK_COMPILE = ("-gcflags=all=-l -dwarf=false", "-gcflags=k8s.io/...=-N -l -dwarf=false")
"""Compiler options for programs that are mostly idle: no inlining, no debug data, and an unoptimized client-go."""

_MAJOR, _MINOR, _ = KUBERNETES.split(".")
_VARIABLES = {"gitVersion": f"v{KUBERNETES}", "gitMajor": _MAJOR, "gitMinor": _MINOR}
_EXTRA = {"gitTreeState": "clean", "gitCommit": "unknown"}
KUBERNETES_FLAGS = " ".join(
    ["-s -w"]
    + [f"-X k8s.io/component-base/version.{k}={v}" for k, v in (_VARIABLES | _EXTRA).items()]
    + [f"-X k8s.io/client-go/pkg/version.{k}={v}" for k, v in _VARIABLES.items()]
)


@dataclass(frozen=True)
class Program:
    """A Go binary, its module directory under `kube_flask/offline/go`, and its main package."""

    binary: str
    folder: str
    package: str = "."
    flags: str = "-s -w"
    """Options for the linker."""
    compiler: tuple[str, ...] = QUICK_COMPILE
    """Options for the compiler. Programs with equal options share compiled packages through Go's build cache."""


KIND = Program("kind", "kind", "sigs.k8s.io/kind")
KUBERNETES_COMMANDS = Program("kubernetes", "kubernetes", flags=KUBERNETES_FLAGS, compiler=())
ETCD = Program("etcd", "etcd", "go.etcd.io/etcd/server/v3", compiler=())
ADDONS = (
    Program("coredns", "addons"),
    Program("local-path-provisioner", "addons", "github.com/rancher/local-path-provisioner"),
    Program("podnet", "podnet"),
)


def key_of(program: Program) -> str:
    """Return a hash of a program's flags and its module's own files. go.sum, one of them, pins the dependencies."""
    folder = paths.PACKAGE / "offline" / "go" / program.folder
    return content_key([folder], program.package, program.flags, *program.compiler, root=paths.IMPORT_ROOT)


def is_built(settings: Settings, program: Program) -> bool:
    """Return whether the cache holds an up-to-date build of the program."""
    target = settings.cache / "bin" / program.binary
    return target.exists() and Stamp(target.with_suffix(".key")).matches(key_of(program))


def ensure(shell: Shell, settings: Settings, program: Program) -> Path:
    """Build the program unless it is cached, and return its path.

    Raises:
        StepFailed: Go is missing, or the build failed.

    """
    target = settings.cache / "bin" / program.binary
    if is_built(settings, program):
        return target
    stamp, key = Stamp(target.with_suffix(".key")), key_of(program)
    draft = target.with_suffix(".building")
    target.parent.mkdir(parents=True, exist_ok=True)
    folder = paths.PACKAGE / "offline" / "go" / program.folder
    go = toolchain(shell)
    options = ["-v", "-trimpath", *program.compiler, "-ldflags", program.flags]
    command: list[str | Path] = ["env", "CGO_ENABLED=0", COLLECTOR, go, "build", *options, "-o", draft]
    with _progress(shell, folder, go, program):
        shell.run(
            [*command, program.package], cwd=folder, advice="check `go env GOPROXY`, then run this again"
        )
    stamp.clear()
    draft.rename(target)
    stamp.write(key)
    return target


@contextmanager
def _progress(shell: Shell, folder: Path, go: Path, program: Program) -> Iterator[None]:
    """Report periodically how many packages are compiled, by counting the names that `go build -v` logs."""
    shell.say(f"go build {program.binary}")
    command: list[str | Path] = [go, "-C", folder, "list", "-deps", program.package]
    listed = shell.require_output(
        command, timeout_s=FETCH_S, advice="check `go env GOPROXY`, then run this again"
    )
    wanted, begun, ended = set(listed.split()), shell.log.stat().st_size, threading.Event()

    def show() -> None:
        while not ended.wait(PROGRESS_EVERY_S):
            lines = shell.log.read_bytes()[begun:].decode(errors="replace").splitlines()
            shell.say(
                f"go build {program.binary}: {len(wanted.intersection(lines))} of {len(wanted)} packages"
            )

    thread = threading.Thread(target=show, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def toolchain(shell: Shell) -> Path:
    """Return a `go` that can build the programs, downloading a newer toolchain if necessary.

    Go 1.21 and newer download it automatically. Debian 12 has Go 1.19, which can download and verify the toolchain like
    any other module when given its name (https://go.dev/doc/toolchain).

    Raises:
        StepFailed: Go is not installed, or the download failed.

    """
    version = shell.require_output(["go", "version"])
    if at_least(version, SELF_UPDATING_GO):
        return Path("go")
    # The output looks like "go version go1.19.8 linux/amd64".
    system = version.split()[-1].replace("/", "-")
    shell.say(f"fetching go {GO}")
    module = f"golang.org/toolchain@v0.0.1-go{GO}.{system}"
    advice = f"check `go env GOPROXY`, or install go {SELF_UPDATING_GO} or newer, then run this again"
    output = shell.require_output(
        ["go", "mod", "download", "-json", module], timeout_s=FETCH_S, advice=advice
    )
    folder = Path(json.loads(output)["Dir"])
    # Make the toolchain's programs executable, because a downloaded module has no executable files. A newer Go does the
    # same (cmd/go/internal/toolchain).
    for program in [*(folder / "bin").iterdir(), *(folder / "pkg" / "tool").rglob("*")]:
        if program.is_file():
            program.chmod(0o555)
    return folder / "bin" / "go"
