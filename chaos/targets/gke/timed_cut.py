"""Cuts a node off the network between two times that the node keeps itself.

`kubectl exec` may not reach a node that is cut off: its kubelet asks the API server to authorize the request, and GKE
may route the request through a tunnel that starts on that node.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field

from kube_flask.chaos.faults.control import ARM, DISARM, RUNNING, FaultError, script
from kube_flask.chaos.faults.network import REMOVE_CHAINS, PacketsDropped

TIMED_CUT, WAS_CUT = script("timed_cut", "add_chains", "remove_chains"), script("was_cut")
START_S = 1.0
"""The delay before the cut, in which the answer to the command that arms it leaves the node."""


@dataclass(eq=False)
class TimedCut(PacketsDropped):
    """A cut of one node. If its duration is not known in advance, commands start and end it, as on kind."""

    _hold_s: float = field(default=0.0, init=False)
    _is_armed: bool = field(default=False, init=False)

    def end_after(self, hold_s: float) -> None:
        """Let the node end the cut this long after its start."""
        self._hold_s = hold_s

    def inject(self) -> float:
        """Arm the node's timer, and return once the cut has begun. Raises FaultError."""
        if not self._hold_s:
            return super().inject()
        [place] = self.places(self.control, self.on)
        is_running = self.control.nodes.states().get(self.on) == RUNNING
        if not is_running or not self.register_undo(self.on, REMOVE_CHAINS, self._chain):
            return time.monotonic()
        cut = TIMED_CUT, self._chain, self._rules_text(place), f"{self._hold_s:g}"
        before = time.monotonic()
        # The timer may be armed even if the command fails.
        self._is_armed = True
        self.control.sh(self.on, ARM, f"{START_S:g}", self._chain, *cut)
        time.sleep(START_S)
        return before + START_S

    def heal(self) -> None:
        """End the cut if the node has not done so. Raises FaultError, also if the node never was cut off."""
        was_cut = True
        if self._is_armed and self.control.nodes.states().get(self.on) == RUNNING:
            # Stop the node's script first. It removes the chains at about this time, and two removals would collide.
            was_cut = "cut" in self.control.sh(self.on, DISARM + REMOVE_CHAINS + WAS_CUT, self._chain)
        self._is_armed = False
        super().heal()
        if not was_cut:
            raise FaultError(
                f"{self.on} was never cut off; see `journalctl --unit={self._chain}` on the node."
            )
