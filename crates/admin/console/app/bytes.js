// Converts between byte strings and the text that users read and type. Escapes are those of redis-cli.

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
/** A run of valid UTF-8 characters beyond ASCII, or else one invalid byte. */
const NON_ASCII =
  /((?:[\xc2-\xdf][\x80-\xbf]|(?:\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f])[\x80-\xbf]|(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf]{2}){1,1000})|[\x80-\xff]/g;
/** Invisible characters that shape visible ones: joiners within emoji or words, and the tags of a regional flag. */
const SHAPING =
  /(?<=[^\p{ASCII}\p{C}])\p{Join_Control}(?=[^\p{ASCII}\p{C}])|\u{1f3f4}[\u{e0030}-\u{e007a}]{2,7}\u{e007f}/u;
/** Captures other characters that are invisible or reorder their neighbours. */
const HIDDEN = new RegExp(`${SHAPING.source}|([\\p{Cc}\\p{Cf}\\p{Zl}\\p{Zp}])`, "gu");
/** A space at either end, a space that looks like the ASCII one, and a variation selector after an ASCII letter. */
const BLANK = /^\p{Zs}|\p{Zs}$|[^\P{Zs} \u3000]|(?<=[A-Za-z])\p{Variation_Selector}/gu;
/** @type {Record<string, string>} */
const ESCAPES = { n: "\n", r: "\r", t: "\t", b: "\b", a: "\x07" };

/** @param {string} text @returns {Bytes} */
export const encode = (text) =>
  Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** @param {Bytes} byte */
function escapeByte(byte) {
  const letter = Object.keys(ESCAPES).find((key) => ESCAPES[key] === byte);
  return `\\${letter ?? `x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`}`;
}

/** @param {string} text */
const escapeText = (text) => Array.from(encode(text), escapeByte).join("");

/** One line of text, from which `parseEscapes` restores the bytes. @param {Bytes} bytes */
export function display(bytes) {
  const text = bytes
    .replaceAll("\\", "\\\\")
    .replace(NON_ASCII, (match, valid) =>
      valid ? decoder.decode(Uint8Array.from(match, (byte) => byte.charCodeAt(0))) : escapeByte(match),
    );
  return text.replace(HIDDEN, (match, hidden) => (hidden ? escapeText(match) : match));
}

/** Like `display`, but also escapes characters that would make two names look equal. @param {Bytes} bytes */
export const displayName = (bytes) => display(bytes).replace(BLANK, escapeText);

/** Like `display`, but keeps the line feeds and tabs. A CRLF stays escaped as a pair. @param {Bytes} bytes */
export const displayLines = (bytes) => bytes.replace(/(?:[^\n\t]+|(?<=\r)\n)+/g, display);

/** The bytes as text if they need no escapes in a text area, else null. @param {Bytes} bytes */
export function plainText(bytes) {
  const parts = bytes.split("\\").map(displayLines);
  return parts.some((part) => part.includes("\\")) ? null : parts.join("\\");
}

/** The greatest offset up to `offset` that is not within a UTF-8 character. @param {Bytes} bytes @param {number} offset */
export function characterBoundary(bytes, offset) {
  const partial = /[\xc2-\xf4][\x80-\xbf]{0,2}$/.exec(bytes.slice(Math.max(0, offset - 3), offset));
  return partial && /[\x80-\xbf]/.test(bytes.charAt(offset)) ? offset - partial[0].length : offset;
}

/** Like `parseEscapes`, but keeps a backslash that begins no escape, as in `App\Models`. @param {string} text */
export const parseTyped = (text) =>
  parseEscapes(text.replace(/\\(x[\da-fA-F]{2}|[\\nrtba])?/g, (match, known) => (known ? match : "\\\\")));

/** Like `parseTyped`, without the escapes of one letter, so that `App\names` has no line feed. @param {string} text */
export const parseName = (text) =>
  parseEscapes(text.replace(/\\(x[\da-fA-F]{2}|\\)?/g, (match, known) => (known ? match : "\\\\")));

/** @param {string} text @returns {Bytes} */
export function parseEscapes(text) {
  return encode(text).replace(/\\(?:x([\da-fA-F]{2})|(.))/gs, (_, hex, other) =>
    hex ? String.fromCharCode(Number.parseInt(hex, 16)) : (ESCAPES[other] ?? other),
  );
}

/** @param {Bytes} bytes */
export const quote = (bytes) => `"${display(bytes).replaceAll('"', '\\"')}"`;

/** Splits a command line at spaces and tabs. Other white space belongs to a word. @param {string} line @returns {Bytes[]} */
export function splitArguments(line) {
  const words = [...line.matchAll(/[ \t]*(?:"((?:\\.|[^"\\])*)"|'((?:\\'|[^'])*)'|([^ \t"'][^ \t]*))(?:[ \t]+|$)/gy)];
  if (words.map(([match]) => match).join("") !== line) throw new Error("Unbalanced quotes");
  return words.map(([, double, single, bare]) =>
    double === undefined ? encode(bare ?? single.replaceAll("\\'", "'")) : parseEscapes(double),
  );
}
