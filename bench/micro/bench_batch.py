"""Client batches: encoding requests and dispatching their responses."""

from bench.micro.data import key, value
from bench.micro.measure import Measure
from fastkv._core.client.batch import Batch, dispatch_responses, encode_writes
from fastkv._core.codes import FrameFlag, Opcode, Status
from fastkv._core.frontend.frames import FrameReader, encode_frame

COUNT = 256


def bench_writes(measure: Measure) -> None:
    """Encode PUTs with a session. Time per request."""
    pairs = [(key(number), value(number)) for number in range(COUNT)]
    batch = measure.repeat(lambda: encode_writes(Opcode.PUT, pairs, (77, 1)), operations=COUNT)
    assert len(batch) == COUNT


def bench_responses(measure: Measure) -> None:
    """Dispatch the responses from the receive buffer. Time per response."""
    pairs = [(key(number), value(number)) for number in range(COUNT)]
    revision = (9).to_bytes(8, "little")
    responses = b"".join(
        encode_frame(Opcode.PUT, FrameFlag.RESPONSE, Status.OK, 1 + number, revision) for number in range(COUNT)
    )

    def setup() -> tuple[FrameReader, Batch]:
        reader, batch = FrameReader(1 << 20), encode_writes(Opcode.PUT, pairs, (77, 1))
        batch.assign_ids(1)
        memoryview(reader.get_buffer(len(responses)))[: len(responses)] = responses
        reader.received(len(responses))
        return reader, batch

    def take(received: tuple[FrameReader, Batch]) -> int:
        dispatch_responses(received[0], [received[1]])
        return received[1].succeeded

    assert measure.fresh(take, setup, operations=COUNT) == COUNT
