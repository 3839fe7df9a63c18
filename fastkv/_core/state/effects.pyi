from enum import IntEnum

class EffectKind(IntEnum):
    EFFECT_WRITE = 1
    EFFECT_DELETE = 2
    EFFECT_EXPIRE = 3
    EFFECT_EVENT = 4
    EFFECT_PUBLISH = 5

class EffectsReader:
    collecting: bool
    outcomes: list[bytes]
    messages: list[tuple[bytes, bytes, bool, int]]
    footprints: list[tuple[int, bytes]] | None

def decode_effects(body: bytes) -> list[tuple[EffectKind, bytes, int]]: ...
