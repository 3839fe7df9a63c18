"""Names the characters of pasted text that cannot be seen, or that look like ASCII, for error messages."""

import unicodedata

_PUNCTUATION = {
    **dict.fromkeys("\u2010\u2011\u2012\u2013\u2014\u2212", "-"),
    **dict.fromkeys("\u2018\u2019", "'"),
    **dict.fromkeys("\u201c\u201d\u201e", '"'),
    "\u2236": ":",
}
"""What word processors substitute for ASCII. Unicode's normalization knows the other forms, such as full-width ones."""
_JOINERS = "\u200c\u200d"
"""Invisible, but part of the spelling of Persian words and of emoji."""


def is_invisible(character: str) -> bool:
    """Return whether a character is a space other than ASCII's, or has no width."""
    return character != " " and unicodedata.category(character) in ("Zs", "Cf")


def find_invisible(text: str) -> str | None:
    """Return the first invisible character that no word needs, or None."""
    spelled = any(character.isprintable() and not character.isascii() for character in text)
    return next((each for each in text if is_invisible(each) and not (spelled and each in _JOINERS)), None)


def find_lookalike(text: str) -> str | None:
    """Return the first character that is invisible or imitates ASCII, or None."""
    return next((each for each in text if is_invisible(each) or _imitated(each)), None)


def describe(character: str) -> str:
    """Name a character and say what to type instead, in words that follow "contains"."""
    name = unicodedata.name(character, "character").lower()
    if ascii_form := _imitated(character):
        remedy = "use a normal space" if ascii_form == " " else f"use the ASCII character {ascii_form}"
    else:
        remedy = "delete it" if is_invisible(character) else "use ASCII"
    return f"{'an' if name[0] in 'aeiou' else 'a'} {name} (U+{ord(character):04X}): {remedy}"


def explain(text: str, *, ascii_only: bool = False) -> str:
    """Return a suffix for an error about `text` that names a misleading character in it; empty if there is none.

    With `ascii_only`, any other character is named too, such as a Cyrillic letter.
    """
    found = find_lookalike(text) or next((each for each in text if ascii_only and not each.isascii()), None)
    return f"; it contains {describe(found)}" if found else ""


def _imitated(character: str) -> str:
    """Return the ASCII character that another character imitates; empty if there is none."""
    normal = _PUNCTUATION.get(character) or unicodedata.normalize("NFKC", character)
    return normal if len(normal) == 1 and normal.isascii() and not character.isascii() else ""
