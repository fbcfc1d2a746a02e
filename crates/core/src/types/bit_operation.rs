//! The operations of BITOP, and their application to strings.

use std::ops::Deref;

use crate::storage::simd::combine_bytes;

/// The result is computed in blocks that stay in the CPU's first cache.
const BLOCK_BYTES: usize = 8192;

/// Applies a bitwise operation to one or more strings. Shorter strings are padded with zeros.
pub fn combine(operation: Operation, strings: &[impl Deref<Target = [u8]>]) -> Vec<u8> {
    combine_slices(operation, &strings.iter().map(|string| &**string).collect::<Vec<_>>())
}

fn combine_slices(operation: Operation, strings: &[&[u8]]) -> Vec<u8> {
    let operation = if operation == Operation::One && strings.len() == 2 { Operation::Xor } else { operation };
    let len = strings.iter().map(|string| string.len()).max().unwrap_or(0);
    let mut result = Vec::with_capacity(len);
    let mut scratch = Vec::new();
    for start in (0..len).step_by(BLOCK_BYTES) {
        let end = len.min(start + BLOCK_BYTES);
        let mut parts = strings.iter().map(|string| &string[start.min(string.len())..end.min(string.len())]);
        result.extend_from_slice(parts.next().unwrap_or_default());
        result.resize(end, 0);
        combine_block(operation, &mut result[start..], parts, &mut scratch);
    }
    result
}

/// Replaces `block`, which is of the first string, with the result.
fn combine_block<'a>(
    operation: Operation,
    block: &mut [u8],
    others: impl Iterator<Item = &'a [u8]>,
    scratch: &mut Vec<u8>,
) {
    scratch.clear();
    match operation {
        Operation::Not => {
            for byte in block.iter_mut() {
                *byte = !*byte;
            }
        }
        Operation::And => {
            for other in others {
                combine_bytes(block, other, |a, b| a & b);
                block[other.len()..].fill(0);
            }
        }
        Operation::Or => {
            for other in others {
                combine_bytes(block, other, |a, b| a | b);
            }
        }
        Operation::Xor => {
            for other in others {
                combine_bytes(block, other, |a, b| a ^ b);
            }
        }
        Operation::Diff => {
            for other in others {
                combine_bytes(block, other, |a, b| a & !b);
            }
        }
        Operation::Diff1 | Operation::AndOr => {
            scratch.resize(block.len(), 0);
            for other in others {
                combine_bytes(scratch, other, |a, b| a | b);
            }
            let flip = if operation == Operation::Diff1 { 0xff } else { 0 };
            combine_bytes(block, scratch, |first, any| (first ^ flip) & any);
        }
        Operation::One => {
            // `scratch` holds the bits that any string so far has set.
            scratch.extend_from_slice(block);
            for other in others {
                for ((once, any), byte) in block.iter_mut().zip(scratch.iter_mut()).zip(other) {
                    *once = *once & !byte | byte & !*any;
                    *any |= byte;
                }
            }
        }
    }
}

/// An operation of BITOP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// The bits that are set in the first source, but in no other.
    Diff,
    /// The bits that are set in any other source, but not in the first.
    Diff1,
    /// The bits that are set in the first source and in at least one other.
    AndOr,
    /// The bits that are set in exactly one source.
    One,
}

impl Operation {
    /// The operation of this upper-case name.
    pub fn parse(name: &[u8]) -> Option<Operation> {
        Some(match name {
            b"AND" => Operation::And,
            b"OR" => Operation::Or,
            b"XOR" => Operation::Xor,
            b"NOT" => Operation::Not,
            b"DIFF" => Operation::Diff,
            b"DIFF1" => Operation::Diff1,
            b"ANDOR" => Operation::AndOr,
            b"ONE" => Operation::One,
            _ => return None,
        })
    }

    /// Whether a bit is set in the result, if `count` of all `source_count` sources have it. `count` is not zero.
    pub(super) fn sets_bit(self, is_in_first: bool, count: usize, source_count: usize) -> bool {
        match self {
            Operation::And => count == source_count,
            Operation::Or => true,
            Operation::Xor => count % 2 == 1,
            Operation::Not => false,
            Operation::Diff => is_in_first && count == 1,
            Operation::Diff1 => !is_in_first,
            Operation::AndOr => is_in_first && count > 1,
            Operation::One => count == 1,
        }
    }

    /// Does the operation require at least two sources?
    pub fn needs_two(self) -> bool {
        matches!(self, Operation::Diff | Operation::Diff1 | Operation::AndOr)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    #[cfg_attr(miri, ignore = "slow")]
    fn every_operation_follows_its_definition_across_blocks() {
        let mut rng = Rng::new(1);
        for name in ["AND", "OR", "XOR", "NOT", "DIFF", "DIFF1", "ANDOR", "ONE"].repeat(5) {
            let mut string = |_| (0..rng.below(3 * BLOCK_BYTES as u64)).map(|_| rng.next_u64() as u8).collect();
            let strings: Vec<Vec<u8>> = (0..if name == "NOT" { 1 } else { 4 }).map(&mut string).collect();
            let result = combine(Operation::parse(name.as_bytes()).unwrap(), &strings);
            assert_eq!(Some(result.len()), strings.iter().map(Vec::len).max());
            for at in 0..result.len() {
                let bit = |bytes: &Vec<u8>| bytes.get(at).is_some_and(|byte| byte >> (at % 8) & 1 == 1);
                let (first, others) = (bit(&strings[0]), strings[1..].iter().filter(|bytes| bit(bytes)).count());
                let expected = match name {
                    "AND" => first && others == 3,
                    "OR" => first || others > 0,
                    "XOR" => first != (others % 2 == 1),
                    "NOT" => !first,
                    "DIFF" => first && others == 0,
                    "DIFF1" => !first && others > 0,
                    "ANDOR" => first && others > 0,
                    _ => usize::from(first) + others == 1,
                };
                assert_eq!(bit(&result), expected, "{name} at {at}");
            }
        }
    }
}
