//! Positions in one server's binlog: the number of a file in the high 24 bits, and an offset in the rest.
//!
//! GTIDs have no total order, so checkpoints and samples are compared by these positions. A stream is requested by the
//! GTIDs in a checkpoint's bookmark.

use crate::source::Position;

const OFFSET_BITS: u32 = 40;
const OFFSET_MASK: u64 = (1 << OFFSET_BITS) - 1;
const FILE_NUMBER_MAX: u64 = (1 << (u64::BITS - OFFSET_BITS)) - 2;

/// `file` is a name such as `binlog.000007`.
pub fn parse_position(file: &[u8], offset: u64) -> Option<Position> {
    let digits = file.rsplit(|&byte| byte == b'.').next()?;
    let number: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
    (number <= FILE_NUMBER_MAX && offset <= OFFSET_MASK).then_some(Position(number << OFFSET_BITS | offset))
}

pub fn format_position(position: Position) -> String {
    format!("{:06}:{}", file_number(position), position.0 & OFFSET_MASK)
}

pub(super) fn file_number(position: Position) -> u64 {
    position.0 >> OFFSET_BITS
}

/// The end of the event after `previous`. An event has only the low 32 bits of that offset, and a large transaction
/// can make a file exceed them.
pub(super) fn advance(previous: Position, end_offset: u32) -> Position {
    let distance = end_offset.wrapping_sub(previous.0 as u32);
    Position(previous.0.saturating_add(distance.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_continue_beyond_four_gigabytes() {
        let position = parse_position(b"db.1-bin.000012", 0xffff_ff00).expect("a position");
        assert_eq!(format_position(advance(position, 0xffff_ff00)), "000012:4294967040");
        assert_eq!(format_position(advance(position, 4)), "000012:4294967300");
        assert!(advance(position, 4) < parse_position(b"db.1-bin.000013", 4).expect("a position"));
        assert_eq!(parse_position(b"binlog-000000.ibb", 4), None);
    }
}
