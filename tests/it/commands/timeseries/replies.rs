//! Replies as recorded from RedisTimeSeries 1.12, with the default duplicate policy of Redis 8.

use super::recorded;
use crate::runner::{check, check3};

#[test]
fn samples_are_added_under_a_duplicate_policy() {
    check(&recorded(
        r#"
        > TS.ADD {t}a 10 1.5
        (int) 10
        > TS.ADD {t}a 10 2
        (error) ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode
        > TS.ADD {t}a 10 2 ON_DUPLICATE SUM
        (int) 10
        > TS.ALTER {t}a DUPLICATE_POLICY MAX RETENTION 100
        OK
        > TS.MADD {t}a 5 0.1 {t}a 10 1 {t}none 1 1 {t}a x 1 {t}a 20 1e300
        [(int) 5 (int) 10 (error) ERR TSDB: the key is not a TSDB key (error) ERR TSDB: invalid timestamp (int) 20]
        > TS.RANGE {t}a - +
        [[(int) 5 1E-1] [(int) 10 3.5] [(int) 20 1E300]]
        > TS.ADD {t}a 115 -0
        (int) 115
        > TS.ADD {t}a 14 1
        (error) ERR TSDB: Timestamp is older than retention
        > TS.REVRANGE {t}a - +
        [[(int) 115 -0] [(int) 20 1E300]]
        > TS.INFO {t}a
        [totalSamples (int) 2 memoryUsage ... firstTimestamp (int) 20 lastTimestamp (int) 115 retentionTime (int) 100 chunkCount (int) 1 chunkSize (int) 4096 chunkType compressed duplicatePolicy max labels [] sourceKey (nil) rules [] ignoreMaxTimeDiff (int) 0 ignoreMaxValDiff 0]
        > TS.INCRBY n 5 TIMESTAMP 7
        (int) 7
        > TS.DECRBY n 1.5 TIMESTAMP 7
        (int) 7
        > TS.INCRBY n 1 TIMESTAMP 6
        (error) TSDB: timestamp must be equal to or higher than the maximum existing timestamp
        > TS.GET n
        [(int) 7 3.5]
        > TS.DEL n - +
        (int) 1
        > TS.GET n
        []
        > TYPE n
        TSDB-TYPE
        > TS.CREATE i DUPLICATE_POLICY LAST IGNORE 10 0.5 ENCODING UNCOMPRESSED
        OK
        > TS.MADD i 1 1 i 5 1.25 i 6 2 i 17 2
        [(int) 1 (int) 1 (int) 6 (int) 17]
        > TS.INFO i DEBUG
        [totalSamples (int) 3 memoryUsage ... firstTimestamp (int) 1 lastTimestamp (int) 17 retentionTime (int) 0 chunkCount (int) 1 chunkSize (int) 4096 chunkType uncompressed duplicatePolicy last labels [] sourceKey (nil) rules [] ignoreMaxTimeDiff (int) 10 ignoreMaxValDiff 0.5 keySelfName i Chunks [[startTimestamp (int) 1 endTimestamp (int) 17 samples (int) 3 size (int) 4096 bytesPerSample 1365.3333740234375]]]
        "#,
    ));
}

#[test]
fn invalid_arguments_are_refused() {
    check(&recorded(
        r#"
        > SET s v
        OK
        > TS.CREATE s
        (error) ERR TSDB: key already exists
        > TS.ADD s 1 1
        (error) ERR TSDB: the key is not a TSDB key
        > TS.GET s
        (error) ERR WRONGTYPE Operation against a key holding the wrong kind of value
        > TS.GET a
        (error) ERR TSDB: the key does not exist
        > TS.ADD a -1 1
        (error) ERR TSDB: invalid timestamp, must be a nonnegative integer
        > TS.ADD a 1 inf
        (error) ERR TSDB: invalid value
        > TS.ADD a 1 .5
        (error) ERR TSDB: invalid value
        > TS.CREATE a CHUNK_SIZE 50
        (error) ERR TSDB: CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]
        > TS.CREATE a RETENTION -1
        (error) TSDB: Couldn't parse RETENTION
        > TS.CREATE a LABELS x a,b
        (error) ERR TSDB: Couldn't parse LABELS
        > EXISTS a
        (int) 0
        > TS.CREATE a
        OK
        > TS.RANGE a + -
        (error) ERR TSDB: wrong fromTimestamp
        > TS.RANGE a - + COUNT 0
        (error) ERR TSDB: Invalid COUNT value
        > TS.RANGE a - + AGGREGATION median 1
        (error) ERR TSDB: Unknown aggregation type
        > TS.RANGE a - + AGGREGATION avg 0
        (error) ERR TSDB: bucketDuration must be greater than zero
        > TS.RANGE a - + ALIGN start AGGREGATION avg 1
        (error) ERR TSDB: start alignment can only be used with explicit start timestamp
        > TS.RANGE a - + EMPTY AGGREGATION avg 1
        (error) ERR TSDB: EMPTY flag should be the 3rd or 5th flag after AGGREGATION flag
        > TS.QUERYINDEX x!=1
        (error) ERR TSDB: please provide at least one matcher
        > TS.QUERYINDEX x=(1
        (error) ERR TSDB: failed parsing labels
        > TS.MRANGE - + FILTER x=1 GROUPBY x REDUCE twa
        (error) ERR TSDB: Invalid reducer type
        "#,
    ));
}

#[test]
fn ranges_are_filtered_and_aggregated() {
    check(&recorded(
        r#"
        > TS.CREATE a
        OK
        > TS.MADD a 1 4 a 3 8 a 9 6 a 32 1 a 38 3
        [(int) 1 (int) 3 (int) 9 (int) 32 (int) 38]
        > TS.RANGE a - + AGGREGATION avg 10 EMPTY
        [[(int) 0 6] [(int) 10 NaN] [(int) 20 NaN] [(int) 30 2]]
        > TS.RANGE a - + AGGREGATION sum 10 EMPTY
        [[(int) 0 18] [(int) 10 0] [(int) 20 0] [(int) 30 4]]
        > TS.RANGE a - + AGGREGATION min 10 EMPTY
        [[(int) 0 4] [(int) 10 NaN] [(int) 20 NaN] [(int) 30 1]]
        > TS.RANGE a - + AGGREGATION max 10 EMPTY
        [[(int) 0 8] [(int) 10 NaN] [(int) 20 NaN] [(int) 30 3]]
        > TS.RANGE a - + AGGREGATION range 10 EMPTY
        [[(int) 0 4] [(int) 10 NaN] [(int) 20 NaN] [(int) 30 2]]
        > TS.RANGE a - + AGGREGATION count 10 EMPTY
        [[(int) 0 3] [(int) 10 0] [(int) 20 0] [(int) 30 2]]
        > TS.RANGE a - + AGGREGATION first 10 EMPTY
        [[(int) 0 4] [(int) 10 NaN] [(int) 20 NaN] [(int) 30 1]]
        > TS.RANGE a - + AGGREGATION last 10 EMPTY
        [[(int) 0 6] [(int) 10 6] [(int) 20 6] [(int) 30 3]]
        > TS.RANGE a - + AGGREGATION std.p 10 EMPTY
        [[(int) 0 1.632993161855452] [(int) 10 NaN] [(int) 20 NaN] [(int) 30 1]]
        > TS.RANGE a - + AGGREGATION std.s 10 EMPTY
        [[(int) 0 2] [(int) 10 NaN] [(int) 20 NaN] [(int) 30 1.4142135623730951]]
        > TS.RANGE a - + AGGREGATION var.p 10 EMPTY
        [[(int) 0 2.6666666666666665] [(int) 10 NaN] [(int) 20 NaN] [(int) 30 1]]
        > TS.RANGE a - + AGGREGATION var.s 10 EMPTY
        [[(int) 0 4] [(int) 10 NaN] [(int) 20 NaN] [(int) 30 2]]
        > TS.RANGE a - + AGGREGATION twa 10 EMPTY
        [[(int) 0 6.654589371980676] [(int) 10 4.695652173913043] [(int) 20 2.5217391304347827] [(int) 30 1.8043478260869565]]
        > TS.REVRANGE a 2 35 ALIGN start AGGREGATION count 10 BUCKETTIMESTAMP + COUNT 1
        [[(int) 42 1]]
        > TS.RANGE a - + FILTER_BY_TS 9 1 38 FILTER_BY_VALUE 4 9
        [[(int) 1 4] [(int) 9 6]]
        > TS.RANGE a 12 25 AGGREGATION twa 10 EMPTY
        [[(int) 10 4.478260869565217] [(int) 20 3.0652173913043477]]
        "#,
    ));
}

#[test]
fn rules_follow_additions_updates_deletions_and_renames() {
    check(&recorded(
        r#"
        > TS.CREATE {t}a
        OK
        > TS.CREATE {t}b
        OK
        > TS.CREATERULE {t}a {t}b AGGREGATION sum 10
        OK
        > TS.CREATERULE {t}a {t}b AGGREGATION sum 20
        (error) ERR TSDB: the destination key already has a src rule
        > TS.CREATERULE {t}b {t}a AGGREGATION sum 10
        (error) ERR TSDB: the source key already has a source rule
        > TS.MADD {t}a 1 1 {t}a 2 2 {t}a 11 4 {t}a 21 8 {t}a 3 16
        [(int) 1 (int) 2 (int) 11 (int) 21 (int) 3]
        > TS.RANGE {t}b - +
        [[(int) 0 19] [(int) 10 4]]
        > TS.GET {t}b LATEST
        [(int) 20 8]
        > TS.DEL {t}a 2 15
        (int) 3
        > RENAME {t}a {t}c
        OK
        > RENAME {t}b {t}d
        OK
        > COPY {t}c {t}copy
        (int) 1
        > TS.MADD {t}c 31 1 {t}copy 99 1
        [(int) 31 (int) 99]
        > TS.REVRANGE {t}d - + LATEST
        [[(int) 30 1] [(int) 20 8] [(int) 0 1]]
        > TS.INFO {t}c
        [totalSamples (int) 3 memoryUsage ... firstTimestamp (int) 1 lastTimestamp (int) 31 retentionTime (int) 0 chunkCount (int) 1 chunkSize (int) 4096 chunkType compressed duplicatePolicy block labels [] sourceKey (nil) rules [["{t}d" (int) 10 SUM (int) 0]] ignoreMaxTimeDiff (int) 0 ignoreMaxValDiff 0]
        > TS.INFO {t}d
        [totalSamples (int) 2 memoryUsage ... firstTimestamp (int) 0 lastTimestamp (int) 20 retentionTime (int) 0 chunkCount (int) 1 chunkSize (int) 4096 chunkType compressed duplicatePolicy block labels [] sourceKey "{t}c" rules [] ignoreMaxTimeDiff (int) 0 ignoreMaxValDiff 0]
        > TS.DELETERULE {t}c {t}d
        OK
        > TS.DELETERULE {t}c {t}d
        (error) ERR TSDB: compaction rule does not exist
        > TS.CREATERULE {t}c {t}d AGGREGATION max 5
        OK
        > DEL {t}d
        (int) 1
        > TS.CREATE {t}d
        OK
        > TS.MADD {t}c 40 1 {t}c 50 1
        [(int) 40 (int) 50]
        > TS.GET {t}d
        []
        "#,
    ));
}

#[test]
fn series_are_selected_by_label() {
    check(&recorded(
        r#"
        > TS.ADD a 1 1 LABELS room 1 kind t
        (int) 1
        > TS.ADD b 1 5 LABELS room 1
        (int) 1
        > TS.ADD c 2 7 LABELS room 2 kind t
        (int) 2
        > TS.QUERYINDEX room=(1,2) kind!=
        [a c]
        > TS.MGET SELECTED_LABELS kind FILTER room=1
        [[a [[kind t]] [(int) 1 1]] [b [[kind (nil)]] [(int) 1 5]]]
        > TS.MRANGE - + WITHLABELS AGGREGATION avg 10 FILTER kind=t room!=1
        [[c [[room 2] [kind t]] [[(int) 0 7]]]]
        > TS.MREVRANGE - + WITHLABELS FILTER room=(1,2) GROUPBY room REDUCE sum
        [[room=1 [[room 1] [__reducer__ sum] [__source__ a,b]] [[(int) 1 6]]] [room=2 [[room 2] [__reducer__ sum] [__source__ c]] [[(int) 2 7]]]]
        > TS.ALTER a LABELS room 2
        OK
        > TS.QUERYINDEX room=2 kind=
        [a]
        "#,
    ));
}

#[test]
fn resp3_has_maps_and_doubles() {
    check3(&recorded(
        r#"
        > TS.ADD a 1 1 LABELS room 1 kind t
        (int) 1
        > TS.ADD b 1 5 LABELS room 1
        (int) 1
        > TS.ADD c 2 7 LABELS room 2 kind t
        (int) 2
        > TS.QUERYINDEX room=(1,2) kind!=
        ~[a c]
        > TS.MGET SELECTED_LABELS kind FILTER room=1
        {a: [{kind: t} [(int) 1 (double) 1]], b: [{kind: (nil)} [(int) 1 (double) 5]]}
        > TS.MRANGE - + WITHLABELS AGGREGATION avg 10 FILTER kind=t room!=1
        {c: [{room: 2, kind: t} {aggregators: [avg]} [[(int) 0 (double) 7]]]}
        > TS.MREVRANGE - + WITHLABELS FILTER room=(1,2) GROUPBY room REDUCE sum
        {room=1: [{room: 1} {reducers: [sum]} {sources: [a b]} [[(int) 1 (double) 6]]], room=2: [{room: 2} {reducers: [sum]} {sources: [c]} [[(int) 2 (double) 7]]]}
        > TS.INFO a
        {totalSamples: (int) 1, memoryUsage: ..., firstTimestamp: (int) 1, lastTimestamp: (int) 1, retentionTime: (int) 0, chunkCount: (int) 1, chunkSize: (int) 4096, chunkType: compressed, duplicatePolicy: block, labels: {room: 1, kind: t}, sourceKey: (nil), rules: {}, ignoreMaxTimeDiff: (int) 0, ignoreMaxValDiff: (double) 0}
        "#,
    ));
}
