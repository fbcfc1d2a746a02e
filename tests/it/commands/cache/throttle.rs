//! CL.THROTTLE.

use super::{AOF, expect, info};
use crate::runner::{TestNode, check};

#[test]
fn replies_and_errors() {
    check(
        "
!reference ends: the reference server has no redis-cell
> CL.THROTTLE user 15 30 60
[(int) 0 (int) 16 (int) 15 (int) -1 (int) 2]
> CL.THROTTLE peek 15 30 60 0
[(int) 0 (int) 16 (int) 16 (int) -1 (int) 0]
> CL.THROTTLE peek 15 30 60 17
[(int) 1 (int) 16 (int) 16 (int) -1 (int) 0]
> EXISTS peek
(int) 0
> CL.THROTTLE k 1 1
(error) ERR wrong number of arguments for 'cl.throttle' command
> CL.THROTTLE k 1 1 1 1 1
(error) ERR wrong number of arguments for 'cl.throttle' command
> CL.THROTTLE k 1 0 1
(error) ERR count and period must be greater than zero
> CL.THROTTLE k -1 1 1
(error) ERR value is out of range, must be positive
> CL.THROTTLE k 1 1 0.5
(error) ERR value is not an integer or out of range
> CL.THROTTLE k 1 1000000001 1
(error) ERR rate limit is out of range...
> SET k text
OK
> CL.THROTTLE k 1 1 1
(error) ERR value is not an integer or out of range
> RPUSH list a
(int) 1
> CL.THROTTLE list 1 1 1
(error) WRONGTYPE ...
",
    );
}

fn reply(numbers: [i64; 5]) -> String {
    format!("[{}]", numbers.map(|number| format!("(int) {number}")).join(" "))
}

#[test]
fn tokens_are_replenished_evenly_and_seconds_are_rounded_up() {
    let mut node = TestNode::new(&[]);
    for (elapsed_ms, quantity, expected) in [
        (0, 1, [0, 3, 2, -1, 2]),
        (0, 2, [0, 3, 0, -1, 6]),
        (1, 1, [1, 3, 0, 2, 6]),
        (1998, 1, [1, 3, 0, 1, 5]),
        (1, 2, [1, 3, 1, 2, 4]),
        (0, 1, [0, 3, 0, -1, 6]),
        (60_000, 3, [0, 3, 0, -1, 6]),
    ] {
        node.advance_ms(elapsed_ms);
        expect(&mut node, &[(&format!("CL.THROTTLE k 2 1 2 {quantity}"), &reply(expected))]);
    }
    assert_eq!(info(&mut node, "throttled_requests"), 3);
}

#[test]
fn rates_above_one_per_millisecond_are_exact() {
    let mut node = TestNode::new(&[]);
    let mut is_allowed = || {
        *node.host.clock_us.borrow_mut() += 50;
        node.ask("CL.THROTTLE k 0 10000 1").starts_with("[(int) 0")
    };
    assert_eq!((0..200).filter(|_| is_allowed()).count(), 100);
}

#[test]
fn the_state_is_a_time_in_nanoseconds_that_is_propagated_as_set() {
    let mut node = TestNode::new(&[("appendonly", "yes")]);
    expect(
        &mut node,
        &[
            ("CL.THROTTLE k 0 3 1", &reply([0, 1, 0, -1, 1])),
            ("CL.THROTTLE k 0 3 1", &reply([1, 1, 0, 1, 1])),
            ("GET k", "1700000000333333333"),
        ],
    );
    let mut commands = node.commands_of(AOF);
    commands.retain(|line| !line.starts_with('#'));
    assert_eq!(commands, ["SELECT 0", "SET k 1700000000333333333 PXAT 1700000000334"]);
}

#[test]
fn no_argument_or_stored_time_overflows() {
    const NUMBERS: [i64; 6] = [0, 1, 1_000_000_000, 7_000_000_000, i64::MAX - 1, i64::MAX];
    let mut node = TestNode::new(&[]);
    for stored in [i64::MIN, i64::MAX] {
        for index in 0..NUMBERS.len().pow(4) {
            let [burst, count, period, quantity] =
                [0, 1, 2, 3].map(|digit| NUMBERS[index / NUMBERS.len().pow(digit) % NUMBERS.len()]);
            let request = format!("SET k {stored}\r\nCL.THROTTLE k {burst} {count} {period} {quantity}\r\n");
            node.send("a", request.as_bytes());
            node.read("a");
            let reply = node.read("a").expect("a reply").replacen("(int) -1 ", "", 1);
            assert!(reply.starts_with("(error) ERR ") || !reply.contains('-'), "{request}: {reply}");
        }
    }
}

#[test]
fn a_negative_quantity_returns_tokens_up_to_the_limit() {
    const FULL: &str = "[(int) 0 (int) 5 (int) 5 (int) -1 (int) 0]";
    expect(
        &mut TestNode::new(&[]),
        &[
            ("CL.THROTTLE k 4 1 10 -1", FULL),
            ("EXISTS k", "(int) 0"),
            ("CL.THROTTLE k 4 1 10 5", "[(int) 0 (int) 5 (int) 0 (int) -1 (int) 50]"),
            ("CL.THROTTLE k 4 1 10 -2", "[(int) 0 (int) 5 (int) 2 (int) -1 (int) 30]"),
            ("PTTL k", "(int) 30000"),
            ("CL.THROTTLE k 4 1 10 -9223372036854775808", FULL),
            ("CL.THROTTLE k 4 1 10 0", FULL),
        ],
    );
}
