//! Keyspace events as Redis 8.12 emits them.

use super::check;

#[test]
fn a_lookup_that_expires_the_last_field_emits_only_del() {
    check(
        &[("enable-debug-command", "yes"), ("notify-keyspace-events", "Khg")],
        "
        > DEBUG SET-ACTIVE-EXPIRE 0
        OK
        > HSETEX h PX 10 FIELDS 2 a 1 b 2
        (int) 1
        s> SUBSCRIBE __keyspace@0__:h
        [subscribe __keyspace@0__:h (int) 1]
        ~ 20
        > HGET h a
        (nil)
        < s [message __keyspace@0__:h hexpired]
        > HGET h b
        (nil)
        < s [message __keyspace@0__:h del]
        ",
    );
}

#[test]
fn a_key_with_a_line_feed_has_no_channel_per_subkey() {
    check(
        &[("notify-keyspace-events", "Ih")],
        r#"
        s> PSUBSCRIBE *
        [psubscribe * (int) 1]
        > HSET "a\nb" f v
        (int) 1
        > PUBLISH next m
        (int) 1
        < s [pmessage * next m]
        "#,
    );
}

#[test]
fn fnx_replaces_the_last_expired_field_without_deleting_the_key() {
    check(
        &[("enable-debug-command", "yes"), ("notify-keyspace-events", "Khg")],
        "
        > DEBUG SET-ACTIVE-EXPIRE 0
        OK
        > HSETEX h PX 10 FIELDS 1 f old
        (int) 1
        > EXPIRE h 100
        (int) 1
        s> SUBSCRIBE __keyspace@0__:h
        [subscribe __keyspace@0__:h (int) 1]
        ~ 20
        > HSETEX h FNX KEEPTTL FIELDS 1 f new
        (int) 1
        < s [message __keyspace@0__:h hexpired]
        < s [message __keyspace@0__:h hset]
        > HGET h f
        new
        > TTL h
        (int) 100
        ",
    );
}
