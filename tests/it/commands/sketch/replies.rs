//! Replies as recorded from RedisBloom 8.8 on Redis 8.10.

use crate::runner::{check, check3};

/// The reference server has no Bloom module, so a transcript runs only on Russet.
fn recorded(transcript: &str) -> String {
    format!("!reference ends: it has no Bloom module\n{transcript}")
}

#[test]
fn bloom_filters_grow_up_to_their_limit() {
    check(&recorded(
        r#"
        > BF.ADD b a
        (int) 1
        > BF.ADD b a
        (int) 0
        > BF.MADD b a c
        [(int) 0 (int) 1]
        > BF.EXISTS b c
        (int) 1
        > BF.MEXISTS b a z
        [(int) 1 (int) 0]
        > BF.MEXISTS none a
        [(int) 0]
        > BF.CARD b
        (int) 2
        > BF.CARD none
        (int) 0
        > BF.INFO b
        [Capacity (int) 100 Size (int) 240 Number of filters (int) 1 Number of items inserted (int) 2 Expansion rate (int) 2]
        > BF.INFO b SIZE
        [(int) 240]
        > TYPE b
        MBbloom--
        > OBJECT ENCODING b
        raw
        > BF.RESERVE small 0.01 2 EXPANSION 3
        OK
        > BF.MADD small 1 2 3 4 5 6 7 8 9
        [(int) 1 (int) 1 (int) 1 (int) 1 (int) 1 (int) 1 (int) 1 (int) 1 (int) 1]
        > BF.DEBUG small
        [size:9 "bytes:8 bits:64 hashes:8 hashwidth:64 capacity:2 size:2 ratio:0.005" "bytes:16 bits:128 hashes:9 hashwidth:64 capacity:6 size:6 ratio:0.0025" "bytes:32 bits:256 hashes:10 hashwidth:64 capacity:18 size:1 ratio:0.00125"]
        > BF.RESERVE fixed 0.9 3 NONSCALING
        OK
        > BF.MADD fixed 1 2 1 3 4 5
        [(int) 1 (int) 1 (int) 0 (int) 1 (error) ERR non scaling filter is full]
        > BF.ADD fixed 9
        (error) ERR non scaling filter is full
        > BF.DEBUG fixed
        [size:3 "bytes:8 bits:64 hashes:3 hashwidth:64 capacity:3 size:3 ratio:0.25"]
        > BF.INSERT i CAPACITY 1 ERROR 0.001 EXPANSION 0 ITEMS a b
        [(int) 1 (error) ERR non scaling filter is full]
        > BF.INSERT i NOCREATE CAPACITY 5 ITEMS a
        [(int) 0]
        > BF.INFO i
        [Capacity (int) 1 Size (int) 104 Number of filters (int) 1 Number of items inserted (int) 1 Expansion rate (nil)]"#,
    ));
}

#[test]
fn bloom_filters_refuse_bad_arguments() {
    check(&recorded(
        "
        > SET s x
        OK
        > BF.RESERVE b x 1
        (error) ERR bad error rate
        > BF.RESERVE b 1 1
        (error) ERR error rate must be in the range (0.000000, 1.000000)
        > BF.RESERVE b 0.1 x
        (error) ERR bad capacity
        > BF.RESERVE b 0.1 1073741825
        (error) ERR capacity must be in the range [1, 1073741824]
        > BF.RESERVE b 5e-324 1
        (error) ERR could not create filter
        > BF.RESERVE b 0.1 5 EXPANSION
        (error) ERR no expansion
        > BF.RESERVE b 0.1 5 EXPANSION x
        (error) ERR bad expansion
        > BF.RESERVE b 0.1 5 EXPANSION 32769
        (error) ERR expansion must be in the range [0, 32768]
        > BF.RESERVE b 0.1 5 EXPANSION 2 NONSCALING
        (error) Nonscaling filters cannot expand
        > BF.RESERVE b 0.1 5 a b c d
        (error) ERR wrong number of arguments for 'bf.reserve' command
        > BF.RESERVE b 0.1 5
        OK
        > BF.RESERVE b 0.1 5
        (error) ERR item exists
        > BF.RESERVE s 0.1 5
        (error) WRONGTYPE ...
        > BF.ADD b
        (error) ERR wrong number of arguments for 'bf.add' command
        > BF.ADD s a
        (error) WRONGTYPE ...
        > BF.EXISTS s a
        (int) 0
        > BF.CARD s
        (error) WRONGTYPE ...
        > BF.INFO b x
        (error) Invalid information value
        > BF.INFO none
        (error) ERR not found
        > BF.INSERT i NOCREATE ITEMS
        (error) ERR wrong number of arguments for 'bf.insert' command
        > BF.INSERT i NOCREATE ITEMS a
        (error) ERR not found
        > BF.INSERT i foo ITEMS a
        (error) Unknown argument received
        > BF.INSERT i ERROR 1 ITEMS a
        (error) Bad error rate
        > BF.INSERT i CAPACITY 0 ITEMS a
        (error) Bad capacity
        > BF.INSERT i EXPANSION -1 ITEMS a
        (error) Bad expansion
        > EXISTS i
        (int) 0",
    ));
}

#[test]
fn filters_are_copied_in_chunks() {
    check(&recorded(
        r#"
        > BF.INSERT b CAPACITY 5 ITEMS a b
        [(int) 1 (int) 1]
        > BF.SCANDUMP b 0
        [(int) 1 "\x02\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x05\x00\x00\x00\x02\x00\x00\x00\x08\x00\x00\x00\x00\x00\x00\x00@\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00{\x14\xaeG\xe1zt?\xe9\x86/\xb25\x0e&@\x08\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x00"]
        > BF.SCANDUMP b 1
        [(int) 9 "\x02D \x8c\x10R\t!"]
        > BF.SCANDUMP b 9
        [(int) 0 ""]
        > BF.SCANDUMP b -1
        [(int) 0 ""]
        > BF.SCANDUMP b x
        (error) Second argument must be numeric
        > BF.LOADCHUNK none 1 a
        (error) ERR received bad data
        > BF.LOADCHUNK none 2 a
        (error) ERR not found
        > BF.LOADCHUNK b 0 a
        (error) ERR received bad data
        > BF.LOADCHUNK b 10 a
        (error) ERR invalid offset - no link found
        > BF.LOADCHUNK b 10 ab
        (error) ERR invalid chunk - Too big for current filter
        > BF.LOADCHUNK b 9 "\xff\xff\xff\xff\xff\xff\xff\xff"
        OK
        > BF.EXISTS b anything
        (int) 1
        > CF.RESERVE c 4
        OK
        > CF.SCANDUMP c 0
        [(int) 0 (nil)]
        > CF.ADD c a
        (int) 1
        > CF.SCANDUMP c 0
        [(int) 1 "\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00\x14\x00\x01\x00"]
        > CF.SCANDUMP c 1
        [(int) 5 "\x00\x00\xc4\x00"]
        > CF.SCANDUMP c 5
        [(int) 0 (nil)]
        > CF.SCANDUMP c -1
        (error) Invalid position
        > CF.LOADCHUNK none 0 a
        (error) Invalid position
        > CF.LOADCHUNK none 1 a
        (error) Invalid header
        > CF.LOADCHUNK c 1 a
        (error) ERR item exists
        > CF.LOADCHUNK c 2 abc
        (error) Couldn't load chunk!
        > CF.LOADCHUNK c 5 "\x00\x00\x00\x00"
        OK
        > CF.EXISTS c a
        (int) 0"#,
    ));
}

#[test]
fn cuckoo_filters_count_delete_and_compact() {
    check(&recorded(
        r#"
        > CF.ADD c a
        (int) 1
        > CF.ADD c a
        (int) 1
        > CF.ADDNX c a
        (int) 0
        > CF.COUNT c a
        (int) 2
        > CF.MEXISTS c a z
        [(int) 1 (int) 0]
        > CF.DEL c a
        (int) 1
        > CF.DEL c z
        (int) 0
        > CF.EXISTS c a
        (int) 1
        > CF.INFO c
        [Size (int) 1080 Number of buckets (int) 512 Number of filters (int) 1 Number of items inserted (int) 1 Number of items deleted (int) 1 Bucket size (int) 2 Expansion rate (int) 1 Max iterations (int) 20]
        > TYPE c
        MBbloomCF
        > CF.RESERVE r 100 EXPANSION 3 BUCKETSIZE 3 MAXITERATIONS 7
        OK
        > CF.DEBUG r
        "bktsize:3 buckets:64 items:0 deletes:0 filters:1 max_iterations:7 expansion:4"
        > CF.RESERVE fixed 4 EXPANSION 0
        OK
        > CF.INSERT fixed ITEMS a b c d e f g
        [(int) 1 (int) 1 (int) 1 (int) -1 (int) -1 (int) 1 (int) -1]
        > CF.INSERTNX fixed ITEMS a x
        [(int) 0 (int) -1]
        > CF.ADD fixed z
        (error) Filter is full
        > CF.INSERT g CAPACITY 4 ITEMS a b c d e f g h i j
        [(int) 1 (int) 1 (int) 1 (int) 1 (int) 1 (int) 1 (int) 1 (int) 1 (int) 1 (int) 1]
        > CF.DEBUG g
        "bktsize:2 buckets:2 items:10 deletes:0 filters:3 max_iterations:20 expansion:1"
        > CF.DEL g a
        (int) 1
        > CF.DEL g b
        (int) 1
        > CF.DEL g c
        (int) 1
        > CF.COMPACT g
        OK
        > CF.DEBUG g
        "bktsize:2 buckets:2 items:7 deletes:0 filters:2 max_iterations:20 expansion:1"
        > CONFIG SET cf-max-expansions 2
        OK
        > CF.ADD g z
        (error) Maximum expansions reached"#,
    ));
}

#[test]
fn cuckoo_filters_refuse_bad_arguments() {
    check(&recorded(
        "
        > SET s x
        OK
        > CF.RESERVE c x
        (error) Bad capacity
        > CF.RESERVE c 3
        (error) Capacity must be in the range [2 * BUCKETSIZE, 1073741824]
        > CF.RESERVE c 10 BUCKETSIZE
        (error) ERR wrong number of arguments for 'cf.reserve' command
        > CF.RESERVE c 10 BUCKETSIZE x
        (error) Couldn't parse BUCKETSIZE
        > CF.RESERVE c 10 BUCKETSIZE 256
        (error) BUCKETSIZE: value must be in the range [1, 255]
        > CF.RESERVE c 10 MAXITERATIONS 65536
        (error) MAXITERATIONS: value must be in the range [1, 65535]
        > CF.RESERVE c 10 EXPANSION -1
        (error) EXPANSION: value must be in the range [0, 32768]
        > CF.RESERVE s 10
        (error) WRONGTYPE ...
        > CF.ADD s a
        (error) WRONGTYPE ...
        > CF.COUNT s a
        (int) 0
        > CF.DEL s a
        (error) Not found
        > CF.DEL c a
        (error) Not found
        > CF.COMPACT c
        (error) Cuckoo filter was not found
        > CF.INFO c
        (error) ERR not found
        > CF.INSERT c NOCREATE ITEMS a
        (error) ERR not found
        > CF.INSERT c CAPACITY 3 ITEMS a
        (error) Capacity must be in the range [cf-bucket-size * 2, 1073741824]
        > CF.INSERT c foo ITEMS a
        (error) Unknown argument received
        > EXISTS c
        (int) 0",
    ));
}

#[test]
fn count_min_sketches_count_and_merge() {
    check(&recorded(
        "
        > CMS.INITBYDIM m 10 3
        OK
        > CMS.INITBYDIM m 10 3
        (error) CMS: key already exists
        > CMS.INITBYDIM x 0 1
        (error) CMS: invalid width
        > CMS.INITBYDIM x 1 0
        (error) CMS: invalid depth
        > CMS.INITBYDIM x 9223372036854775807 9
        (error) CMS: invalid init arguments
        > CMS.INITBYDIM x 1000000000000 1000
        (error) CMS: Insufficient memory to create the key
        > CMS.INITBYPROB x 1 0.1
        (error) CMS: invalid overestimation value
        > CMS.INITBYPROB x 0.1 0
        (error) CMS: invalid prob value
        > CMS.INITBYPROB x 0.1 1e-300
        (error) CMS: invalid init arguments
        > CMS.INITBYPROB p 0.3 0.125
        OK
        > CMS.INFO p
        [width (int) 7 depth (int) 3 count (int) 0]
        > CMS.INCRBY m a 5 b 7 a 1
        [(int) 5 (int) 7 (int) 6]
        > CMS.INCRBY m a 1 b x
        (error) CMS: Cannot parse number
        > CMS.INCRBY m a 1 b
        (error) ERR wrong number of arguments for 'cms.incrby' command
        > CMS.QUERY m a b z
        [(int) 6 (int) 7 (int) 0]
        > CMS.QUERY x a
        (error) CMS: key does not exist
        > CMS.INITBYDIM d 10 3
        OK
        > CMS.MERGE d 2 m m WEIGHTS 3 -1
        OK
        > CMS.MERGE d 2 d m
        OK
        > CMS.QUERY d a b
        [(int) 18 (int) 21]
        > CMS.MERGE d 0 m
        (error) CMS: Number of keys must be positive
        > CMS.MERGE d 2 m
        (error) CMS: wrong number of keys
        > CMS.MERGE d 1 p
        (error) CMS: width/depth is not equal
        > CMS.MERGE d 1 m WEIGHTS
        (error) CMS: wrong number of keys/weights
        > CMS.MERGE d 1 m WEIGHTS x
        (error) CMS: invalid weight value
        > CMS.MERGE d 1 m WEIGHTS -1
        (error) CMS: MERGE overflow
        > CMS.MERGE d 1 m WEIGHTS 4294967296
        (error) CMS: MERGE overflow
        > CMS.INFO d
        [width (int) 10 depth (int) 3 count (int) 39]
        > CMS.INCRBY m z 4294967297 a 1
        [(error) CMS: INCRBY overflow (int) 7]
        > TYPE m
        CMSk-TYPE",
    ));
}

#[test]
fn top_k_lists_expel_the_least_frequent_item() {
    check(&recorded(
        "
        > TOPK.RESERVE t 0
        (error) TopK: invalid k
        > TOPK.RESERVE t 1 1
        (error) ERR wrong number of arguments for 'topk.reserve' command
        > TOPK.RESERVE t 1 0 1 0.9
        (error) TopK: invalid width
        > TOPK.RESERVE t 1 1 0 0.9
        (error) TopK: invalid depth
        > TOPK.RESERVE t 1 1 1 1.1
        (error) TopK: invalid decay value. must be '<= 1' & '> 0'
        > TOPK.ADD t a
        (error) TopK: key does not exist
        > TOPK.RESERVE t 3
        OK
        > TOPK.RESERVE t 3
        (error) TopK: key already exists
        > TOPK.INFO t
        [k (int) 3 width (int) 8 depth (int) 7 decay 0.9]
        > TOPK.LIST t
        []
        > TOPK.ADD t a b a
        [(nil) (nil) (nil)]
        > TOPK.INCRBY t a 1 b 100001
        [(nil) (error) TopK: increment must be an integer greater or equal to 0                            and smaller or equal to 100,000]
        > TOPK.INCRBY t c 10 d 20 e 30
        [(nil) b a]
        > TOPK.LIST t WITHCOUNT
        [e (int) 30 d (int) 20 c (int) 10]
        > TOPK.LIST t x
        (error) WITHCOUNT keyword expected
        > TOPK.QUERY t a e
        [(int) 0 (int) 1]
        > TOPK.COUNT t e q
        [(int) 30 (int) 0]
        > TOPK.INCRBY t f 100 g 100 h 100
        [c d e]
        > TOPK.LIST t
        [f h g]
        > TYPE t
        TopK-TYPE",
    ));
}

#[test]
fn t_digests_estimate_quantiles_and_ranks() {
    check(&recorded(
        "
        > TDIGEST.CREATE g COMPRESSION 10
        OK
        > TDIGEST.MIN g
        nan
        > TDIGEST.QUANTILE g 0.5
        [nan]
        > TDIGEST.RANK g 1
        [(int) -2]
        > TDIGEST.BYRANK g 0
        [nan]
        > TDIGEST.TRIMMED_MEAN g 0 1
        nan
        > TDIGEST.ADD g 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19
        OK
        > TDIGEST.INFO g
        [Compression (int) 10 Capacity (int) 70 Merged nodes (int) 0 Unmerged nodes (int) 20 Merged weight (int) 0 Unmerged weight (int) 20 Observations (int) 20 Total compressions (int) 0 Memory usage (int) 1200]
        > TDIGEST.MIN g
        0
        > TDIGEST.MAX g
        19
        > TDIGEST.QUANTILE g 0 0.1 0.25 0.5 0.9 1
        [0 1 4.5 9.5 18 19]
        > TDIGEST.CDF g -inf 0 1.5 3 7 19 20
        [0 0.025 0.11875 0.175 0.375 0.975 1]
        > TDIGEST.RANK g -1 0 1.5 3 7 19 20
        [(int) -1 (int) 0 (int) 2 (int) 3 (int) 7 (int) 19 (int) 20]
        > TDIGEST.REVRANK g -1 0 1.5 3 7 19 20
        [(int) 20 (int) 19 (int) 18 (int) 16 (int) 12 (int) 0 (int) -1]
        > TDIGEST.BYRANK g 0 2 3 19 20
        [0 1 2.3333333333333335 19 inf]
        > TDIGEST.BYREVRANK g 0 1 2 19 20
        [19 18 16.5 0 -inf]
        > TDIGEST.TRIMMED_MEAN g 0.25 0.5
        8
        > TDIGEST.MERGE h 2 g g
        OK
        > TDIGEST.INFO h
        [Compression (int) 10 Capacity (int) 70 Merged nodes (int) 8 Unmerged nodes (int) 8 Merged weight (int) 20 Unmerged weight (int) 20 Observations (int) 40 Total compressions (int) 1 Memory usage (int) 1200]
        > EXPIRE h 100
        (int) 1
        > TDIGEST.MERGE h 1 g
        OK
        > TTL h
        (int) -1
        > TDIGEST.BYRANK h 59 60
        [19 inf]
        > TDIGEST.MERGE h 1 g COMPRESSION 20 OVERRIDE
        OK
        > TDIGEST.INFO h
        [Compression (int) 20 Capacity (int) 130 Merged nodes (int) 0 Unmerged nodes (int) 8 Merged weight (int) 0 Unmerged weight (int) 20 Observations (int) 20 Total compressions (int) 0 Memory usage (int) 2160]
        > TDIGEST.RESET h
        OK
        > TDIGEST.MAX h
        nan
        > TYPE h
        TDIS-TYPE",
    ));
}

#[test]
fn t_digests_refuse_bad_arguments() {
    check(&recorded(
        "
        > SET s x
        OK
        > TDIGEST.CREATE s
        (error) WRONGTYPE ...
        > TDIGEST.CREATE g foo 1
        (error) ERR T-Digest: wrong keyword
        > TDIGEST.CREATE g COMPRESSION x
        (error) ERR T-Digest: error parsing compression parameter
        > TDIGEST.CREATE g COMPRESSION 0
        (error) ERR T-Digest: compression parameter needs to be a positive integer
        > TDIGEST.CREATE g COMPRESSION 9223372036854775807
        (error) ERR T-Digest: allocation failed
        > TDIGEST.ADD g 1
        (error) ERR T-Digest: key does not exist
        > TDIGEST.CREATE g
        OK
        > TDIGEST.CREATE g
        (error) ERR T-Digest: key already exists
        > TDIGEST.ADD g 1 nan
        (error) ERR T-Digest: error parsing val parameter
        > TDIGEST.ADD g 1 inf
        (error) ERR T-Digest: val parameter needs to be a finite number
        > TDIGEST.MIN g
        nan
        > TDIGEST.QUANTILE g 1.1
        (error) ERR T-Digest: quantile should be in [0,1]
        > TDIGEST.CDF g x
        (error) ERR T-Digest: error parsing cdf
        > TDIGEST.RANK g x
        (error) ERR T-Digest: error parsing value
        > TDIGEST.BYRANK g -1
        (error) ERR T-Digest: rank needs to be non negative
        > TDIGEST.TRIMMED_MEAN g 0 2
        (error) ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]
        > TDIGEST.TRIMMED_MEAN g 0.5 0.5
        (error) ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile
        > TDIGEST.MERGE h 0 g
        (error) ERR T-Digest: numkeys needs to be a positive integer
        > TDIGEST.MERGE h 2 g
        (error) ERR wrong number of arguments for 'tdigest.merge' command
        > TDIGEST.MERGE h 1 none
        (error) ERR T-Digest: key does not exist
        > TDIGEST.MERGE h 1 s
        (error) WRONGTYPE ...
        > TDIGEST.MERGE h 1 g foo
        (error) ERR T-Digest: wrong keyword
        > EXISTS h
        (int) 0",
    ));
}

#[test]
fn resp3_has_booleans_doubles_and_maps() {
    check3(&recorded(
        "
        > BF.ADD b a
        (true)
        > BF.MADD b a c
        [(false) (true)]
        > BF.MEXISTS b a z
        [(true) (false)]
        > BF.INFO b
        {Capacity: (int) 100, Size: (int) 240, Number of filters: (int) 1, Number of items inserted: (int) 2, Expansion rate: (int) 2}
        > BF.INFO b ITEMS
        {Number of items inserted: (int) 2}
        > CF.RESERVE c 4 EXPANSION 0
        OK
        > CF.INSERT c ITEMS a b c d
        [(true) (true) (true) (false)]
        > CF.INSERTNX c ITEMS a d
        [(int) 0 (int) -1]
        > CF.ADDNX c a
        (false)
        > CF.DEL c a
        (true)
        > CF.EXISTS c a
        (false)
        > CF.INFO c
        {Size: (int) 60, Number of buckets: (int) 2, Number of filters: (int) 1, Number of items inserted: (int) 2, Number of items deleted: (int) 1, Bucket size: (int) 2, Expansion rate: (int) 0, Max iterations: (int) 20}
        > CMS.INITBYDIM m 4 2
        OK
        > CMS.INFO m
        {width: (int) 4, depth: (int) 2, count: (int) 0}
        > TOPK.RESERVE t 1
        OK
        > TOPK.ADD t a b
        [(nil) a]
        > TOPK.QUERY t a b
        [(false) (true)]
        > TOPK.INFO t
        {k: (int) 1, width: (int) 8, depth: (int) 7, decay: (double) 0.9}
        > TDIGEST.CREATE g
        OK
        > TDIGEST.INFO g
        {Compression: (int) 100, Capacity: (int) 610, Merged nodes: (int) 0, ...}
        > TDIGEST.MIN g
        (double) nan
        > TDIGEST.ADD g 1 2.5
        OK
        > TDIGEST.BYRANK g 1 2
        [(double) 2.5 (double) inf]",
    ));
}

#[test]
fn settings_are_the_defaults_of_new_filters() {
    check(&recorded(
        r#"
        > CONFIG SET bf-error-rate 0.9 bf-initial-size 7 bf-expansion-factor 0
        OK
        > CONFIG GET bf-error-rate
        [bf-error-rate 0.25]
        > BF.ADD b a
        (int) 1
        > BF.DEBUG b
        [size:1 "bytes:8 bits:64 hashes:3 hashwidth:64 capacity:7 size:1 ratio:0.25"]
        > BF.INFO b EXPANSION
        [(nil)]
        > CONFIG SET cf-initial-size 64 cf-bucket-size 4 cf-max-iterations 9 cf-expansion-factor 3
        OK
        > CF.ADD c a
        (int) 1
        > CF.DEBUG c
        "bktsize:4 buckets:16 items:1 deletes:0 filters:1 max_iterations:9 expansion:4""#,
    ));
}

#[test]
fn the_total_of_a_count_min_sketch_saturates() {
    let mut node = crate::runner::TestNode::new(&[]);
    node.ask("CMS.INITBYDIM s 100 2");
    for item in ["a", "b", "c"] {
        node.ask(&format!("CMS.INCRBY s {item} {}", i64::MAX));
    }
    assert!(node.ask("CMS.INFO s").contains(&format!("count (int) {}", i64::MAX)));
}
