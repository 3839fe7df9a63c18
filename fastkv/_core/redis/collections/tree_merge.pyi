from typing import final

@final
class TreeMerge: ...
