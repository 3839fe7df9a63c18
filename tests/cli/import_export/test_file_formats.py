"""Files of keys and values, as programs write them and as people save them."""

import csv
import io
import json
import time
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv.import_export.formats import csv_format
from fastkv.import_export.formats.cells import escape
from fastkv.import_export.formats.charset import open_text
from fastkv.import_export.formats.detect_format import read_entries
from fastkv.import_export.formats.rdb import is_rdb
from fastkv.import_export.records import BadImportError, Entry, Refused, to_base64

TABLE = 'key,value\nuser:john,John Doe\nuser:mary,"Major, Mary"\ncity,Zürich\nlines,"a\r\nb"\nempty,\n'
PAIRS = {
    "user:john": "John Doe", "user:mary": "Major, Mary", "city": "Zürich", "lines": "a\r\nb", "empty": "",
}  # fmt: skip


def entries(content: bytes | str, directory: Path, encoding: str | None = None) -> list[Entry | Refused]:
    file = directory / "file"
    file.write_bytes(content.encode() if isinstance(content, str) else content)
    with file.open("rb") as opened, open_text(opened, encoding) as text:
        return list(read_entries(text))


def pairs(content: bytes | str, directory: Path, encoding: str | None = None) -> dict[str, str]:
    found = entries(content, directory, encoding)
    assert all(isinstance(entry, Entry) for entry in found), found
    return {entry.key.decode(): entry.value.decode() for entry in found if isinstance(entry, Entry)}


CONSUL = json.dumps(
    [{"key": key, "flags": 0, "value": to_base64(value.encode())} for key, value in PAIRS.items()], indent="\t"
)
ETCD = json.dumps(
    {
        "header": {"cluster_id": 1, "revision": 9},
        "kvs": [
            {"key": to_base64(key.encode()), **({"value": to_base64(value.encode())} if value else {})}
            for key, value in PAIRS.items()
        ],
        "count": 5,
    }
)


@pytest.mark.parametrize(
    "content",
    [
        TABLE,
        TABLE.replace("\r\n", "\n").replace("\n", "\r\n"),
        "\n".join(json.dumps({"key": key, "value": value}) for key, value in PAIRS.items()),
        json.dumps([{"key": key, "value": value, "revision": 4} for key, value in PAIRS.items()], indent=2),
        "// a comment, first\n" + "\n# more\n".join(json.dumps({"key": k, "value": v}) for k, v in PAIRS.items()),
        json.dumps(PAIRS),
        json.dumps(PAIRS, indent=2),
        CONSUL,
        ETCD,
        json.dumps(json.loads(ETCD), indent=2),
    ],
    ids=["csv", "Windows", "lines", "array", "comments", "object", "indented", "consul", "etcd", "etcd through jq"],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
def test_every_format_is_detected_in_every_self_describing_encoding(
    tmp_path: Path, content: str, encoding: str
) -> None:
    assert pairs(content.encode(encoding), tmp_path) == PAIRS


@pytest.mark.parametrize(
    "content",
    [
        "a;1\nb;2,5\n",
        "a\t1\nb\t2,5\n",
        "sep=;\r\na;1\r\nb;2,5\r\n",
        "name;value\na;1\nb;2,5\n",
        "Value;Setting\n1;a\n2,5;b\n",
        '# saved on Monday, by Ann\nkey,value\na,1\nb,"2,5"\n',
        "Key ; Value\na;1\nb;2,5\n",
        "My settings;;\n;;\nkey;value;\na;1;\n;;\nb;2,5;\n\n",
        "id;value;note;key\n1;1;x;a\n2;2,5;;b\n",
        'key, value\na, 1\nb, "2,5"\n',
        'a, "1"\nb, "2,5"\n',
    ],
)
def test_csv_from_spreadsheets(tmp_path: Path, content: str) -> None:
    assert pairs(content, tmp_path) == {"a": "1", "b": "2,5"}


DATA = st.binary() | (st.text() | st.text('="&1a,\n', max_size=300)).map(str.encode)


@given(st.dictionaries(DATA.filter(bool), DATA), st.booleans())
def test_csv_round_trips_every_byte(stored: dict[bytes, bytes], escaped: bool) -> None:
    written = csv_format.header_row(escaped=escaped).removeprefix("\ufeff")
    written += "".join(csv_format.row(key, value, escaped=escaped) for key, value in stored.items())
    found = list(read_entries(io.StringIO(written, newline="")))
    assert [(entry.key, entry.value) for entry in found if isinstance(entry, Entry)] == list(stored.items())


@pytest.mark.parametrize(
    ("content", "line", "cause"),
    [
        ("key,value\na,1\nb,hello, world\n", 3, "must be quoted"),
        ("key,value\na,1\n  \nb\n", 4, "1 columns, not 2"),
        ('[{"key":"a","value":"1"},\n{"key":"b","value":"\\ud800"}]', 2, "value has the unpaired surrogate '\\ud800'"),
        ('{"key":"a","value":"1"}\n{"key":"b","value":2}\n', 2, "2, which is not a string: put it in quotes"),
        ('{"key":"a","value":"1"}\n{"key":"b"}\n', 2, "expected an object with key"),
        ('{"key":"a","value":"1"}\n{"key":"b","value":"2","ttl":"soon"}', 2, "invalid ttl 'soon'"),
        ('{"key":"a","value":"1"}\n{"key":"b","value":"2","ttl":true}', 2, "invalid ttl"),
        ("key,value,ttl\na,1\nb,2,0\n", 3, "a ttl of 0 can mean expired or permanent"),
        ("key,value,ttl\na,1\nb,2,-5\n", 3, "invalid ttl '-5'"),
        ("key;value;ttl\na;1\nb;2;86.400\n", 3, "ambiguous ttl '86.400': write 86400, or 86.4000"),
        ("key;value;ttl\na;1\nb;2;86,400\n", 3, "invalid ttl '86,400'"),
        ("key\tvalue\tttl\na\t1\nb\t2\t1.234 min\n", 3, "write 1234 min, or 1.2340 min"),
        ("key,value,ttl\na,1\nb,2,3.600\n", 3, "ambiguous ttl '3.600'"),
        ("key,value,ttl_ms\na,1\nb,2,1.234\n", 3, "ambiguous ttl_ms '1.234'"),
        ('{"key":"a","value":"1"}\n{"key":"b","value":"2","ttl":"86.400"}', 2, "ambiguous ttl '86.400'"),
        pytest.param(f"key,value,ttl\na,1\nb,2,{time.time():.0f}\n", 3, "looks like a Unix time", id="deadline"),
        ("key,value,TTL (days)\na,1\nb,2,30\n", 3, "the field 'ttl_days' is unknown"),
        ('{"key":"a","value":"1"}\n{"key":"b","value":"2","expiry":60}', 2, "the field 'expiry' is unknown"),
        ("key,value,expires_at\na,1\nb,2,2031-05-06 07:00\n", 3, "expected a time with a zone"),
        ("a,1\n# saved on Monday, by Ann\n", 2, "looks like a comment"),
        ('{"a": "1", "b": 2}', 1, "'b': value is 2, which is not a string"),
        ('{"key":"a","value":"1"}\n{"key":"b","value_base64":"?"}\n', 2, "value_base64 is not base64"),
        ('[\n{"key":"a","value":"1"},\n\n{"key":"b","value":null}]\n', 4, "null, which is not a string"),
    ],
)
def test_one_bad_entry_is_named_and_the_others_are_read(
    tmp_path: Path, content: bytes | str, line: int, cause: str
) -> None:
    good, bad = entries(content, tmp_path)
    assert isinstance(good, Entry)
    assert (good.key, good.value) == (b"a", b"1")
    assert isinstance(bad, Refused)
    assert bad.line == line
    assert cause in bad.cause


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("", "the file is empty"),
        ("\n \r\n", "the file is empty"),
        ("server:\n  port:\n", "line 1 is 'server:': expected two columns"),
        ("price;1,5\nheight;2,5\n", "ambiguous delimiter, ',' or ';': add a header row"),
        ('key,value\na,"1\nb,2\n', "line 2: a quoted value is not terminated"),
        ('[{"key":"a","flags":0,"value":""},{"key"', "line 1: not JSON"),
        ('[{"key":"a","flags":0,"value":""}', "a part of it is missing"),
        ('{"key":"a","value":"1"}\n{"key":"b","value":"', "line 2: the file is truncated"),
        ('{"key":"a","value":"1"}\n{"key"\n\n', "line 2: the file is truncated"),
        ('{"a": "1", "b": "t', "the file is truncated"),
        (csv_format.header_row(escaped=True) + "a,one\nb,tw", "line 3: the file is truncated"),
        ("HOST=db\nZONES=east,west\n", "a .env, properties or YAML file"),
        ("# shell\nexport ZONES=east,west\n", "a .env, properties or YAML file"),
        ("host: db\nzones: east, west\n", "a .env, properties or YAML file"),
        ('{"items": [{"key": "a", "value": "1"}], "cursor": "x"}', "'items' is nested"),
        ("key,value,value\na,1,2\n", "more than one column named 'value'"),
        (b"PK\x03\x04\x14", "save it as CSV"),
        (b"\x1f\x8b\x08", "zcat FILE | fastkv import -"),
        (bytes(range(1, 128)) * 8, "expected two columns"),
        ("a,1\n".encode("utf-16") + b"\x00", "line 2: the file is not UTF-16 (byte 0x00: truncated data): it is"),
        (b"\xef\xbb\xbfa,1\nb,\xfc\n", "line 2: the file is not UTF-8 (byte 0xfc: invalid start byte): it is corrupt"),
    ],
)
def test_an_invalid_file_is_refused_with_the_cause(
    tmp_path: Path, content: bytes | str, cause: str
) -> None:
    with pytest.raises(BadImportError, match=r"(?s).*") as refused:
        entries(content, tmp_path)
    assert cause in str(refused.value)


def test_another_encoding_can_be_named(tmp_path: Path) -> None:
    assert pairs("a,Jürgen\n".encode("cp1252"), tmp_path, "cp1252") == {"a": "Jürgen"}
    with pytest.raises(BadImportError, match="unknown encoding 'klingon'"):
        pairs("a,1\n", tmp_path, "klingon")
    with pytest.raises(BadImportError, match="unknown encoding 'base64'"):
        pairs("a,1\n", tmp_path, "base64")


@pytest.mark.parametrize("row", ["{},{}\n", '{{"key": "{}", "value": "{}"}}\n'], ids=["csv", "json"])
@pytest.mark.parametrize("rows_before", [1, 20_000])
def test_an_invalid_byte_refuses_the_file_and_names_its_line(tmp_path: Path, row: str, rows_before: int) -> None:
    """In GBK, the first value is also valid UTF-8, for another character."""
    content = (row.format("a", "模") * rows_before + row.format("b", "中文") + row.format("c", "3")).encode("gbk")
    with pytest.raises(BadImportError) as refused:
        entries(content, tmp_path)
    assert str(refused.value).startswith(f"line {rows_before + 1}: the file is not UTF-8 (byte 0xd6: ")
    assert "pass its --encoding" in str(refused.value)
    assert pairs(content, tmp_path, "gbk") == {"a": "模", "b": "中文", "c": "3"}


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("key", ["a", "北上"])        # the second has the byte of a line break before any NUL
def test_wide_characters_without_a_mark_need_the_option(tmp_path: Path, encoding: str, key: str) -> None:
    content = f"{key},1\nb,2".encode(encoding)
    with pytest.raises(BadImportError, match=r"NUL bytes, like UTF-16 .* pass its --encoding"):
        entries(content, tmp_path)
    with pytest.raises(BadImportError, match="no byte-order mark: pass --encoding utf-16-le or utf-16-be"):
        entries(content, tmp_path, "utf-16")
    assert pairs(content, tmp_path, encoding) == {key: "1", "b": "2"}


def test_nuls_are_data_in_an_export_or_with_the_option(tmp_path: Path) -> None:
    row = csv_format.row(b"\0a", b"1\0")
    for escaped in (False, True):
        assert pairs(csv_format.header_row(escaped=escaped) + row, tmp_path) == {"\0a": "1\0"}
    assert pairs(row, tmp_path, "utf-8") == {"\0a": "1\0"}


@pytest.mark.parametrize(
    ("encoding", "option"), [("utf-8", "utf-8"), ("utf-8", "cp1252"), ("utf-16-be", "utf-16-be")]
)
def test_a_mark_takes_precedence_over_the_option(tmp_path: Path, encoding: str, option: str) -> None:
    assert pairs("\ufeffa,Jürgen\n".encode(encoding), tmp_path, option) == {"a": "Jürgen"}


@pytest.mark.parametrize("layout", ["{}\n{}\n", "[{},\n{}]"], ids=["lines", "array"])
def test_a_large_integer_is_never_stored_rounded(tmp_path: Path, layout: str) -> None:
    large = 10**30 + 1
    rows = {"key": "ä", "value": str(large), "id": large}, {"key": "ö", "value": large}
    stored, refused = entries(layout.format(*(json.dumps(row, ensure_ascii=False) for row in rows)), tmp_path)
    assert (stored.value, stored.warnings) == (b"%d" % large, ("the field 'id' is not imported",))
    assert "not a string: put it in quotes" in refused.cause


def test_an_invalid_line_before_the_last_is_one_refused_entry(tmp_path: Path) -> None:
    found = entries('{"key":"a","value":"1"}\n{"key":\n{"key":"c","value":"3"}\n', tmp_path)
    assert [(type(entry), entry.line) for entry in found] == [(Entry, 1), (Refused, 2), (Entry, 3)]


def read(content: str, **options: Any) -> list[Entry]:
    found = list(read_entries(io.StringIO(content, newline=""), **options))
    assert all(isinstance(entry, Entry) for entry in found), found
    return [entry for entry in found if isinstance(entry, Entry)]


@pytest.mark.parametrize(
    ("content", "ttl_s"),
    [
        ('{"key":"a","value":"1","ttl":45}', 45),
        ('{"key":"a","value":"1","TTL":"2min"}', 120),
        ('{"key":"a","value":"1","ttlMs":1500}', 1.5),
        ('{"key":"a","value":"1","ttl":null}', None),
        ("key,value,ttl\na,1,45\n", 45),
        ("key,value,ttl\na,1,59.998\n", 59.998),
        ("key;value;ttl\na;1;86.4000\n", 86.4),
        ("key;value;ttl\na;1;0.250\n", 0.25),
        ('{"key":"a","value":"1","ttl":86.400}', 86.4),
        ("TTL (seconds);Key;Value\n45;a;1\n", 45),
        ("key,value,ttl\na,1,\n", None),
        ("key,value,pttl\na,1,-1\n", None),
    ],
)
def test_a_ttl_is_read(content: str, ttl_s: float | None) -> None:
    (entry,) = read(content)
    assert (entry.key, entry.value, entry.ttl_s, entry.warnings) == (b"a", b"1", ttl_s, ())


@pytest.mark.parametrize(
    ("content", "warning"),
    [
        ("key,value,lifetime\na,1,45\n", "the field 'lifetime' is not imported"),
        ('[{"key":"a","flags":7,"value":"MQ=="}]', "the field 'flags' is not imported"),
        ("item,new value\n", "line 1 is stored as data; pass --header if it is a header or title"),
        ("Office settings,\n", "line 1 is stored as data; pass --header if it is a header or title"),
        ("key,value,ttl\nTotal,,90\n", "line 2 is stored as data; remove it if it is a row of totals"),
        ("key,value\na ,1\n", "the key is stored with the white space around it"),
        ("a, 1\n", "the value is stored with the space after the delimiter"),
    ],
)
def test_ignored_fields_and_doubtful_headers_are_reported(content: str, warning: str) -> None:
    assert read(content)[0].warnings == (warning,)


def test_options_override_what_is_detected() -> None:
    assert [entry.key for entry in read("name,value\na,1\n", header=False)] == [b"name", b"a"]
    assert [entry.key for entry in read("Feld,Inhalt\na,1\n", header=True)] == [b"a"]
    assert [entry.key for entry in read("cn=ann,1\n", kind="csv")] == [b"cn=ann"]


def etcd_page(*keys: str, count: int, **fields: object) -> str:
    kvs = [{"key": to_base64(key.encode()), "value": "eA==", **fields} for key in keys]
    return json.dumps({"header": {"revision": 3}, "kvs": kvs, "more": count > len(keys), "count": count}) + "\n"


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (etcd_page("a", "b", count=5), "has 2 of 5 keys"),
        (etcd_page("a", count=3) + etcd_page("c", count=1), "has 1 of 3 keys"),
        ('{"header": {}, "count": 7}', "has 0 of 7 keys"),
        ('{"header": {}, "kvs": [{"key": "YQ=="}, {"key": "Yg=="}], "count": 2}', "without --keys-only"),
    ],
)
def test_an_incomplete_etcd_response_is_refused_unless_allowed(content: str, cause: str) -> None:
    with pytest.raises(BadImportError, match=f"incomplete: .*{cause}.*--allow-partial"):
        read(content)
    assert len(read(content, partial=True)) == content.count('"key"')


def test_etcd_pages_and_leases_are_joined() -> None:
    lease = json.dumps({"revision": 3, "id": 2**62 + 1, "ttl": 57, "granted-ttl": 60, "keys": None})
    pages = etcd_page("a", count=3) + etcd_page("b", count=2, lease=2**62 + 1) + etcd_page("c", count=1, lease=2**62)
    found = [(entry.key, entry.leased, entry.ttl_s) for entry in read(pages + lease)]
    assert found == [(b"a", False, None), (b"b", True, 57), (b"c", True, None)]


@pytest.mark.parametrize(
    "text", ["=A1*2", "+41 5", "-x", "@cmd", "\t=1", "007", "1e5", "3/4", "(12)", "$5", "true", "OCT4", "'x", "#N/A"]
)
def test_a_cell_that_a_spreadsheet_would_change_is_a_string_literal(text: str) -> None:
    assert next(csv.reader([csv_format.row(b"user:1", text.encode(), escaped=True)])) == ["user:1", f'="{text}"']
    assert next(csv.reader([csv_format.row(b"user:1", text.encode())])) == ["user:1", text]


def test_a_formula_has_no_line_break_and_no_long_literal() -> None:
    assert escape("- a\n" + "b" * 121) == '="- a"&CHAR(10)&"' + "b" * 120 + '"&"b"'
    assert escape("1\n2") == "1\n2"


@pytest.mark.parametrize("name", ["export.csv", "export.jsonl"])
def test_exports_of_an_earlier_release_give_the_same_bytes(tmp_path: Path, name: str) -> None:
    content = (Path(__file__).parents[2] / "fixtures" / "d3a7bfe-exports" / name).read_bytes()
    found = entries(content, tmp_path)
    assert [(entry.key, entry.value) for entry in found if isinstance(entry, Entry)] == list(EARLIER.items())


EARLIER = {
    b"# note": b"\0" * 900,
    b"// path": b'="007"',
    b'="key"': b"'=1",
    b"A=1": b"=A1",
    b"name": b"value",
    b"semi;colon": "Genève\r\n".encode(),
    b"ttl": b"base64",
    b"\xfe": b"",
}
"""What the files in that directory were exported from."""


@pytest.mark.parametrize("rows", [10, 10_000, 200_000])
def test_a_file_is_read_from_its_start_whatever_the_size_of_its_buffer(tmp_path: Path, rows: int) -> None:
    """Python's buffer is 128 KiB, or the file system's block size if that is larger, as on NFS."""
    content = "".join(f"key-{row},value\r\n" for row in range(rows))
    (tmp_path / "file").write_bytes(content.encode())
    with open(tmp_path / "file", "rb", buffering=1 << 20) as file:
        for _ in range(2):
            assert not is_rdb(file)
            with open_text(file) as text:
                is_whole = text.read() == content
            assert is_whole
