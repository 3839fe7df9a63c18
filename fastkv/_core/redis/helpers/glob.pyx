"""Redis glob patterns over bytes: `*`, `?`, `[a-c]`, `[^a]`, and a backslash to escape a character.

Matching goes from left to right, and after a mismatch only the last `*` absorbs one more letter. The part after the
final `*` is compared only with the end of the text. Any other part can take its length times that of the text, so the
steps are counted.
"""

from libc.stdint cimport uint8_t
from libc.string cimport memchr

from fastkv._core.internal_key cimport Key
from fastkv._core.redis.encoding.slices cimport borrow
from fastkv._core.redis.staging.workspace cimport Pages

cdef enum:
    STEPS_PER_WORK = 64
    SKIPPED_PER_STEP = 32
    SLICE_STEPS = 1 << 16
    UNDECIDED = -1


cdef struct Match:
    const uint8_t* pattern
    const uint8_t* text
    Py_ssize_t pattern_bytes
    Py_ssize_t text_bytes
    Py_ssize_t at                   # in the pattern
    Py_ssize_t position             # in the text
    Py_ssize_t after_star           # where a mismatch resumes in the pattern; -1 if it is final
    Py_ssize_t absorbed             # and in the text
    Py_ssize_t steps


cdef Py_ssize_t match_one(const uint8_t* pattern, Py_ssize_t at, Py_ssize_t end, uint8_t letter, bint* found) noexcept:
    """Compare a letter with the element of a pattern that starts at `at`, and return the position after it."""
    cdef bint negated
    if pattern[at] != b"[":
        found[0] = pattern[at] == b"?"
        at += pattern[at] == b"\\" and at + 1 < end
        found[0] = found[0] or pattern[at] == letter
        return at + 1
    negated = at + 1 < end and pattern[at + 1] == b"^"
    at += 1 + negated
    found[0] = False
    while at < end and pattern[at] != b"]":
        if pattern[at] == b"\\" and at + 1 < end:
            at += 1
            found[0] |= pattern[at] == letter
        elif at + 2 < end and pattern[at + 1] == b"-":
            found[0] |= min(pattern[at], pattern[at + 2]) <= letter <= max(pattern[at], pattern[at + 2])
            at += 2
        else:
            found[0] |= pattern[at] == letter
        at += 1
    found[0] = found[0] != negated
    return min(at + 1, end)


cdef bint pass_star(Match* m) noexcept:
    """Move past a `*`. Return False if it is the last, and the rest of the text is too short."""
    cdef Py_ssize_t end = m.at + 1, letters = 0
    cdef bint found = False
    while end < m.pattern_bytes and m.pattern[end] != b"*":
        end, letters = match_one(m.pattern, end, m.pattern_bytes, 0, &found), letters + 1
    m.steps += end - m.at
    m.at = m.after_star = m.at + 1
    m.absorbed = m.position
    if end == m.pattern_bytes:
        m.after_star, m.position = -1, m.text_bytes - letters
    return m.position >= m.absorbed


cdef inline void absorb(Match* m) noexcept:
    """Let the last `*` absorb another letter. If a plain letter follows it, skip all that differ from that."""
    cdef uint8_t following = m.pattern[m.after_star]
    cdef const uint8_t* found
    m.absorbed += 1
    if following not in b"?[\\":
        found = <const uint8_t*>memchr(m.text + m.absorbed, following, m.text_bytes - m.absorbed)
        m.steps += ((m.text_bytes if found == NULL else found - m.text) - m.absorbed) // SKIPPED_PER_STEP
        m.absorbed = m.text_bytes if found == NULL else found - m.text
    m.at, m.position = m.after_star, m.absorbed


cdef int advance(Match* m, Py_ssize_t max_steps) noexcept:
    """Return whether the text matches, or UNDECIDED once `m.steps` exceeds `max_steps`."""
    cdef Py_ssize_t after
    cdef bint found = False
    while m.steps <= max_steps:
        if m.at < m.pattern_bytes and m.pattern[m.at] == b"*":
            if not pass_star(m):
                return False
            continue
        if m.at == m.pattern_bytes or m.position == m.text_bytes:
            return m.at == m.pattern_bytes and m.position == m.text_bytes
        after = match_one(m.pattern, m.at, m.pattern_bytes, m.text[m.position], &found)
        m.steps += after - m.at
        if found:
            m.at, m.position = after, m.position + 1
        elif m.after_star < 0:
            return False
        else:
            absorb(m)
    return UNDECIDED


cdef inline Match new_match(bytes pattern, Key text):
    return Match(pattern, text.at, len(pattern), text.nbytes, 0, 0, -1, 0, 0)


cdef bint matches(Pages pages, bytes pattern, Key text) except -1:
    cdef Match m = new_match(pattern, text)
    cdef int outcome = UNDECIDED
    if m.pattern_bytes == 1 and m.pattern[0] == b"*":
        pages.spend(1)
        return True
    while outcome == UNDECIDED:
        m.steps = 0
        outcome = advance(&m, SLICE_STEPS)
        pages.spend(1 + m.steps // STEPS_PER_WORK)
    return outcome


def match_within(bytes pattern not None, bytes text not None, Py_ssize_t max_steps):
    """Return whether the text matches the pattern, or None if that takes more than `max_steps`."""
    cdef Match m = new_match(pattern, borrow(text))
    cdef int outcome = advance(&m, max_steps)
    return None if outcome == UNDECIDED else outcome != 0


def literal_prefix(bytes pattern not None):
    """Return the text with which every match of a pattern starts."""
    cdef const char* at = pattern
    cdef Py_ssize_t end = 0
    while end < len(pattern) and at[end] not in b"*?[\\":
        end += 1
    return pattern[:end]
