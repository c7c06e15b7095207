"""Starts one application with default database settings, and writes through its HTTP API until it exits.

The argument names the application, and DB_HOST, DB_NAME, DB_USER and DB_PASSWORD its database. With DATABASE_CA, it
gets the TLS settings of docs/how-to/applications.md. Each attempt is printed as a line of JSON.
The applications listen on the loopback interface, and make no outbound calls.
"""

import json
import os
import subprocess
import sys
import time
import uuid
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import ProxyHandler, Request, build_opener

INTERVAL_S, REQUEST_S, START_S = 1 / 3, 15, 300
WRITES_AT_ONCE = int(os.environ.get("WRITES_AT_ONCE") or REQUEST_S / INTERVAL_S + 1)
LOG, PORT = Path("application.log"), 5432
HOST, NAME, USER, PASSWORD = (os.environ[f"DB_{key}"] for key in ("HOST", "NAME", "USER", "PASSWORD"))
CA = os.environ.get("DATABASE_CA", "")
Write = Callable[[str], object]
Started = tuple[subprocess.Popen[bytes], Write]

GITEA = f"""
[database]
DB_TYPE = postgres
HOST = {HOST}:{PORT}
NAME = {NAME}
USER = {USER}
PASSWD = `{PASSWORD}`
SSL_MODE = {"require" if CA else "disable"}
[server]
HTTP_ADDR = 127.0.0.1
DISABLE_SSH = true
OFFLINE_MODE = true
[security]
INSTALL_LOCK = true
[indexer]
ISSUE_INDEXER_TYPE = db
[cron.update_checker]
ENABLED = false
"""
UNLIMITED = {"per_second": 1000, "burst_count": 1000}
SYNAPSE = {
    "database": {
        "name": "psycopg2",
        "args": {"host": HOST, "dbname": NAME, "user": USER, "password": PASSWORD},
    },
    "server_name": "localhost",
    "listeners": [
        {"port": 3001, "type": "http", "bind_addresses": ["127.0.0.1"], "resources": [{"names": ["client"]}]}
    ],
    "report_stats": False,
    "federation_domain_whitelist": [],
    "trusted_key_servers": [],
    "signing_key_path": "signing.key",
    "macaroon_secret_key": uuid.uuid4().hex,
    "enable_registration": True,
    "enable_registration_without_verification": True,
    "rc_message": UNLIMITED,
}


def call(method: str, url: str, body: object = None, token: str = "") -> Any:
    """Send a request to the application, and return its answer. Raises OSError."""
    headers = {"Content-Type": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    data = None if body is None else json.dumps(body).encode()
    request = Request(f"http://127.0.0.1:{url}", data, headers, method=method)
    try:
        with build_opener(ProxyHandler({})).open(request, timeout=REQUEST_S) as response:
            return json.load(response)
    except HTTPError as error:
        raise OSError(f"{error.code} {error.read(200)!r}") from None


def run(*command: str) -> str:
    """Run a step of the installation, and return its output."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=START_S, check=False)
    if done.returncode:
        sys.exit(f"{command} exited with {done.returncode}: {(done.stdout + done.stderr)[-2000:]}")
    return done.stdout


def serve(probe: Callable[[], object], *command: str) -> subprocess.Popen[bytes]:
    """Start the application, and wait until `probe` succeeds."""
    with LOG.open("w") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    deadline = time.monotonic() + START_S
    while process.poll() is None and time.monotonic() < deadline:
        try:
            probe()
        except OSError:
            time.sleep(0.5)
        else:
            return process
    sys.exit(f"the application did not start: {LOG.read_text()[-2000:]}")


def gitea() -> Started:
    """Start Gitea. A write opens an issue."""
    Path("app.ini").write_text(GITEA)
    program = "/opt/gitea", f"--work-path={Path.cwd()}", f"--config={Path.cwd()}/app.ini"
    user = f"user{uuid.uuid4().hex[:8]}"
    run(*program, "migrate")
    account = f"--username={user}", f"--email={user}@example.org", "--must-change-password=false"
    run(*program, "admin", "user", "create", *account, "--random-password")
    token = run(*program, "admin", "user", "generate-access-token", account[0], "--raw").split()[-1]
    process = serve(lambda: call("GET", "3000/api/v1/user", None, token), *program, "web")
    call("POST", "3000/api/v1/user/repos", {"name": "notes"}, token)
    return process, lambda title: call(
        "POST", f"3000/api/v1/repos/{user}/notes/issues", {"title": title}, token
    )


def synapse() -> Started:
    """Start Synapse. A write sends a message to a room."""
    Path("homeserver.yaml").write_text(json.dumps(SYNAPSE))
    program = "python3", "-m", "synapse.app.homeserver", "--config-path=homeserver.yaml"
    run(*program, "--generate-keys")
    process, api = (
        serve(lambda: call("GET", "3001/_matrix/client/versions"), *program),
        "3001/_matrix/client/v3",
    )
    account = {"password": uuid.uuid4().hex, "auth": {"type": "m.login.dummy"}}
    token = call("POST", f"{api}/register", account)["access_token"]
    send = f"{api}/rooms/{quote(call('POST', f'{api}/createRoom', {}, token)['room_id'])}/send/m.room.message"
    return process, lambda text: call("PUT", f"{send}/{text}", {"msgtype": "m.text", "body": text}, token)


def graphile() -> Started:
    """Start Graphile Worker. A write adds a job, and waits until it has run."""
    os.environ["DATABASE_URL"] = f"postgres://{USER}:{quote(PASSWORD, safe='')}@{HOST}:{PORT}/{NAME}"
    if CA:
        Path("ca.crt").write_text(CA)
        os.environ |= {"PGSSLMODE": "require", "NODE_EXTRA_CA_CERTS": str(Path("ca.crt").resolve())}

    def write(token: str) -> object:
        return call("POST", f"3002/{token}", {})

    return serve(lambda: write("first"), "/opt/node", "/opt/queue.mjs"), write


def attempt(write: Write) -> None:
    """Write once, and print the outcome."""
    token, began, error = uuid.uuid4().hex, time.time(), ""
    try:
        write(token)
    except Exception as failure:  # noqa: BLE001  The executor would hide any other error.
        error = repr(failure)
    line = json.dumps({"token": token, "began": began, "ended": time.time(), "error": error})
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def main(name: str) -> None:
    """Write at a fixed rate, also while earlier requests wait, unless WRITES_AT_ONCE of them do."""
    process, write = {"gitea": gitea, "synapse": synapse, "graphile": graphile}[name]()
    waiting: list[Future[None]] = []
    with ThreadPoolExecutor(WRITES_AT_ONCE) as pool:
        while process.poll() is None:
            waiting = [one for one in waiting if not one.done()]
            if len(waiting) < WRITES_AT_ONCE:
                waiting.append(pool.submit(attempt, write))
            time.sleep(INTERVAL_S)
    sys.exit(f"the application exited with {process.returncode}: {LOG.read_text()[-2000:]}")


if __name__ == "__main__":
    main(sys.argv[1])
