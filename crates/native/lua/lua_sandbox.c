/* Additions to Lua's C API, declared in russet-lua's ffi/lua_sandbox.rs, and replacements for the libraries that are
 * not compiled. This file ends Lua's translation unit, so it can use Lua's static functions. */

/* A cleared table keeps an array part of up to this many elements. */
#define KEPT_ELEMENTS_MAX 64

/* Makes a table read-only (see patches.rs). No function reverts this. */
void russet_lua_freeze(lua_State *L, int index) {
  hvalue(index2adr(L, index))->readonly = 1;
}

/* Removes the contents and the metatable of a table. It allocates nothing, so it cannot fail on a writable table. */
void russet_lua_clear(lua_State *L, int index) {
  Table *t = hvalue(index2adr(L, index));
  int i;
  luaH_checkwritable(L, t);
  t->metatable = NULL;
  if (t->node != dummynode) {
    luaM_freearray(L, t->node, sizenode(t), Node);
    setnodevector(L, t, 0);
  }
  if (t->sizearray > KEPT_ELEMENTS_MAX) setarrayvector(L, t, 0);
  for (i = 0; i < t->sizearray; i++) setnilvalue(&t->array[i]);
}

/* Sizes a cleared table, so that it behaves like the result of `lua_createtable(L, count, 0)`. */
void russet_lua_reserve(lua_State *L, int index, int count) {
  Table *t = hvalue(index2adr(L, index));
  luaH_checkwritable(L, t);
  if (t->sizearray != count) setarrayvector(L, t, count);
}

/* mlua refers to the functions that open these libraries, and `Lua::new` expects `package.loaders`. */

static int open_empty_library(lua_State *L, const char *name) {
  static const luaL_Reg no_functions[] = {{NULL, NULL}};
  luaL_register(L, name, no_functions);
  return 1;
}

int luaopen_io(lua_State *L) {
  return open_empty_library(L, LUA_IOLIBNAME);
}

int luaopen_debug(lua_State *L) {
  return open_empty_library(L, LUA_DBLIBNAME);
}

int luaopen_package(lua_State *L) {
  open_empty_library(L, LUA_LOADLIBNAME);
  lua_newtable(L);
  lua_setfield(L, -2, "loaders");
  return 1;
}

/* `luaL_dofile` of mlua-sys calls this function. Russet never uses that one, but an instrumented build links it, as in
 * scripts/build-pgo. */
int luaL_loadfile(lua_State *L, const char *filename) {
  (void)filename;
  lua_pushliteral(L, "loading files is not supported");
  return LUA_ERRFILE;
}
