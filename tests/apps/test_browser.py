"""Pages on another origin in Chromium, directly and behind nginx."""

import threading
import uuid
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, ClassVar

from browser.browser import LIMIT_MS, chromium
from launcher.cluster import until

from .nginx import nginx
from .servers import ORIGIN, PAGE_PORT, TOPIC, AppsTest, grant

TABS = 8
WATCH = """async ([url, key]) => {
    const { connect } = await import(`${url}/v1/floe.js`);
    const token = () => fetch("/token").then((response) => response.text());
    Object.assign(window, { connect, key, seen: [], statuses: [] });

    window.floe = connect({ token, onStatus: (status, error) => statuses.push(error?.status ?? error?.code ?? status) });
    floe.watch("positions", key, (record) => seen.push(record.value));
}"""
# A headless browser reports all tabs as visible.
SET_HIDDEN = """(value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
}"""
SEND = "(value) => floe.send('positions', key, value)"


def shop(sign: Callable[[], str]) -> ThreadingHTTPServer:
    """The application's own server, with an empty page and tokens."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(sign().encode() if self.path == "/token" else b"<!doctype html><title>Shop</title>")

    return ThreadingHTTPServer(("127.0.0.1", PAGE_PORT), Handler)


class Pages(AppsTest):
    NODES = (1, 2, 3)
    tests_failover = True
    browser: ClassVar[Any]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.browser = cls.enterClassContext(chromium())

    def setUp(self) -> None:
        super().setUp()
        self.lifetime_s = 900
        self.tokens = 0

        site = self.enterContext(shop(self.sign))
        threading.Thread(target=site.serve_forever).start()
        self.addCleanup(site.shutdown)

        self.window = self.enterContext(self.browser.new_context(ignore_https_errors=True))
        self.window.set_default_timeout(LIMIT_MS)
        self.uncaught: list[str] = []
        self.window.on("weberror", lambda event: self.uncaught.append(str(event.error)))

    def tearDown(self) -> None:
        self.assertEqual(self.uncaught, [])

    def sign(self) -> str:
        self.tokens += 1
        return self.backend.token(grant(self.key, "read", "write", kind="prefix"), lifetime_s=self.lifetime_s, sub=self.key)

    def open(self, url: str, origin: str = ORIGIN, status: str = "live") -> Any:
        page = self.window.new_page()
        page.goto(origin)
        page.evaluate(WATCH, [url, self.key])
        self.await_last(page, "statuses", status)
        return page

    def await_last(self, page: Any, name: str, value: object) -> None:
        page.wait_for_function(f"(value) => {name}.at(-1) === value", arg=value, polling=50)

    def exchange(self, page: Any, value: str) -> None:
        page.evaluate(SEND, value)
        self.await_last(page, "seen", value)

    def behind_nginx(self) -> str:
        return self.enterContext(nginx(self.directory, self.serve("behind_proxy=true"), self.serve("behind_proxy=true")))

    def test_four_lines_send_and_watch_over_tls(self) -> None:
        lines = f"""
            import {{ connect }} from "{self.serve(tls=True).url}/v1/floe.js";
            const floe = connect({{ token: () => fetch("/token").then(r => r.text()) }});
            await floe.send("positions", "{self.key}", {{ lat: 60.17, lon: 24.94 }});
            floe.watch("positions", "{self.key}", record => document.body.append(JSON.parse(record.value).lat));
        """
        page = self.window.new_page()
        page.goto(ORIGIN)
        page.add_script_tag(content=lines, type="module")

        page.get_by_text("60.17").wait_for()
        self.assertEqual(self.cluster.run("get", TOPIC, self.key).strip(), '{"lat":60.17,"lon":24.94}')

    def test_a_watch_continues_through_five_renewals(self) -> None:
        self.lifetime_s = 3
        server = self.serve()
        page = self.open(server.url)

        for renewal in range(1, 6):
            until(lambda: self.tokens > renewal, "the page gets another token")
            self.exchange(page, str(renewal))

        self.assertEqual(page.evaluate("seen"), list("12345"))
        self.assertEqual(page.evaluate("statuses"), ["connecting", "live"])
        self.assertEqual(server.metrics()["floe_apps_preflights_total"], 2)

    def test_a_page_reads_the_reason_of_each_refusal(self) -> None:
        server = self.serve("limits.user_streams=1")
        page = self.open(server.url)
        self.cluster.run("topic", "create", "plain")

        grants = [grant(self.key, "read", "write", topic=topic) for topic in (TOPIC, "plain", "missing")]
        valid = self.backend.token(*grants)
        send = "floe.send('positions', key, 1)"
        watch = "new Promise((done, onError) => floe.watch('positions', key + 0, done, { onError }))"
        cases = [
            (self.backend.token(*grants, lifetime_s=-1), send, "token_expired: .*expired"),
            (self.backend.token(*grants, lifetime_s=-1), watch, "token_expired: .*expired"),
            (self.backend.token(*grants, aud="kafka"), send, "token_invalid: .*aud"),
            (valid, watch, "denied: .*read"),
            (valid, "floe.send('positions', key, null)", "denied: .*delet"),
            (valid, "floe.send('missing', key, 1)", "unknown_topic: .*topic"),
            (valid, "floe.get('plain', key)", "topic_refuses: .*index"),
            (valid, "floe.send('positions', key, 'x'.repeat(100000))", "too_large: .+"),
            (valid, "floe.send('positions', key, 'x'.repeat(3000000))", "too_large: .+"),
        ]

        for token, call, expected in cases:
            script = f"(token) => {{ const floe = connect({{ token }}); return {call}.catch((error) => `${{error.code}}: ${{error.message}}`); }}"
            with self.subTest(call=call, expected=expected):
                self.assertRegex(page.evaluate(script, token), expected)

        burst = "([url, headers]) => Promise.all(Array.from({ length: 200 }, async () => (await (await fetch(url, { headers, method: 'POST' })).json()).code))"
        url = f"{server.url}/v1/topics/{TOPIC}/records"
        self.assertIn("token_missing", page.evaluate(burst, [url, {}]))
        self.assertIn("rate_limited", page.evaluate(burst, [url, {"Authorization": f"Bearer {valid}"}]))

        second = self.open(server.url)
        self.await_last(page, "statuses", "too_many_streams")
        second.close()
        self.await_last(page, "statuses", "live")

    def test_a_token_with_a_hundred_keys_passes_nginx(self) -> None:
        url = self.behind_nginx()
        keys = [str(uuid.uuid4()) for _ in range(100)]
        token = self.backend.token({"topic": TOPIC, "keys": keys, "allow": ["read"]})

        watch_all = """([token, keys]) => new Promise((done, onError) => {
            const floe = connect({ token, onStatus: (status) => status === "live" && done(reported) });
            const reported = [];
            for (const key of keys) floe.watch("positions", key, () => {}, { onDelete: () => reported.push(key), onError });
        })"""
        self.assertCountEqual(self.open(url).evaluate(watch_all, [token, keys]), keys)

    def test_an_unlisted_origin_reaches_nothing(self) -> None:
        server = self.serve()
        page = self.open(server.url, f"http://127.0.0.1:{PAGE_PORT}", status="network")

        self.assertIn("origin", page.evaluate(f"{SEND}.catch((error) => error.message)", "one"))
        self.assertEqual(server.requests("write") + server.requests("watch"), 0)

    def test_killing_each_node_fails_no_post_and_ends_no_stream(self) -> None:
        server = self.serve()
        page = self.open(server.url)

        for node in self.NODES:
            self.cluster.kill(node)
            self.exchange(page, str(node))
            self.cluster.start(node)

        self.assertEqual(server.requests("watch"), 1)

    def test_a_watch_survives_the_restart_of_all_servers_behind_nginx(self) -> None:
        page = self.open(self.behind_nginx())
        self.exchange(page, "before")

        for server in self.servers:
            server.kill()
        self.produce(self.key, "meanwhile")
        until(lambda: "connect() failed" in (self.directory / "nginx.log").read_text(), "nginx answers with status 502")

        self.servers[1].start()
        self.await_last(page, "seen", "meanwhile")
        self.exchange(page, "after")

    def test_a_plain_event_source_survives_a_rolling_restart_behind_nginx(self) -> None:
        url = self.behind_nginx()
        page = self.open(url)
        listen = "(url) => { window.plain = []; new EventSource(url).addEventListener('record', (event) => plain.push(JSON.parse(event.data).value)); }"
        page.evaluate(listen, f"{url}/v1/watch?key={TOPIC}/{self.key}&access_token={self.backend.token(grant(self.key, 'read'))}")

        for number, server in enumerate(self.servers * 2):
            self.assertEqual(server.stop(), 0)
            self.exchange(page, str(number))
            self.await_last(page, "plain", str(number))
            server.start()

    def test_hidden_tabs_block_no_post_and_share_two_preflights(self) -> None:
        server = self.serve()
        tabs = []

        for number in range(TABS):
            tabs.append(self.open(server.url))
            self.exchange(tabs[-1], str(number))
            tabs[-1].evaluate(SET_HIDDEN, True)
        until(lambda: server.used("streams") == 0, "all streams are closed")

        tabs[0].evaluate(SET_HIDDEN, False)
        self.await_last(tabs[0], "seen", str(TABS - 1))
        self.assertEqual(server.metrics()["floe_apps_preflights_total"], 2)

    def test_visible_tabs_block_no_post_behind_nginx(self) -> None:
        url = self.behind_nginx()
        tabs = [self.open(url) for _ in range(TABS)]

        tabs[0].evaluate(SEND, "to all")
        for tab in tabs:
            self.await_last(tab, "seen", "to all")

    def test_the_watches_of_a_page_share_one_stream(self) -> None:
        server = self.serve()
        page = self.open(server.url)

        page.evaluate("() => { for (let n = 0; n < 20; n++) floe.watch('positions', key + n, (record) => seen.push(record.value)); }")
        page.evaluate("floe.send('positions', key + 19, 'last')")
        self.await_last(page, "seen", "last")
        self.assertEqual(server.requests("watch"), 2)
