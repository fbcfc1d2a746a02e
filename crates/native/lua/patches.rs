//! Russet's changes to Lua 5.1.5. mod.rs applies them to a copy of the sources; tests/it/lua.rs tests the result.

/// Replaces text in a source file. The build fails unless `old` occurs exactly `count` times.
pub struct Patch {
    pub file: &'static str,
    pub old: &'static str,
    pub new: &'static str,
    pub count: usize,
}

/// The libraries `io`, `debug` and `package`, which are not compiled. lua_sandbox.c has empty replacements.
pub const OMITTED_FILES: [&str; 3] = ["liolib.c", "ldblib.c", "loadlib.c"];

pub const PATCHES: &[Patch] = &[
    // A table can be read-only. Every write to an existing table gets its slot from `luaH_set` or `luaH_setnum`: the
    // third setter, `luaH_setstr`, only fills tables that its callers have just created.
    Patch {
        file: "lobject.h",
        old: "  lu_byte lsizenode;",
        new: "  lu_byte readonly;\n  lu_byte lsizenode;",
        count: 1,
    },
    Patch {
        file: "ltable.c",
        old: "  t->metatable = NULL;\n",
        new: "  t->metatable = NULL;\n  t->readonly = 0;\n",
        count: 1,
    },
    Patch {
        file: "ltable.h",
        old: "#define key2tval(n)",
        new: r#"#define luaH_checkwritable(L,t) \
  ((t)->readonly ? luaG_runerror(L, "Attempt to modify a readonly table") : (void)0)

#define key2tval(n)"#,
        count: 1,
    },
    Patch {
        file: "ltable.c",
        old: "TValue *luaH_set (lua_State *L, Table *t, const TValue *key) {\n",
        new: "TValue *luaH_set (lua_State *L, Table *t, const TValue *key) {\n  luaH_checkwritable(L, t);\n",
        count: 1,
    },
    Patch {
        file: "ltable.c",
        old: "TValue *luaH_setnum (lua_State *L, Table *t, int key) {\n",
        new: "TValue *luaH_setnum (lua_State *L, Table *t, int key) {\n  luaH_checkwritable(L, t);\n",
        count: 1,
    },
    Patch {
        file: "lapi.c",
        old: "      hvalue(obj)->metatable = mt;\n",
        new: "      luaH_checkwritable(L, hvalue(obj));\n      hvalue(obj)->metatable = mt;\n",
        count: 1,
    },
    // No function accesses files, processes or the environment. The compiler drops those that nothing refers to.
    Patch { file: "lbaselib.c", old: "  {\"dofile\", luaB_dofile},\n", new: "", count: 1 },
    Patch { file: "lbaselib.c", old: "  {\"loadfile\", luaB_loadfile},\n", new: "", count: 1 },
    Patch { file: "lbaselib.c", old: "  {\"print\", luaB_print},\n", new: "", count: 1 },
    Patch { file: "lauxlib.c", old: "typedef struct LoadF {", new: "#if 0\ntypedef struct LoadF {", count: 1 },
    Patch { file: "lauxlib.c", old: "typedef struct LoadS {", new: "#endif\ntypedef struct LoadS {", count: 1 },
    Patch { file: "loslib.c", old: "  {\"date\",", new: "#if 0\n  {\"date\",", count: 1 },
    Patch { file: "loslib.c", old: "  {NULL, NULL}", new: "#endif\n  {NULL, NULL}", count: 1 },
    // `tostring` reveals no heap address, which would help to exploit a memory error. The text is that of Redis 8.12.
    Patch {
        file: "lbaselib.c",
        old: r#""%s: %p", luaL_typename(L, 1), lua_topointer(L, 1)"#,
        new: r#""%s: <opaque>", luaL_typename(L, 1)"#,
        count: 1,
    },
    // `load`, `table.foreach`, `foreachi` and `sort` can run for minutes without a VM instruction. Count each of their
    // steps as five instructions, so that the hook can suspend or kill the script.
    Patch {
        file: "lbaselib.c",
        old: "static const char *generic_reader (lua_State *L, void *ud, size_t *size) {\n",
        new: "static void count_step (lua_State *L) {
  if (!(L->hookmask & LUA_MASKCOUNT)) return;
  L->hookcount -= 5;
  if (L->hookcount > 0) return;
  resethookcount(L);
  luaD_callhook(L, LUA_HOOKCOUNT, -1);
}

static const char *generic_reader (lua_State *L, void *ud, size_t *size) {
  count_step(L);\n",
        count: 1,
    },
    Patch {
        file: "ltablib.c",
        old: "    lua_pushvalue(L, 2);  /* function */\n",
        new: "    count_step(L);\n    lua_pushvalue(L, 2);\n",
        count: 2,
    },
    Patch {
        file: "ltablib.c",
        old: "static int sort_comp (lua_State *L, int a, int b) {\n",
        new: "static int sort_comp (lua_State *L, int a, int b) {\n  count_step(L);\n",
        count: 1,
    },
    // Lua disables the hook while the hook or a finalizer runs. An error raised there skips the handler of `xpcall`,
    // which could not be interrupted.
    Patch { file: "ldebug.c", old: "if (L->errfunc != 0) {", new: "if (L->errfunc != 0 && L->allowhook) {", count: 1 },
    // The functions of russet-lua's prelude have no source position in error messages, like C functions.
    Patch {
        file: "ldebug.c",
        old: "  if (pc < 0)\n",
        new: "  if (pc < 0 || strcmp(getstr(ci_func(ci)->l.p->source), \"=russet\") == 0)\n",
        count: 1,
    },
    Patch {
        file: "ldebug.c",
        old: "if (isLua(ci)) {  /* is Lua code? */",
        new: "if (currentline(L, ci) >= 0) {",
        count: 1,
    },
    // Lua formats numbers, parses numbers and compares strings through functions that are faster or can yield.
    Patch {
        file: "luaconf.h",
        old: "sprintf((s), LUA_NUMBER_FMT, (n))",
        new: "russet_lua_number2str((s), (n))\n#include \"lua_overrides.h\"",
        count: 1,
    },
    Patch { file: "luaconf.h", old: "strtod(", new: "russet_lua_strtod(", count: 1 },
    Patch { file: "lvm.c", old: "strcoll(", new: "russet_lua_strcoll(", count: 1 },
    // Lua hashes at most 32 bytes of a string, so similar long strings collide and interning them takes quadratic time.
    // Hash every byte. Short strings keep Lua's formula, with which tables iterate in the same order as on Redis.
    Patch {
        file: "lstring.c",
        old: "  size_t step = (l>>5)+1;  /* if string is too long, don't hash all its chars */\n",
        new: "",
        count: 1,
    },
    Patch {
        file: "lstring.c",
        old: "  for (l1=l; l1>=step; l1-=step)",
        new: "  if (l > 64) h = hash_long_string(str, l);\n  else for (l1=l; l1>0; l1--)",
        count: 1,
    },
    Patch {
        file: "lstring.c",
        old: "TString *luaS_newlstr (",
        new: "#include \"lua_hash.h\"\n\nTString *luaS_newlstr (",
        count: 1,
    },
    // Lua does not verify bytecode, so crafted bytecode can run native code. Parse every chunk as source code.
    Patch { file: "ldo.c", old: "(c == LUA_SIGNATURE[0]) ? luaU_undump : luaY_parser", new: "luaY_parser", count: 1 },
    Patch { file: "ldo.c", old: "  int c = luaZ_lookahead(p->z);\n", new: "", count: 1 },
    // CVE-2025-49844: nothing refers to the chunk's name while the lexer reads its first character. The reader may run
    // the garbage collector, which frees the name. Keep the name on the stack during parsing.
    Patch {
        file: "lparser.c",
        old: "  luaX_setinput(L, &lexstate, z, luaS_new(L, name));\n",
        new: "  setsvalue2s(L, L->top, luaS_new(L, name));
  incr_top(L);
  luaX_setinput(L, &lexstate, z, rawtsvalue(L->top - 1));\n",
        count: 1,
    },
    Patch { file: "lparser.c", old: "  return funcstate.f;\n", new: "  L->top--;\n  return funcstate.f;\n", count: 1 },
    // CVE-2025-46819: the number of `=` in a long bracket overflows an int, and the lexer reads outside its buffer.
    // Count in a type that holds the length of any buffer.
    Patch {
        file: "llex.c",
        old: "static int skip_sep (LexState *ls) {\n  int count = 0;",
        new: "static ptrdiff_t skip_sep (LexState *ls) {\n  ptrdiff_t count = 0;",
        count: 1,
    },
    Patch { file: "llex.c", old: "int sep = ", new: "ptrdiff_t sep = ", count: 2 },
    Patch { file: "llex.c", old: "int sep)", new: "ptrdiff_t sep)", count: 1 },
];
