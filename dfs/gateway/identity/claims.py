"""What the claims of a provider mean for an account: its name, address and groups. Pure."""

import re
import unicodedata
from typing import Any

from anyascii import anyascii

from dfs.gateway.identity.providers import Provider

Claims = dict[str, Any]

STEM_MAX = 28  # letters of a name, before the number that makes it unique
PROFILE = ("preferred_username", "email", "name")
_SERVICE_ACCOUNT = "system:serviceaccount:"  # of Kubernetes; NAMESPACE:NAME follows
_OPAQUE = re.compile(r"[0-9a-f-]{20,}")  # such as a UUID


def groups_in(claims: Claims, provider: Provider) -> set[str]:
    """The claim may be nested, as `realm_access.roles`. In an object, the keys are the groups."""
    found = claims.get(provider.groups_claim)
    if found is None:
        found = claims
        for part in provider.groups_claim.split("."):
            found = found.get(part) if isinstance(found, dict) else None
    names = found if isinstance(found, list | dict) else [found]
    return {name for name in names if isinstance(name, str)}


def group_claim_names(provider: Provider) -> tuple[str, str]:
    """Return the top-level claims that may have the groups."""
    return provider.groups_claim, provider.groups_claim.partition(".")[0]


def has_too_many_groups(claims: Claims, provider: Provider) -> bool:
    """Whether the groups are left out for their number, as Entra ID does above 200."""
    elsewhere = claims.get("_claim_names")
    is_elsewhere = isinstance(elsewhere, dict) and provider.groups_claim in elsewhere
    is_flagged = provider.groups_claim == "groups" and bool(claims.get("hasgroups"))
    return provider.groups_claim not in claims and (is_elsewhere or is_flagged)


def trusted_email(claims: Claims, provider: Provider) -> str:
    """Return the person's address; "" if people may have chosen it freely."""
    verified = claims.get("email_verified", claims.get("xms_edov"))
    is_from_entra = verified is None and "tid" in claims  # the tenant's administrators set it
    is_trusted = verified in (True, "true") or is_from_entra or provider.trusts_email
    email = claims.get("email")
    return email if is_trusted and isinstance(email, str) else ""


def name_stem(claims: Claims) -> str:
    """Return the first name that colleagues would know: one in Latin letters, and no number."""
    wishes = [_without_domain(str(claims.get(claim) or "")) for claim in PROFILE]
    if (subject := str(claims.get("sub"))).startswith(_SERVICE_ACCOUNT):
        wishes.append(subject.removeprefix(_SERVICE_ACCOUNT).replace(":", "."))
    wishes.sort(key=lambda wish: not _is_latin(wish))
    stems = [re.sub(r"[^a-z0-9_.-]", "", anyascii(wish).lower()).lstrip(".-") for wish in wishes]
    for stem in stems:
        if re.match(r"_*[a-z]", stem) and not _OPAQUE.fullmatch(stem):
            return stem[:STEM_MAX]
    return f"user{next(filter(None, stems), '')}"[:STEM_MAX]


def _without_domain(login: str) -> str:
    """Return ann for ann@corp.example and CORP\\ann."""
    return re.split("[@#]", login)[0].rpartition("\\")[2]


def _is_latin(text: str) -> bool:
    return all("LATIN" in unicodedata.name(letter, "") for letter in text if letter.isalpha())
