"""Measures the CPU time of pods, which depends less on the machine's other load than throughput does."""

from e2e.support.kubectl import Kubectl

TICKS_PER_S = 100
"""The unit of /proc/PID/stat on every Linux that Kubernetes runs on."""


def cpu_seconds(kubectl: Kubectl, *pods: str) -> float:
    """Return the total CPU seconds used in the first container of these pods, including exited processes."""
    ticks = 0
    for pod in pods:
        # A process may exit before it is read. Its CPU time is then counted in its parent's.
        output = kubectl("exec", pod, "--", "sh", "-c", "cat /proc/[0-9]*/stat 2>/dev/null; true")
        for line in output.splitlines():
            # The process name, in parentheses, may contain spaces. After it, fields 12 and 13 are the process's user
            # and system time, and fields 14 and 15 those of its reaped children.
            ticks += sum(map(int, line.rpartition(")")[2].split()[11:15]))
    return ticks / TICKS_PER_S
