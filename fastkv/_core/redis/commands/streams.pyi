from typing import final

@final
class ReadRequest: ...
