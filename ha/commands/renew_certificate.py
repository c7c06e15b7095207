"""The Job `certificates`: make the platform's own certificate, renew it, and replace the authority that signs it.

Each run takes one step at most, and whoever has the Secret of before that step understands whoever has the next.
So a new authority is trusted first, then signs, and then the former one goes.
"""

from __future__ import annotations

import argparse
import re
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import Enum

from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509 import Certificate, DNSName, SubjectAlternativeName, load_pem_x509_certificates

from ha.net import x509
from ha.net.kubernetes import ApiError, KubernetesApi

__all__ = ["Issued", "Step", "Wanted", "after", "main", "next_step"]

AUTHORITY_LIFE = timedelta(days=3650)
SETTLED = timedelta(minutes=4, seconds=30)
"""By then all pods show a new certificate and trust what came with it (ha/net/certificate_reload.py)."""
CLOCK_SKEW = timedelta(hours=1)
"""A CA that becomes valid within this time is kept: clients may have copied it, and this node's clock may be behind."""
KEY = re.compile(rb"-----BEGIN PRIVATE KEY-----.*?-----END PRIVATE KEY-----", re.DOTALL)
CONFLICT = 409


class Step(Enum):
    """What a run does; each but the first makes a new certificate."""

    NOTHING = "is kept as it is"
    BEGIN = "has a new authority and its certificate"
    RENEW = "has a renewed certificate"
    TRUST = "names a second authority, which is to replace the first"
    SIGN = "has a certificate of the second authority"
    DROP = "no longer names the former authority"


@dataclass(frozen=True)
class Wanted:
    """What the settings say. generation: another number asks for another authority."""

    names: tuple[str, ...]
    life: timedelta
    generation: int


@dataclass(frozen=True)
class Issued:
    """What the Secret holds; of two authorities the former comes first."""

    leaf: Certificate
    authorities: tuple[x509.Pair, ...]

    @classmethod
    def read(cls, values: Mapping[str, bytes]) -> Issued | None:
        """Parse the keys of the Secret; None if they are not what this Job writes."""
        try:
            certificates = load_pem_x509_certificates(values["ca.crt"])
            keys = [load_pem_private_key(key, None) for key in KEY.findall(values["ca.key"])]
            ours = [key for key in keys if isinstance(key, EllipticCurvePrivateKey)]
            pairs = tuple(x509.Pair(*pair) for pair in zip(certificates, ours, strict=True))
            return cls(load_pem_x509_certificates(values["tls.crt"])[0], pairs)
        except (KeyError, ValueError, TypeError):
            return None

    @property
    def signer(self) -> x509.Pair | None:
        """The authority of the certificate."""
        return next((one for one in self.authorities if one.certificate.subject == self.leaf.issuer), None)


def next_step(has: Issued | None, wanted: Wanted, now: datetime) -> Step:
    """Decide. A change of authority that nobody asked for waits for renewals: clients need time to learn of it."""
    if has is None or has.signer is None or has.signer.certificate.not_valid_after_utc <= now:
        return Step.BEGIN
    # A node whose clock was ahead has issued it.
    if has.leaf.not_valid_before_utc > now:
        return Step.BEGIN if _is_from_the_future(has.signer, now) else Step.RENEW
    made = has.leaf.not_valid_before_utc + x509.BACKDATED
    life = has.leaf.not_valid_after_utc - made
    names = has.leaf.extensions.get_extension_for_class(SubjectAlternativeName).value
    is_old = now - made >= life / 2
    is_asked = any(_generation(one) != wanted.generation for one in has.authorities)
    if is_old or (is_asked and now - made >= SETTLED):
        if len(has.authorities) > 1:
            return Step.DROP if has.signer is has.authorities[-1] else Step.SIGN
        ends_soon = has.signer.certificate.not_valid_after_utc - now < 3 * wanted.life
        return Step.TRUST if is_asked or ends_soon else Step.RENEW
    is_wanted = life == wanted.life and set(names.get_values_for_type(DNSName)) == set(wanted.names)
    return Step.NOTHING if is_wanted else Step.RENEW


def after(step: Step, has: Issued | None, wanted: Wanted, now: datetime) -> dict[str, str]:
    """Return the keys of the Secret after this step."""
    authorities = list(has.authorities) if has and step is not Step.BEGIN else []
    authorities = [one for one in authorities if not _is_from_the_future(one, now)]
    if step in (Step.BEGIN, Step.TRUST):
        # Clients find an authority by its name, so no two have the same.
        name = f"kube-flask {secrets.token_hex(4)} {wanted.generation}"
        authorities.append(x509.authority(name, now, AUTHORITY_LIFE))
    if step is Step.DROP:
        authorities = authorities[-1:]
    kept = has.signer if has and step in (Step.RENEW, Step.TRUST) else None
    leaf = x509.leaf(wanted.names, now, wanted.life, kept or authorities[-1])
    return {
        "tls.crt": leaf.certificate_pem,
        "tls.key": leaf.key_pem,
        "ca.crt": "".join(one.certificate_pem for one in authorities),
        "ca.key": "".join(one.key_pem for one in authorities),
    }


def _is_from_the_future(authority: x509.Pair, now: datetime) -> bool:
    return authority.certificate.not_valid_before_utc > now + CLOCK_SKEW


def _generation(authority: x509.Pair) -> int:
    number = authority.certificate.subject.rfc4514_string().rpartition(" ")[2]
    return int(number) if number.isdecimal() else 0


def renew(api: KubernetesApi, secret: str, wanted: Wanted, now: datetime, forget: str = "") -> str:
    """Take the step that is due, and return what to print. Raises ApiError, and SystemExit with a sentence.

    forget: the labels of finished Jobs that an apply must run again once this has made a certificate.
    """
    values, version = api.versioned_secret(secret)
    has = Issued.read(values)
    if values and "ca.key" not in values:
        raise SystemExit(f"the Secret {secret} is not this Job's: name it as tls.secret, or delete it")
    step = next_step(has, wanted, now)
    if step is not Step.NOTHING:
        try:
            api.replace_tls_secret(secret, after(step, has, wanted, now), version)
        except ApiError as error:
            if error.status != CONFLICT:
                raise
            return f"the Secret {secret} was written by another run meanwhile"
        if forget:
            api.delete_finished_jobs(forget)
    return f"the Secret {secret} {step.value}"


def main(argv: Sequence[str]) -> None:
    """Read the command line, then do it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--secret", required=True)
    parser.add_argument("--valid-min", type=int, required=True)
    parser.add_argument("--authority", type=int, required=True)
    parser.add_argument("--forget", default="", metavar="LABELS")
    parser.add_argument("names", nargs="+")
    args = parser.parse_args(argv)
    wanted = Wanted(tuple(args.names), timedelta(minutes=args.valid_min), args.authority)
    now = datetime.now(UTC).replace(microsecond=0)
    try:
        print(renew(KubernetesApi(), args.secret, wanted, now, args.forget))
    except ApiError as error:
        raise SystemExit(str(error)) from error
