//! Splits text into words as RediSearch does, except that line ends separate words. Documents and queries use the same
//! rules.
//!
//! Chinese is split without a dictionary: each ideograph is a word, and queries ask for adjacent ones.

use std::borrow::Cow;
use std::ops::Range;

use super::schema::{Language, Schema};

/// A placeholder word for punctuation or a line end between two ideographs, so that they do not count as adjacent.
pub(crate) const CLAUSE_END: &[u8] = "。".as_bytes();

/// The words of a text in a language, unescaped and in lower case, each with its byte range in `text`.
///
/// A word ends at ASCII white space, or at ASCII punctuation other than the underscore. A backslash makes the next
/// character part of the word. Other control characters are dropped.
pub(crate) fn tokens(language: Language, text: &[u8]) -> impl Iterator<Item = (Range<usize>, Cow<'_, [u8]>)> {
    let mut rest = text;
    let mut ideograph_end = None;
    std::iter::from_fn(move || {
        loop {
            rest = &rest[rest.iter().position(|&byte| !is_separator(byte))?..];
            let start = text.len() - rest.len();
            let word = if language == Language::Chinese { take_chinese_word(&mut rest) } else { take_word(&mut rest) };
            if word.is_empty() {
                continue;
            }
            let end = text.len() - rest.len();
            let is_ideograph = language == Language::Chinese && starts_with_ideograph(&word);
            let previous_end = ideograph_end.take();
            let gap = if is_ideograph { previous_end.map(|previous| previous..start) } else { None };
            if let Some(gap) = gap.filter(|gap| text[gap.clone()].iter().any(|byte| !matches!(byte, b' ' | b'\t'))) {
                rest = &text[start..];
                return Some((gap, CLAUSE_END.into()));
            }
            ideograph_end = is_ideograph.then_some(end);
            return Some((start..end, word));
        }
    })
}

/// Does the text begin with a character of a script that has no spaces: Han, kana or bopomofo?
pub(crate) fn starts_with_ideograph(text: &[u8]) -> bool {
    first_character(text).is_some_and(is_ideograph)
}

/// The text in lower case, character by character. Bytes that are not valid UTF-8 are unchanged.
pub(crate) fn lowercase(text: &[u8]) -> Cow<'_, [u8]> {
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

/// Whether the index omits this word as a stop word. The word must be in lower case; the schema's stop words are in
/// lower case and sorted.
pub(crate) fn is_stop_word(schema: &Schema, word: &[u8]) -> bool {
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
    matches!(byte, b' ' | b'\t'..=b'\r') || byte.is_ascii_punctuation() && !matches!(byte, b'_' | b'\\')
}

fn is_ideograph(character: char) -> bool {
    matches!(u32::from(character), 0x3005..=0x312f | 0x3400..=0x9fff | 0xf900..=0xfaff | 0x2_0000..=0x3_ffff)
        && character.is_alphanumeric()
}

/// The first character of a text. None if the text is empty or begins with invalid UTF-8.
fn first_character(text: &[u8]) -> Option<char> {
    text[..text.len().min(4)].utf8_chunks().next()?.valid().chars().next()
}

/// Consumes and returns an ideograph or a word of another script. A separator is consumed too, and returned as an empty
/// word. Line ends and the punctuation of all scripts are separators, and full-width letters and digits become ASCII.
fn take_chinese_word<'a>(rest: &mut &'a [u8]) -> Cow<'a, [u8]> {
    let mut len = 0;
    let mut word = Vec::new();
    while let tail @ [_, ..] = &rest[len..] {
        let character = first_character(tail);
        let mut bytes = &tail[..character.map_or(1, char::len_utf8)];
        match character {
            Some('\\') if tail.get(1).is_some_and(u8::is_ascii) => {
                bytes = &tail[1..2];
                len += 1;
            }
            None | Some('_' | '\u{300}'..='\u{36f}') => {}
            Some(wide @ ('０'..='９' | 'Ａ'..='Ｚ' | 'ａ'..='ｚ')) => {
                word.push((u32::from(wide) - u32::from('０')) as u8 + b'0');
                len += bytes.len();
                continue;
            }
            Some(other) if other.is_alphanumeric() && !is_ideograph(other) => {}
            Some(_) if len > 0 => break,
            Some(other) => {
                *rest = &tail[bytes.len()..];
                return if is_ideograph(other) { bytes } else { &[] }.into();
            }
        }
        word.extend_from_slice(bytes);
        len += bytes.len();
    }
    *rest = &rest[len..];
    lowercase(&word).into_owned().into()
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
    fn text_is_split_at_white_space_and_punctuation() {
        let cases: [(&str, &[&str]); 6] = [
            ("Hello, big_world! x/y?z`w", &["hello", "big_world", "x", "y", "z", "w"]),
            ("aa\nbb\rcc\tdd \r\n e\x7fe\x0cff", &["aa", "bb", "cc", "dd", "ee", "ff"]),
            (r"foo\-Bar x\ y a\\b c\d tail\", &["foo-bar", "x y", r"a\b", "cd", "tail"]),
            (r"a\\ b", &[r"a\", "b"]),
            ("ÄÖÜ Straße a\u{a0}b", &["äöü", "straße", "a\u{a0}b"]),
            (r" .. \", &[]),
        ];
        for (text, expected) in cases {
            let found: Vec<_> = tokens(Language::default(), text.as_bytes())
                .map(|(_, word)| String::from_utf8(word.into()).unwrap())
                .collect();
            assert_eq!(found, expected, "{text:?}");
        }
    }

    #[test]
    fn chinese_is_split_into_ideographs_and_the_words_of_other_scripts() {
        let text = ["新iPhone15手机，Ｗｉ－Ｆｉ６。a\\-b\nÉté・カ😀𠮷\\".as_bytes(), b"\xffx\\"].concat();
        let (ranges, found): (Vec<_>, Vec<_>) = tokens(Language::Chinese, &text).unzip();
        let found: Vec<_> = found.iter().map(|word| String::from_utf8_lossy(word)).collect();
        assert_eq!(found, ["新", "iphone15", "手", "机", "wi", "fi6", "a-b", "été", "カ", "。", "𠮷", "\u{fffd}x"]);
        assert_eq!(ranges[..3], [0..3, 3..11, 11..14]);
    }

    #[test]
    fn lower_case_preserves_invalid_bytes() {
        assert_eq!(lowercase(b"A\xff\xc3\x84\xc3"), &b"a\xff\xc3\xa4\xc3"[..]);
    }
}
