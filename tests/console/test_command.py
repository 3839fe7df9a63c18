"""The view that runs Redis commands."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.console.actions import MARKUP, console_of, opened, run_command, select
from tests.framework.clients import redis_client

pytestmark = pytest.mark.e2e


def test_commands_are_typed_and_printed_as_in_redis_cli(cluster, page):
    opened(page, node := cluster.followers()[0], "command")
    select(page, "#command-db", "6")
    assert run_command(page, r'''set "a b\x00\"" 'it\'s \n' ''') == "OK"
    assert run_command(page, "INCRBY n 9223372036854775807") == "(integer) 9223372036854775807"
    assert run_command(page, f"RPUSH list '{MARKUP.decode()}' \"\\xff\" ä") == "(integer) 3"
    assert run_command(page, "LRANGE list 0 -1") == f'1) "{MARKUP.decode()}"\n2) "\\xff"\n3) "ä"'
    assert run_command(page, "GET list").startswith("(error) WRONGTYPE")
    assert run_command(page, "GET none") == "(nil)"
    assert "\nredis_version:" in run_command(page, "INFO server")
    assert "use redis-cli" in run_command(page, "BLPOP list 0")
    assert run_command(page, "help hget") == "HGET key field"
    with redis_client(node, db=6) as client:
        assert client.get(b'a b\0"') == b"it's \\n"
        client.flushdb()
    page.fill("#command", 'SET a "b')
    page.press("Enter")
    page.until_text("#usage", "A quote is not closed")


def test_help_follows_the_typing_and_the_history_keeps_no_password(cluster, page):
    opened(page, cluster.leader(), "command")
    page.fill("#command", "hincr")
    page.until_text("#usage", "HINCRBY, HINCRBYFLOAT")
    page.fill("#command", "client list ")
    page.until_text("#usage", "CLIENT LIST [TYPE type]")
    for line in "ECHO one", "ECHO two", "AUTH hunter2":
        run_command(page, line)
    assert "hunter2" not in page.text("#transcript") + page.js("JSON.stringify(sessionStorage)")
    page.call("Page.reload")
    page.until("!document.querySelector('#transcript')?.firstChild && document.activeElement?.id === 'command'")
    page.type("draft")
    recalled = []
    for key in "ArrowUp", "ArrowUp", "ArrowUp", "ArrowDown", "ArrowDown":
        page.press(key)
        recalled.append(page.on("#command", "e.value"))
    assert recalled == ["ECHO two", "ECHO one", "ECHO one", "ECHO two", "draft"]


def test_a_flush_is_confirmed_first(cluster, page):
    opened(page, node := cluster.leader(), "command")
    select(page, "#command-db", "6")
    with redis_client(node, db=6) as client:
        client.set("k", "v")
        page.fill("#command", '"flush\\x64b" async')
        page.press("Enter")
        page.until_text("#confirm-text", "Delete all keys of database 6?")
        page.press("Enter")     # the focus is on Cancel
        assert run_command(page, "DBSIZE") == "(integer) 1"
        page.fill("#command", "FLUSHDB")
        page.press("Enter")
        page.click("#confirm-yes")
        page.until_text("#transcript", "OK")
        assert client.dbsize() == 0


def test_a_read_only_console_only_reads(node, page):
    opened(page, node, "command")
    assert run_command(page, "EXISTS k") == "(integer) 0"
    assert "set console.writes" in run_command(page, "SET k v")


def test_neither_a_link_nor_another_site_runs_a_command(cluster, page):
    node = cluster.leader()
    body = json.dumps("*3\r\n$3\r\nSET\r\n$6\r\nforged\r\n$1\r\n1\r\n")

    class OtherSite(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(b"<p>another site")

    opened(page, node, "command?command=SET+forged+1&q=SET+forged+1")
    assert page.on("#command", "e.value") == ""
    with ThreadingHTTPServer(("127.0.0.1", 0), OtherSite) as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        page.go(f"http://127.0.0.1:{site.server_port}/")
        outcomes = [
            page.js(
                f"fetch('{console_of(node)}/command', {{method: 'POST', mode: '{mode}', body: {body}, "
                "headers: {'Content-Type': 'application/x-resp'}}).then((r) => r.type, (e) => e.name)"
            )
            for mode in ("cors", "no-cors")
        ]
        site.shutdown()
    assert outcomes == ["TypeError", "opaque"]
    assert node.get("forged")[0] == 404
