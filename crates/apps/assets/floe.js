// The client of Floe's app server, for browsers and Node.js. floe.d.ts documents the interface.
//
// Invariants:
// - A topic has one post of records in flight, so they are written in the order of the calls.
// - `send` repeats a post only if the server has confirmed that it wrote nothing.
// - A key gets no other record while a lost post for that key can still be written. Samples do not wait, and are repeated instead.
// - Once its lost posts have expired, a key has the value of the client's last call, whether that was a sample or a record.
// - A watcher never receives an older sample of a key after a newer one.
// - The status is `live` only while each watch has its current records, and the server's pings arrive on time.
// - A call never uses a token that was requested after `close`, unless the call was made after it too.
// - A record never uses the token of another user than the one at its call.
// - A refused record or key fails only its own call, although requests are shared.
// - Only the server decides when a token or a post has expired, because a phone's clock can be wrong.

/** The server itself retries for 10 seconds. */
const REQUEST_TIMEOUT_MS = 20_000;
/** How long after a call a request for it may still begin. */
const START_TIMEOUT_MS = 15_000;
/** The server sends a ping every 15 seconds. */
const SILENCE_MAX_MS = 20_000;
/** A post's deadline leaves it two round trips to reach the server, within these limits. */
const TRANSIT_MIN_MS = 3000;
const TRANSIT_MAX_MS = 10_000;
/** How long the server tries to write a post that has met its deadline. */
const DELIVERY_MS = 10_000;
/** This covers the difference between the servers' clocks, and the way from a server to the partition's leader. */
const DELIVERY_MARGIN_MS = 2000;
/** A bad clock drifts by less than 100 ms in this time. */
const CLOCK_AGE_MAX_MS = 300_000;
/** If the wall clock gains this much on `performance.now()`, the device has slept, or its clock was set. */
const SLEEP_MIN_MS = 1000;
/** A first token that arrives this soon after `close` still serves the pending sends, because nobody logs in that quickly. */
const CLOSE_GRACE_MS = 1000;
const RETRY_MS = 1000;
const RETRY_MAX_MS = 8000;
const QUEUED_RECORDS_MAX = 1000;
const KEY_BYTES_MAX = 1024;
const BATCH_RECORDS_MAX = 100;
/** A character has at most three bytes, so a batch stays within the default request size. */
const BATCH_CHARACTERS_MAX = 20_000;
/** The unwritten samples of one topic. This is an hour of one position per second. */
const QUEUED_SAMPLES_MAX = 3600;
const QUEUED_SAMPLE_CHARACTERS_MAX = 1_000_000;
/** The least time between two posts of samples, which leaves half of a user's default rate to other requests. */
const TRACK_INTERVAL_MS = 100;
/** With these, a page still has two of its six HTTP/1.1 connections beside its stream. */
const TRACK_POSTS_MAX = 3;
/** A post that has had no response for this long no longer delays newer samples. */
const OVERTAKE_AFTER_MS = 500;
/** After this long without a response, a key's newest sample is posted again. It is half of the 3 seconds that a recovery may take. */
const REPOST_AFTER_MS = 1500;
const TRACK_RETRY_MS = 250;
/** The longest wait for a slow server. Silence may also be an outage, so this is below the 3 seconds that a recovery may take. */
const PATIENCE_MAX_MS = 2500;
/** The older samples in a post are halved down to this number while the network is too slow for them. */
const BACKLOG_SAMPLES_MIN = 5;
/** What one watch remembers of the samples that it has delivered. This is enough for about 50,000 keys with positions. */
const REMEMBERED_CHARACTERS_MAX = 20_000_000;
const REMEMBERED_OVERHEAD_CHARACTERS = 200;
/** The refusals that a newer token may avoid. */
const TOKEN_CODES = ["token_expired", "token_invalid", "denied"];
/** The refusals that a single record can cause. */
const RECORD_CODES = ["denied", "bad_request", "bad_json", "too_large", "schema_mismatch"];
/** Every response has this header, unless it comes from a proxy or from an earlier release. */
const TIME_HEADER = "Server-Time-Ms";

export class FloeError extends Error {
  constructor(code, message, { status, retriable = false, mayBeWritten = false, cause } = {}) {
    super(message, { cause });
    Object.assign(this, { name: "FloeError", code, status, retriable, mayBeWritten });
  }
}

export function connect({ token, url, onStatus, pauseWhenHidden = true, fetch = (...request) => globalThis.fetch(...request) } = {}) {
  if (!["string", "function"].includes(typeof token)) {
    throw new TypeError("token must be a string, or a function that returns one");
  }

  const server = new Server(rootOf(url), fetch);
  const watches = new Watches(onStatus, pauseWhenHidden);
  const outboxes = new Map();
  let session = new Session(server, token);

  function outboxOf(topic) {
    if (!outboxes.has(topic)) outboxes.set(topic, new Outbox(topic, server));
    return outboxes.get(topic);
  }

  async function send(kind, topic, key, value, id) {
    if (kind === "latest" && key === null) throw new TypeError("sendLatest needs a key");
    const json = encodeRecord(key, value, id);

    return outboxOf(topic).add({ kind, session, login: session.login, key, json });
  }

  async function track(topic, key, value) {
    if (typeof key !== "string") throw new TypeError("track needs a key");
    // A watcher cannot place a deletion among the samples, so it must follow all of them in the log.
    if (value === null) return send("latest", topic, key, value);

    const json = encodeRecord(key, value);
    return outboxOf(topic).tracker.add({ session, login: session.login, key, json });
  }

  return {
    send: (topic, key, value) => send("once", topic, key, value),
    sendLatest: (topic, key, value) => send("latest", topic, key, value),
    sendEvent: (topic, key, value, options) => send("event", topic, key, value, options?.id ?? randomId()),
    track,
    ageMs: (record) => Math.max(0, Math.round(server.nowMs() - (record.taken_ms ?? record.timestamp_ms))),
    get: (topic, key) => session.get(topic, key),
    watch: (topic, key, onRecord, options) => watches.add(session, "key", { ...options, topic, key, onRecord }),
    watchPrefix: (topic, key, onRecord, options) => watches.add(session, "prefix", { ...options, topic, key, onRecord }),
    close() {
      session.end();
      session = new Session(server, token, { followsClose: true });
      watches.close();
    },
  };
}

function rootOf(url) {
  if (url) return String(url).replace(/\/+$/, "");

  const [, root] = /^(http.*)\/v1\/floe\.js(\?.*)?$/.exec(import.meta.url) ?? [];
  if (!root) throw new TypeError("url is required, because floe.js was not imported from an app server");
  return root;
}

function encodeRecord(key, value, id) {
  if (typeof key !== "string" && key !== null) throw new TypeError("a key must be a string or null");

  if (value instanceof ArrayBuffer) return encodeRecord(key, new Uint8Array(value), id);
  if (value instanceof Uint8Array) return JSON.stringify({ key, id, value_hex: toHex(value) });

  // NaN and invalid dates become null, which would delete the key.
  const json = JSON.stringify(value, refuseOpaque);
  if (json === undefined || (json === "null" && value !== null)) throw new TypeError("the value has no JSON form");
  return `${JSON.stringify({ key, id }).slice(0, -1)},"value":${json}}`;
}

function toHex(bytes) {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** React Native has no `crypto`. */
function randomId() {
  const bytes = new Uint8Array(16);
  return toHex(globalThis.crypto?.getRandomValues(bytes) ?? bytes.map(() => Math.random() * 256));
}

/** JSON would store a Promise, a Map or a Blob as an empty object. */
function refuseOpaque(_, part) {
  const kind = typeof part === "object" && part?.[Symbol.toStringTag];
  if (kind) throw new TypeError(`a ${kind} has no JSON form`);
  return part;
}

/** A moment by both clocks of the device: one can stand still during sleep, and the other can be set. */
class Instant {
  #steadyMs = performance.now();
  #wallMs = Date.now();

  /** The time since this moment that only the wall clock has counted. */
  get sleptMs() {
    const gainedMs = Date.now() - this.#wallMs - (performance.now() - this.#steadyMs);
    return gainedMs >= SLEEP_MIN_MS ? gainedMs : 0;
  }

  get elapsedMs() {
    return performance.now() - this.#steadyMs + this.sleptMs;
  }
}

/** The way to the app servers, and what their responses have revealed about their time. */
class Server {
  #root;
  #fetch;
  /** Added to `performance.now()`, this gives a lower bound of the server's time. */
  #clockOffsetMs;
  #clockCheckedAtMs = -Infinity;
  #roundTripMs = 0;
  /** The server's `timeMs` at an `instant`. Unlike the lower bound, it is not moved by a slow response. */
  #estimate;

  constructor(root, fetch) {
    this.#root = root;
    this.#fetch = fetch;
  }

  /** The server's time, or the device's until a server has responded. */
  nowMs() {
    return this.#estimate ? this.#estimate.timeMs + this.#estimate.instant.elapsedMs : Date.now();
  }

  /** Keeps the estimate if a response with `timeMs` is consistent with it. */
  #correctEstimate(timeMs) {
    const estimatedMs = this.nowMs();
    const isConsistent = this.#estimate && estimatedMs >= timeMs && estimatedMs <= timeMs + this.#roundTripMs + 1;

    this.#estimate = { timeMs: isConsistent ? estimatedMs : timeMs, instant: new Instant() };
  }

  async fetch(path, options) {
    const startedAtMs = performance.now();
    let response;

    try {
      // A browser's own `fetch` refuses to be called as a method of another object.
      response = await this.#fetch.call(undefined, `${this.#root}/v1/${path}`, { ...options, credentials: "omit" });
      return response;
    } finally {
      const timeMs = Number(response?.headers.get(TIME_HEADER));
      if (timeMs) {
        this.#clockCheckedAtMs = performance.now();
        this.#clockOffsetMs = timeMs - this.#clockCheckedAtMs;
        this.#roundTripMs = this.#clockCheckedAtMs - startedAtMs;
        this.#correctEstimate(timeMs);
      } else if (!response || response.status >= 500) {
        this.#clockCheckedAtMs = -Infinity;
      }
    }
  }

  /** Returns the response and its document, which is null unless it is JSON. */
  async exchange(path, options = {}) {
    const request = new AbortController();
    const timer = setTimeout(() => request.abort(new Error("no response")), REQUEST_TIMEOUT_MS);
    options.signal?.addEventListener("abort", () => request.abort(new Error("no response")));

    try {
      if (options.signal?.aborted) throw new Error("no response");
      const response = await this.fetch(path, { ...options, signal: request.signal });
      return { response, answer: await response.json().catch(() => null) };
    } catch (cause) {
      throw networkError(cause, Boolean(options.body));
    } finally {
      clearTimeout(timer);
    }
  }

  /** Sends `post.body` unless `post.signal` ends it, and sets `post.harmlessAtMs` to the time after which it can no longer be written. */
  async post(path, headers, post) {
    // After a failure, a request without effect goes first, so that an outage leaves only one post in doubt.
    const isUnsure = performance.now() - this.#clockCheckedAtMs > CLOCK_AGE_MAX_MS || globalThis.navigator?.onLine === false;
    if (isUnsure || this.#estimate?.instant.sleptMs) await this.#checkClock(post.signal);

    const options = { method: "POST", body: post.body, signal: post.signal, headers: { ...headers, "Content-Type": "application/json" } };
    if (this.#clockOffsetMs !== undefined) {
      const arrivesByMs = performance.now() + Math.min(Math.max(2 * this.#roundTripMs, TRANSIT_MIN_MS), TRANSIT_MAX_MS);
      options.headers["Deadline-Ms"] = String(Math.floor(arrivesByMs + this.#clockOffsetMs));
      post.harmlessAtMs = arrivesByMs + DELIVERY_MS + DELIVERY_MARGIN_MS;
    }
    return this.exchange(path, options);
  }

  async #checkClock(signal) {
    // Chromium's cache would make this request wait for an equal one that hangs.
    const { response, answer } = await this.exchange("time", { signal, cache: "no-store" });
    if (response.headers.get(TIME_HEADER)) return;
    if (response.status >= 500) throw errorOf(response, answer);

    // This server knows no deadlines.
    this.#clockOffsetMs = undefined;
    this.#estimate = undefined;
    this.#clockCheckedAtMs = performance.now();
  }
}

/** The requests until the next `close`, and the token that they share. */
class Session {
  #server;
  #source;
  /** The promise of the current token. */
  #token = null;
  #followsClose;
  #endedAtMs = Infinity;
  #ending = new AbortController();
  ended = this.#ending.signal;
  /** Has the `user` once a token is known, and is replaced when a token names another one. */
  login = {};

  constructor(server, source, { followsClose = false } = {}) {
    this.#server = server;
    this.#source = source;
    this.#followsClose = followsClose;
  }

  /** Whether there has been no token since `close`, so that a record which waits for one would go to the next user. */
  get isLoggedOut() {
    return this.#followsClose && !("user" in this.login);
  }

  get canRenew() {
    return typeof this.#source === "function" && !this.ended.aborted;
  }

  /** Pending calls keep the current token, but get no other, which could be that of the next user. */
  end() {
    this.#endedAtMs = performance.now();
    this.#ending.abort();
  }

  token() {
    if (!this.#token && this.ended.aborted) return Promise.reject(closedError());

    this.#token ??= this.#loadToken().catch((cause) => {
      this.#token = null;
      throw new FloeError("token_unavailable", `cannot get a token: ${cause?.message ?? cause}`, { retriable: this.canRenew, cause });
    });
    return this.#token;
  }

  /** Does nothing if the token has been replaced, so that simultaneous refusals cause one renewal. */
  discard(token) {
    if (this.#token === token) this.#token = null;
  }

  async #loadToken() {
    const token = this.canRenew ? await withTimeout(this.#source(), REQUEST_TIMEOUT_MS) : this.#source;
    if (typeof token !== "string" || !/^[\w-]+\.[\w-]+\.[\w-]*$/.test(token.trim())) throw new Error("the value is not a JWT");

    const isTooLate = performance.now() > this.#endedAtMs + CLOSE_GRACE_MS;
    if (isTooLate && !("user" in this.login)) throw new Error("it may belong to the next user");

    const user = userOf(token.trim());
    if ("user" in this.login && this.login.user !== user) {
      if (this.ended.aborted) throw new Error("it belongs to the next user");
      this.login = {};
    }

    this.login.user = user;
    return token.trim();
  }

  async fetch(path, token, options) {
    return this.#server.fetch(path, { ...options, headers: { ...options.headers, Authorization: `Bearer ${await token}` } });
  }

  async get(topic, key) {
    try {
      return await this.call(`topics/${encodeURIComponent(topic)}/latest?key=${encodeURIComponent(key)}`);
    } catch (error) {
      if (error.code === "no_value") return null;
      throw error;
    }
  }

  /** Gets a document, or sends `post`. Renews a refused token once, and waits while the server is busy. */
  async call(path, post, deadlineMs = performance.now() + START_TIMEOUT_MS, renewedCodes = TOKEN_CODES) {
    let mayRenew = this.canRenew;

    for (;;) {
      const token = this.token();
      const headers = { Authorization: `Bearer ${await token}` };
      if (post && post.login !== this.login) throw new FloeError("closed", "another user has logged in before the record was written");

      const { response, answer } = await (post ? this.#server.post(path, headers, post) : this.#server.exchange(path, { headers }));
      const hadEffect = answer?.records?.some(({ status }) => status !== "refused");
      if (hadEffect || (response.ok && answer)) return answer;

      const error = errorOf(response, answer);
      // Only a proxy answers without a code, and it may have forwarded the post.
      error.mayBeWritten = Boolean(post) && !answer?.code && (response.ok || response.status >= 500);

      if (mayRenew && renewedCodes.includes(error.code)) {
        mayRenew = false;
        this.discard(token);
        continue;
      }

      const waitMs = (Number(response.headers.get("Retry-After")) * 1000 || RETRY_MS) * (1 + Math.random() / 2);
      if (!error.retriable || error.mayBeWritten || performance.now() + waitMs > deadlineMs) throw error;
      await sleep(waitMs);
    }
  }
}

/** The claim `sub` of a token, if it can be read. */
function userOf(token) {
  try {
    return JSON.parse(atob(token.split(".")[1].replaceAll("-", "+").replaceAll("_", "/"))).sub;
  } catch {
    return undefined;
  }
}

function errorOf({ status, ok }, answer) {
  const retriable = ok || status === 408 || status === 429 || status >= 500;
  return new FloeError(answer?.code ?? "bad_response", answer?.error ?? `unexpected response with status ${status}`, { status, retriable });
}

function networkError(cause, mayBeWritten) {
  // A browser does not tell a page which of these has happened.
  const message = `the app server is unreachable or does not allow this page's origin, or the token is too large for a proxy (${cause?.message})`;
  return new FloeError("network", message, { retriable: true, mayBeWritten, cause });
}

function closedError() {
  return new FloeError("closed", "the client was closed before the call had succeeded");
}

/** The error of a record that the response to its post does not report as written. */
function errorOfResult({ code = "bad_response", error }, status) {
  return new FloeError(code, error, { status: 503, retriable: true, mayBeWritten: status !== "refused" });
}

/** The error with which a repeated record or a sample is given up, or null if it is worth another attempt. */
function finalError({ session, mayBeWritten }, error) {
  const lacksToken = error.code.startsWith("token_") && (!session.canRenew || session.isLoggedOut);
  // A proxy refuses a large post without a code.
  const isRefused = RECORD_CODES.includes(error.code) || error.status === 413 || lacksToken;
  if (!isRefused && !["closed", "server_outdated"].includes(error.code) && !session.ended.aborted) return null;

  const { code, message, status } = session.ended.aborted ? closedError() : error;
  return new FloeError(code, message, { status, mayBeWritten, cause: error });
}

/** The unsent records of one topic. Those that accumulate during a post form the next one. */
class Outbox {
  #path;
  #queue = [];
  #isSending = false;
  /** For each key of a post with an unknown outcome: its record's `json`, and the post's `harmlessAtMs`. */
  #doubts = new Map();
  /** The records of the current batch that will be sent again. */
  #repeats = [];
  /** For each key, the number of calls that have no outcome yet. */
  #openCalls = new Map();

  constructor(topic, server) {
    this.#path = `topics/${encodeURIComponent(topic)}/records`;
    this.tracker = new Tracker(topic, server, (key) => this.#mayStillWrite(key));
  }

  /** A record's `kind` is "once", "latest" or "event". */
  add(record) {
    const { key } = record;
    const { sequence } = this.tracker;
    record.precedingSequence = sequence;
    const outcome = this.#enqueue(record);

    const settle = (mayBeWritten) => {
      if (mayBeWritten) this.tracker.supersede(key, sequence);
      this.#countCalls(key, -1);
    };
    this.#countCalls(key, 1);
    outcome.then(() => settle(true), (error) => settle(error.mayBeWritten));
    return outcome;
  }

  #countCalls(key, change) {
    const count = (this.#openCalls.get(key) ?? 0) + change;
    if (count > 0) this.#openCalls.set(key, count);
    else this.#openCalls.delete(key);
  }

  #mayStillWrite(key) {
    return this.#openCalls.has(key) || this.#doubts.get(key)?.harmlessAtMs > performance.now();
  }

  #enqueue(record) {
    const replaced = this.#replaceWaiting(record);
    if (replaced) return replaced.outcome;

    if (this.#queue.length >= QUEUED_RECORDS_MAX) {
      throw new FloeError("queue_full", `${QUEUED_RECORDS_MAX} records are already waiting`, { retriable: true });
    }

    record.deadlineMs = performance.now() + START_TIMEOUT_MS;
    record.outcome = new Promise((resolve, reject) => Object.assign(record, { resolve, reject }));
    this.#queue.push(record);
    if (!this.#isSending) this.#drain();

    // After `close`, it would be too late to ask. A failure is reported by the post.
    record.session.token().catch(() => {});
    return record.outcome;
  }

  /** Gives a newer value to the record that waits with an older one, and returns that record. */
  #replaceWaiting({ kind, login, key, json, precedingSequence }) {
    const last = kind === "latest" && this.#queue.filter((record) => record.key === key).pop();
    if (last?.kind !== "latest" || last.login !== login) return null;

    last.json = json;
    last.precedingSequence = precedingSequence;
    return last;
  }

  async #drain() {
    this.#isSending = true;
    let failures = 0;

    while (this.#queue.length > 0) {
      const count = this.#batchLength();
      const batch = this.#queue.slice(0, count);
      if (batch.some((record) => this.tracker.isWritingBefore(record))) {
        await sleep(TRACK_INTERVAL_MS);
        this.#queue = this.#queue.filter((record) => !rejectIfOverdue(record));
        continue;
      }

      // A newer sample can end this wait at any time.
      const followsLostSample = batch.some((record) => this.tracker.isInDoubtBefore(record));
      const heldMs = followsLostSample ? TRACK_INTERVAL_MS : this.#timeInDoubtMs(batch);
      if (heldMs > 0) {
        await sleep(heldMs);
        for (const record of this.#queue) record.deadlineMs += heldMs;
        continue;
      }

      const { session } = this.#queue[0];
      await this.#post(this.#queue.splice(0, count));
      failures = this.#repeats.length > 0 ? failures + 1 : 0;
      if (failures === 0) continue;

      this.#requeue();
      await sleep(backoffMs(RETRY_MS, failures - 1), session.ended, "online");
    }

    this.#isSending = false;
  }

  #batchLength() {
    const repeatableKeys = new Set();
    let count = 0;
    let characters = 0;

    for (const { kind, login, key, json } of this.#queue) {
      characters += json.length;
      if (count === BATCH_RECORDS_MAX || (count > 0 && characters > BATCH_CHARACTERS_MAX)) break;
      // A post is not atomic, so a repeated record could otherwise follow its successor.
      if (login !== this.#queue[0].login || repeatableKeys.has(key)) break;

      if (kind !== "once" && key !== null) repeatableKeys.add(key);
      count += 1;
    }

    return count;
  }

  /** How long a lost post could still overwrite one of these records with another value. */
  #timeInDoubtMs(batch) {
    const nowMs = performance.now();
    for (const [key, { harmlessAtMs }] of this.#doubts) if (harmlessAtMs <= nowMs) this.#doubts.delete(key);

    const endangered = batch.filter(({ key, json }) => this.#doubts.has(key) && this.#doubts.get(key).json !== json);
    return Math.max(0, ...endangered.map(({ key }) => this.#doubts.get(key).harmlessAtMs - nowMs));
  }

  /** Puts the repeated records before those that have arrived meanwhile. */
  #requeue() {
    const later = this.#queue;
    this.#queue = this.#repeats.splice(0);

    for (const record of later) {
      const replaced = this.#replaceWaiting(record);
      if (replaced) record.resolve(replaced.outcome);
      else if (!rejectIfOverdue(record)) this.#queue.push(record);
    }
  }

  async #post(records, renewedCodes) {
    const batch = records.filter((record) => !rejectIfOverdue(record));
    if (batch.length === 0) return;

    const post = { body: `[${batch.map((record) => record.json)}]`, login: batch[0].login };
    // The other kinds are repeated by `#drain`, which takes their newest values.
    const deadlineMs = batch.find((record) => record.kind === "once")?.deadlineMs ?? 0;

    try {
      const answer = await batch[0].session.call(this.#path, post, deadlineMs, renewedCodes);
      batch.forEach((record, index) => {
        const { status, partition, offset } = answer.records?.[index] ?? {};
        if (status === "written") record.resolve({ partition, offset });
        else this.#fail(record, post, errorOfResult(answer, status));
      });
    } catch (error) {
      const mayHaveCulprit = batch.length > 1 && RECORD_CODES.includes(error.code);
      if (!mayHaveCulprit) return batch.forEach((record) => this.#fail(record, post, error));

      const middle = Math.ceil(batch.length / 2);
      // A new token has just been denied, so the halves need not ask for another.
      const stillRenewed = error.code === "denied" ? ["token_expired"] : renewedCodes;
      await this.#post(batch.slice(0, middle), stillRenewed);

      // The second half may have newer values for keys that are now in doubt.
      await sleep(this.#timeInDoubtMs(batch.slice(middle)));
      await this.#post(batch.slice(middle), stillRenewed);
    }
  }

  #fail(record, { harmlessAtMs }, error) {
    const { kind, key, json } = record;
    record.mayBeWritten ||= error.mayBeWritten;

    if (error.mayBeWritten && harmlessAtMs && key !== null) {
      const earlier = this.#doubts.get(key);
      // If the post had several values of the key, even the last of them must wait.
      const isOnlyValue = !earlier || earlier.json === json || earlier.harmlessAtMs <= performance.now();
      this.#doubts.set(key, { json: isOnlyValue ? json : null, harmlessAtMs: Math.max(harmlessAtMs, earlier?.harmlessAtMs ?? 0) });
    }
    if (kind === "once") return record.reject(error);

    const final = finalError(record, error);
    if (final) return record.reject(final);

    if (error.code !== record.lastCode) console.warn(`floe.js will repeat a record: ${error.message}`);
    record.lastCode = error.code;
    this.#repeats.push(record);
  }
}

function rejectIfOverdue({ kind, deadlineMs, reject }) {
  const isOverdue = kind === "once" && deadlineMs < performance.now();
  if (isOverdue) reject(new FloeError("timed_out", "the record waited too long for earlier ones", { retriable: true }));
  return isOverdue;
}

function backoffMs(firstMs, failures, maxMs = RETRY_MAX_MS) {
  return Math.min(firstMs * 2 ** failures, maxMs) * (1 - Math.random() / 2);
}

/** The samples of one key, until the newest is certain to be the last of them in the log. */
class Track {
  /** The unwritten samples, oldest first. */
  waiting = [];
  /** The newest written sample. */
  written = null;
  /** Whether no other post can have followed `written`. */
  isLast = false;
  /** A record that was sent after the samples up to this one has replaced them. */
  supersededSequence = 0;
  postsInFlight = 0;
  lastPost = null;
  /** When the last lost post expires. */
  harmlessAtMs = 0;

  constructor(key) {
    this.key = key;
  }

  get newest() {
    const last = this.waiting.at(-1);
    return last?.sequence > (this.written?.sequence ?? 0) ? last : this.written;
  }

  /** Whether none of the posts so far can still be written. */
  get isQuiet() {
    return this.postsInFlight === 0 && this.harmlessAtMs <= performance.now();
  }

  get hasWork() {
    if (this.waiting.length > 0) return true;
    if (!this.written || this.isLast) return false;

    const { sequence, session, login } = this.written;
    return sequence > this.supersededSequence && !session.ended.aborted && login === session.login;
  }
}

/**
 * Writes the samples of one topic. A post has the oldest unwritten samples, and ends with the newest sample of their keys, even if that is
 * already written. Posts overtake each other, so a key's last post is one that began when no other could still be written.
 */
class Tracker {
  /** The number of the newest sample. */
  sequence = 0;
  #sender = randomId().slice(0, 16);
  #path;
  #server;
  /** Tells whether a record that is no sample may still be written to a key. */
  #hasOpenRecord;
  #tracks = new Map();
  /** The unwritten samples of all keys, oldest first, and their size. */
  #waiting = new Set();
  #characters = 0;
  #lastTakenMs = 0;
  /** The posts in flight, oldest first. */
  #posts = [];
  #lastPost = null;
  #nextPostAtMs = 0;
  #backlogMax = BATCH_RECORDS_MAX;
  /**
   * Twice the duration of the last post that the other side has ended. An overloaded server would never recover from a new connection
   * per sample, so a post is not overtaken for this long. Each post keeps the value from its start, which its own outage cannot raise.
   */
  #patienceMs = 0;
  #failures = 0;
  #lastCode;
  #timer;

  constructor(topic, server, hasOpenRecord) {
    this.#path = `topics/${encodeURIComponent(topic)}/samples`;
    this.#server = server;
    this.#hasOpenRecord = hasOpenRecord;
  }

  add({ session, login, key, json }) {
    if (json.length > BATCH_CHARACTERS_MAX) throw new FloeError("too_large", `a sample may have at most ${BATCH_CHARACTERS_MAX} characters of JSON`);

    const track = this.#tracks.get(key) ?? new Track(key);
    this.#tracks.set(key, track);

    this.sequence += 1;
    const sample = { session, login, track, json, sequence: this.sequence, takenAt: new Instant(), postsInFlight: 0, mayBeWritten: false };
    const outcome = new Promise((resolve, reject) => Object.assign(sample, { resolve, reject }));
    track.waiting.push(sample);
    this.#waiting.add(sample);
    this.#characters += json.length;

    while (this.#waiting.size > QUEUED_SAMPLES_MAX || this.#characters > QUEUED_SAMPLE_CHARACTERS_MAX) this.#dropOldest();
    // After `close`, it would be too late to ask. A failure is reported by the post.
    session.token().catch(() => {});
    this.#advance();
    return outcome;
  }

  /** Whether a record must wait for the samples of its key that were taken before it. */
  isWritingBefore({ key, precedingSequence }) {
    const track = this.#tracks.get(key);
    if (!track) return false;

    return track.waiting[0]?.sequence <= precedingSequence || (track.postsInFlight > 0 && !(track.newest?.sequence > precedingSequence));
  }

  /** Whether a lost post could replace a record. That does not matter once a newer sample is to replace it anyway. */
  isInDoubtBefore({ key, precedingSequence }) {
    const track = this.#tracks.get(key);
    return track?.harmlessAtMs > performance.now() && !(track.newest?.sequence > precedingSequence);
  }

  /** A record has followed the key's samples up to `sequence`, so none of them may be repeated. */
  supersede(key, sequence) {
    const track = this.#tracks.get(key);
    if (track) track.supersededSequence = Math.max(track.supersededSequence, sequence);
  }

  /** The longest track loses a sample, so that a busy key does not displace the only sample of another. */
  #dropOldest() {
    const longest = [...this.#tracks.values()].reduce((one, other) => (other.waiting.length > one.waiting.length ? other : one));
    const [sample] = longest.waiting;
    const mayBeWritten = sample.mayBeWritten || sample.postsInFlight > 0;

    this.#remove(sample);
    sample.reject(new FloeError("queue_full", "too many samples were waiting, so this one made room for a newer one", { mayBeWritten }));
  }

  #remove(sample) {
    if (!this.#waiting.delete(sample)) return;

    const { waiting } = sample.track;
    waiting.splice(waiting.indexOf(sample), 1);
    this.#characters -= sample.json.length;
  }

  /** Starts the post that is due. It runs again while there is work, and leaves no timer otherwise, so that a program can exit. */
  #advance() {
    clearTimeout(this.#timer);
    let hasWork = false;

    for (const track of this.#tracks.values()) {
      if (track.hasWork) hasWork = true;
      else if (track.isQuiet) this.#tracks.delete(track.key);
    }
    if (!hasWork) return;

    const samples = this.#mayPost() ? this.#chooseSamples() : [];
    if (samples.length > 0) this.#post(samples);

    const waitMs = this.#nextPostAtMs - performance.now();
    this.#timer = setTimeout(() => this.#advance(), waitMs > 0 ? waitMs : TRACK_INTERVAL_MS);
  }

  #mayPost() {
    const nowMs = performance.now();
    if (nowMs < this.#nextPostAtMs) return false;
    if (!this.#posts.includes(this.#lastPost)) return true;

    const patienceMs = this.#posts.length < TRACK_POSTS_MAX ? OVERTAKE_AFTER_MS : REPOST_AFTER_MS;
    return nowMs >= this.#lastPost.startedAtMs + Math.max(patienceMs, this.#lastPost.patienceMs);
  }

  /** Whether a key's newest sample needs a post of its own. */
  #isDue(track) {
    const { newest } = track;
    if (!track.hasWork) return false;

    if (newest !== track.written) return newest.postsInFlight === 0 || performance.now() >= newest.postedAtMs + REPOST_AFTER_MS;
    return track.waiting.length === 0 && track.isQuiet && !this.#hasOpenRecord(track.key);
  }

  /** Returns samples of one user, oldest first. The newest of each key get their places first, and the keys take turns. */
  #chooseSamples() {
    const due = [...this.#tracks.values()].filter((track) => this.#isDue(track));
    due.sort((one, other) => (one.lastPost?.startedAtMs ?? 0) - (other.lastPost?.startedAtMs ?? 0));

    // A network that has not delivered one backlog gets no second one.
    const isCongested = this.#posts.includes(this.#lastPost) && this.#posts.some((post) => post.hasBacklog);
    const backlog = isCongested ? [] : [...this.#waiting].filter((sample) => sample.postsInFlight === 0 && sample !== sample.track.newest);

    const candidates = [...due.map((track) => track.newest), ...backlog.slice(0, this.#backlogMax)];
    const chosen = new Set();
    let characters = 0;

    for (const sample of candidates) {
      const added = [...new Set([sample, sample.track.newest])].filter((one) => !chosen.has(one) && one.login === candidates[0].login);
      if (chosen.size + added.length > BATCH_RECORDS_MAX || characters > BATCH_CHARACTERS_MAX) break;

      for (const one of added) {
        chosen.add(one);
        characters += one.json.length;
      }
    }

    return [...chosen].sort((one, other) => one.sequence - other.sequence);
  }

  async #post(samples) {
    if (this.#posts.length === TRACK_POSTS_MAX) this.#abandonPost();

    const tracks = [...new Set(samples.map((sample) => sample.track))];
    const finalTracks = tracks.filter((track) => track.isQuiet && !this.#hasOpenRecord(track.key) && samples.includes(track.newest));
    const hasBacklog = samples.length > tracks.length;
    const post = { startedAtMs: performance.now(), patienceMs: this.#patienceMs, hasBacklog, request: new AbortController() };

    this.#posts.push(post);
    this.#lastPost = post;
    this.#nextPostAtMs = post.startedAtMs + TRACK_INTERVAL_MS;
    for (const sample of samples) Object.assign(sample, { postsInFlight: sample.postsInFlight + 1, postedAtMs: post.startedAtMs });
    for (const track of tracks) Object.assign(track, { postsInFlight: track.postsInFlight + 1, lastPost: post, isLast: false });

    await this.#write(post, samples);

    const durationMs = performance.now() - post.startedAtMs;
    const isUnanswered = post.request.signal.aborted || durationMs >= START_TIMEOUT_MS;
    if (!isUnanswered) this.#patienceMs = Math.min(2 * durationMs, PATIENCE_MAX_MS);

    this.#posts = this.#posts.filter((other) => other !== post);
    for (const sample of samples) sample.postsInFlight -= 1;
    for (const track of tracks) track.postsInFlight -= 1;
    for (const track of finalTracks) if (track.lastPost === post) track.isLast = !post.hasFailed;

    if (post === this.#lastPost) this.#pace(post);
    this.#advance();
  }

  /** One post keeps its whole timeout, so that a slow network still makes progress. */
  #abandonPost() {
    const kept = this.#posts.find((post) => post.hasBacklog) ?? this.#posts[0];
    const abandoned = this.#posts.find((post) => post !== kept);

    this.#posts = this.#posts.filter((post) => post !== abandoned);
    abandoned.request.abort();
  }

  /** Delays the next post after a failure. Only a slow server, and errors that need an operator, delay it by more than a second. */
  #pace({ retriedError: error, patienceMs }) {
    if (error && error.code !== this.#lastCode) console.warn(`floe.js will repeat a sample: ${error.message}`);
    this.#lastCode = error?.code;
    this.#failures = error ? this.#failures + 1 : 0;
    if (!error) return;

    const waitMaxMs = error.retriable || error.code === "bad_response" ? RETRY_MS : RETRY_MAX_MS;
    const waitMs = Math.max(backoffMs(TRACK_RETRY_MS, this.#failures - 1, waitMaxMs), backoffMs(Math.min(patienceMs, this.#patienceMs), 0));
    this.#nextPostAtMs = performance.now() + waitMs;
  }

  async #write(post, samples, renewedCodes) {
    const [{ session, login }] = samples;
    const encode = () => this.#encode(samples);
    const request = {
      login,
      signal: post.request.signal,
      // This is read once the server's time is known.
      get body() {
        return encode();
      },
    };

    try {
      const answer = await session.call(this.#path, request, 0, renewedCodes);
      if (post.hasBacklog) this.#backlogMax = Math.min(2 * this.#backlogMax, BATCH_RECORDS_MAX);

      samples.forEach((sample, index) => {
        const { status, partition, offset } = answer.records?.[index] ?? {};
        if (status === "written") this.#succeed(sample, { partition, offset });
        else this.#fail(post, request, [sample], errorOfResult(answer, status));
      });
    } catch (error) {
      const parts = partsWithCulprit(samples, error);
      if (parts.length === 0) return this.#fail(post, request, samples, error.code === "not_found" ? outdatedError() : error);

      // A new token has just been denied, so the parts need not ask for another.
      const stillRenewed = error.code === "denied" ? ["token_expired"] : renewedCodes;
      for (const part of parts) await this.#write(post, part, stillRenewed);
    }
  }

  /** A sample is dated once, so that all its copies are equal, and never before its predecessor. */
  #encode(samples) {
    const nowMs = this.#server.nowMs();
    for (const sample of new Set([...this.#waiting, ...samples])) {
      sample.takenMs ??= Math.max(Math.round(nowMs - sample.takenAt.elapsedMs), this.#lastTakenMs);
      this.#lastTakenMs = Math.max(this.#lastTakenMs, sample.takenMs);
    }

    const encode = ({ json, sequence, takenMs }) => `${json.slice(0, -1)},"sender":"${this.#sender}","sequence":${sequence},"taken_ms":${takenMs}}`;
    return `[${samples.map(encode)}]`;
  }

  #succeed(sample, position) {
    const { track } = sample;
    if (!(track.written?.sequence > sample.sequence)) track.written = sample;

    this.#remove(sample);
    sample.resolve(position);
  }

  #fail(post, { harmlessAtMs }, samples, error) {
    post.hasFailed = true;
    const wasTooSlow = harmlessAtMs && ["late", "network"].includes(error.code);
    if (wasTooSlow && post.hasBacklog) this.#backlogMax = Math.max(Math.ceil(samples.length / 2), BACKLOG_SAMPLES_MIN);

    for (const sample of samples) {
      sample.mayBeWritten ||= error.mayBeWritten;
      if (error.mayBeWritten && harmlessAtMs) sample.track.harmlessAtMs = Math.max(sample.track.harmlessAtMs, harmlessAtMs);
    }

    // After `close`, the first failure ends the whole backlog.
    const [{ session }] = samples;
    const unsent = session.ended.aborted ? [...this.#waiting].filter((sample) => sample.session === session && sample.postsInFlight === 0) : [];

    for (const sample of [...samples, ...unsent]) {
      const final = finalError(sample, error);
      if (final) this.#giveUp(sample, final);
      else post.retriedError = error;
    }
  }

  #giveUp(sample, error) {
    if (sample.track.written === sample) sample.track.written = null;

    this.#remove(sample);
    sample.reject(error);
  }
}

/** Halves the samples of a refused post if only some of them may be the cause. A token denies all samples of a key or none. */
function partsWithCulprit(samples, error) {
  if (!RECORD_CODES.includes(error.code) && error.status !== 413) return [];

  const suspectOf = (sample) => (error.code === "denied" ? sample.track : sample);
  const suspects = [...new Set(samples.map(suspectOf))];
  if (suspects.length === 1) return [];

  const firstHalf = new Set(suspects.slice(0, suspects.length / 2));
  return [samples.filter((sample) => firstHalf.has(suspectOf(sample))), samples.filter((sample) => !firstHalf.has(suspectOf(sample)))];
}

function outdatedError() {
  const message = "track needs an app server that is newer than version 0.1.2; upgrade all app servers, or use sendLatest";
  return new FloeError("server_outdated", message, { status: 404 });
}

/** The newest sample of each key that a watcher has received. */
class SeenSamples {
  /** Each entry has the `record`, and whether it is "shown", "replaced" by something else than a sample, or "discarded" by a restart. */
  #byKey = new Map();
  #characters = 0;

  /** Returns what the watcher should receive for a record or a deletion, or null. */
  filter(record) {
    const key = record.key === null ? `hex ${record.key_hex}` : `text ${record.key}`;
    const seen = this.#byKey.get(key);

    if (record.sender === undefined) {
      if (seen) seen.state = "replaced";
      return record;
    }

    const order = seen ? compareSamples(record, seen.record) : 1;
    if (order > 0 || (order === 0 && seen.state !== "shown")) return this.#remember(key, record);
    return seen.state === "discarded" ? this.#remember(key, seen.record) : null;
  }

  restart() {
    for (const seen of this.#byKey.values()) if (seen.state === "shown") seen.state = "discarded";
  }

  /** At the limit, the keys that have not changed for the longest time are forgotten. */
  #remember(key, record) {
    const characters = key.length + (record.value ?? record.value_hex).length + REMEMBERED_OVERHEAD_CHARACTERS;
    this.#forget(key);
    this.#byKey.set(key, { record: { ...record }, state: "shown", characters });
    this.#characters += characters;

    while (this.#characters > REMEMBERED_CHARACTERS_MAX) this.#forget(this.#byKey.keys().next().value);
    return record;
  }

  #forget(key) {
    this.#characters -= this.#byKey.get(key)?.characters ?? 0;
    this.#byKey.delete(key);
  }
}

/** Positive if `one`, which has arrived later, is the newer sample, and zero if it is a copy. */
function compareSamples(one, other) {
  if (one.sender === other.sender) return one.sequence - other.sequence;
  return one.taken_ms >= other.taken_ms ? 1 : -1;
}

/** One stream for all keys and one for each prefix, because all tabs of a browser share six HTTP/1.1 connections. */
class Watches {
  #onStatus;
  #pauseWhenHidden;
  #streams = new Set();
  /** The errors of the watches that have ended without an `onError`, so that only the status can reveal it. */
  #unhandled = new Map();
  #reported = "closed undefined";

  constructor(onStatus, pauseWhenHidden) {
    this.#onStatus = onStatus;
    this.#pauseWhenHidden = pauseWhenHidden;
  }

  get isPaused() {
    return this.#pauseWhenHidden && Boolean(globalThis.document?.hidden);
  }

  add(session, kind, watcher) {
    if (typeof watcher.key !== "string" || typeof watcher.onRecord !== "function") {
      throw new TypeError(`a watch needs a topic, a ${kind} and a function`);
    }
    watcher.parameter = `${kind}=${encodeURIComponent(`${watcher.topic}/${watcher.key}`)}`;
    watcher.samples = new SeenSamples();

    const shared = [...this.#streams].find((stream) => kind === "key" && !stream.isPrefix);
    const stream = shared ?? new Stream(session, this, kind === "prefix");
    this.#streams.add(stream);
    stream.add(watcher);

    globalThis.addEventListener?.("online", this);
    if (this.#pauseWhenHidden) globalThis.document?.addEventListener("visibilitychange", this);

    return () => {
      stream.remove(watcher);
      if (this.#unhandled.delete(watcher)) this.report();
    };
  }

  /** The page was hidden or shown, or the network has returned. */
  handleEvent() {
    for (const stream of this.#streams) stream.reopen();
  }

  /** Ends a watch that the server has refused. */
  refuse(stream, watcher, error) {
    if (!watcher.onError) this.#unhandled.set(watcher, error);
    stream.remove(watcher, error);
    notify(watcher.onError ?? console.error, error);
  }

  forget(stream, error) {
    this.#streams.delete(stream);
    if (this.#streams.size === 0) {
      globalThis.removeEventListener?.("online", this);
      globalThis.document?.removeEventListener("visibilitychange", this);
    }

    this.report(error);
  }

  /** Reports the worst status. `refusal` is why the last watch has ended. */
  report(refusal) {
    const [unhandled] = this.#unhandled.values();
    const isClosed = unhandled || this.#streams.size === 0;
    const worst = isClosed ? { status: "closed", error: unhandled ?? refusal } : [...this.#streams].find((stream) => stream.status !== "live");

    const { status, error } = worst ?? { status: "live" };
    const summary = `${status} ${error?.code}`;
    if (summary === this.#reported) return;

    this.#reported = summary;
    if (this.#onStatus) notify(this.#onStatus, status, error);
    else if (error && !isClosed) console.warn(`floe.js is ${status}: ${error.message}`);
  }

  close() {
    const streams = [...this.#streams];
    this.#streams.clear();
    this.#unhandled.clear();

    for (const stream of streams) stream.close();
    this.report();
  }
}

/** An event stream that reconnects for as long as it has watchers. */
class Stream {
  status = "connecting";
  error;
  #session;
  #owner;
  #watchers = new Set();
  #running = new AbortController();
  #retryMs = RETRY_MS;
  #lastEventId = "";
  /** Ends the status `live` unless a ping comes first. It keeps running while a token is renewed. */
  #lapse;
  /** These two start again whenever a connection delivers an event. */
  #failures = 0;
  #hasRenewed = false;

  constructor(session, owner, isPrefix) {
    this.#session = session;
    this.#owner = owner;
    this.isPrefix = isPrefix;
  }

  add(watcher) {
    this.#watchers.add(watcher);
    this.reopen();
  }

  remove(watcher, error) {
    if (this.#watchers.delete(watcher)) this.reopen(error);
  }

  close() {
    this.#watchers.clear();
    this.reopen();
  }

  reopen(error) {
    this.#running.abort();
    clearTimeout(this.#lapse);
    if (this.#watchers.size === 0) return this.#owner.forget(this, error);

    this.#running = new AbortController();
    this.#hasRenewed = false;

    // Consecutive calls of `watch` open one stream.
    const { signal } = this.#running;
    queueMicrotask(() => this.#run(signal, error));
  }

  #setStatus(status, error) {
    if (status !== "live") clearTimeout(this.#lapse);
    Object.assign(this, { status, error });
    this.#owner.report();
  }

  /** `heardAtMs` is when the last ping would have arrived without a delay. */
  #setLive(heardAtMs) {
    const lapse = () => this.reopen(new FloeError("network", "the server's events are late", { retriable: true }));
    const leftMs = heardAtMs + SILENCE_MAX_MS - performance.now();
    if (leftMs <= 0) return lapse();

    clearTimeout(this.#lapse);
    this.#lapse = setTimeout(lapse, leftMs);
    this.#setStatus("live");
  }

  async #run(signal, cause) {
    if (signal.aborted) return;
    if (this.#owner.isPaused) return this.#setStatus("paused");
    this.#setStatus("connecting", cause?.retriable ? cause : undefined);

    while (!signal.aborted) {
      const token = this.#session.token();
      const error = await this.#read(token, signal);
      if (signal.aborted) return;

      const isRenewable = this.#session.canRenew && TOKEN_CODES.includes(error.code);
      if (isRenewable) this.#session.discard(token);
      if (isRenewable && !this.#hasRenewed) {
        this.#hasRenewed = true;
        continue;
      }

      this.#setStatus("connecting", error);

      // A backend can return refused tokens for a while, as during a key rotation.
      const isFinal = error.code.startsWith("token_") ? !this.#session.canRenew : !error.retriable && error.code !== "bad_response";
      if (isFinal && !signal.aborted) await this.#endRefusedWatchers(error, signal);

      // Each return of this stream ends another one of its user.
      const waitMs = backoffMs(error.code === "too_many_streams" ? RETRY_MAX_MS : this.#retryMs, this.#failures);
      if (!signal.aborted) this.#failures += 1;
      await sleep(waitMs, signal);
    }
  }

  /** The server refuses a stream as a whole, so a get of each key finds those that are the cause. */
  async #endRefusedWatchers(error, signal) {
    const watchers = [...this.#watchers];
    const refused = new Map();

    if (watchers.length === 1 || error.code.startsWith("token_")) {
      for (const watcher of watchers) refused.set(watcher, error);
    } else {
      const suspects = watchers.filter((watcher) => error.code !== "too_large" || watcher.parameter.length > KEY_BYTES_MAX);
      for (const watcher of suspects) {
        const failure = await this.#session.get(watcher.topic, watcher.key).then(() => null, (failure) => failure);
        if (signal.aborted) return;
        if (failure?.code === error.code) refused.set(watcher, failure);
      }
    }

    // No single key is too large, so there are too many.
    if (refused.size === 0 && error.code === "too_large") refused.set(watchers.at(-1), error);

    for (const [watcher, failure] of refused) {
      if (this.#watchers.has(watcher)) this.#owner.refuse(this, watcher, failure);
    }
  }

  /** Reads one connection to its end, and returns the reason. */
  async #read(token, signal) {
    const connection = new AbortController();
    const abort = () => connection.abort(new Error("no response"));
    signal.addEventListener("abort", abort);

    let silence = setTimeout(abort, SILENCE_MAX_MS);
    const onBytes = () => {
      clearTimeout(silence);
      silence = setTimeout(abort, SILENCE_MAX_MS);
    };

    try {
      const parameters = new Set([...this.#watchers].map((watcher) => watcher.parameter));
      const headers = this.#lastEventId ? { "Last-Event-ID": this.#lastEventId } : {};
      // A browser caches one preflight per URL, so the order is fixed.
      const response = await this.#session.fetch(`watch?${[...parameters].sort().join("&")}`, token, { headers, signal: connection.signal });
      if (!response.ok) return errorOf(response, await response.json().catch(() => null));
      if (!response.body?.getReader) {
        return new FloeError("bad_response", "this fetch cannot stream a response; pass another one as the option `fetch`");
      }

      return await this.#follow(eventsOf(response.body, onBytes), Boolean(response.headers.get(TIME_HEADER)), signal);
    } catch (error) {
      return error instanceof FloeError ? error : networkError(error);
    } finally {
      clearTimeout(silence);
      signal.removeEventListener("abort", abort);
      abort();
    }
  }

  /** A server of an earlier release neither dates its pings nor says when a prefix is current. */
  async #follow(events, isModern, signal) {
    const openedAtMs = performance.now();
    const outages = new Map();
    const awaited = new Set([...this.#watchers].map(({ topic, key }) => (this.isPrefix ? "current" : `${topic}/${key}`)));
    let heardAtMs = openedAtMs;

    for await (const { event, data, id, retry } of events) {
      if (signal.aborted) break;
      if (retry) this.#retryMs = Number(retry) || RETRY_MS;
      if (id !== undefined) this.#lastEventId = id;

      // There, a resumed prefix has no events until a key changes. After a refusal, it waits for a ping.
      const wasRefused = this.error && this.error.code !== "network";
      if (!isModern && retry && this.#lastEventId && !wasRefused) this.#setLive(openedAtMs);
      if (!data) continue;

      const body = JSON.parse(data);
      if (event === "end") return new FloeError(body.code, body.reason, { retriable: body.retriable });
      this.#failures = 0;
      this.#hasRenewed = false;

      if (event === "unavailable") outages.set(body.topic, body.code && new FloeError(body.code, body.reason, { retriable: true }));
      if (event === "unavailable" && body.partitions.length === 0) outages.delete(body.topic);

      if (event === "record" || event === "deleted") awaited.delete(`${body.topic}/${body.key}`);
      if (event === "current" || (!isModern && (event !== "ping" || this.#lastEventId))) awaited.delete("current");
      if (event === "restart" && isModern) awaited.add("current");

      if (!isModern) heardAtMs = performance.now();
      else if (event === "ping") heardAtMs = openedAtMs + body.age_ms;

      for (const watcher of this.#watchers) this.#deliver(watcher, event, body);
      if (signal.aborted) break;

      if (outages.size > 0) this.#setStatus("stale", [...outages.values()].find(Boolean));
      else if (awaited.size === 0) this.#setLive(heardAtMs);
      else if (event === "restart") this.#setStatus("connecting");
    }

    return new FloeError("network", "the connection was closed", { retriable: true });
  }

  #deliver(watcher, event, body) {
    if (event === "restart") {
      watcher.samples.restart();
      return notify(watcher.onRestart);
    }
    if (event !== "record" && event !== "deleted") return;

    if (!this.isPrefix) {
      // Each connection begins with the current record, which the watcher may already have.
      const version = `${body.partition} ${body.offset} ${body.timestamp_ms}`;
      if (body.topic !== watcher.topic || body.key !== watcher.key || version === watcher.version) return;
      watcher.version = version;
    }

    const change = watcher.samples.filter(body);
    if (change) notify(event === "record" ? watcher.onRecord : watcher.onDelete, change);
  }
}

/** Yields the fields of each event. The server ends lines with LF, and sends one line of data. */
async function* eventsOf(body, onBytes) {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let rest = "";

  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    onBytes();

    const blocks = (rest + decoder.decode(value, { stream: true })).split("\n\n");
    rest = blocks.pop();

    for (const block of blocks) {
      const fields = block.split("\n").map((line) => /^([^:]*):? ?(.*)$/s.exec(line).slice(1));
      yield Object.fromEntries(fields);
    }
  }
}

/** An exception in the application's callback must not end the stream. */
function notify(callback, ...values) {
  try {
    callback?.(...values);
  } catch (error) {
    (globalThis.reportError ?? console.error)(error);
  }
}

/** Ends early on the signal, or on a global event. */
function sleep(durationMs, signal, event) {
  if (durationMs <= 0 || signal?.aborted) return;

  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      if (event) globalThis.removeEventListener?.(event, wake);
      resolve();
    };
    const timer = setTimeout(wake, durationMs);
    signal?.addEventListener("abort", wake);
    if (event) globalThis.addEventListener?.(event, wake);
  });
}

function withTimeout(promise, timeoutMs) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error("timed out")), timeoutMs);
    Promise.resolve(promise).then(resolve, reject).finally(() => clearTimeout(timer));
  });
}
