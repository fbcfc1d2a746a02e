//! A command that the console sends to a node.

/// A command and its arguments; never empty.
pub(super) struct Words(pub(super) Vec<Vec<u8>>);

impl Words {
    pub(super) fn parse(words: &[String]) -> Option<Words> {
        let bytes = words.iter().map(|word| word.chars().map(|character| u8::try_from(character).ok()).collect());
        if words.is_empty() {
            return None;
        }
        bytes.collect::<Option<_>>().map(Words)
    }

    /// Finds this command among names such as `get` and `config set`.
    pub(super) fn find<'a>(&self, names: &[&'a str]) -> Option<&'a str> {
        let has = |(index, part): (usize, &str)| {
            self.0.get(index).is_some_and(|word| word.eq_ignore_ascii_case(part.as_bytes()))
        };
        names.iter().copied().find(|name| name.split(' ').enumerate().all(has))
    }

    /// Is this `XREAD` or `XREADGROUP` with the option `BLOCK`?
    pub(super) fn is_blocking_stream_read(&self) -> bool {
        if self.find(&["xread", "xreadgroup"]).is_none() {
            return false;
        }
        let mut words = self.0.iter();
        while let Some(word) = words.next() {
            match word.to_ascii_lowercase().as_slice() {
                b"block" => return true,
                b"streams" => break,
                // The names of the group and the consumer follow.
                b"group" => _ = words.nth(1),
                _ => {}
            }
        }
        false
    }
}
