// floe.js with a simulated `fetch` and clock, for the failures of mobile networks and proxies.

import assert from "node:assert/strict";
import { test } from "node:test";

import { connect } from "./floe.js";

const WRITTEN = { status: "written", partition: 0, offset: 7 };
const record = (offset) => `event: record\ndata: ${JSON.stringify({ topic: "t", key: "k", value: "🚲", offset })}\n\n`;
const json = (status, body) => () => Response.json(body, { status });
const reset = () => Promise.reject(new TypeError("reset"));

/** A response that delivers its text byte by byte, and then stays silent. */
const stream = (text) => ({ signal }) => {
  const start = (body) => {
    for (const byte of new TextEncoder().encode(text)) body.enqueue(Uint8Array.of(byte));
    signal.addEventListener("abort", () => body.error(signal.reason));
  };
  return new Response(new ReadableStream({ start }));
};

/** The last of the `responses` repeats. */
function simulate(context, responses, token = () => "a.b.c") {
  const requests = [];
  const statuses = [];
  let nowMs = 0;

  context.mock.timers.enable({ apis: ["setTimeout"] });
  context.mock.method(performance, "now", () => nowMs);
  context.mock.method(globalThis, "fetch", async (_, request) => (responses[requests.push(request) - 1] ?? responses.at(-1))(request));

  const floe = connect({ url: "simulated:", token, onStatus: (status, error) => statuses.push(error?.code ?? status) });
  context.after(floe.close);

  async function pass(seconds) {
    for (let step = 0; step < seconds * 10; step += 1) {
      await new Promise(setImmediate);
      nowMs += 100;
      context.mock.timers.tick(100);
    }
  }

  return { floe, requests, statuses, pass };
}

test("a silent stream is replaced, and repeats no record", async (context) => {
  const { floe, requests, statuses, pass } = simulate(context, [stream(record(1)), stream(record(1) + record(2))]);
  const seen = [];
  floe.watch("t", "k", ({ offset, value }) => seen.push(offset + value));

  await pass(34);
  assert.equal(requests.length, 1);

  await pass(4);
  assert.deepEqual(seen, ["1🚲", "2🚲"]);
  assert.deepEqual(statuses, ["connecting", "live", "network", "live"]);
});

test("a prefix resumes from its last event, and reports unavailable partitions", async (context) => {
  const unavailable = (partitions) => `event: unavailable\ndata: {"topic":"t","partitions":[${partitions}]}\n\n`;
  const { floe, requests, statuses, pass } = simulate(context, [stream(`id: 17\n${record(1)}${unavailable(2)}${unavailable("")}`), reset]);
  floe.watchPrefix("t", "", () => {});

  await pass(38);
  assert.equal(requests[1].headers["Last-Event-ID"], "17");
  assert.deepEqual(statuses, ["connecting", "live", "stale", "live", "network"]);
});

for (const [cause, response] of Object.entries({
  "a reset": reset,
  "a proxy's error": () => new Response("<html>", { status: 404 }),
  "a captive portal": () => new Response("<html>"),
  "a backend that returns expired tokens": json(401, { code: "token_expired" }),
})) {
  test(`a watch backs off after ${cause}, until it is stopped`, async (context) => {
    const { floe, requests, pass } = simulate(context, [response]);
    const stop = floe.watch("t", "k", assert.fail);

    await pass(80);
    const count = requests.length;
    assert(count >= 10 && count <= 25, `${count} requests`);

    stop();
    await pass(20);
    assert.equal(requests.length, count);
  });
}

test("a watch outlasts a backend that fails, hangs and returns a page", async (context) => {
  const tokens = [reset, () => new Promise(() => {}), () => "<html>", () => "a.b.c\n"];
  const { floe, statuses, pass } = simulate(context, [stream(record(1))], () => tokens.shift()());
  floe.watch("t", "k", () => {});

  await pass(30);
  assert.deepEqual(statuses, ["connecting", "token_unavailable", "live"]);
});

test("a post with an unknown outcome is not repeated", async (context) => {
  const responses = [reset, () => new Response("<html>", { status: 502 }), json(200, {}), json(503, { code: "unavailable", records: [{ status: "unknown" }] })];
  const { floe, requests } = simulate(context, responses);

  for (let count = 1; count <= responses.length; count += 1) {
    await assert.rejects(floe.send("t", "k", count), { mayBeWritten: true });
    assert.equal(requests.length, count);
  }
});

test("a refused post is repeated before later records, which each get their own outcome", async (context) => {
  const partly = json(503, { code: "busy", records: [{ status: "refused" }, WRITTEN] });
  const { floe, requests, pass } = simulate(context, [json(503, { code: "busy", records: [{ status: "refused" }] }), json(200, { records: [WRITTEN] }), partly]);
  const outcomes = [1, 2, 3].map((value) => floe.send("t", "k", value).then(({ offset }) => offset, (error) => error.mayBeWritten));

  await pass(3);
  assert.deepEqual(await Promise.all(outcomes), [7, false, 7]);
  assert.deepEqual(requests.map(({ body }) => JSON.parse(body).map(({ value }) => value)), [[1], [1], [2, 3]]);
});

test("records wait in a bounded queue for a bounded time", async (context) => {
  const { floe, pass } = simulate(context, [json(503, { code: "busy" })]);
  const codes = [];
  for (let value = 0; value < 1002; value += 1) floe.send("t", "k", value).catch((error) => codes.push(error.code));

  await pass(18);
  assert.equal(codes.length, 1002);
  assert.deepEqual(codes.slice(0, 2), ["queue_full", "busy"]);
});
