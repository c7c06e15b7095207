"""Check the election rules, or deliberately weakened versions of them, in every reachable state."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence

from ha.quorum.model.configs import DEEP, UNIT, WEAK, same_bounds
from ha.quorum.model.explore import Result, explore, show, summary
from ha.quorum.model.healed import stuck
from ha.quorum.model.resize_configs import WEAK_LIVENESS
from ha.quorum.model.state import Config
from ha.quorum.model.system import System

__all__ = ["main"]


EVERY = 97
"""Check recovery from every 97th state. A prime avoids following a pattern in the search order."""


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m ha.quorum.model", description=__doc__)
    parser.add_argument(
        "--deep", action="store_true", help="also explore larger bounds (takes minutes and gigabytes)"
    )
    parser.add_argument("--most", type=int, help="stop an exploration after this many states")
    parser.add_argument(
        "--only", default="", metavar="TEXT", help="only configurations whose name contains TEXT"
    )
    parser.add_argument(
        "--weak", action="store_true", help="check the weakened rules instead, and print counterexamples"
    )
    return parser


def main(argv: Sequence[str] | None = None) -> int:
    """Return 0 if the real rules hold or, with --weak, if every weakened rule has a counterexample."""
    args = _parser().parse_args(argv)
    weak = (*WEAK.values(), *WEAK_LIVENESS.values())
    configs = weak if args.weak else (*UNIT, *((*same_bounds(), *DEEP) if args.deep else ()))
    chosen = [config for config in configs if args.only in config.name]
    if not chosen:
        names = "\n  ".join(config.name for config in configs)
        print(f"--only {args.only!r} matches no configuration; choose from:\n  {names}", file=sys.stderr)
        return 2
    return max(_run(config, args.most, found=args.weak) for config in chosen)


def _run(config: Config, most: int | None, *, found: bool) -> int:
    system = System(config)
    result = explore(
        system, most=most, every=0 if found else EVERY, check_liveness=config in WEAK_LIVENESS.values()
    )
    print(show(result) if result.why else summary(result), flush=True)
    if not found:
        return 1 if result.why or _healed(system, result) else 0
    return 0 if result.why else 1


def _healed(system: System, result: Result) -> bool:
    runs, failed = 0, []
    for state in result.sample:
        for name, why in stuck(system, state):
            runs += 1
            failed += [f"{name}: {why}"] if why else []
    print(
        f"  ran {runs:,} recovery scenarios from {len(result.sample):,} of these states: {len(failed)} stuck"
    )
    print("".join(f"  {line}\n" for line in failed[:3]), end="", flush=True)
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
