"""`python -m synth`: write the manifests of these settings into a folder."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from kube_flask.typed import typed
from synth.output import write
from synth.settings import Settings
from synth.settings.load import UsageError, load
from synth.settings.presets import PRESETS
from synth.toolchain import ToolchainError

__all__ = ["main"]


def main(argv: Sequence[str] | None = None, program: str = "python -m synth") -> int:
    """Run the command line; returns the exit status (2 = the settings cannot be used)."""
    parser = argparse.ArgumentParser(
        prog=program, description="Write the manifests of these settings into a folder."
    )
    parser.add_argument("--preset", choices=sorted(PRESETS), help="start from these settings")
    parser.add_argument(
        "--settings",
        type=Path,
        action="append",
        metavar="FILE",
        help="YAML, TOML or JSON file with settings; of several the later one wins",
    )
    parser.add_argument(
        "--set",
        dest="sets",
        action="append",
        default=[],
        metavar="KEY=VALUE",
        help="one setting; may be repeated",
    )
    parser.add_argument(
        "--out",
        type=Path,
        metavar="DIR",
        help="where to write (default: $CDK8S_OUTDIR, else dist); - prints all of it, for `kubectl apply -f -`",
    )
    parser.add_argument(
        "--allow-failpoints",
        action="store_true",
        help="take settings that switch safeties off (failpoints.*); only for a cluster that may lose its data",
    )
    parser.add_argument(
        "--allow-unsafe-timing",
        action="store_true",
        help="take timings that break an inequality (timing: bitnami); only to measure a baseline",
    )
    args = parser.parse_args(argv)
    # cdk8s-cli empties its output folder and tells us by this variable where that is.
    out = args.out or Path(os.environ.get("CDK8S_OUTDIR") or "dist")
    try:
        allowed = ["failpoints.allowed=true"] if args.allow_failpoints else []
        allowed += ["timing.allow_unsafe=true"] if args.allow_unsafe_timing else []
        settings = load(args.preset, args.settings, [*args.sets, *allowed])
        if str(out) == "-":
            print(stream(settings), end="")
            return 0
        names = write(settings, out)
    except (UsageError, ToolchainError) as error:
        print(typed(f"synth: {error}"), file=sys.stderr)
        return 2
    print(f"synth: {len(names)} files in {out}")
    return 0


def stream(settings: Settings) -> str:
    """Return all manifests as one text, in the order of their files. Raises UsageError and ToolchainError."""
    with tempfile.TemporaryDirectory(prefix="kube-flask-synth-") as aside:
        texts = [(Path(aside) / name).read_text() for name in write(settings, Path(aside))]
    return "---\n".join(text for text in texts if text)


if __name__ == "__main__":
    sys.exit(main())
