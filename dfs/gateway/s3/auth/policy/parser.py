"""Reads a policy: every part of it is either understood, or named in a fault.

A new policy with a fault is refused. An earlier release may have stored one, so the result always
has a policy for the evaluator, too. It gives no more access than the text could have meant:

- An Allow loses the principals, actions and resources that are not understood. If anything that
  restricts it is not understood, it is left out.
- A Deny loses the restrictions that are not understood. A misspelled action stands for all similar
  ones, and any other misspelled item for everything.

What asks for nothing is no fault: the actions, resources and principals of other services, and an
Allow that can never apply. A Deny that can never apply is one, since it looks like protection.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from dfs.gateway.s3.auth.policy import actions, conditions, spelling, variables
from dfs.gateway.s3.auth.policy.actions import Target
from dfs.gateway.s3.auth.policy.operators import items, matches
from dfs.gateway.s3.auth.policy.spelling import shown

ARN = "arn:aws:s3:::"
WITH_VARIABLES = "2012-10-17"
PLACE = "Place"  # in a parsed statement: its number and Sid in the text, for messages
_VERSIONS = (WITH_VARIABLES, "2008-10-17")
_OF_POLICY = ("Version", "Id", "Statement")
_OF_KEYS = ("Sid", "Effect", "Action", "NotAction", "Resource", "NotResource", "Condition")
_OF_BUCKETS = (*_OF_KEYS, "Principal", "NotPrincipal")
_PRINCIPAL_KINDS = ("AWS", "CanonicalUser")
_USER_ARN = re.compile(r"arn:aws:iam::(?:[^:*?]+:root|(?:\*|[^:*?]*):user/[^*?]+)")
_BUCKET_START = re.compile(r"[a-z0-9.-]*(?:[*?]|\$\{)|[a-z0-9.-]+(?:/.|\Z)", re.DOTALL)
_OF_OTHER_SERVICE = re.compile(
    r"(?!arn:|aws:)(?:[a-z0-24-9]{3}|[a-z0-9-]{4,}):"
)  # and no slip of s3
_OTHER_ARN = re.compile(r"arn:aws:(?:[a-z0-24-9]{3}|[a-z0-9-]{4,}):[^:]*:[^:]*:.")
_SERVICE = re.compile(r"[a-z0-9.-]+\.amazonaws\.com")  # these send no requests here
_EXAMPLES = {"Principal": '{"AWS": "NAME"}', "Action": "s3:GetObject", "Resource": f"{ARN}photos/*"}

Statement = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Parsed:
    """Each statement of `policy` has a principal, an action and a resource, or their negations."""

    policy: Mapping[str, list[Statement]]
    faults: tuple[str, ...]


def parse(document: Any, bucket: str | None) -> Parsed:
    """`bucket` is None for the policy of a key or session, which names no principals."""
    if not isinstance(document, dict):
        return Parsed({"Statement": []}, ("a policy is a JSON object with a Statement",))
    faults, statements = _faults_of_top(document), []
    has_variables = document.get("Version") == WITH_VARIABLES
    for number, given in enumerate(items(document.get("Statement")), 1):
        reader = _Reader(given, bucket, has_variables=has_variables)
        sid = given.get("Sid") if isinstance(given, dict) else None
        place = f"statement {number}" + (f" ({shown(sid)})" if sid else "")
        statements += [statement | {PLACE: place} for statement in reader.read()]
        faults += [f"statement {number}: {fault}" for fault in reader.faults]
    return Parsed({"Statement": statements}, tuple(faults))


def _faults_of_top(document: dict[str, Any]) -> list[str]:
    faults = _unknown_elements(document, _OF_POLICY, "a policy")
    if not document.get("Statement"):
        faults.append("a policy is a JSON object with a Statement")
    if document.get("Version", WITH_VARIABLES) not in _VERSIONS:
        faults.append(f"{shown(document['Version'])} is no Version: give {WITH_VARIABLES}")
    return faults


def _unknown_elements(given: dict[str, Any], known: tuple[str, ...], whose: str) -> list[str]:
    remedy = f"use {', '.join(known)}"
    strange = (name for name in given if name not in known)
    return [spelling.unknown(f"element of {whose}", name, known, remedy) for name in strange]


def targets_of(resource: str) -> list[Target]:
    """The kinds of resources that an understood pattern can match."""
    if matches(resource, ARN):
        return list(Target)
    if _OTHER_ARN.match(resource):
        return []
    name = variables.VARIABLE.sub("x", resource)
    if "/" in name:
        return [Target.OBJECT]
    return [Target.BUCKET, Target.OBJECT] if re.search(r"[*?]", name) else [Target.BUCKET]


class _Reader:
    """Reads one statement."""

    def __init__(self, given: Any, bucket: str | None, *, has_variables: bool) -> None:
        self._given: Statement = given if isinstance(given, dict) else {}
        self._bucket, self._has_variables = bucket, has_variables
        self._allows = self._given.get("Effect") == "Allow"
        self._lacks_restriction = False
        self.faults: list[str] = []

    def read(self) -> list[Statement]:
        known = _OF_BUCKETS if self._bucket else _OF_KEYS
        whose = "a statement" if self._bucket else "a key's statement"
        for fault in _unknown_elements(self._given, known, whose):
            self._note_lost_restriction(fault)
        if self._given.get("Effect") not in ("Allow", "Deny"):
            self.faults.append("the Effect of a statement is Allow or Deny")
        statement: Statement = {"Effect": "Allow" if self._allows else "Deny"}
        statement |= self._principals() if self._bucket else {"Principal": ["*"]}
        statement |= self._element("Action", self._fault_of_action, _similar_actions)
        statement |= self._element("Resource", self._fault_of_resource)
        statement["Condition"] = self._condition(statement)
        more = self._for_other_targets(statement)
        return [] if self._allows and self._lacks_restriction else [statement, *more]

    def _note_lost_restriction(self, fault: str) -> None:
        self.faults.append(fault)
        self._lacks_restriction = True

    def _element(
        self,
        name: str,
        fault_of: Callable[[str], str],
        meanings: Callable[[str], list[str]] = lambda text: ["*"],
        values_of: Callable[[Any], list[Any]] = items,
    ) -> Statement:
        """Read `name` or its negation. `meanings` are those of a misspelled item in a Deny."""
        present = [one for one in (name, f"Not{name}") if one in self._given]
        values = values_of(self._given[present[0]]) if len(present) == 1 else []
        if not values:
            fault = f"it needs either {name} or Not{name}, such as {_EXAMPLES[name]}"
            self._note_lost_restriction(fault)
            return {name: ["*"]}
        understood = []
        for value in values:
            of_shape = f"{shown(value)} is no {name}: give one such as {_EXAMPLES[name]}"
            fault = fault_of(value) if isinstance(value, str) else of_shape
            if not fault:
                understood.append(value)
            elif present != [name]:
                self._note_lost_restriction(fault)
            else:
                self.faults.append(fault)
                understood += [] if self._allows else meanings(str(value))
        return {present[0]: understood}

    # -- principals

    def _principals(self) -> Statement:
        if self._allows and "NotPrincipal" in self._given:
            self._note_lost_restriction("NotPrincipal is for a Deny")
        found = self._element("Principal", _fault_of_principal, values_of=_listed_principals)
        return {
            name: [one for one in named if not _SERVICE.fullmatch(one)]
            for name, named in found.items()
        }

    # -- actions and resources

    def _fault_of_action(self, action: str) -> str:
        if actions.meant_by(action):
            return ""
        nearest = [one for one in _similar_actions(action) if one != "*"]
        # If it is a slip after all, it must not weaken a Deny or an exception.
        is_harmless = not nearest or (self._allows and "Action" in self._given)
        if _OF_OTHER_SERVICE.match(action) and is_harmless:
            return ""
        remedy = f"did you mean {nearest[0]}?" if nearest else "give one such as s3:GetObject"
        return f"{shown(action)} is no Action: {remedy}"

    def _fault_of_resource(self, resource: str) -> str:
        if resource == "*" or _OTHER_ARN.match(resource):
            return ""
        name = resource.removeprefix(ARN)
        if name == resource or not _BUCKET_START.match(name):
            example = f"{ARN}{self._bucket or 'photos'}/*"
            return f"{shown(resource)} is no Resource: give one such as {example}"
        if self._bucket and not matches(name.partition("/")[0], self._bucket):
            return f"{shown(resource)} is not of this bucket: give {ARN}{self._bucket}/*"
        return self._fault_of_variables(resource)

    def _fault_of_variables(self, text: str) -> str:
        if variables.has_any(text) and not self._has_variables:
            return f'variables need "Version": "{WITH_VARIABLES}" in the policy'
        return conditions.fault_of_variables(text)

    def _for_other_targets(self, statement: Statement) -> list[Statement]:
        """Note each action of a Deny that fits none of its resources, and add a statement."""
        resources, more = statement.get("Resource"), []
        if not resources or self._allows:
            return []
        possible = {target for resource in resources for target in targets_of(resource)}
        for action in statement.get("Action", ()):
            needed = [actions.TARGETS[one] for one in actions.meant_by(action)]
            if needed and possible.isdisjoint(needed):
                self.faults.append(f"{action} applies only to {needed[0]}: add that Resource")
                widened = [_widened(resource, needed[0]) for resource in resources]
                more.append(statement | {"Action": [action], "Resource": widened})
        return more

    # -- the condition

    def _condition(self, statement: Statement) -> dict[str, dict[str, Any]]:
        given, understood = self._given.get("Condition", {}), dict[str, dict[str, Any]]()
        if not isinstance(given, dict):
            self._note_lost_restriction("a Condition has operators, and they have keys")
            return {}
        patterns = statement.get("Action", ["*"])
        has_listing = any(
            matches(pattern, action, fold=True)
            for pattern in patterns
            for action in actions.LISTINGS
        )
        for operator, tests in given.items():
            if fault := conditions.fault_of_operator(operator):
                self._note_lost_restriction(fault)
            elif not isinstance(tests, dict) or not tests:
                self._note_lost_restriction(f"{operator} needs a key with its values")
            else:
                for key, values in tests.items():
                    if fault := self._fault_of_test(operator, key, values, has_listing=has_listing):
                        self._note_lost_restriction(fault)
                        continue
                    understood.setdefault(operator, {})[key] = values
                    if not self._allows and conditions.never_holds(operator, key, values):
                        self.faults.append(f"it can never apply, since no request has {key} here")
        return understood

    def _fault_of_test(self, operator: str, key: str, values: Any, *, has_listing: bool) -> str:
        if fault := conditions.fault_of_test(operator, key, values):
            return fault
        if key.lower() in conditions.OF_LISTINGS and not has_listing:
            return f"only listings have {key}: for objects, put the prefix into the Resource"
        faults = (self._fault_of_variables(str(value)) for value in items(values))
        return next(filter(None, faults), "")


def _similar_actions(action: str) -> list[str]:
    found = spelling.similar(action if ":" in action else f"s3:{action}", actions.TARGETS)
    return found if found or _OF_OTHER_SERVICE.match(action) else ["*"]


def _widened(resource: str, target: Target) -> str:
    bucket = resource.partition("/")[0]
    return {Target.OBJECT: f"{bucket}/*", Target.BUCKET: bucket, Target.SERVICE: "*"}[target]


def _listed_principals(given: Any) -> list[Any]:
    """One of an unknown kind becomes a dictionary, which is then refused like any other."""
    if not isinstance(given, dict):
        return items(given)
    return [
        one if kind in _PRINCIPAL_KINDS or _SERVICE.fullmatch(str(one)) else {kind: one}
        for kind, named in given.items()
        for one in items(named) or [None]
    ]


def _fault_of_principal(principal: str) -> str:
    is_name = principal and not re.search(r"[*?:]|\$\{", principal)
    if principal == "*" or is_name or _USER_ARN.fullmatch(principal):
        return ""
    return f'{shown(principal)} is no Principal: give "*", a uid, or arn:aws:iam:::user/NAME'
