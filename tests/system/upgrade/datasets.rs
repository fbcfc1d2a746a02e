//! Scripts for `Recorder::run` that create every type and encoding, and read what `DEBUG DIGEST` may not cover.

/// The types that every RDB version has.
pub const CLASSIC: &str = "
    MSET string hello integer -42
    SETRANGE compressible 300 end
    SET expiring 1 PXAT 4102444800000
    RPUSH list a b 3
    SADD intset 1 70000
    SADD set a b
    ZADD zset 1.5 a -inf b
    HSET hash a 1 b two
    PFADD hll a b c
    GEOADD geo 13.4 52.5 berlin
    XADD stream 1-1 a 1; XADD stream 2-1 b 2; XADD stream 3-1 b 3; XDEL stream 3-1
    XGROUP CREATE stream group 0; XREADGROUP GROUP group reader COUNT 1 STREAMS stream >
    SELECT 3; SET other database
    CONFIG SET list-max-listpack-size 2 set-max-listpack-entries 2
    CONFIG SET hash-max-listpack-entries 2 zset-max-listpack-entries 2
    RPUSH large-list a b c d e
    SADD large-set a b c
    ZADD large-zset 1 a 2 b 3 c
    HSET large-hash a 1 b 2 c 3
    ? PEXPIRETIME expiring
    ? PFCOUNT hll
    ? XPENDING stream group
    ? SELECT 3; GET other";

/// These need RDB version 12, or Valkey's 80.
pub const FIELD_TTLS: &str = "
    HSET ttls a 1 b 2; HPEXPIREAT ttls 4102444800000 FIELDS 1 a
    HSET large-ttls a 1 b 2 c 3; HPEXPIREAT large-ttls 4102444800001 FIELDS 1 b
    ? HPEXPIRETIME ttls FIELDS 2 a b
    ? HPEXPIRETIME large-ttls FIELDS 2 a b";

/// These need RDB version 15.
pub const REDIS_8_10: &str = "
    ARSET array 7 a 2 3.5; ARSET array 5000 sparse
    HIMPORT PREPARE user name age; HIMPORT SET template user Ann 33
    XADD released 1-1 a 1; XGROUP CREATE released group 0; XREADGROUP GROUP group reader STREAMS released >
    XNACK released group FAIL IDS 1 1-1
    XADD idempotent IDMP producer message * a 1
    ? ARMGET array 6 7 8 9 5000
    ? HMGET template name age
    ? XPENDING released group";

pub const MODULES: &str = r#"
    VADD vectors VALUES 2 1 0 a SETATTR {"year":1999}; VADD vectors VALUES 2 0 1 b
    VADD exact-vectors VALUES 2 1 0 a NOQUANT; VADD binary-vectors VALUES 2 1 -1 a BIN
    BF.RESERVE bloom 0.001 2; BF.MADD bloom a b c
    CF.RESERVE cuckoo 16; CF.ADD cuckoo a; CF.ADD cuckoo a
    CMS.INITBYDIM count-min 8 2; CMS.INCRBY count-min a 5
    TOPK.RESERVE top-k 2; TOPK.ADD top-k a a b
    TDIGEST.CREATE t-digest; TDIGEST.ADD t-digest 1 2 9
    FT.CREATE hashes PREFIX 1 item: SCHEMA title TEXT tag TAG price NUMERIC SORTABLE place GEO
    FT.CREATE documents ON JSON SCHEMA $.v AS v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2
    FT.ALIASADD alias hashes
    FT.CREATE extended PREFIX 1 item: LANGUAGE_FIELD language PAYLOAD_FIELD tag SCHEMA title TEXT
    FT.ALTER extended SCHEMA ADD v VECTOR SVS-VAMANA 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 COMPRESSION LVQ8
    FT.SYNUPDATE extended group running jogging; FT.DICTADD dictionary word
    HSET item:1 title running tag red price 5 place 13.4,52.5; HSET item:2 title running tag blue price 5
    JSON.SET json $ {"v":[1,0.5],"nested":{"text":"é","none":null,"yes":true}}
    ? VSIM vectors VALUES 2 0 1
    ? VGETATTR vectors a
    ? VEMB exact-vectors a
    ? VEMB binary-vectors a
    ? BF.MEXISTS bloom a b c d
    ? CF.COUNT cuckoo a
    ? CMS.QUERY count-min a
    ? TOPK.LIST top-k WITHCOUNT
    ? TDIGEST.BYRANK t-digest 0 1 2
    ? JSON.GET json
    ? FT.SEARCH alias (@title:run)(@tag:{red}) NOCONTENT SORTBY price
    ? FT.SEARCH extended jogging INKEYS 1 item:1 WITHPAYLOADS NOCONTENT
    ? FT.DICTDUMP dictionary
    ? FT.SEARCH documents * NOCONTENT"#;

/// The data of Redis 8.12, time series and suggestions, which 0.3.0 lacks.
pub const REDIS_8_12: &str = "
    SADD tags lasting; SADDEX tags PXAT 4102444800000 MEMBERS 1 expiring
    SET session 1; BLESS SET session NO-EVICT
    CMS.INITBYDIM narrow 8 2 CELL_SIZE 1; CMS.INCRBY narrow a 5
    TS.CREATE raw RETENTION 100000 DUPLICATE_POLICY sum LABELS room 1; TS.CREATE sums ENCODING UNCOMPRESSED
    TS.CREATERULE raw sums AGGREGATION sum 10; TS.MADD raw 1 1.5 raw 2 2 raw 11 4
    TS.CREATE gaps; TS.CREATE counts; TS.CREATERULE gaps counts AGGREGATION countnan 10; TS.ADD gaps 1 nan
    FT.SUGADD words hello 2 PAYLOAD greeting; FT.SUGADD words help 1
    ? SPEXPIRETIME tags MEMBERS 2 lasting expiring
    ? BLESS GET session
    ? CMS.QUERY narrow a
    ? TS.QUERYINDEX room=1
    ? TS.RANGE sums - + LATEST
    ? TS.GET counts LATEST
    ? FT.SUGGET words he WITHSCORES WITHPAYLOADS";

pub const ALL: &[&str] = &[CLASSIC, FIELD_TTLS, REDIS_8_10, MODULES];

pub const LIBRARY: &str = "#!lua name=library\nredis.register_function('one', function() return 1 end)";
