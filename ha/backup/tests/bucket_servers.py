"""Run MinIO, Azurite and fake-gcs-server under the clouds' host names, in a network that has only loopback.

pgBackRest then uses the configuration of a real installation, and no request can leave the machine.
"""

import base64
import hmac
import json
import os
import shutil
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from e2e.support.conda_programs import conda_programs
from e2e.support.flux_programs import UNOPTIMIZED
from ha.base.atomic_file import put
from ha.base.settings import Backup
from ha.base.tests.test_settings import backup_settings
from ha.net import x509
from kube_flask.base.settings import Settings, cache_dir
from kube_flask.base.shell import Shell
from kube_flask.base.waiting import wait_for
from kube_flask.offline import gobuild

MINIO = "minio-server=2025.01.20.14.49.07", "minio-client=2025.08.13.08.35.41"
AZURITE = "azurite@3.38.0"
FAKE_GCS = gobuild.Program(
    "fake-gcs-server", "gcs", "github.com/fsouza/fake-gcs-server", compiler=UNOPTIMIZED
)
S3, AZURE, GCS = "s3.example.test", "acme.blob.core.windows.net", "storage.googleapis.com"
STS, OAUTH, DOWN, MISNAMED = "sts.amazonaws.com", "oauth2.googleapis.com", "down.test", "misnamed.test"
ADDRESSES = {S3: "127.0.0.2", AZURE: "127.0.0.3", GCS: "127.0.0.4", STS: "127.0.0.5", OAUTH: "127.0.0.5"}
WITHOUT_CERTIFICATE = {"localhost": "127.0.0.1", DOWN: "127.0.0.6", MISNAMED: ADDRESSES[S3]}
REGION, USER, SECRET = "eu-central-1", "administrator", "the-secret-of-the-tests"
AZURE_KEY = base64.b64encode(SECRET.encode()).decode()
GOOGLE_ACCOUNT = "backups@acme.iam.gserviceaccount.com"
START_S = 300


@dataclass(frozen=True)
class Bucket:
    """The `backup` settings, and the files of the mounted Secrets."""

    settings: Backup
    files: dict[str, str | None]

    def but(self, files=(), **settings) -> "Bucket":
        """Return a copy with other settings or files. None removes a file."""
        return Bucket(replace(self.settings, **settings), self.files | dict(files))


class Tokens(BaseHTTPRequestHandler):
    """The token services of AWS and Google, which none of the three servers has."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Refuse a role, as AWS does if it does not trust the service account. Other paths have a web page."""
        if "AssumeRoleWithWebIdentity" in self.path:
            self._answer(403, "<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>")
        else:
            self._answer(200, "<html><body>Welcome<br></body></html>")

    def do_POST(self) -> None:
        """Give a token to the only service account that exists."""
        [assertion] = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())["assertion"]
        if json.loads(base64.urlsafe_b64decode(assertion.split(".")[1] + "=="))["iss"] == GOOGLE_ACCOUNT:
            self._answer(200, json.dumps({"access_token": "t", "token_type": "Bearer", "expires_in": 3600}))
        else:
            self._answer(
                400, json.dumps({"error": "invalid_grant", "error_description": "account not found"})
            )

    def _answer(self, status: int, body: str) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def handle(self) -> None:
        """Serve a connection, which a client that distrusts the certificate resets."""
        with suppress(OSError):
            super().handle()

    def log_message(self, *_) -> None:
        """Log nothing."""


def google_key(account: str = GOOGLE_ACCOUNT) -> str:
    """Return the key.json of a service account."""
    pem = rsa.generate_private_key(65537, 2048).private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()
    )
    return json.dumps(
        {"client_email": account, "private_key": pem.decode(), "token_uri": f"https://{OAUTH}/token"}
    )


@dataclass(frozen=True)
class Servers:
    """Administers the running servers. `folder` has their data and logs."""

    folder: Path
    minio: Path

    def mc(self, *words: str | Path) -> None:
        """Run MinIO's client, for which the server is named `s3`."""
        environment = {"MC_HOST_s3": f"https://{USER}:{SECRET}@{S3}", "SSL_CERT_FILE": self.folder / "ca.crt"}
        environment["HOME"] = self.folder
        subprocess.run([self.minio / "mc", *words], env=environment, check=True, timeout=START_S)

    def bucket(self, kind: str, name: str, *mc_options: str) -> Bucket:
        """Create a bucket, and return what a user would write for it. Every kind gets keys."""
        files = {"password": "a passphrase", "ca.crt": (self.folder / "ca.crt").read_text()}
        bucket = Bucket(backup_settings(kind, bucket=name), files)
        if kind == "s3":
            self.mc("mb", f"--region={REGION}", *mc_options, f"s3/{name}")
            return bucket.but({"access-key-id": USER, "secret-access-key": SECRET}, host=S3, region=REGION)
        if kind == "gcs":
            self._send("POST", f"https://{GCS}/storage/v1/b", {}, json.dumps({"name": name}).encode())
            return bucket.but({"key.json": google_key()})
        # https://learn.microsoft.com/rest/api/storageservices/authorize-with-shared-key
        headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2021-08-06"}
        lines = "PUT", *[""] * 11, *map(":".join, headers.items()), f"/acme/{name}", "restype:container"
        signature = base64.b64encode(hmac.digest(SECRET.encode(), "\n".join(lines).encode(), "sha256"))
        headers["Authorization"] = f"SharedKey acme:{signature.decode()}"
        self._send("PUT", f"https://{AZURE}/{name}?restype=container", headers)
        return bucket.but({"account": "acme", "key": AZURE_KEY})

    def _send(self, method: str, url: str, headers: dict[str, str], body: bytes | None = None) -> None:
        context = ssl.create_default_context(cafile=self.folder / "ca.crt")
        opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
        opener.open(Request(url, body, headers, method=method), timeout=START_S).close()


def _azurite(settings: Settings) -> Path:
    """Return Azurite's blob server, after installing it if the cache lacks it."""
    folder = settings.cache / AZURITE
    if not folder.exists():
        if not shutil.which("npm"):
            pytest.skip("installs Azurite with npm")
        # The folder gets its name last, so that an interrupted download is not taken for a complete one.
        draft = folder.with_name(f"{AZURITE}.draft")
        install = ["npm", "install", "--ignore-scripts", "--no-audit", f"--prefix={draft}", AZURITE]
        Shell(settings.logs / "azurite.log").run(install)
        draft.rename(folder)
    return folder / "node_modules/.bin/azurite-blob"


@contextmanager
def _only_loopback(hosts: Path) -> Iterator[None]:
    """Give this thread, and all that it starts, a network and an /etc/hosts of its own."""
    with open("/proc/thread-self/ns/net") as network, open("/proc/thread-self/ns/mnt") as mounts:
        folder = os.getcwd()
        os.unshare(os.CLONE_NEWNET | os.CLONE_NEWNS)
        try:
            subprocess.run(["mount", "--make-rprivate", "/"], check=True)
            subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            os.setns(network, os.CLONE_NEWNET)
            # A thread cannot change its mounts while it shares its working directory with the threads that it started.
            os.unshare(os.CLONE_FS)
            os.setns(mounts, os.CLONE_NEWNS)
            os.chdir(folder)


@contextmanager
def _process(folder: Path, host: str, command: list, **environment: str) -> Iterator[None]:
    log = folder / f"{host}.log"
    with log.open("w") as file:
        environment |= {"PATH": os.environ["PATH"], "HOME": str(folder)}
        child = subprocess.Popen(command, cwd=folder, env=environment, stdout=file, stderr=file)

    def is_listening() -> bool:
        assert child.poll() is None, log.read_text()
        with socket.socket() as probe:
            return probe.connect_ex((host, 443)) == 0

    try:
        wait_for(is_listening, timeout_s=START_S, interval_s=0.1)
        yield
    finally:
        child.kill()
        child.wait()


@contextmanager
def _token_services(certificate: Path, key: Path) -> Iterator[None]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with ThreadingHTTPServer((STS, 443), Tokens) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


@contextmanager
def bucket_servers(folder: Path) -> Iterator[Servers]:
    """Install the servers unless the cache has them, and run them."""
    if os.getuid():
        pytest.skip("a network namespace needs root")
    settings = Settings(root=Path(__file__).parents[3], cache=cache_dir(os.environ))
    minio, azurite = conda_programs(settings, "minio", *MINIO), _azurite(settings)
    fake_gcs = gobuild.ensure(Shell(settings.logs / "fake-gcs-server.log"), settings, FAKE_GCS)

    now, life = datetime.now(UTC), timedelta(days=1)
    ca = x509.new_ca("buckets", now, life)
    pair = x509.leaf(list(ADDRESSES), now, life, ca)
    # MinIO expects these two names.
    certificate, key = folder / "public.crt", folder / "private.key"
    hosts = "".join(f"{address} {name}\n" for name, address in (ADDRESSES | WITHOUT_CERTIFICATE).items())
    for name, content in (
        ("ca.crt", ca.certificate_pem),
        (certificate, pair.certificate_pem),
        (key, pair.key_pem),
        ("hosts", hosts),
    ):
        put(folder / name, content)

    s3 = [minio / "minio", "server", f"--address={ADDRESSES[S3]}:443", f"--certs-dir={folder}", "s3"]
    of_minio = {
        "ROOT_USER": USER,
        "ROOT_PASSWORD": SECRET,
        "SITE_REGION": REGION,
        "BROWSER": "off",
        "UPDATE": "off",
    }
    azure = [
        azurite,
        "--blobHost",
        ADDRESSES[AZURE],
        "--blobPort",
        "443",
        "--cert",
        certificate,
        "--key",
        key,
    ]
    azure += ["--inMemoryPersistence", "--disableTelemetry"]
    gcs = [
        fake_gcs,
        f"-host={ADDRESSES[GCS]}",
        "-port=443",
        "-backend=memory",
        f"-external-url=https://{GCS}",
    ]
    gcs += [f"-cert-location={certificate}", f"-private-key-location={key}"]
    with ExitStack() as stack:
        for one in (
            _only_loopback(folder / "hosts"),
            _token_services(certificate, key),
            _process(folder, S3, s3, **{f"MINIO_{name}": value for name, value in of_minio.items()}),
            _process(folder, AZURE, azure, AZURITE_ACCOUNTS=f"acme:{AZURE_KEY}"),
            _process(folder, GCS, gcs),
        ):
            stack.enter_context(one)
        servers = Servers(folder, minio)
        servers.mc("ready", "s3")
        yield servers
