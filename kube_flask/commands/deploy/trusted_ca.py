"""Refuses a `tls.secret` whose `ca.crt` or host names would keep every new pod from starting."""

from collections.abc import Mapping, Sequence

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

from kube_flask.installation.diagnosis import Problem
from kube_flask.synth.settings import Settings

__all__ = ["KEYS", "internal_names", "problem"]

KEYS = "ca.crt", "tls.crt"


def internal_names(settings: Settings) -> list[str]:
    """Return the host names that the pods verify (ha/net/certificate_reload.py)."""
    readers = (
        f"postgres-reader-{number}.postgres-reader" for number in range(settings.postgres.readers or 0)
    )
    backup = ["backup"] if settings.backup.kind == "volume" else []
    return [*settings.members, *map(settings.host, ("pgpool", *readers, *backup))]


def problem(secret: str, public: Mapping[str, str], names: Sequence[str] = ()) -> Problem | None:
    """Return what is wrong with the Secret's `KEYS`. `public` is empty if they were not read."""
    if not public:
        return None
    certificates = {}
    for key in KEYS:
        try:
            certificates[key] = x509.load_pem_x509_certificates(public[key].encode())
        except ValueError, x509.InvalidVersion:
            what = f"the Secret {secret} has no certificate in the key {key}, or a damaged one"
            return Problem(what, "put it there in PEM format, because the pods verify each other with it")
    leaf, *intermediates = certificates["tls.crt"]
    if _is_trusted(leaf, intermediates, certificates["ca.crt"]):
        hosts = _hosts(leaf)
        missing = [one for one in names if not hosts & {one, f"*.{one.partition('.')[2]}"}]
        what = f"tls.crt of the Secret {secret} lacks {', '.join(missing)}, so no pod would start"
        return Problem(what, "issue it with the names in docs/how-to/tls.md") if missing else None
    what = f"no CA in ca.crt of the Secret {secret} has issued tls.crt, so no pod would start"
    return Problem(what, "put the issuing CA into ca.crt, or append the intermediate CAs to tls.crt")


def _is_trusted(
    leaf: x509.Certificate, intermediates: Sequence[x509.Certificate], trusted: Sequence[x509.Certificate]
) -> bool:
    """Return whether signatures lead from the leaf to a trusted certificate, through intermediates in any order."""
    reached, pending = {leaf}, [leaf]
    while pending:
        certificate = pending.pop()
        if any(_has_issued(issuer, certificate) for issuer in trusted):
            return True
        issuers = {issuer for issuer in intermediates if _has_issued(issuer, certificate)} - reached
        reached |= issuers
        pending += issuers
    return False


def _has_issued(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def _hosts(certificate: x509.Certificate) -> set[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound, x509.DuplicateExtension, ValueError:
        return set()
    return {name.lower() for name in names.get_values_for_type(x509.DNSName)}
