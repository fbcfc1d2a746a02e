// Converts between byte strings and the text that users read and type. Escapes are those of redis-cli.

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
/** Characters that are invisible or reorder their neighbours. */
const HIDDEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
/** @type {Record<string, string>} */
const ESCAPES = { n: "\n", r: "\r", t: "\t", b: "\b", a: "\x07" };

/** @param {string} text @returns {Bytes} */
export const encode = (text) =>
  Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** Null unless the bytes are UTF-8. @param {Bytes} bytes */
function decode(bytes) {
  if (!/[\x80-\xff]/.test(bytes)) return bytes;
  try {
    return decoder.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
  } catch {
    return null;
  }
}

/** @param {Bytes} byte */
function escapeByte(byte) {
  const letter = Object.keys(ESCAPES).find((key) => ESCAPES[key] === byte);
  return `\\${letter ?? `x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`}`;
}

/** One line of text, from which `parseEscapes` restores the bytes. @param {Bytes} bytes */
export function display(bytes) {
  const doubled = bytes.replaceAll("\\", "\\\\");
  const text = decode(doubled)?.replace(HIDDEN, (hidden) => Array.from(encode(hidden), escapeByte).join(""));
  return text ?? doubled.replace(/[^ -~]/g, escapeByte);
}

/** The bytes as text if a text area preserves them, else null. @param {Bytes} bytes */
export function plainText(bytes) {
  const text = decode(bytes);
  return text?.replace(/[\n\t]/g, "").search(HIDDEN) === -1 ? text : null;
}

/** @param {string} text @returns {Bytes} */
export function parseEscapes(text) {
  return encode(text).replace(/\\(?:x([\da-fA-F]{2})|(.))/gs, (_, hex, other) =>
    hex ? String.fromCharCode(Number.parseInt(hex, 16)) : (ESCAPES[other] ?? other),
  );
}

/** @param {Bytes} bytes */
export const quote = (bytes) => `"${display(bytes).replaceAll('"', '\\"')}"`;

/** Splits a command line into its arguments. @param {string} line @returns {Bytes[]} */
export function splitArguments(line) {
  const words = [...line.matchAll(/\s*(?:"((?:\\.|[^"\\])*)"|'((?:\\'|[^'])*)'|([^\s"']\S*))(?:\s+|$)/gy)];
  if (words.map(([match]) => match).join("") !== line) throw new Error("Unbalanced quotes");
  return words.map(([, double, single, bare]) =>
    double === undefined ? encode(bare ?? single.replaceAll("\\'", "'")) : parseEscapes(double),
  );
}
