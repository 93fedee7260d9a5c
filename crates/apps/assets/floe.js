// The client of Floe's app server, for browsers and Node.js. floe.d.ts documents the interface.
//
// Invariants:
// - A topic has one post in flight, so records are written in the order of the calls.
// - A post is repeated only if the server has confirmed that it wrote nothing.
// - A refused record or key fails only its own call, although requests are shared.
// - Only the server decides when a token has expired, because a phone's clock can be wrong.

/** The server itself retries for 10 seconds. */
const REQUEST_TIMEOUT_MS = 20_000;
/** How long after a call a request for it may still begin. */
const START_TIMEOUT_MS = 15_000;
/** The server sends a ping every 15 seconds. */
const SILENCE_MAX_MS = 35_000;
const RETRY_MS = 1000;
const RECONNECT_MAX_MS = 8000;
const QUEUED_RECORDS_MAX = 1000;
const KEY_BYTES_MAX = 1024;
const BATCH_RECORDS_MAX = 100;
/** A character has at most three bytes, so a batch stays within the default request size. */
const BATCH_CHARACTERS_MAX = 20_000;
/** The refusals that a newer token may avoid. */
const TOKEN_CODES = ["token_expired", "token_invalid", "denied"];
/** The refusals that a single record can cause. */
const RECORD_CODES = ["denied", "bad_request", "bad_json", "too_large", "schema_mismatch"];

export class FloeError extends Error {
  constructor(code, message, { status, retriable = false, mayBeWritten = false, cause } = {}) {
    super(message, { cause });
    Object.assign(this, { name: "FloeError", code, status, retriable, mayBeWritten });
  }
}

export function connect({ token, url, onStatus, pauseWhenHidden = true } = {}) {
  if (!["string", "function"].includes(typeof token)) {
    throw new TypeError("token must be a string, or a function that returns one");
  }

  const server = new Server(rootOf(url), token);
  const watches = new Watches(server, onStatus, pauseWhenHidden);
  const outboxes = new Map();

  return {
    async send(topic, key, value) {
      const json = encodeRecord(key, value);
      if (!outboxes.has(topic)) outboxes.set(topic, new Outbox(server, topic));
      return outboxes.get(topic).add(json);
    },
    get: (topic, key) => server.get(topic, key),
    watch: (topic, key, onRecord, options) => watches.add("key", { ...options, topic, key, onRecord }),
    watchPrefix: (topic, key, onRecord, options) => watches.add("prefix", { ...options, topic, key, onRecord }),
    close: () => watches.close(),
  };
}

function rootOf(url) {
  if (url) return String(url).replace(/\/+$/, "");

  const [, root] = /^(http.*)\/v1\/floe\.js(\?.*)?$/.exec(import.meta.url) ?? [];
  if (!root) throw new TypeError("url is required, because floe.js was not imported from an app server");
  return root;
}

function encodeRecord(key, value) {
  if (typeof key !== "string" && key !== null) throw new TypeError("a key must be a string or null");

  if (value instanceof ArrayBuffer) return encodeRecord(key, new Uint8Array(value));
  if (value instanceof Uint8Array) {
    const digits = Array.from(value, (byte) => byte.toString(16).padStart(2, "0"));
    return JSON.stringify({ key, value_hex: digits.join("") });
  }

  // NaN and invalid dates become null, which would delete the key.
  const json = JSON.stringify(value, refuseOpaque);
  if (json === undefined || (json === "null" && value !== null)) throw new TypeError("the value has no JSON form");
  return `{"key":${JSON.stringify(key)},"value":${json}}`;
}

/** JSON would store a Promise, a Map or a Blob as an empty object. */
function refuseOpaque(_, part) {
  const kind = typeof part === "object" && part?.[Symbol.toStringTag];
  if (kind) throw new TypeError(`a ${kind} has no JSON form`);
  return part;
}

/** Requests, and the token that they share. */
class Server {
  #root;
  #source;
  /** The promise of the current token. */
  #token = null;

  constructor(root, source) {
    this.#root = root;
    this.#source = source;
  }

  get canRenew() {
    return typeof this.#source === "function";
  }

  token() {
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
    return token.trim();
  }

  async fetch(path, token, options) {
    const headers = { ...options.headers, Authorization: `Bearer ${await token}` };
    return fetch(`${this.#root}/v1/${path}`, { ...options, headers, credentials: "omit" });
  }

  async get(topic, key) {
    try {
      return await this.call(`topics/${encodeURIComponent(topic)}/latest?key=${encodeURIComponent(key)}`);
    } catch (error) {
      if (error.code === "no_value") return null;
      throw error;
    }
  }

  /** Gets a document, or posts `body`. Renews a refused token once, and waits while the server is busy. */
  async call(path, body, deadlineMs = performance.now() + START_TIMEOUT_MS, renewedCodes = TOKEN_CODES) {
    let mayRenew = this.canRenew;

    for (;;) {
      const token = this.token();
      const { response, answer } = await this.#exchange(path, token, body);
      const hadEffect = answer?.records?.some(({ status }) => status !== "refused");
      if (hadEffect || (response.ok && answer)) return answer;

      const error = errorOf(response, answer);
      // Only a proxy answers without a code, and it may have forwarded the post.
      error.mayBeWritten = Boolean(body) && !answer?.code && (response.ok || response.status >= 500);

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

  async #exchange(path, token, body) {
    await token;
    const post = body ? { method: "POST", body, headers: { "Content-Type": "application/json" } } : {};

    try {
      const response = await this.fetch(path, token, { ...post, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
      return { response, answer: await response.json().catch(() => null) };
    } catch (cause) {
      throw networkError(cause, Boolean(body));
    }
  }
}

function errorOf({ status, ok }, answer) {
  const retriable = ok || status === 408 || status === 429 || status >= 500;
  return new FloeError(answer?.code ?? "bad_response", answer?.error ?? `unexpected response with status ${status}`, { status, retriable });
}

function networkError(cause, mayBeWritten) {
  // A browser does not tell a page which of the two happened.
  const message = `the app server is unreachable, or does not allow this page's origin (${cause.message})`;
  return new FloeError("network", message, { retriable: true, mayBeWritten, cause });
}

/** The unsent records of one topic. Those that accumulate during a post form the next one. */
class Outbox {
  #server;
  #path;
  #queue = [];
  #isSending = false;

  constructor(server, topic) {
    this.#server = server;
    this.#path = `topics/${encodeURIComponent(topic)}/records`;
  }

  add(json) {
    if (this.#queue.length >= QUEUED_RECORDS_MAX) {
      throw new FloeError("queue_full", `${QUEUED_RECORDS_MAX} records are already waiting`, { retriable: true });
    }

    return new Promise((resolve, reject) => {
      this.#queue.push({ json, resolve, reject, deadlineMs: performance.now() + START_TIMEOUT_MS });
      if (!this.#isSending) this.#drain();
    });
  }

  async #drain() {
    this.#isSending = true;
    while (this.#queue.length > 0) await this.#post(this.#takeBatch());
    this.#isSending = false;
  }

  #takeBatch() {
    let count = 0;
    let characters = 0;

    for (const { json } of this.#queue) {
      characters += json.length;
      if (count === BATCH_RECORDS_MAX || (count > 0 && characters > BATCH_CHARACTERS_MAX)) break;
      count += 1;
    }

    return this.#queue.splice(0, count);
  }

  async #post(batch, renewedCodes) {
    while (batch[0]?.deadlineMs < performance.now()) {
      batch.shift().reject(new FloeError("timed_out", "the record waited too long for earlier ones", { retriable: true }));
    }
    if (batch.length === 0) return;

    try {
      const answer = await this.#server.call(this.#path, `[${batch.map((record) => record.json)}]`, batch[0].deadlineMs, renewedCodes);
      batch.forEach((record, index) => settle(record, answer.records?.[index] ?? {}, answer));
    } catch (error) {
      const mayHaveCulprit = batch.length > 1 && RECORD_CODES.includes(error.code);
      if (!mayHaveCulprit) return batch.forEach((record) => record.reject(error));

      const middle = Math.ceil(batch.length / 2);
      // A new token has just been denied, so the halves need not ask for another.
      const stillRenewed = error.code === "denied" ? ["token_expired"] : renewedCodes;
      await this.#post(batch.slice(0, middle), stillRenewed);
      await this.#post(batch.slice(middle), stillRenewed);
    }
  }
}

function settle(record, { status, partition, offset }, { code = "bad_response", error }) {
  if (status === "written") record.resolve({ partition, offset });
  else record.reject(new FloeError(code, error, { status: 503, retriable: true, mayBeWritten: status !== "refused" }));
}

/** One stream for all keys and one for each prefix, because all tabs of a browser share six HTTP/1.1 connections. */
class Watches {
  #server;
  #onStatus;
  #pauseWhenHidden;
  #streams = new Set();
  #reported = "";

  constructor(server, onStatus, pauseWhenHidden) {
    this.#server = server;
    this.#onStatus = onStatus;
    this.#pauseWhenHidden = pauseWhenHidden;
  }

  get isPaused() {
    return this.#pauseWhenHidden && Boolean(globalThis.document?.hidden);
  }

  add(kind, watcher) {
    if (typeof watcher.key !== "string" || typeof watcher.onRecord !== "function") {
      throw new TypeError(`a watch needs a topic, a ${kind} and a function`);
    }
    watcher.parameter = `${kind}=${encodeURIComponent(`${watcher.topic}/${watcher.key}`)}`;

    const shared = [...this.#streams].find((stream) => kind === "key" && !stream.isPrefix);
    const stream = shared ?? new Stream(this.#server, this, kind === "prefix");
    this.#streams.add(stream);
    stream.add(watcher);

    globalThis.addEventListener?.("online", this);
    if (this.#pauseWhenHidden) globalThis.document?.addEventListener("visibilitychange", this);
    return () => stream.remove(watcher);
  }

  /** The page was hidden or shown, or the network has returned. */
  handleEvent() {
    for (const stream of this.#streams) stream.reopen();
  }

  forget(stream) {
    this.#streams.delete(stream);
    if (this.#streams.size > 0) return this.report();

    this.#reported = "";
    globalThis.removeEventListener?.("online", this);
    globalThis.document?.removeEventListener("visibilitychange", this);
  }

  /** Reports the status of a stream that is not live, if there is one. */
  report() {
    const { status, error } = [...this.#streams].find((stream) => stream.status !== "live") ?? { status: "live" };
    const summary = `${status} ${error?.code}`;
    if (summary === this.#reported) return;

    this.#reported = summary;
    if (this.#onStatus) notify(this.#onStatus, status, error);
    else if (error) console.warn(`floe.js is reconnecting: ${error.message}`);
  }

  close() {
    for (const stream of this.#streams) stream.close();
  }
}

/** An event stream that reconnects for as long as it has watchers. */
class Stream {
  status = "connecting";
  error;
  #server;
  #owner;
  #watchers = new Set();
  #running = new AbortController();
  #retryMs = RETRY_MS;
  #lastEventId = "";
  /** These two start again whenever a connection delivers an event. */
  #failures = 0;
  #hasRenewed = false;

  constructor(server, owner, isPrefix) {
    this.#server = server;
    this.#owner = owner;
    this.isPrefix = isPrefix;
  }

  add(watcher) {
    this.#watchers.add(watcher);
    this.reopen();
  }

  remove(watcher) {
    if (this.#watchers.delete(watcher)) this.reopen();
  }

  close() {
    this.#watchers.clear();
    this.reopen();
  }

  reopen() {
    this.#running.abort();
    if (this.#watchers.size === 0) return this.#owner.forget(this);

    this.#running = new AbortController();
    this.#hasRenewed = false;

    // Consecutive calls of `watch` open one stream.
    const { signal } = this.#running;
    queueMicrotask(() => this.#run(signal));
  }

  #setStatus(status, error) {
    Object.assign(this, { status, error });
    this.#owner.report();
  }

  async #run(signal) {
    if (signal.aborted) return;
    if (this.#owner.isPaused) return this.#setStatus("paused");
    this.#setStatus("connecting");

    while (!signal.aborted) {
      const token = this.#server.token();
      const error = await this.#read(token, signal);
      if (signal.aborted) return;

      const isRenewable = this.#server.canRenew && TOKEN_CODES.includes(error.code);
      if (isRenewable) this.#server.discard(token);
      if (isRenewable && !this.#hasRenewed) {
        this.#hasRenewed = true;
        continue;
      }

      // A backend can return refused tokens for a while, as during a key rotation.
      const isFinal = error.code.startsWith("token_") ? !this.#server.canRenew : !error.retriable && error.code !== "bad_response";
      if (isFinal) await this.#endRefusedWatchers(error, signal);
      if (signal.aborted) return;

      this.#setStatus("connecting", error);
      const waitMs = Math.min(this.#retryMs * 2 ** this.#failures, RECONNECT_MAX_MS);
      this.#failures += 1;
      await sleep(waitMs * (1 - Math.random() / 2), signal);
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
        const failure = await this.#server.get(watcher.topic, watcher.key).then(() => null, (failure) => failure);
        if (signal.aborted) return;
        if (failure?.code === error.code) refused.set(watcher, failure);
      }
    }

    // No single key is too large, so there are too many.
    if (refused.size === 0 && error.code === "too_large") refused.set(watchers.at(-1), error);

    for (const [watcher, failure] of refused) {
      this.remove(watcher);
      notify(watcher.onError ?? console.error, failure);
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
      const response = await this.#server.fetch(`watch?${[...parameters].sort().join("&")}`, token, { headers, signal: connection.signal });
      if (!response.ok) return errorOf(response, await response.json().catch(() => null));

      return await this.#follow(eventsOf(response.body, onBytes), signal);
    } catch (error) {
      return error instanceof FloeError ? error : networkError(error);
    } finally {
      clearTimeout(silence);
      signal.removeEventListener("abort", abort);
      abort();
    }
  }

  async #follow(events, signal) {
    const staleTopics = new Set();

    for await (const { event, data, id, retry } of events) {
      if (signal.aborted) break;
      if (retry) this.#retryMs = Number(retry) || RETRY_MS;
      if (id !== undefined) this.#lastEventId = id;

      // A resumed prefix has no events until a key changes. After a refusal, it waits for a ping.
      const wasRefused = this.error && this.error.code !== "network";
      if (retry && this.#lastEventId && !wasRefused) this.#setStatus("live");
      if (!data) continue;

      const body = JSON.parse(data);
      if (event === "end") return new FloeError(body.code, body.reason, { retriable: body.retriable });

      if (event === "unavailable" && body.partitions.length > 0) staleTopics.add(body.topic);
      else if (event === "unavailable") staleTopics.delete(body.topic);

      this.#failures = 0;
      this.#hasRenewed = false;
      if (event !== "ping" || this.#lastEventId) this.#setStatus(staleTopics.size > 0 ? "stale" : "live");
      for (const watcher of this.#watchers) this.#deliver(watcher, event, body);
    }

    return new FloeError("network", "the connection was closed", { retriable: true });
  }

  #deliver(watcher, event, body) {
    if (event === "restart") return notify(watcher.onRestart);
    if (event !== "record" && event !== "deleted") return;

    if (!this.isPrefix) {
      // Each connection begins with the current record, which the watcher may already have.
      const version = `${body.partition} ${body.offset} ${body.timestamp_ms}`;
      if (body.topic !== watcher.topic || body.key !== watcher.key || version === watcher.version) return;
      watcher.version = version;
    }

    notify(event === "record" ? watcher.onRecord : watcher.onDelete, body);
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

function sleep(durationMs, signal) {
  if (signal?.aborted) return;

  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, durationMs);
    signal?.addEventListener("abort", wake);
  });
}

function withTimeout(promise, timeoutMs) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error("timed out")), timeoutMs);
    Promise.resolve(promise).then(resolve, reject).finally(() => clearTimeout(timer));
  });
}
