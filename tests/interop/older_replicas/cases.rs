//! The requests of the enumeration.

/// The data on which each case starts. Redis 7.0 has these commands.
pub const SETUP: &str = "SET s 10 EX 9999; SET t ab; RPUSH l 3 1 2; RPUSH m 4; HSET h a 1 b 2; SADD e a b; SADD f b c; \
    ZADD z 1 a 2 b 3 c; ZADD y 1 b 1 d; GEOADD g 13 38 a; PFADD p a; XADD x 1-0 f v; XADD x 2-0 f v; XADD x 3-0 f v; \
    XGROUP CREATE x g 0; XGROUP CREATE x o 0; XREADGROUP GROUP g c COUNT 2 STREAMS x >; \
    XREADGROUP GROUP o c COUNT 2 STREAMS x >; XACK x o 1-0; FUNCTION LOAD REPLACE $library";

/// One case on each line, with `;` between its requests. `{a,b}` yields a case for each alternative. `$time` stands
/// for each way to give a time, and `$dump` for the reply to the last DUMP.
pub const CASES: &str = "
    APPEND t c
    {INCR,DECR,GETDEL,PERSIST,DEL,UNLINK,DELEX} s
    {INCRBY,DECRBY,INCRBYFLOAT,GETSET,DELIFEQ} s 10
    DELEX s {IFEQ 10,IFNE 1,IFDEQ 0123456789abcdef,IFDNE 0123456789abcdef}
    GETEX s {$time,PERSIST}
    INCREX s {BYFLOAT 1.5,BYINT 2,SATURATE LBOUND 0 UBOUND 10,$time,PERSIST,EX 99 ENX}
    {MSET,MSETNX} a 1 b 2
    MSETEX 2 s 1 t 2 {XX,$time,KEEPTTL}
    MSETEX 2 a 1 b 2 NX
    {SETEX,PSETEX} s 999999 v
    SET s v {NX,XX,IFEQ 10,IFNE 1,IFDEQ 0123456789abcdef,IFDNE 0123456789abcdef,GET,$time,KEEPTTL}
    SET s v IFEQ 10 {GET,EX 999,PXAT 99999999999000,KEEPTTL}
    SETNX a 1
    SETRANGE t 1 x
    SETBIT t 0 1
    DEBUG MARK-INTERNAL-CLIENT; {BITCONVERT a,BITCONVERT t,BITROAROP OR a s t}
    DEBUG MARK-INTERNAL-CLIENT; BITCONVERT t; DUMP t; RESTORE a 0 $dump
    BITFIELD t GET u8 0 OVERFLOW {WRAP,SAT,FAIL} SET u8 0 1 INCRBY u8 8 1
    BITOP {AND,OR,XOR,DIFF,DIFF1,ANDOR,ONE} a s t
    BITOP NOT a s
    PFADD p b; PFCOUNT p
    PFMERGE a p
    PFDEBUG TODENSE p

    COPY l m {DB 1,REPLACE}
    MOVE l 1
    {RENAME,RENAMENX} l a
    {EXPIRE,PEXPIRE,EXPIREAT,PEXPIREAT} s 99999999999 {NX,XX,GT,LT}
    SORT l {BY w* LIMIT 0 2 GET #,ASC,DESC ALPHA} STORE a
    MIGRATE 127.0.0.1 $port s 0 5000 {COPY REPLACE,REPLACE,REPLACE AUTH2 default p}
    MIGRATE 127.0.0.1 $port $empty 0 5000 REPLACE KEYS s t
    {FLUSHALL,FLUSHDB} {ASYNC,SYNC}
    SWAPDB 0 1
    BLESS SET s NO-EVICT; BLESS CLEAR s NO-EVICT
    DUMP s; {RESTORE,RESTORE-ASKING} t 99999999999000 $dump REPLACE ABSTTL {IDLETIME 5,FREQ 5}
    DUMP {l,h,e,z,x}; RESTORE a 0 $dump
    FUNCTION DELETE library
    FUNCTION FLUSH {ASYNC,SYNC}
    FUNCTION LOAD REPLACE $library
    FUNCTION DUMP; FUNCTION DELETE library; FUNCTION RESTORE $dump {FLUSH,APPEND,REPLACE}
    EVAL redis.call('XDELEX'$comma'x'$comma'IDS'$comma'1'$comma'1-0') 0

    CACHE.SET a v {EX 999,PX 999999 STALE 9999 JITTER 5,TOKEN 1}
    CACHE.ABSENT s {EX 999,PX 999999 JITTER 5,TOKEN 1}
    CACHE.INVALIDATE s
    CACHE.INVALIDATE s STALE 9999
    CACHE.RELEASE s 1
    CACHE.PURGE s
    CL.THROTTLE a 5 1 999

    {LPUSH,LPUSHX,RPUSH,RPUSHX} l a
    {LPOP,RPOP,BLPOP,BRPOP} l 2
    LMPOP 1 l {LEFT,RIGHT} COUNT 2
    BLMPOP 1 1 l {LEFT,RIGHT} COUNT 2
    LINSERT l {BEFORE,AFTER} 1 a
    {LREM,LSET,LTRIM} l 1 1
    RPOPLPUSH l m
    BRPOPLPUSH l m 1
    {LMOVE,LMOVEM} l m LEFT RIGHT
    {BLMOVE,BLMOVEM} l m LEFT RIGHT 1
    LMOVEM l m LEFT RIGHT {COUNT 2 OBO,EXACTLY 2 BULK}
    BLMOVEM l m LEFT RIGHT 1 {COUNT 2 OBO,EXACTLY 2 BULK}

    {HSET,HMSET,HSETNX,HINCRBY,HINCRBYFLOAT} h c 1
    HDEL h a
    HGETDEL h FIELDS 1 a
    {HEXPIRE,HPEXPIRE} h 9999999 {NX,XX,GT,LT} FIELDS 1 a
    HEXPIREAT h 9999999999 {NX,XX,GT,LT,XX GT} FIELDS 1 a
    HPEXPIREAT h 9999999999000 {NX,XX,GT,LT} FIELDS 1 a
    HEXPIRE h 0 FIELDS 1 a
    HEXPIRE h 999 FIELDS 1 a; {HPERSIST h FIELDS 1 a,HGETEX h PERSIST FIELDS 1 a,HINCRBYFLOAT h a 1.5}
    HEXPIRE h 999 FIELDS 1 a; DUMP h; RESTORE a 0 $dump
    HGETEX h {$time,PXAT 1} FIELDS 1 a
    HSETEX h {FNX,FXX,XX,$time,KEEPTTL,PXAT 1,FXX EX 999} FIELDS 1 a 5
    HIMPORT PREPARE fields a b; HIMPORT SET a fields 1 2

    {SADD,SREM} e a c
    SPOP e
    SPOP e 1
    SMOVE e f a
    {SDIFFSTORE,SINTERSTORE,SUNIONSTORE} a e f
    SADDEX e {MNX,MXX,$time,KEEPTTL} MEMBERS 1 c
    {SEXPIRE,SPEXPIRE} e 9999999 {NX,XX,GT,LT} MEMBERS 1 a
    SEXPIREAT e 9999999999 {NX,XX,GT,LT} MEMBERS 1 a
    SPEXPIREAT e 9999999999000 {NX,XX,GT,LT} MEMBERS 1 a
    SEXPIRE e 999 MEMBERS 1 a; SPERSIST e MEMBERS 1 a

    ZADD z {NX,XX,GT,LT,CH,INCR} 5 a
    ZINCRBY z 1 a
    ZREM z a
    {ZPOPMIN,ZPOPMAX,BZPOPMIN,BZPOPMAX} z 1
    ZMPOP 1 z {MIN,MAX} COUNT 2
    BZMPOP 1 1 z {MIN,MAX} COUNT 2
    {ZREMRANGEBYRANK,ZREMRANGEBYSCORE} z 0 1
    ZREMRANGEBYLEX y - [b
    ZRANGESTORE a z {3 0 BYSCORE REV LIMIT 0 2,- + BYLEX}
    ZDIFFSTORE a 2 z y
    {ZUNIONSTORE,ZINTERSTORE} a 2 z y WEIGHTS 1 2 AGGREGATE {SUM,MIN,MAX,COUNT}
    ZMOVE z y {MIN,MAX,BYSCORE 1 2} COUNT 2
    BZMOVE z y {MIN,MAX} 1 COUNT 2
    ZMOVEMEMBER z y {NX,XX} MEMBERS 2 a b
    GEOADD g {NX,XX,CH} 14 38 b
    {GEORADIUS g 13 38,GEORADIUSBYMEMBER g a} 9 {M,KM,FT,MI} COUNT 1 ANY {ASC STORE,DESC STORE} a
    {GEORADIUS g 13 38,GEORADIUSBYMEMBER g a} 9 KM WITHCOORD WITHDIST WITHHASH
    GEORADIUSBYMEMBER g a 9 KM STOREDIST a
    GEORADIUS g 13 38 9 KM STOREDIST a; DEL a
    GEOSEARCHSTORE a g FROMLONLAT 13 38 BYRADIUS 9 {M,KM,FT,MI} ASC COUNT 1 ANY
    GEOSEARCHSTORE a g FROMMEMBER a BYBOX 9 9 KM DESC STOREDIST

    XADD x {NOMKSTREAM,KEEPREF,DELREF,ACKED,IDMPAUTO p,IDMP p i} * f v
    XADD a IDMP p i * f v; XADD a IDMP p i * f v
    XADD x {KEEPREF,DELREF,ACKED,NOMKSTREAM} {MAXLEN = 1,MINID ~ 9 LIMIT 100} 4-* f v
    XTRIM x {MAXLEN = 1,MINID ~ 9 LIMIT 100}
    XACK x g 1-0; XTRIM x {MAXLEN 1,MINID ~ 9} {KEEPREF,DELREF,ACKED}
    XDEL x 1-0
    XACK x g 1-0; XDELEX x {KEEPREF,DELREF,ACKED} IDS 4 1-0 2-0 3-0 4-0
    XDEL x 2-0; XDELEX x DELREF IDS 1 2-0
    XACKDEL x g {KEEPREF,DELREF,ACKED} IDS 3 1-0 2-0 3-0
    XNACK x g {SILENT,FAIL,FATAL} IDS 1 1-0
    XNACK x g FAIL IDS 1 3-0 RETRYCOUNT 5 FORCE
    XCFGSET x IDMP-DURATION 5 IDMP-MAXSIZE 5
    XCFGSET x IDMP-DURATION 5; DUMP x; RESTORE a 0 $dump
    XIDMPRECORD x p i 1-0
    XSETID x 9-0 ENTRIESADDED 9 MAXDELETEDID 4-0
    XCLAIM x g d 0 1-0 {IDLE 5,TIME 5} RETRYCOUNT 5 FORCE JUSTID LASTID 3-0
    XAUTOCLAIM x g d 0 0 COUNT 1 JUSTID
    XREADGROUP GROUP g d {COUNT 1,MAXCOUNT 1,MAXSIZE 999,BLOCK 1,CLAIM 0,NOACK} STREAMS x >
    XGROUP CREATE a n $ MKSTREAM ENTRIESREAD 0
    XGROUP SETID x g $ ENTRIESREAD 3
    XGROUP {CREATECONSUMER x g d,DELCONSUMER x g c,DESTROY x o}

    {ARSET a 0,ARMSET a 0,ARINSERT a,ARRING a 2} v
    ARSET a 0 v w; {ARDEL a 0,ARDELRANGE a 0 0,ARSEEK a 5}
    ARSET a 0 v; DUMP a; RESTORE b 0 $dump
    {PHSET a /p,PHSET a /p FNX,PHMSET a /p} FIELDS 1 f v
    PHSET a /p FIELDS 2 f v g w; {PHSET a /p FXX FIELDS 1 f x,PHDEL a /p f,PHPATHDEL a / WITHSUBPATHS}
    PHSET a /p FIELDS 1 f v; DUMP a; RESTORE b 0 $dump
    VADD a {VALUES 2 1 2,FP32 abcdabcd,REDUCE 1 VALUES 2 1 2} e
    VADD a VALUES 2 1 2 e {CAS,NOQUANT,BIN,Q8,EF 9,SETATTR 1,M 8}
    VADD a VALUES 2 1 2 e; {VREM a e,VSETATTR a e 1}
    VADD a VALUES 2 1 2 e; DUMP a; RESTORE b 0 $dump
";

/// The keys of these cases are dumped by each server, and restored on the master.
pub const FOREIGN_VALUES: [&str; 6] = [
    "DUMP s",
    "DUMP e",
    "DUMP x",
    "HEXPIRE h 999 FIELDS 1 a; DUMP h",
    "ARSET a 0 v; DUMP a",
    "XNACK x g FAIL IDS 1 1-0; DUMP x",
];

/// The commands, or options of a command, that have no case.
pub const EXEMPT: [&str; 3] = [
    // These need a cluster, and are propagated as UNLINK.
    "CLUSTER FLUSHSLOT",
    "TRIMSLOTS",
    // The target has no password.
    "MIGRATE AUTH",
];

/// The prefixes of module commands. Redis does not announce its modules.
pub const MODULES: [&str; 9] = ["BF.", "CF.", "CMS.", "FT.", "_FT.", "JSON.", "TDIGEST.", "TOPK.", "TS."];

/// All cases, with their alternatives expanded.
pub fn all() -> Vec<String> {
    let cases = CASES.replace("$time", "EX 999,PX 999999,EXAT 9999999999,PXAT 9999999999000");
    cases.lines().map(str::trim).filter(|line| !line.is_empty()).flat_map(expand).collect()
}

fn expand(line: &str) -> Vec<String> {
    let Some((head, rest)) = line.split_once('{') else { return vec![line.replace("$comma", ",")] };
    let (alternatives, tail) = rest.split_once('}').expect("a closing brace");
    alternatives.split(',').flat_map(|alternative| expand(&format!("{head}{alternative}{tail}"))).collect()
}
