// floe.js with a simulated `fetch` and clock, for the failures of mobile networks and proxies.

import assert from "node:assert/strict";
import { test } from "node:test";

import { connect } from "./floe.js";

const WRITTEN = { status: "written", partition: 0, offset: 7 };
const record = (offset) => `event: record\ndata: ${JSON.stringify({ topic: "t", key: "k", value: "🚲", offset })}\n\n`;
const event = (name, data = {}) => `event: ${name}\ndata: ${JSON.stringify({ topic: "t", ...data })}\n\n`;
const json = (status, body) => () => Response.json(body, { status });
const written = json(200, { records: [WRITTEN, WRITTEN] });
const valuesOf = (requests) => requests.map(({ body }) => JSON.parse(body).map(({ value }) => value));
/** The server's time when the simulation starts. */
const EPOCH_MS = 1e12;
const reset = () => Promise.reject(new TypeError("reset"));

/** A response that delivers its text byte by byte, and each of the `later` texts after its number of seconds. */
const stream = (text, later = {}) => ({ signal }) => {
  const start = (body) => {
    const deliver = (text) => signal.aborted || new TextEncoder().encode(text).forEach((byte) => body.enqueue(Uint8Array.of(byte)));
    deliver(text);
    for (const [seconds, text] of Object.entries(later)) setTimeout(() => deliver(text), seconds * 1000);
    signal.addEventListener("abort", () => body.error(signal.reason));
  };
  return new Response(new ReadableStream({ start }));
};

/** The last of the `responses` repeats. A server that `isOld` belongs to a release without deadlines. */
function simulate(context, responses, { token = () => "a.b.c", isOld = false } = {}) {
  const network = { isUp: true };
  const requests = [];
  const statuses = [];
  let nowMs = 0;

  context.mock.timers.enable({ apis: ["setTimeout"] });
  context.mock.method(performance, "now", () => nowMs);
  context.mock.method(console, "warn", () => {});

  async function fetch(url, request) {
    if (!network.isUp) return reset();

    const respond = url.endsWith("/time") ? json(isOld ? 404 : 200, {}) : (responses[requests.push({ ...request, nowMs }) - 1] ?? responses.at(-1));
    const response = await respond(request);
    if (!isOld && response.status !== 502) response.headers.set("Server-Time-Ms", EPOCH_MS + nowMs);
    return response;
  }

  const floe = connect({ url: "simulated:", token, fetch, onStatus: (status, error) => statuses.push(error?.code ?? status) });
  context.after(floe.close);

  async function pass(seconds) {
    for (let step = 0; step < seconds * 10; step += 1) {
      await new Promise(setImmediate);
      nowMs += 100;
      context.mock.timers.tick(100);
    }
  }

  return { floe, requests, statuses, pass, network };
}

test("a silent stream is replaced, and repeats no record", async (context) => {
  const { floe, requests, statuses, pass } = simulate(context, [stream(record(1)), stream(record(1) + record(2))]);
  const seen = [];
  floe.watch("t", "k", ({ offset, value }) => seen.push(offset + value));

  await pass(19);
  assert.equal(requests.length, 1);

  await pass(4);
  assert.deepEqual(seen, ["1🚲", "2🚲"]);
  assert.deepEqual(statuses, ["connecting", "live", "network", "live"]);
});

test("with an old server, a prefix resumes from its last event, and reports unavailable partitions", async (context) => {
  const unavailable = (partitions) => `event: unavailable\ndata: {"topic":"t","partitions":[${partitions}]}\n\n`;
  const { floe, requests, statuses, pass } = simulate(context, [stream(`id: 17\n${record(1)}${unavailable(2)}${unavailable("")}`), reset], { isOld: true });
  floe.watchPrefix("t", "", () => {});

  await pass(23);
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
  const { floe, statuses, pass } = simulate(context, [stream(record(1))], { token: () => tokens.shift()() });
  floe.watch("t", "k", () => {});

  await pass(30);
  assert.deepEqual(statuses, ["connecting", "token_unavailable", "live"]);
});

test("a page is live only when all its watches are current", async (context) => {
  const keys = stream(record(1), { 5: event("deleted", { key: "other" }) });
  const prefix = stream(event("restart") + record(1), { 2: event("current"), 8: event("restart"), 10: event("current") });
  const { floe, statuses, pass } = simulate(context, [keys, prefix]);
  for (const key of ["k", "other"]) floe.watch("t", key, () => {});
  floe.watchPrefix("t", "", () => {});

  for (const status of ["connecting", "live", "connecting", "live"]) {
    await pass(3);
    assert.equal(statuses.at(-1), status);
  }
});

test("events that arrive ever later do not keep a page live", async (context) => {
  const ping = (seconds) => event("ping", { age_ms: seconds * 1000 });
  const { floe, statuses, pass } = simulate(context, [stream(record(1), { 15: ping(15), 34: ping(30), 49: record(2), 53: ping(45) }), reset]);
  floe.watch("t", "k", () => {});

  await pass(49);
  assert.deepEqual(statuses, ["connecting", "live"]);
  await pass(2);
  assert.deepEqual(statuses, ["connecting", "live", "network"]);
});

test("a page does not stay live while its backend withholds the next token", async (context) => {
  const tokens = ["a.b.c"];
  const expiring = stream(record(1), { 14: event("end", { code: "token_expired" }) });
  const { floe, statuses, pass } = simulate(context, [expiring], { token: () => tokens.pop() ?? new Promise(() => {}) });
  floe.watch("t", "k", () => {});

  await pass(21);
  assert.deepEqual(statuses, ["connecting", "live", "network"]);
});

test("the status shows a refused watch that has no onError, and the end of the last watch", async (context) => {
  context.mock.method(console, "error", () => {});
  const { floe, statuses, pass } = simulate(context, [stream(record(1)), json(403, { code: "denied" })], { token: "a.b.c" });
  const stopKey = floe.watch("t", "k", () => {});
  const stopPrefix = floe.watchPrefix("t", "", () => {});

  await pass(1);
  stopPrefix();
  stopKey();
  assert.deepEqual(statuses.slice(-3), ["denied", "live", "closed"]);
});

test("a newer value waits until a lost post can no longer be written, but other keys do not", async (context) => {
  const { floe, requests, pass } = simulate(context, [reset, written]);
  await assert.rejects(floe.send("t", "k", "lost"), { mayBeWritten: true });
  await floe.send("t", "other", "unrelated");

  const newer = floe.send("t", "k", "newer");
  await pass(20);
  await newer;

  const deadlineMs = Number(requests[0].headers["Deadline-Ms"]) - EPOCH_MS;
  assert.deepEqual([deadlineMs, requests[2].nowMs], [3000, 15_000]);
});

test("an old server gets posts without a deadline, and at once", async (context) => {
  const { floe, requests } = simulate(context, [reset, written], { isOld: true });
  await assert.rejects(floe.send("t", "k", "lost"));
  await floe.send("t", "k", "newer");

  assert.deepEqual(requests.map(({ headers }) => headers["Deadline-Ms"]), [undefined, undefined]);
});

test("an hour offline keeps one value per key, and sends the newest", async (context) => {
  const { floe, requests, pass, network } = simulate(context, [written]);
  network.isUp = false;
  const outcomes = [];

  for (let value = 1; value <= 3600; value += 1) {
    outcomes.push(floe.sendLatest("t", "k", value));
    await pass(1);
  }
  network.isUp = true;

  await pass(9);
  assert.deepEqual(valuesOf(requests), [[3600]]);
  assert((await Promise.all(outcomes)).every(({ offset }) => offset === 7));
});

test("an event is repeated with its id, and before its successor", async (context) => {
  const failures = [reset, json(404, { code: "unknown_topic" }), json(503, { code: "unavailable", records: [{ status: "unknown" }] })];
  const { floe, requests, pass } = simulate(context, [...failures, written]);
  const outcomes = ["arrived", "left"].map((value) => floe.sendEvent("t", "k", value));

  await pass(30);
  await Promise.all(outcomes);

  const ids = requests.map(({ body }) => JSON.parse(body)[0].id);
  assert.deepEqual(valuesOf(requests).flat(), ["arrived", "arrived", "arrived", "arrived", "left"]);
  assert.deepEqual(ids.map((id) => id === ids[0]), [true, true, true, true, false]);
});

test("repetitions end with a refusal of the record, or with close", async (context) => {
  const { floe, requests, pass } = simulate(context, [reset, json(422, { code: "schema_mismatch" }), reset]);
  const refused = assert.rejects(floe.sendEvent("t", "k", 1), { code: "schema_mismatch", mayBeWritten: true });
  await pass(2);
  await refused;

  const closed = assert.rejects(floe.sendLatest("t", "other", 2), { code: "closed" });
  await pass(20);
  floe.close();
  await closed;

  const count = requests.length;
  await pass(20);
  assert.equal(requests.length, count);
});

const tokenOf = (sub) => `a.${Buffer.from(JSON.stringify({ sub })).toString("base64url")}.c`;
const expired = json(401, { code: "token_expired" });

test("a repeated record is never written as the next user, even without close", async (context) => {
  let user = "alice";
  const { floe, requests, pass, network } = simulate(context, [expired, written], { token: () => tokenOf(user) });
  network.isUp = false;
  const refused = assert.rejects(floe.sendEvent("t", "k", "of alice"), { code: "closed" });
  await pass(2);

  user = "bob";
  network.isUp = true;
  await pass(10);
  await refused;

  await floe.sendEvent("t", "k", "of bob");
  assert.deepEqual(valuesOf(requests), [["of alice"], ["of bob"]]);
  assert.deepEqual(requests.map(({ headers }) => headers.Authorization), ["alice", "bob"].map((one) => `Bearer ${tokenOf(one)}`));
});

test("a renewal that ends after close with the next user's token is not used", async (context) => {
  let user = "alice";
  const token = () => new Promise((resolve) => setTimeout(() => resolve(tokenOf(user)), 2000));
  const { floe, requests, pass } = simulate(context, [expired, written], { token });
  const refused = assert.rejects(floe.send("t", "k", "of alice"), { code: "token_unavailable" });
  await pass(3);

  floe.close();
  user = "bob";
  await pass(3);
  await refused;
  assert.equal(requests.length, 1);
});

test("a send fails if its expired token is renewed for the next user", async (context) => {
  const users = ["alice", "bob"];
  const { floe, requests } = simulate(context, [expired, written], { token: () => tokenOf(users.shift()) });

  await assert.rejects(floe.send("t", "k", "of alice"), { code: "closed" });
  assert.equal(requests.length, 1);
});

test("a send fails if its denied token is renewed for the next user", async (context) => {
  const users = ["alice", "bob"];
  const { floe, requests } = simulate(context, [json(403, { code: "denied" }), written], { token: () => tokenOf(users.shift()) });

  await assert.rejects(floe.send("t", "k", "of alice"), { code: "closed" });
  assert.equal(requests.length, 1);
});

test("a first token that arrives long after close is not used", async (context) => {
  const token = () => new Promise((resolve) => setTimeout(() => resolve(tokenOf("bob")), 3000));
  const { floe, requests, pass } = simulate(context, [written], { token });
  const calls = [floe.sendEvent("t", "k", "of alice"), floe.send("u", "k", "of alice")];
  const refused = Promise.all(calls.map((call) => assert.rejects(call)));

  floe.close();
  await pass(5);
  await refused;
  assert.equal(requests.length, 0);
});

test("a record from between a logout and the next login does not wait for a token", async (context) => {
  let user = "alice";
  const token = () => (user ? tokenOf(user) : Promise.reject(new Error("not logged in")));
  const { floe, requests, pass } = simulate(context, [written], { token });
  await floe.sendLatest("t", "k", "of alice");

  floe.close();
  user = null;
  const refused = assert.rejects(floe.sendLatest("t", "k", "of nobody"), { code: "token_unavailable" });
  await pass(1);

  user = "bob";
  await pass(10);
  await refused;
  await floe.sendLatest("t", "k", "of bob");
  assert.deepEqual(valuesOf(requests), [["of alice"], ["of bob"]]);
});

test("a post with an unknown outcome is not repeated", async (context) => {
  const responses = [reset, () => new Response("<html>", { status: 502 }), json(200, {}), json(503, { code: "unavailable", records: [{ status: "unknown" }] })];
  const { floe, requests } = simulate(context, responses);

  for (let count = 1; count <= responses.length; count += 1) {
    await assert.rejects(floe.send("t", `k${count}`, count), { mayBeWritten: true });
    assert.equal(requests.length, count);
  }
});

test("a refused post is repeated before later records, which each get their own outcome", async (context) => {
  const partly = json(503, { code: "busy", records: [{ status: "refused" }, WRITTEN] });
  const { floe, requests, pass } = simulate(context, [json(503, { code: "busy", records: [{ status: "refused" }] }), json(200, { records: [WRITTEN] }), partly]);
  const outcomes = [1, 2, 3].map((value) => floe.send("t", "k", value).then(({ offset }) => offset, (error) => error.mayBeWritten));

  await pass(3);
  assert.deepEqual(await Promise.all(outcomes), [7, false, 7]);
  assert.deepEqual(valuesOf(requests), [[1], [1], [2, 3]]);
});

test("records wait in a bounded queue for a bounded time", async (context) => {
  const { floe, pass } = simulate(context, [json(503, { code: "busy" })]);
  const codes = [];
  for (let value = 0; value < 1002; value += 1) floe.send("t", "k", value).catch((error) => codes.push(error.code));

  await pass(18);
  assert.equal(codes.length, 1002);
  assert.deepEqual(codes.slice(0, 2), ["queue_full", "busy"]);
});
