// The types of floe.js.

/** Creates a client. It connects when it is first used. */
export function connect(options: Options): Floe;

export interface Options {
  /** A token, or a function that gets one from your backend. The function is called again when the server refuses the token. */
  token: string | (() => string | Promise<string>);
  /** The server's URL, without `/v1`. It defaults to the server from which floe.js was imported. */
  url?: string | URL;
  /** Receives each change of the watches' status. `error` is why they are not live, if that is known. */
  onStatus?: (status: Status, error?: FloeError) => void;
  /** Whether watches disconnect while the page is hidden. The default is true. */
  pauseWhenHidden?: boolean;
  /** Replaces the global `fetch`. For watches, its responses must have a streaming `body`. */
  fetch?: (url: string, request: FetchOptions) => Promise<FetchResponse>;
}

export interface FetchOptions {
  method?: string;
  headers?: Record<string, string>;
  body?: string;
  signal: AbortSignal;
  credentials: "omit";
  cache?: "no-store";
}

/** The parts of a `Response` that floe.js uses. */
export interface FetchResponse {
  ok: boolean;
  status: number;
  headers: { get(name: string): string | null };
  body?: { getReader(): unknown } | null;
  json(): Promise<unknown>;
}

/**
 * `live` means that every watch is current, `stale` that a topic or partition is unavailable, and `paused` that the page is hidden.
 * `closed` means that no watch is left, or that one without an `onError` was refused.
 */
export type Status = "connecting" | "live" | "stale" | "paused" | "closed";

/** A string is stored as UTF-8, bytes as they are, and anything else as JSON. Null deletes the key. */
export type Value = string | Uint8Array | ArrayBuffer | number | boolean | object | null;

export interface Floe {
  /** Resolves when the record is on the disks of a majority, or rejects with a {@link FloeError}. */
  send(topic: string, key: string | null, value: Value): Promise<Written>;
  /** Retries until this value or a newer one of the key is written. Only the newest value waits. */
  sendLatest(topic: string, key: string, value: Value): Promise<Written>;
  /** Retries until the record is written. All its copies have the `id`, which is random by default, in the header `floe.app.id`. */
  sendEvent(topic: string, key: string | null, value: Value, options?: { id?: string }): Promise<Written>;
  /**
   * Writes a sample, and retries until it is written. The newest sample goes first, and waits for no earlier one.
   * A topic keeps 3,600 unwritten samples in memory. Null deletes the key, as `sendLatest` does.
   */
  track(topic: string, key: string, value: Value): Promise<Written>;
  /** How long ago a sample was taken, or another record was written. It uses the server's clock, because the device's can be wrong. */
  ageMs(record: Pick<FloeRecord, "timestamp_ms" | "taken_ms">): number;
  /** Returns the newest record of a key, or null if it has no value. */
  get(topic: string, key: string): Promise<FloeRecord | null>;
  /** Reports a key's current record, and then its changes, without outdated or repeated samples. Returns a function that ends the watch. */
  watch(topic: string, key: string, onRecord: (record: FloeRecord) => void, options?: WatchOptions): () => void;
  /** Watches all keys with a prefix, on a connection of its own. */
  watchPrefix(topic: string, prefix: string, onRecord: (record: FloeRecord) => void, options?: PrefixOptions): () => void;
  /** Ends all watches, and discards the token. Pending sends continue with the old token, but are not repeated after a failure. */
  close(): void;
}

export interface WatchOptions {
  /** The key was deleted, or has no value yet. */
  onDelete?: (key: TopicKey) => void;
  /** The watch has ended for good, because the server refuses its token or its request. By default, the error is logged. */
  onError?: (error: FloeError) => void;
}

export interface PrefixOptions extends WatchOptions {
  /** Discard all keys, because the current records follow. */
  onRestart?: () => void;
}

export interface Written {
  partition: number;
  offset: number;
}

export interface TopicKey {
  topic: string;
  /** Null if the key is not UTF-8. Its bytes are then in `key_hex`. */
  key: string | null;
  key_hex?: string;
}

export interface FloeRecord extends TopicKey, Written {
  timestamp_ms: number;
  /** A sample has these three. The sender is random for each client and topic, and numbers its samples in ascending order. */
  sender?: string;
  sequence?: number;
  /** When the sample was taken, by the server's clock. */
  taken_ms?: number;
  /** Null if the value is not UTF-8. Its bytes are then in `value_hex`. */
  value: string | null;
  value_hex?: string;
  /** A watch has cut the value to 16 KiB. `get` returns all `value_bytes`. */
  truncated?: boolean;
  value_bytes?: number;
}

export class FloeError extends Error {
  private constructor();
  /** A code of the server, or `network`, `bad_response`, `token_unavailable`, `queue_full`, `timed_out`, `closed` or `server_outdated`. */
  readonly code: string;
  /** The HTTP status, if there was one. */
  readonly status?: number;
  /** Whether the same call may succeed later. */
  readonly retriable: boolean;
  /** Whether the outcome of a send is unknown, so that repeating it may duplicate the record. */
  readonly mayBeWritten: boolean;
}
