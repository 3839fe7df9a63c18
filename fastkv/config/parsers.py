"""Parses settings from text, in the same way for files, environment variables and flags.

Scalars in a file are also read as text, because YAML 1.1 would convert them first: `0300` to 192, `5:00` to 300, `off`
to false. Here a leading zero does not mean octal, and each setting interprets its own text.
"""

import os
import re
import unicodedata
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from decimal import ROUND_CEILING, Decimal
from typing import Any

from fastkv.support.lookalikes import explain, find_invisible, find_lookalike
from fastkv.support.redaction import HIDDEN, quote

SIZES: dict[str, int] = {
    "b": 1,
    **{
        prefix + suffix: (1024 if "i" in suffix else 1000) ** power
        for power, prefix in enumerate("kmgtp", 1)
        for suffix in ("", "b", "i", "ib")
    },
}
"""Size units in bytes. `64M` is 64 MB, as in Redis and Kubernetes."""
DURATIONS = {
    "us": 1, "ms": 1000, "s": 10**6, "min": 60 * 10**6, "m": 60 * 10**6, "h": 3600 * 10**6, "d": 86_400 * 10**6,
}  # fmt: skip
"""Time units in microseconds."""
UNIT_FAMILIES = {
    "bytes": (SIZES, 1, "64MiB or 64MB"),
    "us": (DURATIONS, DURATIONS["us"], "500us or 10ms"),
    "ms": (DURATIONS, DURATIONS["ms"], "500ms or 5s"),
    "s": (DURATIONS, DURATIONS["s"], "30s or 5min"),
    "d": (DURATIONS, DURATIONS["d"], "90d or 2160h"),
}
"""For each base unit of a setting: the accepted suffixes, the base unit's value in that table, and an example."""

UNPRINTED_UNITS = ("port", "version")
"""Units that are not printed after a number."""

BOOLEANS = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}
QUOTES = "\"'`´“”„‟‘’‚‛«»‹›"
PLAIN_QUOTES = "\"'"
INVISIBLE = "\ufeff\u200b"
"""Invisible characters that may surround pasted text: the byte-order mark and the zero-width space."""

_NUMBER = r"[0-9][0-9_]{0,40}(?:\.[0-9]{1,20})?|\.[0-9]{1,20}"
_TERM = re.compile(rf"({_NUMBER})\s*([a-z]+)")
_TERMS = re.compile(rf"(?:{_TERM.pattern}){{1,6}}")
_EXPONENTIAL = re.compile(rf"(?:{_NUMBER})e\+?[0-9]{{1,2}}")
_OTHER_BASE = re.compile(r"0[xXoObB][0-9A-Fa-f_]{1,40}")
_VARIABLE = re.compile(r"\$[A-Za-z_{(]")


def clean_text(text: str) -> str:
    """Strip surrounding whitespace, invisible characters and one pair of quotes that no shell removed.

    Raise ValueError for remaining quotation marks and for control characters. Like all errors in this module, the
    message is worded to follow the quoted value.
    """
    text = text.strip().strip(INVISIBLE).strip()
    if len(text) > 1 and text[0] == text[-1] and text[0] in PLAIN_QUOTES:
        text = text[1:-1].strip()
    for mark in (text[:1], text[-1:]):
        if mark and mark in QUOTES:
            raise ValueError(f"begins or ends with the quotation mark {mark}: remove it or use ASCII quotes")
    if any(unicodedata.category(character) == "Cc" for character in text):
        raise ValueError("contains a control character")
    return text


def read_verbatim(text: str) -> str:
    """Return the text unchanged, for a name that is stored NUL-terminated in existing data directories."""
    if "\0" in text:
        raise ValueError("contains a NUL byte")
    return text


def read_path(text: str) -> str:
    """Parse a path and expand `~`. Raise ValueError if it contains an unexpanded variable."""
    text = clean_text(text)
    expanded = os.path.expanduser(text)
    if expanded.startswith("~"):
        raise ValueError(f"refers to the home directory of an unknown user; use ./{text} for a literal tilde")
    if _VARIABLE.search(text) and not os.path.exists(text):
        raise ValueError("contains a variable, and variables are not expanded: use the full path")
    if find_invisible(text) and not os.path.exists(expanded):
        raise ValueError("does not exist")
    return expanded


def read_host(text: str) -> str:
    """Parse a host name or an address; IPv6 may be in brackets. Raise ValueError for a bare port number."""
    text = clean_text(text)
    if text.isdigit():      # the resolver would treat it as an address: 9001 is 0.0.35.41
        raise ValueError("is not a valid host name or address; the port is a separate setting")
    if find_lookalike(text):
        raise ValueError("is not a valid host name or address")
    return text[1:-1] if text.startswith("[") and text.endswith("]") else text


def parse_quantity(text: str, own_unit: str) -> Decimal | None:
    """Parse a number with an optional unit and convert it to `own_unit`. Return None if the text is invalid.

    As in Kubernetes, a size may have an exponent (`129e6`) and is rounded up to whole bytes (`1.1Gi`), and a duration
    may have several terms (`1h30m`).
    """
    text = text.removeprefix("+").lower().replace("\N{MICRO SIGN}", "u")
    units, own, _ = UNIT_FAMILIES.get(own_unit, ({}, 1, ""))
    if re.fullmatch(_NUMBER, text) or (units is SIZES and _EXPONENTIAL.fullmatch(text)):
        return Decimal(text.replace("_", ""))
    terms = _TERM.findall(text) if _TERMS.fullmatch(text) else []
    if not terms or any(unit not in units for _, unit in terms) or (units is SIZES and len(terms) > 1):
        return None
    total = sum((Decimal(number.replace("_", "")) * units[unit] for number, unit in terms), Decimal()) / own
    return total.to_integral_value(ROUND_CEILING) if units is SIZES and terms[0][1] != "b" else total


@dataclass(frozen=True, slots=True)
class Rule:
    """The type and allowed values of one setting. `description` appears in docs/configuration.md."""

    kind: type
    description: str
    unit: str = ""
    minimum: int = 0
    maximum: int = 0
    multiple: int = 1
    choices: tuple[str, ...] = ()
    read: Callable[[str], str] = clean_text
    """Normalizes the text before it is parsed."""
    aliases: Mapping[str, str] = field(default_factory=dict)
    """Lowercase aliases for values."""
    secret: bool = False
    """Whether it names a file with a secret. Users paste the secret itself by mistake, so errors omit the value."""
    remedy_if_low: str = ""
    """What to do about an integer below the minimum, which an earlier release has accepted."""

    @property
    def allowed(self) -> str:
        """A description of the allowed values, for error messages and the documentation."""
        if self.choices:
            return "one of " + ", ".join(self.choices)
        if self.kind is bool:
            return "true or false"
        if self.kind is int:
            unit = f" {self.unit}" if self.unit and self.unit not in UNPRINTED_UNITS else ""
            step = f", a multiple of {self.multiple}" if self.multiple > 1 else ""
            return f"an integer from {self.minimum} to {self.maximum}{unit}{step}"
        if self.read is read_path:
            return "a path, or off" if "off" in self.aliases else "a path"
        return "a non-empty string"

    def check(self, value: object) -> Any:
        """Return the value if it is valid. Otherwise raise ValueError with `allowed` as the message."""
        good = (
            type(value) is self.kind  # a bool does not count as an int
            and (not isinstance(value, int) or self.kind is bool or self._fits(value))
            and (self.kind is not str or bool(value))
            and (not self.choices or value in self.choices)
        )
        if not good:
            has_remedy = self.remedy_if_low and type(value) is int and value < self.minimum
            raise ValueError(f"{self.allowed}; {self.remedy_if_low}" if has_remedy else self.allowed)
        return value

    def _fits(self, number: int) -> bool:
        return self.minimum <= number <= self.maximum and number % self.multiple == 0

    def parse(self, text: str) -> Any:
        """Parse and validate a text. Raise ValueError with the problem and the allowed values."""
        cleaned = self.read(text)
        word = cleaned.lower()
        value: object = self.aliases.get(word, cleaned)
        if self.kind is bool:
            value = BOOLEANS.get(word)
        elif self.kind is int:
            value = self._number(cleaned)
        elif self.choices:
            value = self.aliases.get(word, word.replace("_", "-"))
        elif self.read is clean_text and find_invisible(cleaned):
            raise ValueError("is invalid")
        try:
            return self.check(value)
        except ValueError as allowed:
            example = UNIT_FAMILIES[self.unit][2] if value is None and self.unit in UNIT_FAMILIES else ""
            hint = f"; to add a unit, write it as in {example}" if example else ""
            raise ValueError(f"is invalid: must be {allowed}{hint}") from None

    def problem(self, text: str, reason: ValueError) -> str:
        """Describe why `parse` rejected a text, without any secret that the text may contain."""
        if self.secret:
            hidden = "invalid value (not shown): must be the path of a file that holds the secret, without variables"
            return hidden + explain(find_invisible(text) or "")
        shown = quote(text)
        visible = text if HIDDEN not in shown else find_invisible(text) or ""
        return f"{shown} {reason}{explain(visible, ascii_only=self.kind is not str or bool(self.choices))}"

    def _number(self, text: str) -> int | None:
        """Parse an integer in the setting's unit. Return None if the text is invalid or the result is fractional."""
        if self.minimum < 0 and text == str(self.minimum):
            return self.minimum
        if _OTHER_BASE.fullmatch(text):
            try:
                return int(text, 0)
            except ValueError:
                return None
        number = parse_quantity(text, self.unit)
        return int(number) if number is not None and number == int(number) else None
