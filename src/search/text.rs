//! Splits text into words as RediSearch does. Documents and queries use the same rules.

use std::borrow::Cow;

use super::schema::Schema;

/// The words of a text, unescaped and in lower case.
///
/// A word ends at a space, a tab, or ASCII punctuation other than the underscore. A backslash makes the next character
/// part of the word. Control characters are dropped, so a line feed alone does not separate words.
pub fn words(text: &[u8]) -> impl Iterator<Item = Cow<'_, [u8]>> {
    let mut rest = text;
    std::iter::from_fn(move || {
        loop {
            rest = &rest[rest.iter().position(|&byte| !is_separator(byte))?..];
            let word = take_word(&mut rest);
            if !word.is_empty() {
                return Some(word);
            }
        }
    })
}

/// The text in lower case, character by character. Bytes that are not valid UTF-8 are unchanged.
pub fn lowercase(text: &[u8]) -> Cow<'_, [u8]> {
    if text.is_ascii() {
        let has_upper_case = text.iter().any(u8::is_ascii_uppercase);
        return if has_upper_case { text.to_ascii_lowercase().into() } else { text.into() };
    }
    let mut lower = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars().flat_map(char::to_lowercase) {
            lower.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        lower.extend_from_slice(chunk.invalid());
    }
    lower.into()
}

/// Does the index omit this word? The word and the index's own stop words are in lower case, and those are in order.
pub fn is_stop_word(schema: &Schema, word: &[u8]) -> bool {
    match &schema.stop_words {
        Some(stop_words) => stop_words.binary_search_by(|stop_word| stop_word[..].cmp(word)).is_ok(),
        None => is_default_stop_word(word),
    }
}

#[rustfmt::skip]
fn is_default_stop_word(word: &[u8]) -> bool {
    matches!(
        word,
        b"a" | b"an" | b"and" | b"are" | b"as" | b"at" | b"be" | b"but" | b"by" | b"for" | b"if" | b"in" | b"into"
            | b"is" | b"it" | b"no" | b"not" | b"of" | b"on" | b"or" | b"such" | b"that" | b"the" | b"their"
            | b"then" | b"there" | b"these" | b"they" | b"this" | b"to" | b"was" | b"will" | b"with"
    )
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t') || byte.is_ascii_punctuation() && !matches!(byte, b'_' | b'\\')
}

/// Consumes the text up to the next unescaped separator.
fn take_word<'a>(rest: &mut &'a [u8]) -> Cow<'a, [u8]> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii();
    let plain;
    (plain, *rest) = rest.split_at(rest.iter().position(|&byte| !is_plain(byte)).unwrap_or(rest.len()));
    if rest.first().is_none_or(|&byte| is_separator(byte)) {
        return lowercase(plain);
    }
    let mut word = plain.to_vec();
    let mut is_escaped = false;
    while let Some((&byte, tail)) = rest.split_first()
        && (is_escaped || !is_separator(byte))
    {
        *rest = tail;
        let is_escape = byte == b'\\' && !is_escaped;
        if !is_escape && (byte == b'\t' || !byte.is_ascii_control()) {
            word.push(byte);
        }
        is_escaped = is_escape;
    }
    lowercase(&word).into_owned().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_split_as_by_redisearch() {
        let cases: [(&str, &[&str]); 6] = [
            ("Hello, big_world! x/y?z`w", &["hello", "big_world", "x", "y", "z", "w"]),
            ("aa\nbb cc\tdd \r\n ee\x7f", &["aabb", "cc", "dd", "ee"]),
            (r"foo\-Bar x\ y a\\b c\d tail\", &["foo-bar", "x y", r"a\b", "cd", "tail"]),
            (r"a\\ b", &[r"a\", "b"]),
            ("ÄÖÜ Straße a\u{a0}b", &["äöü", "straße", "a\u{a0}b"]),
            (r" .. \", &[]),
        ];
        for (text, expected) in cases {
            let found: Vec<_> = words(text.as_bytes()).map(|word| String::from_utf8(word.into()).unwrap()).collect();
            assert_eq!(found, expected, "{text:?}");
        }
    }

    #[test]
    fn lower_case_preserves_invalid_bytes() {
        assert_eq!(lowercase(b"A\xff\xc3\x84\xc3"), &b"a\xff\xc3\xa4\xc3"[..]);
    }
}
