// A simulated clock, network and app server, in which a test decides the fate of every request.

import { connect } from "./floe.js";

/** The server's time when the simulation starts. The device's clock is a day ahead. */
export const EPOCH_MS = 1e12;
const DEVICE_EPOCH_MS = EPOCH_MS + 86_400_000;
const STEP_MS = 50;

const delay = (durationMs) => durationMs && new Promise((resolve) => setTimeout(resolve, durationMs));
const never = new Promise(() => {});

export class World {
  nowMs = 0;
  /** The time that `performance.now()` has not counted. */
  sleptMs = 0;
  /** The records of the only topic, each with the time `atMs` at which it was written. */
  log = [];
  /** The records of each post that has left a client. */
  posts = [];
  inFlight = 0;
  inFlightMax = 0;
  /**
   * Returns what happens to a request, given its records if it is a post. `upMs` and `downMs` delay the request and the response,
   * `writeMs` is the time from the check of the deadline to the write, and `refusal` has a `status` and a `code`. `fault` is "down",
   * "silent", or "reset", which fails at once although the request is on its way.
   */
  fate = () => ({});
  #context;
  #streams = new Set();

  constructor(context) {
    this.#context = context;
    context.mock.timers.enable({ apis: ["setTimeout"] });
    this.#replace(performance, "now", () => this.nowMs - this.sleptMs);
    this.#replace(Date, "now", () => DEVICE_EPOCH_MS + this.nowMs);
    this.#replace(console, "warn", () => {});
  }

  /** A mock of the test runner would record millions of calls. */
  #replace(object, name, replacement) {
    const original = object[name];
    object[name] = replacement;
    this.#context.after(() => (object[name] = original));
  }

  connect(token = () => "a.b.c") {
    const floe = connect({ url: "simulated:", token, fetch: (url, request) => this.#fetch(url, request) });
    this.#context.after(floe.close);
    return floe;
  }

  /** Returns the values that a page on a healthy network receives for the key "k", with null for a deletion. */
  watch() {
    const seen = [];
    // Each new connection reports a deleted key again.
    const onDelete = () => seen.at(-1) === null || seen.push(null);

    const page = this.connect();
    page.watch("t", "k", (record) => seen.push(JSON.parse(record.value)), { onDelete });
    return seen;
  }

  async pass(seconds) {
    for (let passedMs = 0; passedMs < seconds * 1000; passedMs += STEP_MS) {
      await new Promise(setImmediate);
      this.nowMs += STEP_MS;
      this.#context.mock.timers.tick(STEP_MS);
    }
    await new Promise(setImmediate);
  }

  sleepDevice(seconds) {
    this.nowMs += seconds * 1000;
    this.sleptMs += seconds * 1000;
  }

  values(key = "k") {
    return this.log.filter((record) => record.key === key).map(({ value }) => value);
  }

  write(record) {
    const offset = this.log.push({ ...record, atMs: this.nowMs }) - 1;
    this.#report(offset, this.#streams);
    return { status: "written", partition: 0, offset };
  }

  #report(offset, streams) {
    const { atMs, value, ...record } = this.log[offset];

    if (value === null) this.emit("deleted", { topic: "t", key: record.key }, streams);
    else this.emit("record", { ...record, topic: "t", partition: 0, offset, timestamp_ms: EPOCH_MS + atMs, value: JSON.stringify(value) }, streams);
  }

  emit(name, data, streams = this.#streams) {
    for (const stream of streams) stream.enqueue(new TextEncoder().encode(`event: ${name}\ndata: ${JSON.stringify(data)}\n\n`));
  }

  #headers() {
    return { "Server-Time-Ms": EPOCH_MS + this.nowMs };
  }

  async #fetch(url, request) {
    if (url.includes("/watch")) return this.#stream(request.signal);

    const records = request.body && JSON.parse(request.body);
    const fate = this.fate(records, url);
    if (fate.fault === "down") throw new TypeError("refused");
    if (records) this.posts.push(records);

    const response = fate.fault === "silent" ? never : this.#serve(records, request.headers, fate);
    if (fate.fault === "reset") throw new TypeError("reset");

    this.inFlight += 1;
    this.inFlightMax = Math.max(this.inFlightMax, this.inFlight);
    const aborted = Promise.withResolvers();
    request.signal.addEventListener("abort", () => aborted.reject(request.signal.reason));
    return Promise.race([response, aborted.promise]).finally(() => (this.inFlight -= 1));
  }

  async #serve(records, headers, { upMs, writeMs, downMs, refusal }) {
    await delay(upMs);
    const isLate = records && EPOCH_MS + this.nowMs > Number(headers["Deadline-Ms"]);
    const failure = refusal ?? (isLate ? { status: 503, code: "late" } : null);

    await delay(writeMs);
    const body = failure ?? { records: records?.map((record) => this.write(record)) };
    const response = Response.json(body, { status: failure?.status ?? 200, headers: this.#headers() });

    await delay(downMs);
    return response;
  }

  /** A stream begins with the last record, because the tests watch only one key. */
  #stream(signal) {
    const start = (stream) => {
      this.#streams.add(stream);
      if (this.log.length > 0) this.#report(this.log.length - 1, [stream]);

      signal.addEventListener("abort", () => {
        this.#streams.delete(stream);
        stream.error(signal.reason);
      });
    };
    return new Response(new ReadableStream({ start }), { headers: this.#headers() });
  }
}
