//! Decompresses a long LZF string without holding all of its input or output.

use super::lzf::{BadLzf, OFFSET_MAX, unpack_blocks, unpack_item};

/// The maximum output of one step.
const STEP_BYTES: usize = 128 * 1024;

/// The output that later back-references can refer to.
#[derive(Default)]
pub struct LzfStream {
    window: Vec<u8>,
}

impl LzfStream {
    /// Decompresses a prefix of `input`, which must begin with a complete item. Returns the length of that prefix, and
    /// its output.
    ///
    /// # Errors
    /// If the first item is malformed.
    pub fn step(&mut self, input: &[u8]) -> Result<(usize, &[u8]), BadLzf> {
        self.window.drain(..self.window.len().saturating_sub(OFFSET_MAX));
        let start = self.window.len();
        let mut rest = input;
        self.window.resize(start + STEP_BYTES, 0);
        let end = unpack_blocks(&mut rest, &mut self.window, start);
        self.window.truncate(end);
        if end == start {
            rest = unpack_item(rest, &mut self.window, 0)?;
        }
        Ok((input.len() - rest.len(), &self.window[start..]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lzf::compress;
    use crate::base::rng::Rng;

    #[test]
    fn steps_of_any_size_give_the_same_output() {
        let mut rng = Rng::new(1);
        let plain: Vec<u8> =
            (0..600_000).map(|at| if at % 200_000 < 30_000 { rng.below(4) as u8 } else { 0 }).collect();
        let packed = compress(&plain, plain.len()).unwrap();
        for step_bytes in [33, 1000, packed.len()] {
            let (mut stream, mut rest, mut output) = (LzfStream::default(), &packed[..], Vec::new());
            while !rest.is_empty() {
                let (used, bytes) = stream.step(&rest[..rest.len().min(step_bytes)]).unwrap();
                output.extend_from_slice(bytes);
                rest = &rest[used..];
            }
            assert!(output == plain, "{step_bytes}");
        }
        assert_eq!(LzfStream::default().step(&[0x20, 0]), Err(BadLzf));
    }
}
