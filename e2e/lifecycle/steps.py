"""What each step does, and what the ledger expects of it. sequences.py describes the variants."""

from __future__ import annotations

import re
import shutil
import signal
import time
import uuid
from collections.abc import Sequence
from copy import deepcopy
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from e2e.lifecycle import bucket, checks, client, judge
from e2e.lifecycle.installation import Installation, Pod, copy_tree
from e2e.lifecycle.ledger import BACKUPS, WRITES, Rows, Violation, difference
from e2e.lifecycle.namespaces import Done
from e2e.lifecycle.sequences import Step
from e2e.lifecycle.world import OUTAGE_S, Database, NotYet, World, log

BURST = 20
"""More WAL segments than the 16 that an instance keeps without a backlog."""
PROMISE = re.compile(r"every commit up to (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d)")
CONFIRMATION = "kube-flask\n"
"""The answer to the confirmation prompts that ask for the cluster's name."""
WITHOUT_COLUMN_VERSIONS = (
    "UPDATE pg_attribute SET attoptions = NULL WHERE attoptions::text LIKE '{pg_attver=%'"
)
"""PostgreSQL 18.6 rejects this option of 17.12, so `ha upgrade` would refuse (docs/how-to/major-upgrade.md)."""


@dataclass(frozen=True)
class Snapshot:
    """Copies of a site's volumes, and the rows that they have."""

    site: Installation
    folder: Path
    rows: Rows


class Steps:
    """Runs a sequence. Each kind of step is the method of that name, which takes the variant."""

    def __init__(self, world: World, steps: Sequence[Step]) -> None:
        self._world, self._steps = world, steps
        self._ledger = world.production.ledger
        self._snapshots: dict[int, Snapshot] = {}
        self._taken_over_at = 0.0
        self.index = 0
        """The step that runs now, or len(steps) during the final checks."""

    def run(self) -> None:
        """Run all steps and checks. Raises Violation."""
        world, outage_ends = self._world, -1
        for index, step in enumerate(self._steps):
            self.index = index
            log(f"=== step {self.index + 1}: {step}")
            world.write()
            self._take_snapshots()
            self._run_step(step)
            if step.kind == "outage":
                outage_ends = self.index + step.lasts
            if self.index == outage_ends:
                world.end_outage()
        self.index = len(self._steps)
        log("=== final checks")
        checks.at_end(world)

    def _run_step(self, step: Step) -> None:
        getattr(self, step.kind)(step.variant)
        checks.after_step(self._world)

    def _take_snapshots(self) -> None:
        site = self._world.active
        for index, step in enumerate(self._steps):
            if step.kind == "rollback" and max(index - int(step.variant), 0) == self.index:
                self._snapshots[index] = Snapshot(site, bucket.ROOT / f"snapshot-{index}", self._ledger.rows)
                with site.frozen():
                    copy_tree(site.volumes, self._snapshots[index].folder)

    def _terminate(self, pods: Sequence[Pod]) -> None:
        for pod in pods:
            pod.send(signal.SIGTERM)

        def attempt() -> None:
            if running := [str(pod) for pod in pods if not pod.has_exited()]:
                raise NotYet(f"{', '.join(running)} still runs")

        self._world.until("the termination", attempt)

    def _expect(self, allowed: Sequence[Rows], began: float, where: str) -> None:
        """Wait for a primary, and make its rows the ledger's if they are one of the allowed states."""
        if (found := self._world.read(outage_s=2 * OUTAGE_S)) not in allowed:
            raise Violation(WRITES, f"{where}, the primary {difference(found, allowed[0])}")
        self._ledger.change(found, began, time.time())

    def _expect_since(self, since: float, began: float, where: str, outage_s: float | None = None) -> None:
        found = self._world.read(outage_s=outage_s)
        self._ledger.require_since(found, since, f"{where}, the primary")
        self._ledger.change(found, began, time.time())

    def write(self, variant: str) -> None:
        """Write rows, each in a WAL segment of its own."""
        for _ in range(BURST if variant == "burst" else 1):
            self._world.write(ends_segment=True)

    def failover(self, variant: str) -> None:
        """End the primary's pod, and start it again when another instance is primary."""
        world = self._world
        world.await_standbys()
        primary, _ = world.until("the primary", world.primary)
        world.write()
        if variant == "kill":
            primary.kill()
        else:
            self._terminate([primary])
        world.read()
        primary.start()

    def restart(self, variant: str) -> None:
        """End all pods at once, and start them again."""
        world = self._world
        sites = world.sites if variant == "sites" else [world.active]
        if variant == "terminate":
            self._terminate(world.active.pods)
        for site in sites:
            site.kill()
        if variant == "reinstall":
            world.active.create_account(uuid.uuid4())
        for site in sites:
            site.start()
        # An active site does not start before it has read the markers.
        world.read(outage_s=2 * OUTAGE_S if world.sites[1:] else None)

    def backup(self, variant: str) -> None:
        """Run `ha backup --wait`, and restore the backup that it calls complete."""
        world, options = self._world, ["--full"] if variant == "full" else []
        done = world.insist("ha backup", lambda: world.ha("backup", "--wait", *options))
        [label] = re.findall(rf"the backup ({checks.LABEL}) is complete", done.stdout)
        lineage = world.until("the primary", world.primary)[1]["backup"]["lineage"]
        if not (found := [one for one in judge.backups() if (one.lineage, one.label) == (lineage, label)]):
            raise Violation(BACKUPS, f"`ha backup` reported {label}, which {lineage} does not have")
        checks.check_backup(world, found[0])

    def expiry(self, variant: str) -> None:
        """Delete backups that are no longer needed."""
        world = self._world
        lineage = world.await_backup()
        former = [
            one for one in world.lineages if one != lineage and (bucket.REPOSITORY / "backup" / one).exists()
        ]
        if variant == "lineage" and former:
            # The operator gives up the rows that only this lineage may have.
            world.stranded.clear()
            forget = "backups", f"--forget={former[0]}"
            world.insist("ha backups --forget", lambda: world.ha(*forget, typed=CONFIRMATION))
            return
        self.backup("full")
        expire = (
            "pgbackrest",
            "--config=/run/postgresql/pgbackrest/pgbackrest.conf",
            f"--stanza={lineage}",
            "expire",
        )
        retention = "--repo1-retention-full-type=count", "--repo1-retention-full=1"
        world.insist("the expiry", lambda: world.primary()[0].run(*expire, *retention))

    def restore(self, variant: str) -> None:
        """Run `ha restore`."""
        world, target = self._world, ["--at=latest"]
        lineage = world.await_backup()
        world.write()
        expected, former = self._ledger.rows, []
        if variant == "time":
            target = [f"--at={datetime.now(UTC).isoformat()}"]
            world.write()
        elif variant == "former":
            world.end_outage()
            former = [
                one for one in checks.listed_backups(world) if one.lineage in set(world.lineages) - {lineage}
            ]
        if former:
            target.append(f"--lineage={former[-1].lineage}")
        began = time.time()
        world.new_lineages += 1
        world.insist("ha restore", lambda: world.ha("restore", *target, typed=CONFIRMATION))
        if former:
            self._expect(
                [judge.restore(former[-1], to_end=True)], began, "after the restore of a former lineage"
            )
        else:
            self._expect([expected], began, f"after `ha restore {target[0]}`")

    def copy(self, variant: str) -> None:
        """Start a copy in another namespace, in place of the previous one, and write to it."""
        world = self._world
        if world.copies:
            checks.finish_copy(world)
            shutil.rmtree(world.copies[-1].installation.volumes)
        source = world.standby if variant == "standby" else world.active
        name, settings, size = f"copy{len(world.copies) + 1}", dict(source.settings), len(source.pods)
        if variant != "clone":
            settings["backup"], size = {"lineage": world.await_backup(), "at": "latest"}, 1
            world.archive()
        number = len(world.copies) + 3
        installation = Installation(
            name, number, size, cluster=source.cluster, namespace=name, settings=settings
        )
        if variant == "clone":
            with source.frozen():
                copy_tree(source.volumes, installation.volumes)
        world.copies.append(copy := Database(installation, deepcopy(self._ledger)))
        installation.resolve(source)
        source.resolve(installation)
        installation.start()
        copy.ledger.require(world.read(copy, 2 * OUTAGE_S), name)
        world.write(copy, ends_segment=True)
        # A rehearsal runs for a while. The other variants leave their first backup to meet the next step.
        if variant == "restore" and not world.outage:
            world.await_backup(installation)
        world.write(ends_segment=True)

    def rollback(self, variant: str) -> None:
        """Archive more WAL, and then put the snapshots in place of the volumes of the site at which they were taken."""
        world, snapshot = self._world, self._snapshots.pop(self.index)
        world.write(ends_segment=True)
        if world.outage not in ("all", "active"):
            world.archive()
        site, began = snapshot.site, time.time()
        site.kill()
        shutil.rmtree(site.volumes)
        snapshot.folder.rename(site.volumes)
        world.stranded.pop(site, None)
        world.new_lineages += site is world.active
        site.start()
        if site is world.active:
            self._expect([snapshot.rows], began, "after the rollback")
        else:
            next(one for one in self._ledger.states if one.rows == snapshot.rows).lingers = True

    def unlock(self, variant: str) -> None:
        """Destroy the primary and a standby with their volumes, and run `ha unlock` on the third instance."""
        world = self._world
        world.await_standbys()
        primary, _ = world.until("the primary", world.primary)
        survivor, since = next(pod for pod in world.active.pods if pod is not primary), time.time()
        if variant == "behind":
            survivor.kill()
            world.write(ends_segment=True)
            if world.outage not in ("all", "active"):
                world.archive()
        began, others = time.time(), [pod for pod in world.active.pods if pod is not survivor]
        for pod in others:
            pod.send(signal.SIGKILL)
        for pod in others:
            pod.kill()
            shutil.rmtree(pod.volume)
        world.stranded.pop(world.active, None)
        world.new_lineages += 1
        survivor.start()
        world.insist("ha unlock", lambda: world.ha("unlock", "--yes", pod=survivor), 2 * OUTAGE_S)
        world.active.start()
        self._expect_since(since, began, "after `ha unlock`")

    def upgrade(self, variant: str) -> None:
        """Run `ha upgrade`. It must refuse if the data has the newest major version already."""
        world = self._world
        _, status = world.until("the primary", world.primary)
        if status["major"] == status["wanted_major"]:
            if not world.ha("upgrade", "--yes").code:
                raise Violation(WRITES, "`ha upgrade` reported an upgrade to the version that was running")
            return
        world.await_backup()
        world.await_standbys()
        world.new_lineages += 1
        for database in ("postgres", "repmgr"):
            psql = "psql", f"--dbname={database}", f"--command={WITHOUT_COLUMN_VERSIONS}"
            world.insist("the preparation", lambda psql=psql: world.primary()[0].run(*psql))
        world.insist("ha upgrade", lambda: world.ha("upgrade", "--yes"))

    def switch(self, variant: str) -> None:
        """Run `kube-flask site switch`."""
        world, target = self._world, self._world.standby
        world.await_backup()
        world.write()
        world.insist("the switch", lambda: world.site("switch", f"--to={target.name}"))
        world.production.installation = target

    def takeover(self, variant: str) -> None:
        """Run `kube-flask site take-over`, which must work during an outage, and hold it to what it prints."""
        world, source, target = self._world, self._world.active, self._world.standby
        archived_at = self._prepare_takeover()
        world.write()
        if variant == "dead":
            source.kill()
        began, before, output = time.time(), self._ledger.states[-1], list[str]()

        def take_over() -> Done:
            done = world.site("take-over", f"--at={target.name}", typed=f"{target.name}\n")
            output.append(done.stdout)
            return done

        world.insist("the takeover", take_over, outage_s=None)
        if not (promises := PROMISE.findall("".join(output))):
            raise Violation(WRITES, "the takeover did not say which writes it keeps")
        world.production.installation, before.lingers = target, True
        world.new_lineages += 1
        promised = datetime.fromisoformat(promises[-1]).replace(tzinfo=UTC).timestamp()
        if f"nothing that {source.name} has written since its takeover" in "".join(output):
            promised = min(promised, self._taken_over_at)
        self._taken_over_at = began
        self._expect_since(
            max(promised, archived_at), began, f"after a takeover with every commit up to {promises[-1]}"
        )
        world.stranded[source] = world.stranded.get(source, Rows()) | (before.rows - self._ledger.rows)
        source.start()
        # Otherwise the outage would mostly end first, and the former site would retire with a backup.
        if world.outage == "backups":
            self._await_standby_site()

    def _await_standby_site(self) -> set[str]:
        """Wait until all its instances replay the archive, and return their lineages."""
        world = self._world

        def followed() -> set[str]:
            statuses = [pod.status().get("site") or {} for pod in world.standby.pods]
            if not all(status.get("is_idle") for status in statuses):
                raise NotYet(f"not all instances replay the archive: {statuses}")
            return {status["copy"] for status in statuses}

        return world.until("the standby site", followed, OUTAGE_S * (4 if world.outage == "backups" else 1))

    def _prepare_takeover(self) -> float:
        """Wait for the standby site's copies. Return a time up to which the bucket gives them all writes, or 0."""
        world, lineages = self._world, self._await_standby_site()
        if world.outage:
            return 0.0
        world.archive()
        written = world.until("the primary", world.primary)[1]["backup"]["lineage"]
        return time.time() if lineages == {written} else 0.0

    def outage(self, variant: str) -> None:
        """Make the bucket refuse some requests, in place of those of an earlier outage."""
        world, segment = self._world, ""
        if variant == "segment":
            current = "SELECT pg_walfile_name(pg_current_wal_insert_lsn())"
            [(segment,)] = world.until(
                "the primary", lambda: client.query(world.primary()[0].address, current)
            )
        patterns = {
            "all": ".",
            "active": rf"^{re.escape(world.active.subnet)}\.",
            "segment": rf" GET [^?]*/{segment}-",
            "backups": rf" (PUT|POST) [^?]*/backup/{checks.LINEAGE}/{checks.LABEL}/",
        }
        bucket.change(refused=patterns[variant])
        world.outage = variant
        if variant == "segment":
            world.write(ends_segment=True)
            # A standby site cannot get to this later commit, although the bucket lists it.
            time.sleep(1)
            world.archive()
