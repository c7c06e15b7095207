"""How much processor time pods have used: what a thing costs, whatever else the machine does meanwhile."""

from e2e.support.kubectl import Kubectl

TICKS_PER_S = 100
"""Of /proc/PID/stat, on every Linux that Kubernetes runs on."""


def processor_s(kubectl: Kubectl, *pods: str) -> float:
    """Return what the processes in the first container of each of these pods have used so far, ended ones included."""
    ticks = 0
    for pod in pods:
        # A process that ends before it is read is no error: its time has become its parent's.
        said = kubectl("exec", pod, "--", "sh", "-c", "cat /proc/[0-9]*/stat 2>/dev/null; true")
        for line in said.splitlines():
            # A process's name, in brackets, may have spaces. Then the fields 12 and 13 are its own time in the program
            # and in the kernel, 14 and 15 that of the children it has waited for.
            ticks += sum(map(int, line.rpartition(")")[2].split()[11:15]))
    return ticks / TICKS_PER_S
