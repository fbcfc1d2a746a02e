/* Functions that Lua calls instead of the C library's (see patches.rs), defined in russet-lua's ffi/c_strings.rs. */

#include <stdio.h>

int russet_lua_strcoll(const char *left, const char *right);
double russet_lua_strtod(const char *text, char **end);
int russet_write_whole(char *out, double number);

static inline void russet_lua_number2str(char *out, double number) {
  if (!russet_write_whole(out, number)) sprintf(out, LUA_NUMBER_FMT, number);
}
