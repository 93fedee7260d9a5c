// jose, eventsource and floe.js against a real server. The arguments are its URL and the signing key's file.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { EventSource } from "eventsource";
import { SignJWT, importPKCS8 } from "jose";

import { connect } from "./floe.js";

const [url, keyFile] = process.argv.slice(2);
const signingKey = await importPKCS8(readFileSync(keyFile, "utf8"), "ES256");
const TOPIC = "positions";

function sign(prefix, allow = ["read", "write", "delete"], user = prefix) {
  const grants = [TOPIC, "missing"].map((topic) => ({ topic, prefix, allow }));
  const claims = { iss: "floe-apps", aud: "floe-apps", sub: user, floe_grants: grants };
  return new SignJWT(claims).setProtectedHeader({ alg: "ES256" }).setExpirationTime("10m").sign(signingKey);
}

function client(context, token, options) {
  const floe = connect({ url, token, ...options });
  context.after(floe.close);
  return floe;
}

async function until(holds) {
  for (let tries = 0; !holds(); tries += 1) {
    assert(tries < 6000, `never true: ${holds}`);
    await sleep(10);
  }
}

test("an EventSource accepts only a read-only token in its URL", async (context) => {
  const open = (token) => new EventSource(`${url}/v1/watch?key=${TOPIC}/a/1&access_token=${token}`);
  const source = open(await sign("a/", ["read"]));
  context.after(() => source.close());
  await once(source, "deleted");

  const [[event]] = await Promise.all([once(source, "record"), client(context, await sign("a/")).send(TOPIC, "a/1", "here")]);
  assert.equal(JSON.parse(event.data).value, "here");

  const [refusal] = await once(open(await sign("a/")), "error");
  assert.equal(refusal.code, 401);
});

test("text, JSON, bytes and tombstones arrive under any key", async (context) => {
  const floe = client(context, () => sign("b/"));
  const key = "b/ +&=%#?\n\u2028é🚲";
  let seen;
  floe.watch(TOPIC, key, (record) => (seen = record.value ?? record.value_hex), { onDelete: () => (seen = null) });

  for (const [value, stored] of [[key, key], ["", ""], [{ a: [1] }, '{"a":[1]}'], [new Uint8Array([255, 0]), "ff00"], [null, null]]) {
    await floe.send(TOPIC, key, value);
    const record = await floe.get(TOPIC, key);
    assert.equal(record && (record.value ?? record.value_hex), stored);
    await until(() => seen === stored);
  }

  for (const value of [undefined, NaN, new Map(), new Blob(["a"]), new Float32Array(1), { at: Promise.resolve(1) }]) {
    await assert.rejects(floe.send(TOPIC, key, value), TypeError);
  }
});

test("a burst keeps its order, and a refused record fails no other", async (context) => {
  const token = context.mock.fn(() => sign("c/"));
  const floe = client(context, token);
  const sends = Array.from({ length: 300 }, (_, index) => floe.send(TOPIC, index === 150 ? "other" : "c/1", index));
  const outcomes = await Promise.allSettled(sends);

  const [refused] = outcomes.splice(150, 1);
  assert.equal(refused.reason.code, "denied");
  assert.equal(token.mock.callCount(), 2);
  outcomes.forEach((outcome, index) => assert.equal(outcome.value?.offset, outcomes[0].value.offset + index, outcome.reason));
});

test("a refused key ends no other watch", async (context) => {
  const floe = client(context, () => sign("d/"));
  const seen = [];
  await floe.send(TOPIC, "d/1", "one");

  for (const [topic, key] of [[TOPIC, "d/".padEnd(2000)], [TOPIC, "other"], [TOPIC, "d/1"]]) {
    floe.watch(topic, key, (record) => seen.push(record.value), { onError: (error) => seen.push(error.code) });
  }
  await until(() => seen.length === 3);
  assert.deepEqual(seen.sort(), ["denied", "one", "too_large"]);

  await floe.send(TOPIC, "d/1", "two");
  await until(() => seen[3] === "two");
});

test("a missing topic makes the page stale, and ends no watch", async (context) => {
  let state;
  let seen;
  const floe = client(context, () => sign("g/"), { onStatus: (status, error) => (state = `${status} ${error?.code}`) });
  const stop = floe.watch("missing", "g/1", assert.fail, { onError: assert.fail });
  floe.watch(TOPIC, "g/1", (record) => (seen = record.value));

  await floe.send(TOPIC, "g/1", "one");
  await until(() => seen === "one" && state === "stale unknown_topic");

  stop();
  await until(() => state === "live undefined");
});

test("a post that arrives after its successor is refused", async (context) => {
  let deliver;
  const losesOlder = async (url, request) => {
    if (!request.body?.includes("older")) return fetch(url, request);
    deliver = () => fetch(url, { ...request, signal: undefined });
    throw new TypeError("reset");
  };
  const floe = client(context, () => sign("h/"), { fetch: losesOlder });

  await assert.rejects(floe.send(TOPIC, "h/1", "older"), { mayBeWritten: true });
  await floe.send(TOPIC, "h/1", "newer");

  assert.equal((await (await deliver()).json()).code, "late");
  assert.equal((await floe.get(TOPIC, "h/1")).value, "newer");
});

test("a late sample is briefly the latest record, which no watcher sees", async (context) => {
  let deliver;
  const delaysFirst = async (url, request) => {
    if (deliver || !request.body) return fetch(url, request);
    deliver = () => fetch(url, { ...request, signal: undefined });
    throw new TypeError("reset");
  };
  const floe = client(context, () => sign("j/"), { fetch: delaysFirst });
  const seen = [];
  floe.watch(TOPIC, "j/1", (record) => seen.push(record));

  await Promise.all(["older", "newer"].map((value) => floe.track(TOPIC, "j/1", value)));
  await until(() => seen.at(-1)?.value === "newer");
  const count = seen.length;

  assert.equal((await deliver()).status, 200);
  assert.equal((await floe.get(TOPIC, "j/1")).value, "older");

  let repeated;
  client(context, () => sign("j/")).watch(TOPIC, "j/1", (record) => (repeated = record));
  await until(() => repeated?.value === "newer");

  const stampOf = ({ sender, sequence, taken_ms }) => ({ sender, sequence, taken_ms });
  assert.deepEqual(stampOf(repeated), stampOf(seen.at(-1)));
  assert.equal(seen.length, count);
  assert(floe.ageMs(repeated) > 14_000 && floe.ageMs(repeated) < 60_000, `${floe.ageMs(repeated)} ms`);
});

test("after a logout, each call has the token of its own user", async (context) => {
  let user = "i/alice";
  const floe = client(context, () => sign(user));
  const pending = [1, 2].map((value) => floe.send(TOPIC, "i/alice", value));
  const foreign = assert.rejects(floe.sendEvent(TOPIC, "i/bob", "from Alice"), { code: "closed" });

  floe.close();
  user = "i/bob";
  await floe.send(TOPIC, "i/bob", "from Bob");

  await Promise.all([...pending, foreign]);
  await assert.rejects(floe.get(TOPIC, "i/alice"), { code: "denied" });
});

test("a new delivery gets a new token", async (context) => {
  let prefix = "e/1";
  const floe = client(context, () => sign(prefix, ["read", "write"], "courier"));
  await floe.send(TOPIC, "e/1", "one");

  prefix = "e/2";
  await floe.send(TOPIC, "e/2", "two");

  prefix = "e/";
  const record = await new Promise((resolve, onError) => floe.watch(TOPIC, "e/1", resolve, { onError }));
  assert.equal(record.value, "one");
});

test("a prefix reports its current keys and their changes", async (context) => {
  const floe = client(context, () => sign("f/"));
  const seen = [];
  await floe.send(TOPIC, "f/1", "one");

  const options = { onRestart: () => seen.push("restart"), onDelete: ({ key }) => seen.push(`no ${key}`) };
  floe.watchPrefix(TOPIC, "f/", ({ key }) => seen.push(key), options);
  await until(() => seen.length === 2);

  await floe.send(TOPIC, "f/1", null);
  await until(() => seen.length === 3);
  assert.deepEqual(seen, ["restart", "f/1", "no f/1"]);
});
