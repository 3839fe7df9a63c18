from typing import final

@final
class ItemCursor: ...
