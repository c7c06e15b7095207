"""Reduce pgBackRest's output for a failure to one line that names the repository, the cause and the remedy."""

from __future__ import annotations

import html
import re

from ha.backup.repository_config import UNKNOWN, Repository, repository_of
from ha.base.process import CommandFailed

__all__ = ["CONNECTION_FAILURES", "STORE_FULL", "failed"]

STORE_FULL = "StorageFull"
"""The error code with which the built-in S3 server reports a full volume."""
SECRET = "the Secret of backup.credentials"
ADDRESS = {
    "volume": "check the pod backup-0, the network policies, and backup.namespace if it is set",
    "s3": "check backup.endpoint, the server and the network policies",
    "azure": f"check the account in {SECRET}, DNS and the network policies",
    "": "check DNS, and that the network policies and firewalls let the instances reach it",
}
ACCESS = "to list the bucket, and to read, write and delete its objects"
UNTRUSTED, OTHER_NAME = r"unable to verify certificate", r"unable to find hostname"
UNREACHABLE = r"\bHostConnectError\b|unable to (connect to|get address for) '"
CONNECTION_FAILURES = (
    *(UNTRUSTED, OTHER_NAME, UNREACHABLE),
    # pgBackRest prints an error's number, or its name if it is nested or was retried.
    r"\[(049|101|103)\]:|\b(Service|Kernel|RepoInvalid)Error\b",
    r"\bTLS (syscall )?error\b|\btimeout after\b|\b(?i:eof) (while )?reading HTTP\b",
)
"""The patterns of all failures to exchange a request with the repository, also of those that have no known remedy."""
CAUSES: tuple[tuple[str, str, dict[str, str]], ...] = (
    (
        rf"\b({STORE_FULL}|QuotaExceeded|XMinioAdminBucketQuotaExceeded|XMinioStorageFull|Insufficient Storage)\b",
        "is full",
        {
            "volume": "enlarge it (kubectl edit pvc store-backup-0, which is store-NAME-backup-0 with the setting "
            "name), or delete an old lineage with `kube-flask backups --forget`",
            "": "enlarge it or its quota, or delete an old lineage with `kube-flask backups --forget`",
        },
    ),
    (
        r"\bAWS_WEB_IDENTITY_TOKEN_FILE\b",
        "has no keys",
        {
            "": f"put access-key-id and secret-access-key into {SECRET}, "
            "or set up web identity with backup.identity and restart the pods"
        },
    ),
    # pgBackRest reads the refusal of AWS's token service as credentials, and so does not report its reason.
    (
        r"\bAssumeRoleWithWebIdentityResult\b",
        "cannot be used, because AWS refuses the IAM role of backup.identity",
        {
            "": "let the role's trust policy allow sts:AssumeRoleWithWebIdentity for this cluster's OIDC provider and "
            "system:serviceaccount:NAMESPACE:postgres (NAME-postgres with the setting name)"
        },
    ),
    (
        r"unable to get authentication token|unable to read PEM|uri missing|\bJsonFormatError\b|ERROR: \[093\]"
        r"|'metadata\.google\.internal",
        "cannot be used without a token from Google",
        {
            "identity": "enable Workload Identity Federation for the node pool, or set backup.credentials",
            "": f"put a valid key.json of a service account into {SECRET}",
        },
    ),
    (
        r"\b(NoSuchBucket|ContainerNotFound)\b|HTTP request failed with 404\b.*\n.*\n *GET /storage/v1/b/[^/]+/o\?",
        "does not exist",
        {"": "create it, or correct backup.bucket"},
    ),
    (
        r"\b(AuthorizationHeaderMalformed|PermanentRedirect|IllegalLocationConstraintException|InvalidRegion)\b",
        "is in another region",
        {"": "correct backup.region and backup.endpoint"},
    ),
    (
        r"\b(retentionPolicyNotMet|RetentionPolicyNotMet|BlobImmutableDueToPolicy)\b",
        "forbids replacing files, which every backup does",
        {"": "use a bucket without a retention or immutability policy"},
    ),
    (
        r"invalid value for 'repo1-azure-key'",
        "has a key that is not base64",
        {"": f"put the storage account's access key as key into {SECRET}"},
    ),
    (r"\bRequestTimeTooSkewed\b", "refuses the time of the request", {"": "correct the clock of the node"}),
    (
        r'\b(AccessDenied|AuthorizationPermissionMismatch)\b|"reason": ?"forbidden"',
        "denies access",
        {"identity": f"allow the pods' workload identity {ACCESS}", "": f"allow the keys' owner {ACCESS}"},
    ),
    (
        r"HTTP request failed with (401|403)\b|\b(SignatureDoesNotMatch|InvalidAccessKeyId|InvalidToken)\b",
        "refuses the keys",
        {
            "volume": "they derive from the passphrase, so use that of the installation that owns the volume",
            "identity": "check backup.identity, or set backup.credentials",
            "": f"put valid keys into {SECRET}",
        },
    ),
    (
        r"\bwrong version number\b",
        "does not serve HTTPS on that port",
        {"": "correct backup.endpoint, or enable TLS on the server"},
    ),
    (
        UNTRUSTED,
        "presents a certificate that is not trusted",
        {
            "volume": "check that the pod backup-0 has the current certificate",
            "": f"put its CA as ca.crt into {SECRET}, or renew the certificate if it has expired",
        },
    ),
    (
        OTHER_NAME,
        "presents a certificate for another name",
        {"s3": "use a name from that certificate in backup.endpoint", "": "add that name to the certificate"},
    ),
    (UNREACHABLE, "cannot be reached", ADDRESS),
    (r"timeout after \d+ms waiting for (read from|write to) '[^']+:\d+'", "did not answer in time", ADDRESS),
    (
        r"\binvalid xml\b|unable to find child",
        "does not answer like an object store",
        {"s3": "set backup.endpoint to the server's S3 API", "": "check the proxies on the way to it"},
    ),
    # Decrypting with a wrong key usually gives bad padding (CryptoError), and otherwise garbage (FormatError).
    (
        r"\b(CryptoError|FormatError)\b",
        "was encrypted with another passphrase, or is damaged",
        {
            "volume": "put its passphrase into the backup Secret",
            "": "put its passphrase into the Secret of backup.passphrase_secret, or choose another backup.path",
        },
    ),
)
"""Each has a pattern, the cause, and the remedy by kind of repository, for a workload `identity`, or for all others."""
DETAILS = (
    r"<Code>(.*?)</Code>(?:\s*<Message>([^<\n]*))?",
    r'"message": ?"((?:[^"\\]|\\.)*)"',
    r"unable to get authentication token: (.*)",
    r"(unable to (?:connect to|get address for|verify certificate).*)",
    r"HTTP request failed with (\d+(?: \(.*?\))?)",
)
"""The server's own words, in an XML or JSON body, and otherwise pgBackRest's."""
OF_REPOSITORY = re.compile(r"\brepo1:|\bHTTP request\b|\bTLS\b|/(archive|backup)\.info\b")
"""Tells a failure of the repository from one of PostgreSQL or of the data volume."""
LISTINGS = {"info", "repo-ls"}
"""The commands that wait only for the repository. A backup that stalls may also wait for the disk."""
ASIDE = ("***", "HINT")
"""The beginnings of lines that add nothing to the cause."""
MAX_OUTPUT = 20_000
"""How much of the output's end is searched. A listing can print megabytes before it fails."""
MAX_LENGTH = 700
"""The error becomes part of the agent's status, which its peers must be able to read within their timeouts."""


def failed(error: Exception, repository: Repository = UNKNOWN) -> str:
    """Return the error in one line, without the hints that PostgreSQL and pgBackRest give after it.

    A failed command names its repository itself. `repository` is for pgBackRest's output in another kind of error.
    """
    if not isinstance(error, CommandFailed):
        # An error may quote an earlier result of this function.
        text = str(error)
        line = text if str(UNKNOWN) in text and "\n" not in text else _explained(text, repository)
    else:
        repository = repository_of(error.arguments)
        line = _explained(error.output[-MAX_OUTPUT:], repository) or str(error)
        # The output of a command that was killed at its timeout is empty, or the beginning of its result.
        is_silent = error.program == "pgbackrest" and (
            not error.output.strip() or LISTINGS & {*error.arguments}
        )
        if error.code is None and (is_silent or len(line) > MAX_LENGTH):
            line = f"{repository} did not answer in time: {_remedy(ADDRESS, repository)}"
    return line if len(line) <= MAX_LENGTH else f"{line[:MAX_LENGTH]} ..."


def _explained(text: str, repository: Repository) -> str:
    for pattern, cause, remedies in CAUSES:
        if re.search(pattern, text):
            return f"{repository} {cause}: {_remedy(remedies, repository)}{_detail(text)}"
    line = _last_error(text)
    if repository.kind and OF_REPOSITORY.search(text):
        return f"{repository} has failed: {line}{_detail(text)}"
    return line


def _remedy(remedies: dict[str, str], repository: Repository) -> str:
    return remedies.get(repository.kind if repository.has_keys else "identity") or remedies[""]


def _detail(text: str) -> str:
    found = next(filter(None, (re.search(pattern, text) for pattern in DETAILS)), None)
    return f" [{html.unescape(': '.join(filter(None, found.groups())))}]" if found else ""


def _last_error(text: str) -> str:
    # Take the last ERROR, because pgBackRest nests PostgreSQL's error inside its own.
    lines = [line.strip() for line in text[max(text.rfind("ERROR:"), 0) :].splitlines() if line.strip()]
    if not lines:
        return ""
    index = 0
    while lines[index].endswith(":") and index + 1 < len(lines) and not lines[index + 1].startswith(ASIDE):
        index += 1
    return lines[index].removesuffix(":")
