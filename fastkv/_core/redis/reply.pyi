from fastkv._core.buffer import WriteBuffer

class Reply(WriteBuffer):
    def __init__(self) -> None: ...
