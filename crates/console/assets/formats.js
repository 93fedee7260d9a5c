// Converts keys and values to text, hexadecimal and integers, and records to JSON Lines and CSV. It does not use the DOM.
//
// A field is `{ text, hex }`, as the API returns it: `text` for UTF-8 data, `hex` for other data, and neither for null.
// Its `schema` has the JSON that the node has decoded from it.

export const FORMATS = [["auto", "automatic"], ["text", "text"], ["hex", "hex"], ["integer", "integer"]];

/** The key or value of a record or a header, or null. */
export function field(row, name) {
  const [text, hex] = [row[name] ?? null, row[`${name}_hex`]];
  if (text === null && hex === undefined) return null;
  return { text: hex === undefined ? text : null, hex, schema: row[`${name}_schema`] };
}

/** The first `most` bytes of a field. */
export function bytesOf({ text, hex }, most = Infinity) {
  if (text === null) return Uint8Array.from(hex.slice(0, 2 * most).match(/../g) ?? [], (pair) => parseInt(pair, 16));
  // One more character than needed, so that no surrogate pair is split within the result.
  return new TextEncoder().encode(text.slice(0, most + 1)).slice(0, most);
}

export const toHex = (bytes, separator = "") => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(separator);

/** Whether a field is not UTF-8, or has control characters other than white space and the escape character. */
const isBinary = ({ text }) => text === null || /[\u0000-\u0008\u000e-\u001a\u001c-\u001f]/.test(text);

/** Whether the start of a field is printable in Latin-1, and consists mostly of ASCII letters. */
function isLatin1(data) {
  const start = String.fromCharCode(...bytesOf(data, 256));
  return data.text === null && /^[\t\n\r -~\u00a0-\u00ff]+$/.test(start) && 2 * start.replace(/[^a-zA-Z]/g, "").length > start.length;
}

/** Reads a field of 1, 2, 4 or 8 bytes as a signed big-endian integer, as Kafka's serializers write it. Otherwise returns null. */
export function integerOf(data) {
  const bytes = bytesOf(data, 9);
  if (![1, 2, 4, 8].includes(bytes.length)) return null;
  return { digits: String(BigInt.asIntN(8 * bytes.length, BigInt(`0x${toHex(bytes)}`))), bits: 8 * bytes.length };
}

/** The encodings of a decimal number as a 64-bit and, if it fits, as a 32-bit integer, in hexadecimal. */
export function integerKeys(digits) {
  if (!/^-?\d+$/.test(digits)) return [];
  const number = BigInt(digits);
  const fitting = [64, 32].filter((bits) => BigInt.asIntN(bits, number) === number);
  return fitting.map((bits) => BigInt.asUintN(bits, number).toString(16).padStart(bits / 4, "0"));
}

/** The schema id, if the field looks like Confluent's wire format: a zero byte, a positive 32-bit id, and the data. */
export function schemaId(data) {
  const bytes = bytesOf(data, 6);
  const id = bytes.length === 6 && bytes[0] === 0 ? new DataView(bytes.buffer).getInt32(1) : 0;
  return id > 0 ? id : null;
}

/** Sixteen bytes per line: the offset, the bytes in hexadecimal, and the printable ASCII characters. */
export function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.subarray(at, at + 16);
    const ascii = Array.from(line, (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(4, "0")}  ${toHex(line, " ").padEnd(47)}  ${ascii}`);
  }
  return lines.join("\n");
}

/** Chooses how a field is shown. A field that is no integer is shown in hexadecimal instead. */
export function resolve(data, format) {
  if (format === "integer") return integerOf(data) ? "integer" : "hex";
  if (format !== "auto") return format;
  if (data.schema?.json) return "json";
  if (!isBinary(data) || isLatin1(data)) return "text";
  return integerOf(data)?.bits >= 32 ? "integer" : "hex";
}

/** A field as text. Data that is not UTF-8 is read as Latin-1, in which every byte is a character. */
export const textOf = (data, most = Infinity) => data.text?.slice(0, most) ?? new TextDecoder("latin1").decode(bytesOf(data, most));

/** A field in one line of at most `most` characters or bytes, and a note that says how the bytes were interpreted. */
export function oneLine(data, format, most) {
  const shown = resolve(data, format);
  if (shown === "integer") {
    const { digits, bits } = integerOf(data);
    return { text: digits, note: `int${bits}` };
  }
  const cut = (text) => (text.length > most ? `${text.slice(0, most)}…` : text);
  if (shown === "json") return { text: cut(data.schema.json), note: `schema id ${data.schema.id ?? "unknown"}${data.schema.warning ? ", ambiguous" : ""}` };
  if (shown === "text") return { text: cut(textOf(data, most + 1)), note: data.text === null ? "Latin-1" : "" };
  const bytes = bytesOf(data, most + 1);
  const id = schemaId(data);
  return { text: toHex(bytes.subarray(0, most), " ") + (bytes.length > most ? " …" : ""), note: id === null ? "hex" : `schema id ${id}, hex` };
}

/** A record as `floe consume -o json` prints it, and as `floe produce --input json` reads it. */
export const jsonLine = ({ key_schema, value_schema, ...row }) => `${JSON.stringify(row)}\n`;

/** A record as `floe consume --decode -o json` prints it. The decoded JSON is inserted as text, so that numbers keep their digits. */
export function decodedLine(row) {
  const parts = ["key", "value"].filter((part) => row[`${part}_schema`]?.json).map((part) => {
    const { id, json } = row[`${part}_schema`];
    return `,"${part}_schema_id":${id},"${part}_decoded":${json}`;
  });
  return `${jsonLine(row).slice(0, -"}\n".length)}${parts.join("")}}\n`;
}

/** The first line of a CSV file. The byte order mark makes spreadsheets read the file as UTF-8. */
export const CSV_HEADER = "\ufefftopic,partition,offset,timestamp,key_format,key,value_format,value,headers\r\n";

/**
 * Quotes a cell, and puts an apostrophe before anything that a spreadsheet could run as a formula. A spreadsheet that
 * expects semicolons or tabs as separators splits the text at those and at line breaks, so the same applies after each.
 * A negative number stays as it is, except in the first column, which such a spreadsheet joins with the rest of the line.
 */
function csvCell(text, column) {
  if (column > 0 && /^-\d+(\.\d+)?(e[+-]?\d+)?$/i.test(text)) return `"${text}"`;
  const inert = text.replace(/(^|[;\t\r\n])((?:[^\S\t\r\n]|["\u0000])*[=+\-@＝＋－＠])/g, "$1'$2").replace(/^[\t\r\n\u0000]/, "'$&");
  return `"${inert.replaceAll('"', '""')}"`;
}

function csvField(data) {
  if (data === null) return ["null", ""];
  if (data.schema?.json && !data.schema.truncated) return ["json", data.schema.json];
  return isBinary(data) ? ["hex", `0x${data.hex ?? toHex(bytesOf(data))}`] : ["text", data.text];
}

export function csvLine(row) {
  const date = new Date(row.timestamp_ms);
  const timestamp = Number.isNaN(date.getTime()) ? row.timestamp_ms : date.toISOString();
  const cells = [row.topic, row.partition, row.offset, timestamp, ...csvField(field(row, "key")), ...csvField(field(row, "value")), JSON.stringify(row.headers)];
  return `${cells.map((cell, column) => csvCell(String(cell), column)).join(",")}\r\n`;
}
