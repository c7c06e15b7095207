"""The four rules, applied after each step and once more when the sequence has ended and everything has settled.

1. The database has every acknowledged write, except those that a command announced as lost. The writes that a takeover
   leaves behind still exist, in a lineage or in data that was set aside.
2. Every backup that `ha backup`, `ha backups` or the status counts restores to the ledger's state at that time. From
   the oldest backup of the current lineage, the archive leads to the present.
3. No copy changes its source, its standby site or their repository, or even connects to them. The source keeps its
   lineage.
4. If the status exits with 0, all of this is true. The rules above hold whatever the status says, so this adds that the
   standby site of a healthy pair has production's rows.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress

from e2e.lifecycle import bucket, client, judge
from e2e.lifecycle.installation import Installation, copy_tree
from e2e.lifecycle.judge import Backup, Unreadable
from e2e.lifecycle.ledger import BACKUPS, COPIES, OWNER, STATUS, WRITES, Rows, Violation
from e2e.lifecycle.world import Database, NotYet, World, log

LINEAGE = r"\d{8}-\d{6}-[0-9a-f]{4}"
LABEL = r"\d{8}-\d{6}F(?:_\d{8}-\d{6}I)?"
REGISTERED = "SELECT conninfo FROM repmgr.nodes"


def after_step(world: World) -> None:
    """Check what can be checked without waiting, so that the next step meets whatever the agents are still doing."""
    status = world.ha("status", "--json")
    try:
        world.production.ledger.require(world.read(), f"the primary at {world.active.name}")
        _check_copies(world)
        for node in json.loads(status.stdout)["nodes"]:
            if (reported := node.get("backup")) and reported["lineage"]:
                _check_lineage(world, reported["lineage"])
                _check_last_backup(world, reported["lineage"], reported["last"])
    except Violation as violation:
        if status.code:
            raise
        raise Violation(violation.rule, f"{violation.detail}; `ha status` exited with 0") from None


def at_end(world: World) -> None:
    """Wait until everything is healthy, and check all rules."""
    world.end_outage()
    if world.copies:
        finish_copy(world)
    world.await_backup()
    world.await_standbys()
    world.insist("a healthy status", lambda: world.ha("status", "--json"))
    world.archive()
    lineage = world.await_backup()
    after_step(world)
    listed = listed_backups(world)
    if not (own := [backup for backup in listed if backup.lineage == lineage]):
        raise Violation(STATUS, f"the status counts a backup of {lineage}, and `ha backups` lists none")
    where = f"{own[0]} with all archived WAL"
    world.production.ledger.require(restore(own[0], to_end=True), where, BACKUPS)
    if world.sites[1:]:
        _check_standby_site(world, lineage)
        _check_stranded_rows(world, listed)
    _check_copies(world)


def restore(backup: Backup, *, to_end: bool = False) -> Rows:
    """Return the rows at the end of a backup, or at the end of its archive. Raises Violation."""
    log(f"the judge restores {backup}")
    try:
        return judge.restore(backup, to_end=to_end)
    except Unreadable as error:
        raise Violation(BACKUPS, f"{backup}: {error}") from None


def check_backup(world: World, backup: Backup) -> None:
    """Restore a backup, unless that was done before and none of its objects has changed since."""
    if backup not in world.restored:
        owner = _owners(world).get(backup.lineage, world.production)
        owner.ledger.require_during(restore(backup), backup.began, backup.ended, str(backup))
        world.restored.add(backup)


def _check_last_backup(world: World, lineage: str, ended: int | None) -> None:
    if ended is None or any((one.lineage, one.ended) == (lineage, ended) for one in world.restored):
        return
    if not (found := [one for one in judge.backups() if (one.lineage, one.ended) == (lineage, ended)]):
        raise Violation(BACKUPS, f"the status counts a backup of {lineage} that the bucket does not have")
    check_backup(world, found[-1])


def listed_backups(world: World) -> list[Backup]:
    """Check the backups that `ha backups` lists as restorable, and return them."""
    listed, lineage = [], ""
    for line in world.insist("ha backups", lambda: world.ha("backups")).stdout.splitlines():
        if heading := re.match(rf"({LINEAGE}):", line):
            lineage = heading[1]
        elif (label := re.search(LABEL, line)) and "without its WAL" not in line:
            listed.append((lineage, label[0]))
    stored = {(one.lineage, one.label): one for one in judge.backups()}
    for key in listed:
        if key not in stored:
            raise Violation(BACKUPS, f"`ha backups` lists {key}, which the bucket does not have")
        check_backup(world, stored[key])
    return [stored[key] for key in listed]


def _check_lineage(world: World, lineage: str) -> None:
    if lineage in world.lineages:
        return
    if not world.new_lineages:
        raise Violation(OWNER, f"{lineage} follows {world.lineages[-1]}")
    world.new_lineages -= 1
    world.lineages.append(lineage)


def _writer(world: World, write: bucket.Write) -> Database:
    subnet = write.address.rpartition(".")[0]
    return next((one for one in world.copies if one.installation.subnet == subnet), world.production)


def _owners(world: World) -> dict[str, Database]:
    """Return who first wrote each lineage."""
    owners = dict.fromkeys(world.lineages[:1], world.production)
    for write in bucket.writes():
        if lineage := re.search(LINEAGE, write.path):
            owners.setdefault(lineage[0], _writer(world, write))
    return owners


def _check_copies(world: World) -> None:
    """Require that each copy has written only into lineages of its own, and that nobody else uses those."""
    # The log grows meanwhile, so read the owners last.
    writes, owners = bucket.writes(), _owners(world)
    for write in writes:
        writer, lineage = _writer(world, write), re.search(LINEAGE, write.path)
        owner = owners[lineage[0]] if lineage and not write.path.startswith("sites/") else world.production
        if writer is not owner:
            name = "production" if writer is world.production else writer.installation.name
            raise Violation(COPIES, f"{name} did `{write.verb} {write.path}`, which is not its own")
    for pod in (pod for site in world.sites for pod in site.pods):
        followed = (pod.status().get("site") or {}).get("copy")
        if owners.get(followed, world.production) is not world.production:
            raise Violation(COPIES, f"{pod} follows {followed}, which is a copy's lineage")
        # A clone inherits its source's passwords, and its addresses in repmgr's tables.
        for copy in (one.installation for one in world.copies):
            if f"connection received: host={copy.subnet}." in pod.log.read_text(errors="replace"):
                raise Violation(COPIES, f"{copy.name} has connected to PostgreSQL at {pod}")


def finish_copy(world: World) -> None:
    """Wait until the running copy has a backup of its own, check it, and remove its pods."""
    copy = world.copies[-1]
    _check_copies(world)
    lineage = world.await_backup(copy.installation)
    copy.ledger.require(world.read(copy), copy.installation.name)

    def await_registration() -> None:
        _check_copies(world)
        registered = str(client.query(world.primary(copy.installation)[0].address, REGISTERED, "repmgr"))
        if absent := [str(pod) for pod in copy.installation.pods if pod.host not in registered]:
            raise NotYet(f"{', '.join(absent)} has not registered with repmgr")

    world.until("the copy's instances", await_registration, pause_s=1.0)
    if _owners(world).get(lineage) is not copy:
        raise Violation(COPIES, f"{copy.installation.name} reports its source's lineage {lineage} as its own")
    copy.installation.kill()


def _check_standby_site(world: World, lineage: str) -> None:
    site = world.standby

    def await_replay() -> None:
        for pod in site.pods:
            status = pod.status().get("site") or {}
            # The listing that `behind` refers to must be from after the last segment was archived.
            newest = max(one.stat().st_mtime for one in bucket.REPOSITORY.glob(f"archive/{lineage}/*/*/*"))
            is_current = status.get("behind") == 0 and (status.get("archived_at") or 0) >= int(newest)
            if status.get("copy") != lineage or not is_current:
                raise NotYet(f"{pod} has not replayed {lineage}: {status}")

    world.until("the standby site", await_replay)
    world.insist("a healthy site status", lambda: world.site("status"))
    with site.frozen():
        copy_tree(site.pods[0].volume / "pgdata.site", judge.DATA)
    where = f"`site status` exited with 0, and the copy at {site.name}"
    try:
        world.production.ledger.require(judge.read_copied_directory(), where, STATUS)
    except Unreadable as error:
        raise Violation(STATUS, f"{where} does not start: {error}") from None


def _check_stranded_rows(world: World, listed: list[Backup]) -> None:
    for site, stranded in world.stranded.items():
        missing, places = stranded - world.production.ledger.rows, _places(site, listed)
        while missing:
            if (found := next(places, None)) is None:
                rows = ", ".join(sorted(missing))
                raise Violation(WRITES, f"{rows} from before a takeover: in no lineage, and not set aside")
            missing -= found


def _places(site: Installation, listed: list[Backup]) -> Iterator[Rows]:
    """Yield the rows of each data directory that the site has set aside, and of each lineage."""
    for version in site.volumes.glob("*/**/global/pg_control"):
        data = version.parents[1]
        if data.name not in ("pgdata", "pgdata.site", "pgdata.incoming"):
            log(f"the judge reads {data}")
            copy_tree(data, judge.DATA)
            with suppress(Unreadable):
                yield judge.read_copied_directory()
    for backup in {one.lineage: one for one in listed}.values():
        yield restore(backup, to_end=True)
