//! A list of byte strings in one buffer, which is reused after clearing.

use smallvec::SmallVec;

/// A list of byte strings that are stored consecutively in one reusable buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Texts {
    bytes: Vec<u8>,
    ends: SmallVec<usize, 4>,
}

impl Texts {
    /// Copies the strings into a list without spare capacity.
    pub fn of(texts: &[&[u8]]) -> Texts {
        let mut end = 0;
        let ends = texts.iter().map(|text| {
            end += text.len();
            end
        });
        Texts { bytes: texts.concat(), ends: ends.collect() }
    }

    /// Appends a string.
    #[inline]
    pub fn push(&mut self, text: &[u8]) {
        self.bytes.extend_from_slice(text);
        self.ends.push(self.bytes.len());
    }

    /// Appends the string that `write` adds to the buffer, unless `write` fails.
    ///
    /// # Errors
    /// The error of `write`.
    #[inline]
    pub fn push_with<E>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) -> Result<(), E> {
        let start = self.bytes.len();
        let result = write(&mut self.bytes);
        match &result {
            Ok(()) => self.ends.push(self.bytes.len()),
            Err(_) => self.bytes.truncate(start),
        }
        result
    }

    /// Removes all strings.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }

    /// The number of strings.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Is the list empty?
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The total length of the strings, in bytes.
    pub fn total_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Iterates over the strings in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        let mut start = 0;
        self.ends.iter().map(move |&end| &self.bytes[std::mem::replace(&mut start, end)..end])
    }
}

impl<'a> FromIterator<&'a [u8]> for Texts {
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(texts: I) -> Texts {
        let mut all = Texts::default();
        for text in texts {
            all.push(text);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_texts_are_read_back_unchanged() {
        let given: [&[u8]; 4] = [b"one", b"", b"three", b""];
        let mut texts: Texts = given.into_iter().collect();
        assert_eq!(texts.iter().collect::<Vec<_>>(), given);
        assert_eq!((texts.len(), texts.total_bytes(), texts.is_empty()), (4, 8, false));
        texts.clear();
        texts.push(b"x");
        assert_eq!(texts.iter().collect::<Vec<_>>(), [b"x"]);
    }
}
