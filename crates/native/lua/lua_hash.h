/* The hash of long Lua strings (see patches.rs). It covers every byte, 16 at a time. */

#include <stdint.h>
#include <string.h>

static inline uint64_t hash_mix(uint64_t value) {
  value *= UINT64_C(0x9e3779b97f4a7c15);
  return value ^ (value >> 29);
}

/* Two independent lanes hide the latency of the multiplication. */
static inline void hash_block(uint64_t lanes[2], const char *block) {
  uint64_t words[2];
  memcpy(words, block, sizeof words);
  lanes[0] = hash_mix(lanes[0] + words[0]);
  lanes[1] = hash_mix(lanes[1] + words[1]);
}

/* `len` is at least 16. The last block may overlap the one before it. */
static unsigned int hash_long_string(const char *bytes, size_t len) {
  uint64_t lanes[2] = {len, ~(uint64_t)len};
  const char *last = bytes + len - 16;
  for (; bytes < last; bytes += 16) hash_block(lanes, bytes);
  hash_block(lanes, last);
  return (unsigned int)(hash_mix(hash_mix(lanes[0]) + lanes[1]) >> 32);
}
