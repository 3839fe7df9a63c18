from typing import final

@final
class StringEditor: ...
