from typing import final

@final
class Interpreter: ...
