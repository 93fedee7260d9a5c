// The types of floe.js.

/** Creates a client. It connects when it is first used. */
export function connect(options: Options): Floe;

export interface Options {
  /** A token, or a function that gets one from your backend. The function is called again when the server refuses the token. */
  token: string | (() => string | Promise<string>);
  /** The server's URL, without `/v1`. It defaults to the server from which floe.js was imported. */
  url?: string | URL;
  /** Receives each change of the watches' status. `error` is why the last connection failed. */
  onStatus?: (status: Status, error?: FloeError) => void;
  /** Whether watches disconnect while the page is hidden. The default is true. */
  pauseWhenHidden?: boolean;
}

/** `stale` means that a partition is unavailable, and `paused` that the page is hidden. */
export type Status = "connecting" | "live" | "stale" | "paused";

/** A string is stored as UTF-8, bytes as they are, and anything else as JSON. Null deletes the key. */
export type Value = string | Uint8Array | ArrayBuffer | number | boolean | object | null;

export interface Floe {
  /** Resolves when the record is on the disks of a majority, or rejects with a {@link FloeError}. */
  send(topic: string, key: string | null, value: Value): Promise<Written>;
  /** Returns the newest record of a key, or null if it has no value. */
  get(topic: string, key: string): Promise<FloeRecord | null>;
  /** Reports a key's current record, and then its changes. Returns a function that ends the watch. */
  watch(topic: string, key: string, onRecord: (record: FloeRecord) => void, options?: WatchOptions): () => void;
  /** Watches all keys with a prefix, on a connection of its own. */
  watchPrefix(topic: string, prefix: string, onRecord: (record: FloeRecord) => void, options?: PrefixOptions): () => void;
  /** Ends all watches. Pending sends continue. */
  close(): void;
}

export interface WatchOptions {
  /** The key was deleted, or has no value yet. */
  onDelete?: (key: TopicKey) => void;
  /** The watch has ended for good, for example because the token does not name its key. By default, the error is logged. */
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
  /** Null if the value is not UTF-8. Its bytes are then in `value_hex`. */
  value: string | null;
  value_hex?: string;
  /** A watch has cut the value to 16 KiB. `get` returns all `value_bytes`. */
  truncated?: boolean;
  value_bytes?: number;
}

export class FloeError extends Error {
  private constructor();
  /** A code of the server, or `network`, `bad_response`, `token_unavailable`, `queue_full` or `timed_out`. */
  readonly code: string;
  /** The HTTP status, if there was one. */
  readonly status?: number;
  /** Whether the same call may succeed later. */
  readonly retriable: boolean;
  /** Whether the outcome of a send is unknown, so that repeating it may duplicate the record. */
  readonly mayBeWritten: boolean;
}
