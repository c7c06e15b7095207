"""The `kube-flask` command: runs one command of the table, and turns its failure into a message and an exit code."""

import argparse
import importlib
import os
import signal
import sys
from collections.abc import Sequence
from importlib import metadata
from types import ModuleType

from kube_flask.base.kubectl import KubectlError
from kube_flask.base.shell import StepFailed
from kube_flask.commands import COMMANDS
from kube_flask.installation.plain_text import printable
from kube_flask.typed import SELECTING_OPTIONS, suggesting, typed

__all__ = ["command_parser", "main", "parse", "parser"]

FAILED, BAD_INPUT, INTERRUPTED = 1, 2, 128 + signal.SIGINT


def parser() -> argparse.ArgumentParser:
    """Return the parser for the first argument, which is the command's name."""
    top = argparse.ArgumentParser(
        prog="kube-flask",
        description="Highly available PostgreSQL on Kubernetes, with automatic failover and a chaos test suite.",
        epilog="A command acts on the installation that its options name, else on that of ./my.yaml, else on the only "
        "one there is. Run `kube-flask COMMAND --help` for a command's options.",
        allow_abbrev=False,
    )
    top.add_argument("--version", action="version", version=f"kube-flask {_version()}")
    names = top.add_subparsers(title="commands", dest="command", metavar="COMMAND", required=True)
    for command in COMMANDS:
        names.add_parser(command.name, help=command.summary)
    return top


def command_parser(name: str) -> argparse.ArgumentParser:
    """Return the parser for the arguments that follow a command's name."""
    options = argparse.ArgumentParser(prog=f"kube-flask {name}")
    options.set_defaults(command=name, after_interrupt="")
    _module(name).define(options)
    return options


def parse(name: str, arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the arguments that follow a command's name. Raises SystemExit for --help and usage errors."""
    parse_with = getattr(_module(name), "parse", argparse.ArgumentParser.parse_args)
    return parse_with(command_parser(name), arguments)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code. Raises SystemExit for --help, --version and usage errors."""
    first, *rest = (sys.argv[1:] if arguments is None else arguments) or ["--help"]
    name, advice = parser().parse_args([first]).command, ""
    try:
        args = parse(name, rest)
        advice = args.after_interrupt
        with suggesting(_selection(name, args)):
            return _run(name, args)
    except KeyboardInterrupt:
        return _fail("interrupted" + (f"; {advice}" if advice else ""), INTERRUPTED)


def _selection(name: str, args: argparse.Namespace) -> tuple[str, ...]:
    if name not in SELECTING_OPTIONS:
        return ()
    from kube_flask.installation.choice import given_options

    return given_options(args)


def _run(name: str, args: argparse.Namespace) -> int:
    # These load pydantic, for which --help should not wait.
    from kube_flask.synth.settings.sources import UsageError
    from kube_flask.synth.toolchain import ToolchainError

    try:
        return int(_module(name).run(args))
    except argparse.ArgumentError as error:
        command_parser(name).error(str(error))
    except BrokenPipeError:
        # The reader, such as `head`, has exited. Python would otherwise report the error again when it flushes stdout.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return FAILED
    except (UsageError, ToolchainError) as error:
        return _fail(f"{name}: {error}", BAD_INPUT)
    except StepFailed as error:
        return _fail(f"{error}" + (f"\ntry: {error.advice}" if error.advice else ""), FAILED)
    except KubectlError as error:
        return _fail(error.reason, FAILED)
    except (ValueError, OSError) as error:
        return _fail(str(error), FAILED)


def _module(name: str) -> ModuleType:
    module = next(command.module for command in COMMANDS if command.name == name)
    return importlib.import_module(f"kube_flask.commands.{module}")


def _fail(message: str, exit_code: int) -> int:
    print(printable(typed(message)), file=sys.stderr, flush=True)
    return exit_code


def _version() -> str:
    try:
        return metadata.version("kube-flask")
    except metadata.PackageNotFoundError:
        return "from a checkout"


if __name__ == "__main__":
    sys.exit(main())
