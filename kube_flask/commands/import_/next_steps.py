"""The steps that replace one release, and their ways back, as complete commands."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from kube_flask.commands.import_ import old_objects
from kube_flask.commands.import_.databases import SUPERUSER, application_role
from kube_flask.commands.import_.delivery import Delivery
from kube_flask.commands.import_.release import CHART
from kube_flask.commands.import_.step_commands import Commands, quoted, unless
from kube_flask.synth.settings.published_images import published

__all__ = ["Section", "steps", "ways_back"]

CHART_ADDRESS = f"oci://registry-1.docker.io/bitnamicharts/{CHART}"
Part = str | list[str]


@dataclass(frozen=True)
class Section:
    """A step. Each part is a paragraph, or a list of commands."""

    title: str
    parts: Sequence[Part]


def steps(delivery: Delivery) -> list[Section]:
    """Return the steps in their order."""
    run = Commands(delivery)
    images = quoted("kube-flask", "images", "--settings", delivery.settings)
    registry = (
        []
        if delivery.draft.value("images.registry")
        else [f"First set images.registry in {delivery.settings}."]
    )
    return [
        *[Section("0. Build the images", [*registry, [images]])] * (not published()),
        Section("1. Add kube-flask", list(_add(run))),
        Section("2. Switch", list(_switch(run))),
        Section("3. Remove the old chart", list(_remove(run))),
        Section("4. Delete the old database", list(_clean_up(run))),
    ]


def ways_back(delivery: Delivery) -> list[Section]:
    """Return the ways back. Each leads to the state before its step."""
    run = Commands(delivery)
    return [
        Section("Way back from step 3", list(_back_from_remove(run))),
        Section("Way back from step 2", list(_back_from_switch(run))),
        Section("Way back from step 1", list(_back_from_add(run))),
    ]


def _add(run: Commands) -> Iterator[Part]:
    delivery, instances = run.delivery, f"statefulset/{run.own('postgres')}"
    yield (
        "The check stops you if the upgrade would change the old instances. The last command lists each obstacle, and "
        "succeeds when none is left. The application still writes to the old database."
    )
    if not delivery.is_gitops:
        yield "From now on, an upgrade with the original chart removes kube-flask. Stop any pipeline that runs one."
    if not delivery.local:
        yield f"If `helm pull` fails, put the chart's .tgz into {delivery.folder}, and skip that command."
    if passwords := _passwords(run):
        yield "Charts before 16 need their generated passwords as values, so the commands write those into files."
    copy = [] if delivery.is_in_place else [delivery.chart]
    yield [
        old_objects.save_secrets(run),
        *passwords.values(),
        *_pull(run),
        *_ignore_folder(delivery),
        *run.edit("--apply", delivery.chart_edits(1)),
        run.synth(1),
        *(
            [
                run.check_files(),
                *run.push("Add kube-flask", *copy or [delivery.own_chart(1)]),
                run.wait("create", instances),
                run.rollout(instances),
            ]
            if delivery.is_gitops
            else run.upgrade(delivery.chart, _first_values(run), checks=True)
        ),
        run.move("--wait"),
    ]


def _ignore_folder(delivery: Delivery) -> list[str]:
    """Return the command that keeps the migration's folder out of the user's chart, if it lies within that."""
    folder, chart = delivery.folder.resolve(), delivery.chart.resolve()
    if folder == chart or not folder.is_relative_to(chart):
        return []
    # Without the first slash, Helm would also leave out a folder such as templates/migration.
    pattern = f"/{folder.relative_to(chart).as_posix()}/"
    return [f"printf '\\n%s\\n' {quoted(pattern)} >> {quoted(delivery.chart / '.helmignore')}"]


def _passwords(run: Commands) -> dict[str, str]:
    return {} if run.delivery.is_gitops else run.save_passwords()


def _first_values(run: Commands) -> str:
    return " ".join([run.reusing(run.delivery.values(1)), *(f"-f {file}" for file in _passwords(run))])


def _pull(run: Commands) -> list[str]:
    """Return the commands that download the installed version of postgresql-ha, unless import has copied it."""
    delivery, release = run.delivery, run.delivery.release
    if delivery.local:
        return []
    version = (
        release.version
        if re.fullmatch(r"\d+\.\d+\.\d+", release.version)
        else f"\"$({run.chart_label()} | sed 's/.*-//')\""
    )
    folder, chart = quoted(delivery.folder), quoted(delivery.old_chart)
    return [
        f"helm pull {CHART_ADDRESS} --version {version} --destination {folder}",
        f"mkdir -p {chart}",
        f"tar -xzf {folder}/{CHART}-*.tgz --strip-components=1 -C {chart}",
        f"rm {folder}/{CHART}-*.tgz",
    ]


def _switch(run: Commands) -> Iterator[Part]:
    delivery, is_online = run.delivery, not run.delivery.draft.value("move.pause")
    yield "This stops the old pgpool, so that all sessions go through kube-flask. " + (
        "The switch closes the open sessions, and new logins wait for a moment."
        if is_online
        else "The application then waits until the data is copied."
    )
    deliver = [
        # Without the old pgpool, the forwarders are the Service's only pods.
        run.rollout(f"deployment/{run.own('move-forwarder')}"),
        *run.edit("--apply", delivery.settings_edits(2), delivery.chart_edits(2)),
        run.synth(2),
        *(
            [
                run.check_files(),
                *run.push("Switch to kube-flask", delivery.own_chart(2)),
                run.wait("jsonpath={.spec.replicas}=0", _old_pgpool(run)),
            ]
            if delivery.is_gitops
            else run.upgrade(delivery.chart, run.reusing(delivery.values(2)), checks=True)
        ),
    ]
    finish = [*[run.move("restart")] * is_online, run.move("--wait")]
    if names := _new_names(run):
        yield from (deliver, f"Now give the application {names}. Its host and password stay.", finish)
    else:
        yield deliver + finish


def _new_names(run: Commands) -> str:
    draft = run.delivery.draft
    renamed = [(new, old) for new, old in draft.value("move.databases", {}).items() if new != old]
    user = [f"the user {application_role(draft)}"] * (draft.release.user == SUPERUSER)
    return " and ".join([*user, *(f"the database {new} instead of {old}" for new, old in renamed)])


def _remove(run: Commands) -> Iterator[Part]:
    delivery, release = run.delivery, run.delivery.release
    yield (
        "kube-flask takes over the old Service, and its pods restart one at a time. The old instances keep running "
        "for the way back, but the objects of `extraDeploy` are deleted. From now on, run neither `helm uninstall` "
        "nor `helm rollback` to a revision with the old chart."
    )
    if release.key:
        yield (
            "Some charts, such as Gitea's, derive their database settings only from an enabled subchart. If yours "
            "does, first write the same host, database, user and password into its own values."
            + " `--reuse-values` reads no edited file, so add yours to `helm upgrade` with -f."
            * (not delivery.is_gitops)
        )
    lock = delivery.chart / "Chart.lock"
    yield [
        *old_objects.keep(run),
        *run.edit("--apply", delivery.settings_edits(3), delivery.chart_edits(3)),
        *[quoted("rm", "-f", lock)] * (delivery.adds_condition and lock.exists()),
        run.synth(3),
        *(
            [
                *run.push("Remove postgresql-ha", delivery.own_chart(3)),
                run.wait("delete", f"deployment/{run.own('move-forwarder')}"),
            ]
            if delivery.is_gitops
            else _upgrade_without_old_chart(run)
        ),
        run.rollout(f"statefulset/{run.own('postgres')}"),
    ]


def _upgrade_without_old_chart(run: Commands) -> list[str]:
    delivery = run.delivery
    values = run.reusing(delivery.values(3)) if delivery.release.key else "--reset-values"
    return run.upgrade(delivery.delivered(3), values)


def _clean_up(run: Commands) -> Iterator[Part]:
    yield (
        "Wait until you have a backup from after the switch. "
        "This deletes the old volumes, and has no way back. Of the chart's Services and Secrets, only the "
        "application's remain."
    )
    yield old_objects.delete(run)


def _back_from_remove(run: Commands) -> Iterator[Part]:
    delivery, release = run.delivery, run.delivery.release
    forwarders, values = f"deployment/{run.own('move-forwarder')}", run.saved("values.yaml")
    yield "The application stays on kube-flask. To return to the old database, continue with the way back from step 2."
    if delivery.is_gitops:
        first = [*run.push("Start the forwarders", delivery.own_chart(3)), run.wait("create", forwarders)]
        second = [
            *run.push("Restore postgresql-ha", delivery.own_chart(2)),
            run.wait("create", _old_pgpool(run)),
        ]
    else:
        first = _upgrade_without_old_chart(run)
        old = run.reusing(delivery.old_values(3)) if release.key else f"--reset-values -f {values}"
        second = [*run.upgrade(delivery.chart, old, checks=True), *[f"rm {values}"] * (not release.key)]
    yield [
        # The first upgrade leaves the old chart out, also if step 3 has not run or was already taken back.
        *old_objects.keep(run),
        *run.edit("--undo", delivery.settings_edits(3)),
        run.synth(3, "--set", "move.keep_service=true"),
        *first,
        run.rollout(f"statefulset/{run.own('postgres')}"),
        run.rollout(f"deployment/{run.own('pgpool')}"),
        run.rollout(forwarders),
        *run.edit("--undo", delivery.chart_edits(3)),
        run.synth(2),
        *second,
        old_objects.stop_keeping(run),
    ]


def _back_from_switch(run: Commands) -> Iterator[Part]:
    delivery = run.delivery
    yield "The old database serves again. After the switch, `kube-flask move reopen` copies the later writes back."
    yield (
        "A second attempt needs `kube-flask move start` before step 2. After a switch, "
        "first drop kube-flask's databases."
    )
    reopen = [old_objects.save_secrets(run), run.move("reopen --yes")]
    deliver = [
        *run.edit("--undo", delivery.settings_edits(2), delivery.chart_edits(2)),
        run.synth(1),
        *(
            [
                *run.push("Return to postgresql-ha", delivery.own_chart(1)),
                run.wait("jsonpath={.status.readyReplicas}", _old_pgpool(run)),
            ]
            if delivery.is_gitops
            else run.upgrade(delivery.chart, run.reusing(delivery.old_values(2)), checks=True)
        ),
        run.rollout(_old_pgpool(run)),
    ]
    if _new_names(run):
        # The old pgpool does not know the new user.
        is_open = run.move("--json") + """ | grep -Eq '"phase": *"(reopened|stopped)"'"""
        yield from (reopen, "Now give the application its old user and database again.", [is_open, *deliver])
    else:
        yield reopen + deliver


def _back_from_add(run: Commands) -> Iterator[Part]:
    delivery, forwarders = run.delivery, run.own("move-forwarder")
    yield (
        "This removes kube-flask, but keeps its volumes. "
        "A second attempt therefore needs `kube-flask move start` in step 1, "
        "and after a switch you first drop the copied databases there."
    )
    yield "If kube-flask has never reached the old database, leave out `kube-flask move stop`."
    # Helm deletes only the objects of the last successful revision, so those of a failed step 1 would stay.
    record = unless(
        f"{run.helm('status')} | grep 'STATUS: deployed'",
        run.upgrade(delivery.chart, _first_values(run), checks=True)[0],
        run.helm("upgrade", quoted(delivery.chart), _first_values(run)),
    )
    yield [
        # Without the forwarders, only the old pgpool serves the application.
        run.require("jsonpath={.status.readyReplicas}", _old_pgpool(run)),
        old_objects.save_secrets(run),
        run.move("stop --yes"),
        *[record] * (not delivery.is_gitops),
        run.kubectl(f"scale deployment/{forwarders} --replicas=0"),
        *[run.wait("delete", "pod -l kube-flask/move-forwarder")] * (not delivery.is_gitops),
        *run.edit("--undo", delivery.chart_edits(1)),
        quoted(*["git"] * delivery.is_gitops, "rm", "-rf", delivery.own_chart(1)),
        *(
            [*run.push("Remove kube-flask"), run.wait("delete", f"deployment/{forwarders}")]
            if delivery.is_gitops
            else run.upgrade(delivery.chart, run.reusing(delivery.old_values(1)), checks=True)
        ),
    ]


def _old_pgpool(run: Commands) -> str:
    return f"deployment/{run.delivery.release.named('pgpool')}"
