from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.presets import PRESETS
from kube_flask.synth.settings.timing import PROFILES

File = Callable[[str], Path]


@pytest.fixture
def file(tmp_path: Path) -> File:
    """Write a settings file."""

    def write(text: str, name: str = "my.yaml") -> Path:
        (tmp_path / name).write_text(text)
        return tmp_path / name

    return write


def test_no_input_gives_the_defaults() -> None:
    assert load() == Settings()


def test_later_sources_win(file: File) -> None:
    given = load(
        "kind", file("pgpool: {replicas: 3}\ntodo: {replicas: 4, pool_size: 1}"), ["todo.replicas=5"]
    )
    assert (given.backup.kind, given.pgpool.replicas, given.todo.replicas) == ("volume", 3, 5)


def test_a_partly_configured_group_keeps_its_other_values(file: File) -> None:
    given = load("kind", file("postgres:\n  resources:\n    cpu: 300m"))
    assert given.postgres.resources.cpu == "300m"
    assert given.postgres.resources.memory == load("kind").postgres.resources.memory


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.yaml", "# fünf\r\npostgres:\r\n  nodes: 5\r\n"),
        ("a.json", '{"postgres": {"nodes": 5}}'),
        ("a.toml", "[postgres]\r\nnodes = 5 # fünf\r\n"),
    ],
)
def test_every_format_is_read_in_the_encodings_that_it_allows(
    tmp_path: Path, name: str, text: str, encoding: str
) -> None:
    (tmp_path / name).write_bytes(text.encode(encoding))
    if (name, encoding) == ("a.toml", "utf-16"):
        with pytest.raises(UsageError, match="save it as UTF-8"):
            load(file=tmp_path / name)
    else:
        assert load(file=tmp_path / name).postgres.nodes == 5


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16-le"])
def test_another_encoding_is_refused_with_the_cause(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "a.yaml").write_bytes("# fünf\npostgres: {nodes: 5}".encode(encoding))
    with pytest.raises(UsageError, match="save it as UTF-8"):
        load(file=tmp_path / "a.yaml")


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("zones: HARD\nmin_zones: '3'", "zones: hard\nmin_zones: 3"),
        ("preset: GKE\ntiming: Fast", "preset: gke\ntiming: fast"),
        ("postgres: {nodes: '1', readers: 2.0}", "postgres: {nodes: 1, readers: 2}"),
        (
            "pgpool: {node_local: 'True', service_type: nodeport}",
            "pgpool: {node_local: true, service_type: NodePort}",
        ),
        ("cluster_scoped: 'no'", "cluster_scoped: false"),
        (
            "databases: {a: }\nroles: {b: {access: {a: READ}}}",
            "databases: {a: }\nroles: {b: {access: {a: read}}}",
        ),
        (
            "postgres: {pods: {tolerations: [{key: A, operator: exists, effect: noexecute, tolerationSeconds: '9'}]}}",
            "postgres: {pods: {tolerations: [{key: A, operator: Exists, effect: NoExecute, tolerationSeconds: 9}]}}",
        ),
        ("---\nzones: hard # a\u00a0: b:\u00a0c\n---\n", "zones: hard"),
    ],
)
def test_an_unambiguous_spelling_is_accepted(file: File, written: str, meant: str) -> None:
    assert load(file=file(written)) == load(file=file(meant)) != Settings()


def test_text_keeps_its_spelling(file: File) -> None:
    annotations = {"a": "TRUE", "b": "3", "c": "10\u00a0GB"}
    text = "postgres: {pods: {annotations: {a: 'TRUE', b: '3', c: 10\u00a0GB}}}"
    assert load(file=file(text)).postgres.pods.annotations == annotations


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("timing.child_nodes_disconnect_s=30", "is not a setting; .*; remove it"),
        ("timing.health_check_max_retries=3", "is not a setting; .*; remove it"),
        ("postgres.parameters.update_process_title=off", "always on"),
    ],
)
def test_a_setting_that_had_no_effect_is_refused(name: str, words: str) -> None:
    with pytest.raises(UsageError, match=words):
        load(sets=[name])


@pytest.mark.parametrize(("profile", "children"), [("safe", 240), ("fast", 200)])
def test_only_the_profile_sizes_the_poolers(profile: str, children: int) -> None:
    slow = ["timing.reconnect_attempts=10", "timing.connect_timeout_s=5", "timing.monitor_interval_s=9"]
    for more in ([], slow):
        assert load(sets=[f"timing={profile}", *more]).num_init_children == children


@pytest.mark.parametrize(
    ("sets", "warns"),
    [
        (["timing.monitor_interval_s=4"], True),
        (["timing.monitor_interval_s=5"], False),
        (["timing.monitor_interval_s=1", "timing.primary_visibility_consensus=true"], False),
        (["timing=bitnami", "timing.allow_unsafe=true"], False),
        ([], False),
    ],
)
def test_a_monitor_interval_that_counts_as_5_gives_one_warning(sets: list[str], warns: bool) -> None:
    warnings: list[str] = []
    load("kind", sets=sets, say=warnings.append)
    line = "--set: timing.monitor_interval_s is 4, which counts as 5 unless timing.primary_visibility_consensus is true"
    assert warnings == ([line] if warns else [])


@pytest.mark.parametrize(
    "text", ["", "# nothing yet", "postgres: {}", "postgres:\n  # nodes: 5", "databases:"]
)
def test_an_empty_file_changes_nothing_and_gives_a_warning(file: File, text: str) -> None:
    warnings: list[str] = []
    path = file(text)
    assert load(file=path, say=warnings.append) == Settings()
    # Warn, because the command that should have written the file may have failed.
    assert warnings == ([] if ":" in text else [f"{path}: has no settings"])


def test_a_file_can_select_a_preset(file: File) -> None:
    base = file("preset: single-node\npostgres: {resources: {cpu: 300m}}", "base.yaml")
    given = load(file=[base, file("databases: {shop: {}}")])
    assert given == load("single-node", base, ["databases.shop="])
    assert given.anti_affinity == "soft"
    assert load("kind", base) == load("kind", sets=["postgres.resources.cpu=300m"])


@pytest.mark.parametrize("preset", [None, *PRESETS])
def test_a_higher_memory_request_raises_the_default_limit(file: File, preset: str | None) -> None:
    usual = load(preset).postgres.resources
    more = load(preset, file("postgres: {resources: {memory: 7Gi}}")).postgres.resources
    less = load(preset, file("postgres: {resources: {memory: 200Mi}}")).postgres.resources
    assert (more.memory, more.memory_limit, less.memory_limit) == ("7Gi", "7Gi", usual.memory_limit)


def test_one_tag_sets_all_images_and_can_be_overridden_per_image() -> None:
    tags = load(sets=["images.tag=1.10", "images.tag.postgres=0123456"]).images.tag
    assert (tags.todo, tags.postgres, tags.pgpool) == ("1.10", "0123456", "1.10")


@pytest.mark.parametrize("profile", PROFILES)
def test_a_timing_profile_sets_its_values(profile: str) -> None:
    timing = load("kind", sets=[f"timing={profile}", "timing.allow_unsafe=true"]).timing
    assert timing.profile == profile
    assert {name: getattr(timing, name) for name in PROFILES[profile]} == PROFILES[profile]


def test_an_explicit_value_overrides_the_timing_profile() -> None:
    timing = load("kind", sets=["timing.profile=fast", "timing.reconnect_attempts=4"]).timing
    assert (timing.reconnect_attempts, timing.wal_sender_timeout_s) == (4, 2)


@pytest.mark.parametrize("preset", PRESETS)
def test_presets_run_the_default_timing_profile(preset: str) -> None:
    assert load(preset).timing.profile == "safe"


INVALID = {
    "node: 5": "node is not a setting; did you mean",
    "postgres: {node: 5}": "postgres.node is not a setting; did you mean postgres.nodes",
    "nodes: 5": "did you mean postgres.nodes",
    "colour: red": "valid settings are namespace, ",
    "postgres: {nodes: 4}": "postgres.nodes is 4; a quorum needs an odd number: choose 1, 3 or 5",
    "postgres: {nodes: 2}": "choose 1, 3 or 5",
    "postgres: {nodes: '03'}": "postgres.nodes is '03'; write a whole number",
    "postgres: {nodes: 3.000}": "write a whole number",
    "postgres: {nodes: true}": "write a whole number",
    "postgres: {nodes: }": "postgres.nodes has no value; write one, or remove the line",
    "postgres: 5": "postgres is a group of settings; give postgres.nodes",
    "postgres: {resources: {memory: 4096}}": "postgres.resources.memory is 4096; a unit is missing: write 4Gi",
    "postgres: {resources: {memory: '4096'}}": "postgres.resources.memory is 4096; a unit is missing: write 4Gi",
    "postgres: {resources: {memory: 1500}}": "a unit is missing: write 1500Mi",
    "storage: {size: 20}": "storage.size is 20; a unit is missing: write 20Gi",
    "todo: {resources: {memory: 256}}": "a unit is missing: write 256Mi or 256Gi",
    "postgres: {resources: {cpu: '2000'}}": "postgres.resources.cpu is 2000 cores; write 2000m for 2, or 2000000m",
    "pgpool: {resources: {cpu: 250}}": "pgpool.resources.cpu is 250 cores; write 250m for 0.25, or 250000m",
    "postgres: {resources: {cpu: true}}": "postgres.resources.cpu is a word that YAML reads as true; put it in quotes",
    "postgres: {replicas: 5}": "postgres.replicas is not a setting; did you mean postgres.nodes?",
    "replicas: 5": "replicas is not a setting; did you mean postgres.nodes?",
    "pgpool: {nodes: 3}": "did you mean pgpool.replicas?",
    "persistence: {size: 8Gi}": "did you mean storage.size?",
    "backup: {enabled: true}": "did you mean backup.kind?",
    "restore: {at: 2026-12-20}": "is 2026-12-20; add a time and its zone, such as 2026-12-20T14:03:00+01:00",
    "preset: eks": "preset is 'eks'; write autopilot or gke or kind or single-node",
    "databases: {shop: {owner: no}}": "databases.shop.owner is a word that YAML reads as false; put it in quotes",
    "databases: {shop-a: , shop_a: }": "databases.shop_a and shop-a would share a Secret",
    "storage: {storageClassName: ssd}": "did you mean storage.class_name?",
    "tls: {enabled: true}": "tls.enabled is not a setting; did you mean tls.mode?",
    "postgres: {pods: {annotations: {example.org/cost: 00420}}}": "is 00420, which YAML reads as the number 272; put",
    "images: {tag: {postgres: 2026-12-21}}": "images.tag.postgres is 2026-12-21, which YAML reads as a date; put it in",
    "databases: {no: {}}": 'YAML reads `no` as false (line 1); write "no"',
    "images:\n  registry:\u00a0host/db": ("line 2 has a no-break space"),
    "images:\n\u00a0\u00a0registry: host/db": "line 2 has a no-break space",
    "postgres: {parameters: {statement_timeout: 1:30}}": "statement_timeout is '1:30'; write 90s",
    "postgres: {parameters: {max_wal_size: 50GB}}": "max_wal_size is 50GB, which does not fit storage.size",
    "secret: db-shop\ndatabases: {shop: {}}": "secret results in the Secret db-shop, which belongs to the role shop",
    "secret: db\ndatabases: {backup: {}}": "secret results in the Secret db-backup, which belongs to the role backup",
    "namespace: {name: x}": "namespace is one value, not a group; write text",
    "namespace: My_Shop": "namespace is 'My_Shop'; write the name of a namespace",
    "images: {tag: 1.10}": "images.tag is 1.10, which YAML reads as the number 1.1; put it in quotes",
    "images: {tag: 17}": "images.tag is 17, which YAML reads as a number; put it in quotes",
    "images: {tag: 'a b'}": "write an image tag",
    "images: {registry: 'host/x:tag'}": "images.registry is 'host/x:tag'; write host",
    "images: {pull_policy: Sometimes}": "write IfNotPresent or Always or Never",
    "anti_affinity: none": "anti_affinity is 'none'; write hard or soft",
    "storage: {size: 10 GB}": "storage.size is '10 GB'; write 10Gi",
    "storage: {size: ten}": "storage.size is 'ten'; write a quantity such as 512Mi or 10Gi",
    "storage: {size: 2Gi}": "storage.size is 2Gi; choose at least 3Gi, which WAL, a clone next to the old data",
    "postgres: {resources: {cpu: '0'}}": "postgres.resources.cpu is '0'; write a quantity",
    "postgres: {resources: {memory: 9Gi, memory_limit: 3Gi}}": "memory_limit is 3Gi, less than memory (9Gi); raise it",
    "postgres: {shared_buffers_mb: 4096}": "postgres.resources.memory_limit is 3Gi; with 790 connections it must be",
    "pgpool: {clients_per_s: 500}": "raise it or lower pgpool.clients_per_s",
    "pgpool: {replicas: 1}": "pgpool.replicas is 1; choose at least 2",
    "todo: {enabled: true, pool_size: 200}": "todo.pool_size is 200, so the application can open",
    "todo: {node_port: 80}": "todo.node_port is 80; choose 30000 to 32767, or 0",
    "todo: {load_balancer_class: 'a b'}": "todo.load_balancer_class is 'a b'; write a load balancer class",
    "todo: {load_balancer_class: x, service_type: NodePort}": "requires service_type LoadBalancer; set that or",
    "timing: quick": "timing.profile is 'quick'; write fast or safe or bitnami",
    "timing: bitnami": "timing.profile is bitnami, the slow timeouts of Bitnami's chart; choose fast or safe",
    "timing: {wal_sender_timeout_s: 1}": "one late report would disconnect it; choose 2 or more",
    "timing: {profile: fast, primary_visibility_consensus: true}": "lets one standby cancel every election",
    "failpoints: {gate_open: true}": "failpoints.gate_open disables a safety mechanism; remove it, or add --allow",
    "failpoints: {allowed: true, hold_before_promote: 60}": "hold_before_promote is 60; choose 0 to 15 seconds",
    "failpoints: {gate: true}": "failpoints.gate is not a setting",
    "todo: {replicas: 2}\ntodo: {workers: 3}": "'todo' is given twice (line 2); keep one",
    "todo: {replicas: 2, replicas: 3}": "'replicas' is given twice",
    "- a": "contains a list, not a mapping; write settings such as",
    "a: [": "is not valid YAML at line 1, column 5",
    "a: 1\n---\nb: 2": "has 2 YAML documents",
    "1: 2": "the key 1 is not a string; put it in quotes",
    "? {a: 1}\n: 2": "found unhashable key",
}


@pytest.mark.parametrize("text", INVALID)
def test_an_invalid_file_is_rejected_with_a_one_line_message(file: File, text: str) -> None:
    path = file(text)
    with pytest.raises(UsageError) as caught:
        load(file=path)
    message = str(caught.value)
    assert message.startswith(f"{path}: ")
    assert INVALID[text] in message
    assert "\n" not in message


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ("postgres.nodes", "--set postgres.nodes: write it as setting=value"),
        ("postgres.nodes=4", "--set: postgres.nodes is 4; "),
        ("postgres.nodes=many", "--set: postgres.nodes is 'many'; write a whole number"),
        ("=3", "--set:  is not a setting"),
        ("failpoints.gate_open=true", "--set: failpoints.gate_open disables a safety mechanism"),
        ("failpoints.gate_open=maybe", "--set: failpoints.gate_open is 'maybe'; write true or false"),
        ("postgres=3", "--set: postgres is a group of settings"),
    ],
)
def test_an_invalid_flag_is_rejected_with_a_message(given: str, message: str) -> None:
    with pytest.raises(UsageError) as caught:
        load(sets=[given])
    assert str(caught.value).startswith(message)


def test_a_later_file_overrides_an_earlier_one(file: File) -> None:
    base = file("databases: {shop: {}}\npostgres: {nodes: 5}", "base.yaml")
    given = load(file=[base, file("postgres: {nodes: 3}\ndatabases: {blog: {}}")])
    assert (given.postgres.nodes, list(given.databases)) == (3, ["shop", "blog"])


def test_yaml_anchors_and_merge_keys_are_expanded(file: File) -> None:
    text = "{shop: &usual {extensions: [pg_trgm], owner: me}, stock: {<<: *usual, owner: you}, blog: *usual}"
    given = load(file=file(f"databases: {text}")).databases
    assert {name: (one.owner, one.extensions) for name, one in given.items()} == {
        "shop": ("me", ("pg_trgm",)),
        "stock": ("you", ("pg_trgm",)),
        "blog": ("me", ("pg_trgm",)),
    }


def test_numbers_and_booleans_are_accepted_as_in_manifests(file: File) -> None:
    text = (
        "{pods: {annotations: {prometheus.io/scrape: true, a: 'off'}}, resources: {cpu: 2, cpu_limit: 2.5}}"
    )
    given = load(file=file(f"postgres: {text}")).postgres
    assert given.pods.annotations == {"prometheus.io/scrape": "true", "a": "off"}
    assert (given.resources.cpu, given.resources.cpu_limit) == ("2", "2.5")


def test_json_with_a_duplicate_key_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text('{"todo": {"replicas": 2, "replicas": 3}}')
    with pytest.raises(UsageError, match="'replicas' is given twice"):
        load(file=tmp_path / "a.json")


@pytest.mark.parametrize("name", ["missing.yaml", "."])
def test_a_file_that_cannot_be_read_is_named(tmp_path: Path, name: str) -> None:
    with pytest.raises(UsageError, match="cannot be read"):
        load(file=tmp_path / name)


def test_a_twin_is_a_member_of_its_role_and_shares_its_databases(file: File) -> None:
    given = load(file=file("databases: {shop: , blog: }\nroles: {shop_2: {twin_of: shop}}"))
    [twin] = [one for one in given.logins if one.name == "shop_2"]
    assert (twin.role.member_of, twin.databases) == (("shop",), ("shop",))


def test_databases_roles_and_parameters_have_user_defined_keys(file: File) -> None:
    text = """
databases:
  shop: {owner: seller, extensions: [pg_trgm], locale: de_DE.UTF-8}
  blog:
roles: {report: {in: [pg_read_all_data], databases: [shop], connections: 20}}
postgres: {parameters: {jit: off, auto_explain.log_min_duration: 250, session_preload_libraries: auto_explain}}
"""
    given = load(file=file(text), sets=["databases.blog.owner=writer", "postgres.parameters.work_mem=16MB"])
    assert {name: one.owner for name, one in given.databases.items()} == {"shop": "seller", "blog": "writer"}
    assert given.roles["report"].member_of == ("pg_read_all_data",)
    assert given.postgres.parameters == {
        "jit": "off",
        "auto_explain.log_min_duration": "250",
        "session_preload_libraries": "auto_explain",
        "work_mem": "16MB",
    }


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("databases: [shop]", "databases is a list; write {shop: {}}"),
        (
            "databases: {shop: {extension: [a]}}",
            "databases.shop.extension is not a setting; did you mean databases.shop.extensions?",
        ),
        ("databases: {shop: {extensions: 'a, b'}}", "extensions is 'a, b'; write a list: [a, b]"),
        ("databases: {Shop: }", "databases.Shop is 'Shop'; write a database's name"),
        ("databases: {shop: {owner: monitor}}", "databases.shop.owner uses the reserved role name monitor"),
        ("databases: {shop: {locale: fr}}", "databases.shop.locale is 'fr'; write a locale such as"),
        ("databases: {postgres: }", "databases.postgres is a reserved database name"),
        ("roles: {a: {in: [b]}}", "roles.a.in names b; there is no such role"),
        ("roles: {a: {in: [b]}, b: {in: [a]}}", "roles.a.in makes a a member of itself"),
        ("roles: {a: {in: [pg_read_server_files]}}", "can read every password in the pod"),
        (
            "roles: {a: {databases: [shop]}}",
            "roles.a.databases names shop, which is not listed in `databases`",
        ),
        ("roles: {a-b: , a_b: }", "would share a Secret"),
        ("roles: {a: {twin_of: b}}", "roles.a.twin_of names b; there is no such role"),
        ("roles: {a: {twin_of: a}}", "roles.a.twin_of names a; there is no such role"),
        ("roles: {a: {twin_of: b}, b: {twin_of: a}}", "names b, which is a twin itself"),
        (
            "roles: {a: , b: {twin_of: a}, c: {twin_of: a}}",
            "roles.c.twin_of names a, which already has the twin b",
        ),
        ("roles: {a: , b: {twin_of: a, in: [pg_monitor]}}", "gives b exactly the privileges of a"),
        ("roles: {a: {in: [b]}, b: {twin_of: a}}", "gives b exactly the privileges of a"),
        ("roles: {a: , a_current: {twin_of: a}}", "needs the Secret db-a-current"),
    ],
)
def test_invalid_databases_and_roles_are_rejected(file: File, text: str, message: str) -> None:
    with pytest.raises(UsageError) as refused:
        load(file=file(text))
    assert message in str(refused.value)


@pytest.mark.parametrize(
    ("sets", "port"),
    [
        ([], 30080),
        (["namespace=kube-flask"], 30080),
        (["namespace=shop"], 0),
        (["todo.node_port=30080", "namespace=shop"], 30080),
    ],
)
def test_the_default_node_port_applies_only_in_the_default_namespace(sets: list[str], port: int) -> None:
    assert load(sets=sets).todo.node_port == port
