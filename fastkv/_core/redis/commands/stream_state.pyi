from typing import final

@final
class Stream: ...

@final
class Consumer: ...

@final
class Pending: ...

@final
class Group: ...

@final
class References:
    def __init__(self, stream: Stream) -> None: ...
