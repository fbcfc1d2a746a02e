//! Arrays, as Redis 8.10 has them.

use crate::runner::{check, check_with};

#[test]
fn elements_are_set_and_read_by_their_indexes() {
    check(
        r#"
        > ARSET a 0 hello world
        (int) 2
        > ARSET a 0 x
        (int) 0
        > ARGET a 0
        x
        > ARGET a 1
        world
        > ARGET a 2
        (nil)
        > ARGET none 2
        (nil)
        > ARGET none x
        (error) ERR invalid array index
        > ARSET a -1 x
        (error) ERR invalid array index
        > ARSET a 01 y
        (int) 0
        > ARSET a 18446744073709551615 x
        (error) ERR invalid array index
        > ARSET a 18446744073709551614 x y
        (error) ERR array index overflow
        > ARSET a 18446744073709551614 last
        (int) 1
        > ARLEN a
        18446744073709551615
        > ARCOUNT a
        (int) 3
        > ARLEN none
        (int) 0
        > ARCOUNT none
        (int) 0
        > ARMSET a 5 five 6 six 5 again
        (int) 2
        > ARMSET a 5 five 6
        (error) ERR wrong number of arguments for 'armset' command
        > ARMSET a 5 five x six
        (error) ERR invalid array index
        > ARMGET a 6 5 4
        [six again (nil)]
        > ARMGET none 1 2
        [(nil) (nil)]
        > ARMGET a x
        (error) ERR invalid array index
        > ARDEL a 0 0 1
        (int) 2
        > ARDEL a 0
        (int) 0
        > ARDEL a 5 x
        (error) ERR invalid array index
        > ARDEL none 5
        (int) 0
        > ARDEL a 5 6 18446744073709551614
        (int) 3
        > EXISTS a
        (int) 0
        > SET s text
        OK
        > ARSET s 0 x
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > ARGET s 0
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > ARDEL s 0
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > ARLEN s
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        "#,
    );
}

#[test]
fn every_text_round_trips() {
    check(
        r#"
        > ARSET t 0 1 -1 007 +1 1.0 -0.0 2.50 1e5 "" " " 2305843009213693952 9223372036854775808 0.1 12.3456789012345 "seven b" "eight by"
        (int) 16
        > ARGETRANGE t 0 15
        [1 -1 007 +1 1.0 -0.0 2.50 1e5 "" " " 2305843009213693952 9223372036854775808 0.1 12.3456789012345 "seven b" "eight by"]
        > TYPE t
        array
        > OBJECT ENCODING t
        sliced-array
        "#,
    );
}

#[test]
fn ranges_are_read_in_both_directions() {
    check(
        r#"
        > ARMSET r 1 a 3 b 10000 c 9000000 d
        (int) 4
        > ARGETRANGE r 0 4
        [(nil) a (nil) b (nil)]
        > ARGETRANGE r 4 0
        [(nil) b (nil) a (nil)]
        > ARGETRANGE r 3 3
        [b]
        > ARGETRANGE none 0 2
        [(nil) (nil) (nil)]
        > ARGETRANGE r 0 1000000
        (error) ERR range exceeds maximum of 1000000 items
        > ARGETRANGE r 0 x
        (error) ERR invalid array index
        > ARSCAN r 0 18446744073709551614
        [[(int) 1 a] [(int) 3 b] [(int) 10000 c] [(int) 9000000 d]]
        > ARSCAN r 10000 2
        [[(int) 10000 c] [(int) 3 b]]
        > ARSCAN r 0 20000 LIMIT 2
        [[(int) 1 a] [(int) 3 b]]
        > ARSCAN r 20000 0 LIMIT 2
        [[(int) 10000 c] [(int) 3 b]]
        > ARSCAN r 0 1 LIMIT 0
        (error) ERR LIMIT must be positive
        > ARSCAN r 0 1 LIMIT x
        (error) ERR value is not an integer or out of range
        > ARSCAN r 0 1 WORD 2
        (error) ERR syntax error
        > ARSCAN r 0 1 LIMIT
        (error) ERR wrong number of arguments for 'arscan' command
        > ARSCAN none 0 1
        []
        > ARDELRANGE r 10 3
        (int) 1
        > ARDELRANGE r 0 2 9000 9999999
        (int) 3
        > ARDELRANGE r 0 1 2
        (error) ERR wrong number of arguments for 'ardelrange' command
        > ARDELRANGE r 0 x
        (error) ERR invalid array index
        > EXISTS r
        (int) 0
        "#,
    );
}

#[test]
fn elements_are_appended() {
    check(
        r#"
        > ARINSERT i a b c
        (int) 2
        > ARINSERT i d
        (int) 3
        > ARNEXT i
        (int) 4
        > ARNEXT none
        (int) 0
        > ARLASTITEMS i 2
        [c d]
        > ARLASTITEMS i 2 REV
        [d c]
        > ARLASTITEMS i 9
        [a b c d]
        > ARLASTITEMS i 0
        []
        > ARLASTITEMS i -1
        []
        > ARLASTITEMS i x
        (error) ERR invalid COUNT
        > ARLASTITEMS i 1 WORD
        (error) ERR syntax error
        > ARLASTITEMS i 1 REV REV
        (error) ERR wrong number of arguments for 'arlastitems' command
        > ARLASTITEMS none 1
        []
        > ARSEEK i 10
        (int) 1
        !reference differs: Redis 8.10 starts beyond the end of the array
        > ARLASTITEMS i 3
        [b c d]
        > ARINSERT i k
        (int) 10
        > ARSCAN i 0 100
        [[(int) 0 a] [(int) 1 b] [(int) 2 c] [(int) 3 d] [(int) 10 k]]
        > ARSEEK i 2
        (int) 1
        > ARLASTITEMS i 4
        [(nil) k a b]
        > ARSEEK i 0
        (int) 1
        > ARLASTITEMS i 3
        [(nil) (nil) k]
        > ARSEEK none 0
        (int) 0
        > ARSEEK i x
        (error) ERR invalid array index
        > ARSEEK i 18446744073709551615
        (int) 1
        > ARNEXT i
        (nil)
        > ARINSERT i z
        (error) ERR insert index overflow
        > ARSEEK i 18446744073709551614
        (int) 1
        > ARINSERT i y z
        (error) ERR insert index overflow
        > ARINSERT i z
        18446744073709551614
        > ARNEXT i
        (nil)
        > EXISTS none
        (int) 0
        "#,
    );
}

#[test]
fn rings_keep_their_latest_elements() {
    check(
        r#"
        > ARRING r 5 a b c
        (int) 2
        > ARRING r 5 d e f g
        (int) 1
        > ARSCAN r 0 9
        [[(int) 0 f] [(int) 1 g] [(int) 2 c] [(int) 3 d] [(int) 4 e]]
        > ARLASTITEMS r 9
        [c d e f g]
        > ARRING r 3 h
        (int) 0
        > ARSCAN r 0 9
        [[(int) 0 h] [(int) 1 f] [(int) 2 g]]
        > ARRING r 10 i j
        (int) 4
        > ARSCAN r 0 9
        [[(int) 0 f] [(int) 1 g] [(int) 2 h] [(int) 3 i] [(int) 4 j]]
        > ARDEL r 3
        (int) 1
        > ARRING r 4 k
        (int) 1
        > ARSCAN r 0 9
        [[(int) 0 j] [(int) 1 k]]
        > ARSET r 100 far
        (int) 1
        > ARRING r 4 l
        (int) 3
        > ARSCAN r 0 200
        [[(int) 0 far] [(int) 1 j] [(int) 2 k] [(int) 3 l]]
        > ARRING r 0 x
        (error) ERR size must be positive
        > ARRING r x x
        (error) ERR invalid size
        > ARRING r 9223372036854775808 x
        (error) ERR invalid size
        > ARRING r 9223372036854775807 m
        (int) 4
        > ARNEXT r
        (int) 5
        "#,
    );
}

#[test]
fn ranges_are_aggregated() {
    check(
        r#"
        > ARSET n 0 10 2.5 text -4 0x10 "" 1e2
        (int) 7
        > AROP n 0 9 SUM
        124.5
        > AROP n 9 0 MIN
        -4
        > AROP n 0 9 MAX
        100
        > AROP n 0 9 AND
        (int) 0
        > AROP n 0 9 OR
        (int) -2
        > AROP n 0 9 XOR
        (int) -128
        > AROP n 0 9 USED
        (int) 7
        > AROP n 0 9 MATCH 2.5
        (int) 1
        > AROP n 0 9 MATCH ""
        (int) 1
        > AROP n 0 9 MATCH
        (error) ERR MATCH requires a value argument
        > AROP n 0 9 WORD
        (error) ERR unknown operation
        > AROP n 0 9 SUM 1
        (error) ERR wrong number of arguments for 'arop' command
        > AROP n 2 2 SUM
        (nil)
        > AROP n 2 2 AND
        (nil)
        > AROP none 0 9 SUM
        (nil)
        > AROP none 0 9 USED
        (int) 0
        > ARSET rounded 0 0.1 9223372036854775807 -9223372036854775807
        (int) 3
        > AROP rounded 0 2 SUM
        0
        > AROP rounded 2 0 SUM
        0.1
        > ARSET n 0 0.1 0.2 -0.3 0.5 1e-400 1e400 9223372036854775807
        (int) 0
        > AROP n 0 1 SUM
        0.3
        > AROP n 0 3 SUM
        0.5
        > AROP n 4 4 SUM
        1e-400
        > AROP n 5 5 SUM
        1e+400
        > AROP n 6 6 SUM
        9.2233720368547758e+18
        > AROP n 6 6 AND
        (int) 9223372036854775807
        > AROP n 5 5 AND
        (nil)
        > ARSET n 0 -3.99
        (int) 0
        > AROP n 0 0 SUM
        -3.9900000000000002
        > AROP n 0 0 AND
        (int) -3
        "#,
    );
}

#[test]
fn elements_are_found_by_their_text() {
    check(
        r#"
        > ARSET g 0 alpha Beta alphabet 42 "" "two words"
        (int) 6
        > ARGREP g - + MATCH alpha
        [(int) 0 (int) 2]
        > ARGREP g + - MATCH alpha
        [(int) 2 (int) 0]
        > ARGREP g 1 5 MATCH alpha
        [(int) 2]
        > ARGREP g - + EXACT beta
        []
        > ARGREP g - + EXACT beta NOCASE
        [(int) 1]
        > ARGREP g - + MATCH ETA NOCASE WITHVALUES
        [[(int) 1 Beta]]
        > ARGREP g - + GLOB al* GLOB *t
        [(int) 0 (int) 2]
        > ARGREP g - + GLOB al* GLOB *t AND
        [(int) 2]
        > ARGREP g - + GLOB al* GLOB *t AND OR LIMIT 1
        [(int) 0]
        > ARGREP g - + RE ^[0-9]+$
        [(int) 3]
        > ARGREP g - + RE "^(alpha|beta)$" NOCASE
        [(int) 0 (int) 1]
        > ARGREP g - + RE ""
        (error) ERR regular expression is empty
        > ARGREP g - + RE (
        (error) ERR invalid regular expression: Missing ')'
        > ARGREP g - + RE '(a)\1'
        (error) ERR regular expression backreferences are not supported
        > ARGREP g - + MATCH a LIMIT 0
        (error) ERR LIMIT must be positive
        > ARGREP g - + MATCH a LIMIT
        (error) ERR syntax error
        > ARGREP g - + MATCH a WORD
        (error) ERR syntax error
        > ARGREP g - + WITHVALUES NOCASE
        (error) ERR syntax error
        > ARGREP g - x MATCH a
        (error) ERR invalid array index
        > ARGREP none - + MATCH a
        []
        > ARGREP none - + RE [
        (error) ERR invalid regular expression: Missing ']'
        "#,
    );
}

#[test]
fn slices_are_sparse_or_dense() {
    check(
        r#"
        > ARSET d 0 a b c
        (int) 3
        > ARINFO d
        [count (int) 3 len (int) 3 next-insert-index (int) 0 slices (int) 1 directory-size (int) 1 super-dir-entries (int) 0 slice-size (int) 4096]
        > ARINFO d FULL
        [count (int) 3 len (int) 3 next-insert-index (int) 0 slices (int) 1 directory-size (int) 1 super-dir-entries (int) 0 slice-size (int) 4096 dense-slices (int) 0 sparse-slices (int) 1 avg-dense-size 0 avg-dense-fill 0 avg-sparse-size 4]
        > ARSET d 20 a b c d e f g h i j
        (int) 10
        > ARINFO d FULL
        [count (int) 13 len (int) 30 next-insert-index (int) 0 slices (int) 1 directory-size (int) 1 super-dir-entries (int) 0 slice-size (int) 4096 dense-slices (int) 1 sparse-slices (int) 0 avg-dense-size 32 avg-dense-fill 0.40625 avg-sparse-size 0]
        > ARMSET d 100000 x 200000 y
        (int) 2
        > ARINFO d FULL
        [count (int) 15 len (int) 200001 next-insert-index (int) 0 slices (int) 3 directory-size (int) 64 super-dir-entries (int) 0 slice-size (int) 4096 dense-slices (int) 1 sparse-slices (int) 2 avg-dense-size 32 avg-dense-fill 0.40625 avg-sparse-size 4]
        > ARDELRANGE d 2 25
        (int) 7
        > ARINFO d FULL
        [count (int) 8 len (int) 200001 next-insert-index (int) 0 slices (int) 3 directory-size (int) 64 super-dir-entries (int) 0 slice-size (int) 4096 dense-slices (int) 1 sparse-slices (int) 2 avg-dense-size 32 avg-dense-fill 0.1875 avg-sparse-size 4]
        > ARMSET d 8388608 x 18446744073709551614 y
        (int) 2
        > ARINFO d FULL
        [count (int) 10 len 18446744073709551615 next-insert-index (int) 0 slices (int) 5 directory-size (int) 4 super-dir-entries (int) 3 slice-size (int) 4096 dense-slices (int) 1 sparse-slices (int) 4 avg-dense-size 32 avg-dense-fill 0.1875 avg-sparse-size 4]
        > ARINFO d WORD
        (error) ERR syntax error
        > ARINFO none
        (error) ERR no such key
        > CONFIG SET array-slice-size 1000
        (error) ERR CONFIG SET failed (possibly related to argument 'array-slice-size') - array-slice-size must be a power of two
        > CONFIG SET array-sparse-kmin 10
        (error) ERR CONFIG SET failed (possibly related to argument 'array-sparse-kmin') - array-sparse-kmin must be less than array-sparse-kmax
        > CONFIG SET array-sparse-kmax 5
        (error) ERR CONFIG SET failed (possibly related to argument 'array-sparse-kmax') - array-sparse-kmax must be greater than array-sparse-kmin when non-zero
        > CONFIG SET array-slice-size 256
        OK
        > ARSET e 300 x
        (int) 1
        > ARINFO e
        [count (int) 1 len (int) 301 next-insert-index (int) 0 slices (int) 1 directory-size (int) 2 super-dir-entries (int) 0 slice-size (int) 256]
        > ARINFO d
        [count (int) 10 len 18446744073709551615 next-insert-index (int) 0 slices (int) 5 directory-size (int) 4 super-dir-entries (int) 3 slice-size (int) 4096]
        > CONFIG SET array-slice-size 4096
        OK
        "#,
    );
}

#[test]
fn arrays_are_copied_dumped_and_digested() {
    check_with(
        &[("enable-debug-command", "yes")],
        r#"
        > ARSET a 3 1 2.5 text "a long text of many bytes"
        (int) 4
        > ARSEEK a 9
        (int) 1
        > DUMP a
        "\x1c\x04\x01\x08\x03\x01\x01\x00\x00\x00\x00\x00\x00\x00\x04\x02\x00\x00\x00\x00\x00\x00\x04@\x05\x03\x04text\x06\x00\x19a long text of many bytes\x0f\x00[\xa7R\xf71\xb7\xc0\xe2"
        > DEBUG DIGEST-VALUE a
        [343904f7332372a9e287a3f10815b95bf05055a5]
        > SCAN 0 TYPE array COUNT 100
        [0 [a]]
        > COPY a b
        (int) 1
        > ARSET b 3 other
        (int) 0
        > ARGET a 3
        1
        > ARNEXT b
        (int) 9
        > SORT a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > APPEND a x
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        "#,
    );
}
