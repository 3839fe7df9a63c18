"""Decoding of responses into items in the client."""

from bench.micro.data import key, value
from bench.micro.measure import Measure
from fastkv._core.client.items import ItemFactory
from fastkv.client.marshalling import ITEMS
from fastkv.client.results import Item
from fastkv.wire.client import Record, encode_record, encode_scan_page

COUNT = 1000


def bench_page(measure: Measure) -> None:
    """Decode a scan page. Time per item."""
    factory: ItemFactory[Item] = ITEMS
    items = b""
    for number in range(COUNT):
        encoded = encode_record(Record(1, 1, 1, 0, value(number)))
        lengths = len(key(number)).to_bytes(4, "little") + len(value(number)).to_bytes(4, "little")
        items += lengths + encoded[:32] + key(number) + encoded[32:]
    body = encode_scan_page(1, COUNT, b"", items)
    _, _, made = measure.repeat(lambda: factory.from_page(body), operations=COUNT)
    assert [made[0].key, made[-1].key] == [key(0), key(COUNT - 1)]
