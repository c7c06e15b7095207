"""Gives `os` the Linux system calls that the agents use, if this Python was built without them.

The images' Python has them. Builds for old C libraries, such as conda-forge's, lack them even on a current kernel.
"""

import ctypes
import os
import sys
from functools import partial

MFD_CLOEXEC = 1
SYS_PIDFD_OPEN = 434
"""The number is the same on x86-64 and arm64. glibc has a function for this call only from 2.36 on."""


def add_missing() -> None:
    """Define `os.memfd_create` and `os.pidfd_open` as calls to the kernel, unless they exist."""
    if sys.platform != "linux":
        return
    libc = ctypes.CDLL(None, use_errno=True)
    for function in (_memfd_create, _pidfd_open):
        vars(os).setdefault(function.__name__.removeprefix("_"), partial(function, libc))


def _memfd_create(libc: ctypes.CDLL, name: str, flags: int = MFD_CLOEXEC) -> int:
    return _checked(libc.memfd_create(os.fsencode(name), flags))


def _pidfd_open(libc: ctypes.CDLL, pid: int, flags: int = 0) -> int:
    return _checked(libc.syscall(*map(ctypes.c_long, (SYS_PIDFD_OPEN, pid, flags))))


def _checked(descriptor: int) -> int:
    if descriptor < 0:
        raise OSError(number := ctypes.get_errno(), os.strerror(number))
    return descriptor
