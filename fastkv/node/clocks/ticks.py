"""A node's logical clock."""


class Ticks:
    """The ticks that a node has counted. Only `Node.tick` advances them."""

    def __init__(self) -> None:
        self.now = 0
        self.request_now = 0
        """The ticks that count towards the timeouts of requests: those without a long request."""
