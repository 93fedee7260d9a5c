// `track` in a simulated world, where posts are lost, late and overtaken.

import assert from "node:assert/strict";
import { test } from "node:test";

import { EPOCH_MS, World } from "./world.js";

const range = (first, last) => Array.from({ length: last - first + 1 }, (_, index) => first + index);
const distinct = (values) => [...new Set(values)].sort((one, other) => one - other);
const healthy = () => ({});
const down = () => ({ fault: "down" });
/** The post is reset for its sender, and written eight seconds later. */
const LATE = { fault: "reset", writeMs: 8000 };

/** Applies `fate` to the next post. */
function once(world, fate) {
  world.fate = (records) => {
    if (!records) return {};
    world.fate = healthy;
    return fate;
  };
}

/** Tracks one value per second. */
async function ride(world, floe, values) {
  for (const value of values) {
    floe.track("t", "k", value);
    await world.pass(1);
  }
}

test("on a healthy network, each sample is written once, at once and with its stamp", async (context) => {
  const world = new World(context);
  await ride(world, world.connect(), range(1, 3));
  await world.pass(30);

  const [{ sender }] = world.log;
  const expected = range(1, 3).map((value) => ({ key: "k", value, sender, sequence: value, taken_ms: EPOCH_MS + 1000 * (value - 1), atMs: 1000 * (value - 1) }));
  assert.deepEqual(world.log, expected);
});

for (const fault of ["down", "silent", "reset"]) {
  test(`after the network was ${fault} for any time, the newest sample is written within 2 seconds`, async (context) => {
    const world = new World(context);

    for (const seconds of [0.3, 1, 2.2, 5, 19, 21, 45]) {
      const floe = world.connect();
      const key = `after ${seconds}`;
      await floe.track("t", key, 1);

      world.fate = () => ({ fault, upMs: 60_000 });
      floe.track("t", key, 2);
      await world.pass(seconds);

      world.fate = healthy;
      await world.pass(2);
      assert.equal(world.values(key).at(-1), 2, key);
    }
  });
}

test("after a stall in which posts were held, the newest sample is written within 2 seconds", async (context) => {
  const world = new World(context);

  for (const seconds of [2, 3, 5, 8, 12]) {
    const floe = world.connect();
    const key = `after ${seconds}`;
    await floe.track("t", key, 1);

    const endMs = world.nowMs + 1000 * seconds;
    world.fate = () => (world.nowMs < endMs ? { upMs: endMs - world.nowMs, refusal: { status: 503, code: "late" } } : {});
    floe.track("t", key, 2);
    await world.pass(seconds + 2);

    assert.equal(world.values(key).at(-1), 2, key);
  }
});

test("after a slow post and an outage, the newest sample is written within 3 seconds", async (context) => {
  const world = new World(context);

  for (const seconds of [0.1, 1, 5, 9, 120]) {
    const floe = world.connect();
    const key = `after ${seconds}`;
    await floe.track("t", key, 0);

    world.fate = () => ({ downMs: 4000 });
    floe.track("t", key, 1);
    await world.pass(12);

    world.fate = () => ({ fault: "silent" });
    floe.track("t", key, 2);
    await world.pass(seconds);

    world.fate = healthy;
    await world.pass(3);
    assert.equal(world.values(key).at(-1), 2, key);
  }
});

test("the posts to a slow server stop overtaking each other until it is fast again", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  world.fate = () => ({ downMs: 2000 });
  await ride(world, floe, range(1, 20));

  world.inFlightMax = 0;
  await ride(world, floe, range(21, 40));
  assert.equal(world.inFlightMax, 1);

  world.fate = healthy;
  await ride(world, floe, range(41, 50));
  assert.deepEqual(distinct(world.values()), range(1, 50));

  once(world, { fault: "silent" });
  await ride(world, floe, [51, 52]);
  assert.equal(world.values().at(-1), 52);
});

test("a post without a response does not delay the next sample", async (context) => {
  const world = new World(context);
  once(world, { fault: "silent" });
  await ride(world, world.connect(), range(1, 3));

  assert.deepEqual(world.log.map(({ value, atMs }) => [value, atMs]), [[2, 1000], [3, 2000]]);

  await world.pass(20);
  assert.deepEqual(world.values(), [2, 3, 1, 3]);
});

test("after a tunnel, the first post has the newest sample, and all samples have their times", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  world.fate = down;
  await ride(world, floe, range(1, 600));

  const seen = world.watch();
  world.fate = healthy;
  await world.pass(3);

  assert.deepEqual(seen, [...range(1, 99), 600]);
  assert.deepEqual(world.posts.map((records) => records.at(-1).value), Array(7).fill(600));
  assert.deepEqual(distinct(world.values()), range(1, 600));
  for (const { value, taken_ms } of world.log) assert.equal(taken_ms, EPOCH_MS + 1000 * (value - 1));
});

test("the oldest samples of the longest track make room", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  const dropped = [];
  world.fate = down;

  floe.track("t", "quiet", 0);
  for (const value of range(1, 3610)) floe.track("t", "k", value).catch(({ code }) => dropped.push(`${code} ${value}`));
  await world.pass(1);
  world.fate = healthy;
  await world.pass(10);

  assert.deepEqual(dropped, range(1, 11).map((value) => `queue_full ${value}`));
  assert.deepEqual([world.values("quiet"), distinct(world.values())], [[0], range(12, 3610)]);
});

test("large samples are limited by their size", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  await assert.rejects(floe.track("t", "k", "x".repeat(20_000)), { code: "too_large" });

  const outcomes = Promise.allSettled(range(1, 150).map(() => floe.track("t", "k", "x".repeat(10_000))));
  await world.pass(15);
  assert.equal((await outcomes).filter(({ status }) => status === "fulfilled").length, 99);
});

test("a late post is hidden from watchers, and the newest sample is repeated once it has expired", async (context) => {
  const world = new World(context);
  const seen = world.watch();
  once(world, LATE);
  await ride(world, world.connect(), [1, 2]);

  await world.pass(12);
  assert.deepEqual(world.values(), [1, 2, 1]);

  await world.pass(60);
  assert.deepEqual([world.values(), world.log.at(-1).atMs, seen], [[1, 2, 1, 2], 15_000, [1, 2]]);
  assert.equal(world.log[3].taken_ms, world.log[1].taken_ms);
});

for (const call of ["track", "send", "sendLatest"]) {
  test(`neither a late post nor the repeat undoes a deletion by ${call}`, async (context) => {
    const world = new World(context);
    const floe = world.connect();
    const seen = world.watch();
    once(world, LATE);
    await ride(world, floe, [1, 2]);

    floe[call]("t", "k", null);
    await world.pass(60);
    assert.deepEqual([world.values(), seen], [[1, 2, 1, null], [1, 2, null]]);
  });
}

test("a deletion follows the samples from a tunnel, also after close", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  world.fate = down;
  await ride(world, floe, range(1, 150));

  world.fate = healthy;
  floe.track("t", "k", null);
  floe.close();
  await world.pass(60);
  assert.deepEqual([distinct(world.values().slice(0, -1)), world.values().at(-1)], [range(1, 150), null]);
});

test("a refused deletion does not cancel the repeat", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  once(world, LATE);
  await ride(world, floe, [1, 2]);

  world.fate = (records) => (records?.[0].value === null ? { refusal: { status: 403, code: "denied" } } : {});
  const refused = assert.rejects(floe.track("t", "k", null), { code: "denied" });
  await world.pass(20);
  await refused;
  assert.deepEqual(world.values(), [1, 2, 1, 2]);
});

test("a sample does not wait for a lost deletion, and is restored after it", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  const seen = world.watch();
  once(world, LATE);
  await assert.rejects(floe.send("t", "k", null), { mayBeWritten: true });

  await floe.track("t", "k", 1);
  await world.pass(20);
  assert.deepEqual([world.values(), seen], [[1, null, 1], [1, null, 1]]);
});

test("a send does not wait for unwritten samples beyond its time", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  world.fate = down;
  floe.track("t", "k", 1).catch(() => {});

  const refused = assert.rejects(floe.send("t", "k", 2), { code: "timed_out", mayBeWritten: false });
  await world.pass(16);
  await refused;
});

test("the samples of a reloaded page and of a second sender are ordered by their times", async (context) => {
  const world = new World(context);
  const seen = world.watch();
  const before = world.connect();
  await ride(world, before, [1, 2]);

  once(world, LATE);
  before.track("t", "k", 3).catch(() => {});
  before.close();
  await world.pass(1);

  await ride(world, world.connect(), [4]);
  await world.pass(8);
  await ride(world, world.connect(), [5]);

  assert.deepEqual([world.values(), seen], [[1, 2, 4, 3, 5], [1, 2, 4, 5]]);
  assert.equal(new Set(world.log.map(({ sender }) => sender)).size, 3);
});

test("after a restart, a prefix gets its newest sample again instead of an older one", async (context) => {
  const world = new World(context);
  const seen = [];
  world.connect().watchPrefix("t", "", ({ key, value }) => seen.push(key + value), { onRestart: () => seen.push("restart") });
  await world.pass(1);

  const write = (key, sequence) => world.write({ key, value: sequence, sender: "s", sequence, taken_ms: sequence });
  write("a", 2);
  write("b", 1);
  world.emit("restart", { topic: "t" });
  write("a", 1);
  write("b", 1);
  write("a", 2);

  await world.pass(1);
  assert.deepEqual(seen, ["a2", "b1", "restart", "a2", "b1"]);
});

test("times and ages count the device's sleep, and ignore its clock", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  await ride(world, floe, [1]);

  world.fate = down;
  await ride(world, floe, [2]);
  world.sleepDevice(600);
  await ride(world, floe, [3]);
  assert.equal(floe.ageMs(world.log[0]), 603_000);

  world.fate = healthy;
  await world.pass(2);
  assert.deepEqual(world.log.map(({ taken_ms }) => taken_ms - EPOCH_MS), [0, 1000, 602_000]);
  assert.equal(floe.ageMs({ timestamp_ms: EPOCH_MS + 604_000 }), 1000);
});

test("a refused sample or key fails no other", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  world.fate = (records = []) => {
    if (records.some(({ key }) => key === "foreign")) return { refusal: { status: 403, code: "denied" } };
    return records.some(({ value }) => value % 10 === 0) ? { refusal: { status: 422, code: "schema_mismatch" } } : {};
  };

  const calls = range(1, 30).flatMap((value) => ["k", "foreign"].map((key) => floe.track("t", key, value)));
  const outcomes = Promise.allSettled(calls);
  await world.pass(5);

  const codes = (await outcomes).map(({ reason }) => reason?.code);
  assert.deepEqual(codes, range(1, 30).flatMap((value) => [value % 10 === 0 ? "schema_mismatch" : undefined, "denied"]));
  assert.equal(world.values().at(-1), 29);
});

test("many keys and frequent samples share at most ten posts per second", async (context) => {
  const world = new World(context);
  const floe = world.connect();

  for (const value of range(1, 40)) {
    for (const key of range(1, 30)) floe.track("t", `k${key}`, value);
    await world.pass(0.05);
  }
  assert(world.posts.length <= 21, `${world.posts.length} posts`);

  await world.pass(1);
  for (const key of range(1, 30)) assert.deepEqual(world.values(`k${key}`), range(1, 40));
});

test("a network that is too slow for a full post still delivers a backlog, and the posts end", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  world.fate = down;
  await ride(world, floe, range(1, 200));

  world.fate = (records = []) => ({ upMs: 1000 + 100 * records.length, downMs: 1000 });
  await ride(world, floe, range(201, 300));
  await world.pass(60);
  assert.deepEqual([distinct(world.values()), world.values().at(-1)], [range(1, 300), 300]);

  const count = world.posts.length;
  await world.pass(60);
  assert.equal(world.posts.length, count);
});

test("a post gets its response even if that takes longer than several others are awaited", async (context) => {
  const world = new World(context);
  world.fate = () => ({ downMs: 8000 });
  const written = context.mock.fn();
  world.connect().track("t", "k", 1).then(written);

  await world.pass(17);
  assert.equal(written.mock.callCount(), 1);
});

test("close ends the retries and the repeat, and the next user writes no earlier sample", async (context) => {
  const world = new World(context);
  const floe = world.connect();
  once(world, LATE);
  await ride(world, floe, [1]);

  world.fate = down;
  const closed = range(2, 300).map((value) => assert.rejects(floe.track("t", "k", value), { code: "closed" }));
  floe.close();
  await world.pass(2);
  await Promise.all(closed);

  world.fate = healthy;
  await floe.track("t", "other", 0);
  await world.pass(30);
  assert.deepEqual(world.values(), [1, 1]);
});

test("an older server is named as the cause", async (context) => {
  const world = new World(context);
  world.fate = (_, url) => (url.endsWith("/samples") ? { refusal: { status: 404, code: "not_found" } } : {});

  await assert.rejects(world.connect().track("t", "k", 1), { code: "server_outdated", message: /newer than version 0\.1\.2/, mayBeWritten: false });
});

/** A linear congruential generator, so that a seed repeats. */
function randomOf(seed) {
  let state = seed * 2_654_435_761;
  return () => (state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0) / 2 ** 32;
}

for (const seed of range(1, 300)) {
  test(`under random faults, no sample is lost, no page goes back, and the last call decides (seed ${seed})`, async (context) => {
    const random = randomOf(seed);
    const pick = (...choices) => choices[Math.floor(random() * choices.length)];
    context.mock.method(Math, "random", random);

    const world = new World(context);
    const floe = world.connect();
    const seen = world.watch();
    world.fate = () => ({ fault: pick("down", "silent", "reset", "reset", ...Array(6)), upMs: pick(0, 0, 2500, 9000), writeMs: pick(0, 0, 0, 9000), downMs: pick(0, 700) });

    const calls = range(1, pick(2, 5, 30)).map((value) => pick(value, value, value, value, null));
    for (const value of calls) {
      floe.track("t", "k", value);
      await world.pass(pick(0, 0.2, 1, 4));
    }
    await world.pass(pick(0, 20));
    world.fate = healthy;
    await world.pass(70);

    assert.deepEqual(distinct(world.values().filter(Boolean)), calls.filter(Boolean));
    assert.equal(world.values().at(-1), calls.at(-1));
    assert.equal(seen.at(-1), calls.at(-1));
    assert.deepEqual(seen.filter(Boolean), seen.filter(Boolean).toSorted((one, other) => one - other));
    // An abandoned post ends just after its successor has begun, and a deletion has a post of its own.
    assert(world.inFlightMax <= 5, `${world.inFlightMax} requests at once`);
  });
}
