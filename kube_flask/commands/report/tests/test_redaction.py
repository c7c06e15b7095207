"""What a report's redaction removes, and what it keeps."""

import base64
import json
import time
from urllib.parse import quote, quote_plus

import pytest

from kube_flask.commands.report.redaction import LAST_APPLIED, REDACTED, Redactor, secret_values

HIDDEN = "hunter2"


def secret(**values):
    return {"data": {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}}


@pytest.mark.parametrize(
    "text",
    [
        "STATEMENT:  ALTER ROLE shop PASSWORD 'hunter2'",
        "STATEMENT:  alter user shop with encrypted password E'it\\'s hunter2';",
        "STATEMENT:  CREATE ROLE shop\n\tLOGIN PASSWORD\n\t'a\n\thunter2'",
        "STATEMENT:  CREATE ROLE shop PASSWORD $x$hunter2$x$",
        'STATEMENT:  CREATE ROLE shop PASSWORD "hunter2"',
        "STATEMENT:  CREATE ROLE shop PASSWORD hunter2",
        "STATEMENT:  CREATE ROLE shop PASWORD 'hunter2'",
        'ERROR:  syntax error at or near "hunter2" at character 27',
        "CONTEXT:  SQL statement \"EXECUTE 'ALTER ROLE shop PASSWORD ''hunter2'''\"",
        "CREATE USER MAPPING FOR shop SERVER s OPTIONS (user 'a', password 'hunter2')",
        "CREATE SUBSCRIPTION s CONNECTION 'host=a password=''a hunter2'' user=b' PUBLICATION p",
        "host=a password='a\\' hunter2' user=b",
        "host=a password = hunter2",
        "PGPASSWORD=hunter2 psql",
        "postgresql://shop:a/b@hunter2@db:5432/shop",
        "jdbc:postgresql://db/shop?user=a&password=hunter2",
        '{"read_token": "a hunter2"}',
        '"{\\"password\\": \\"hunter2\\"}"',
        "repo1-cipher-pass=hunter2",
        "--repo1-s3-key-secret hunter2",
        "AWS_SECRET_ACCESS_KEY: hunter2",
        "https://bucket/file?X-Amz-Signature=hunter2",
        "Authorization: Basic hunter2",
        "sent Bearer hunter2",
        "eyJhbGciOiJSUzI1.hunter2.c2ln",
        "UPDATE pg_authid SET x = 'SCRAM-SHA-256$4096:c2FsdA==$hunter2+/=:a2V5'",
        "-----BEGIN EC PRIVATE KEY-----\nhunter2\n-----END EC PRIVATE KEY-----",
        "-----BEGIN PRIVATE KEY-----\nhunter2\n",
    ],
)
def test_text_that_looks_like_a_secret_is_removed(text):
    found = Redactor().text(f"before\n{text}\n")
    assert HIDDEN not in found
    assert found.startswith("before\n")


@pytest.mark.parametrize(
    "text",
    [
        'FATAL:  password authentication failed for user "shop"',
        'MountVolume.SetUp failed for volume "tls" : secret "kube-flask-tls" not found',
        "host   all          all       all         scram-sha-256",
        "DETAIL:  Key (id)=(1) already exists.",
        "apiVersion: rbac.authorization.k8s.io/v1",
        "https://127.0.0.1:6443/api",
        "decision follow postgres-1, epoch 4: STREAM",
    ],
)
def test_what_a_diagnosis_needs_stays(text):
    assert Redactor().text(text) == text


def test_the_next_log_entry_stays():
    assert Redactor().text("PASSWORD 'a\n\tb'\nLOG:  next\n") == f"PASSWORD {REDACTED}\nLOG:  next\n"


def test_a_known_value_is_removed_in_every_spelling():
    value = "p@ss w'rd/\"é\\0123456789"
    redactor = Redactor.of(secret_values([secret(anything=value + "\n")]))
    spellings = (
        value,
        quote(value, safe=""),
        quote_plus(value),
        json.dumps(value)[1:-1],
        value.replace("'", "''"),
    )
    assert {redactor.text(f"<{one}>") for one in spellings} == {f"<{REDACTED}>"}
    for prefix in ("", "a", "a:"):
        encoded = base64.b64encode(f"{prefix}{value} and more".encode()).decode()
        assert encoded[8:24] not in redactor.text(encoded)


def test_names_and_addresses_in_a_secret_stay():
    values = {
        "user": "the_shop",
        "PGPORT": "5432",
        "ro-host": "pgpool-ro",
        "DB_LOGIN": "the_shop",
        "debug": "true",
    }
    url, key = "postgresql://the_shop:a%20long%20one@db/shop", "first line of the key\nsecond line of the key"
    found = secret_values([secret(**values, password="abc", uri=url, pem=key)])
    assert found == {"abc", url, "a long one", key, *key.splitlines()}
    assert Redactor.of(found).text("abc, abcdef") == f"{REDACTED}, abcdef"


def test_one_match_does_not_hide_another():
    redactor = Redactor.of(["password", "two words here"])
    assert (
        redactor.text("password=hunter2\ntoken=two words here.")
        == f"{REDACTED}={REDACTED}\ntoken={REDACTED}."
    )


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("abcdefgh", "#"),
        ("abcdefg", "abcdefg"),
        ("<abcdefghij> <abcdefghi>", "<#> <#i>"),
        ("<abcdefghijklmn>", "<#>"),
        ("<xyxyxyxyxy> xyxyxyx", "<#> xyxyxyx"),
    ],
)
def test_values_that_overlap_or_begin_alike_are_removed_whole(text, expected):
    redactor = Redactor(frozenset({"abcdefgh", "abcdefghij", "ghijklmn", "xyxyxyxy"}))
    assert redactor.text(text) == expected.replace("#", REDACTED)


def test_a_text_is_not_searched_once_for_each_value():
    class Values(frozenset):
        passes = 0

        def __iter__(self):
            self.passes += 1
            return super().__iter__()

    values = Values({"first value", "second value"})
    assert Redactor(values).document({"a": ["first value", "b"]}) == {"a": [REDACTED, "b"]}
    assert values.passes == 1


def test_objects_lose_secret_fields_and_keep_references():
    reference = {"name": "PGPASSWORD", "valueFrom": {"secretKeyRef": {"name": "db-shop", "key": "password"}}}
    kept = {"env": [reference, {"name": "TZ", "value": "UTC"}], "automountServiceAccountToken": True}
    hidden = {
        "annotations": {LAST_APPLIED: '{"value":"hunter2"}', "vault/token": HIDDEN},
        "env": [{"name": "LICENSE_KEY", "value": HIDDEN}, {"name": "URL", "value": "redis://:hunter2@cache"}],
        "args": ["--password", HIDDEN, "--api-key=hunter2"],
    }
    assert Redactor().document(kept) == kept
    assert HIDDEN not in json.dumps(Redactor().document(hidden))


@pytest.mark.full
@pytest.mark.parametrize("unit", ["a", "://a:", "alter role ", "password ", "--", "eyJ-", 'token="', " "])
def test_a_hostile_log_takes_linear_time(unit):
    def seconds(size):
        began = time.process_time()
        Redactor().text(unit * (size // len(unit)))
        return time.process_time() - began

    assert seconds(80_000) < 20 * max(seconds(10_000), 0.005)
