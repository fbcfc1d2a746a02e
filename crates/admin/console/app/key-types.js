// The types of keys, by the names that TYPE replies.

export const JSON_TYPE = "ReJSON-RL";

export const TYPE_NAMES = new Map([
  ["string", "String"],
  ["hash", "Hash"],
  ["list", "List"],
  ["set", "Set"],
  ["zset", "Sorted set"],
  ["stream", "Stream"],
  ["array", "Array"],
  ["bitmap", "Bitmap"],
  ["pathhash", "Path hash"],
  ["vectorset", "Vector set"],
  [JSON_TYPE, "JSON"],
  ["MBbloom--", "Bloom filter"],
  ["MBbloomCF", "Cuckoo filter"],
  ["CMSk-TYPE", "Count-min sketch"],
  ["TopK-TYPE", "Top-K"],
  ["TDIS-TYPE", "t-digest"],
  ["TSDB-TYPE", "Time series"],
  ["trietype0", "Suggestions"],
]);

/** @param {string} type */
export const typeName = (type) => TYPE_NAMES.get(type) ?? type;
