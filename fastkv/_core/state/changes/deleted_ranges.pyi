from typing import final

@final
class DeletedRanges: ...
