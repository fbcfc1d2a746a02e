//! POSIX's extended regular expressions with the extensions that Redis's ARGREP accepts: Perl's classes, `\b`, `\<`,
//! `\>`, `\x41`, `\Q..\E`, `(?i)`, lazy repetition. They are translated to the syntax of the `regex` crate, whose time
//! to match is linear.
//!
//! Matching operates on bytes, so a non-ASCII letter counts as several characters. The only result is whether a text
//! matches, so lazy repetition and the order of alternatives have no effect.

use regex::bytes::{Regex, RegexBuilder};

/// The maximum length of a regular expression, in bytes.
pub const PATTERN_BYTES_MAX: usize = 2048;
/// The maximum repetition count in `{m,n}`.
const REPEAT_MAX: u32 = 255;
/// The maximum total compiled size of the regular expressions in one request. It also bounds the compilation time.
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// The compiled size that each expression may always use, however many expressions the request has. It is enough for
/// the longest pattern without repetitions.
const COMPILED_BYTES_MIN: usize = 256 << 10;
const NESTING_MAX: u32 = 250;

/// An expression, ready to match.
#[derive(Clone, Debug)]
pub struct PosixRegex(Regex);

impl PosixRegex {
    /// Compiles `pattern`. `count` is the number of expressions in the request, which share the limit on compiled size.
    ///
    /// # Errors
    /// ARGREP's error message for the expression.
    pub fn new(pattern: &[u8], ignore_case: bool, count: usize) -> Result<PosixRegex, &'static str> {
        let mut translation = Translation { rest: pattern, out: String::new(), groups: 0, is_literal: false };
        translation.alternatives(0)?;
        let bytes_max = (COMPILED_BYTES_MAX / count.max(1)).max(COMPILED_BYTES_MIN);
        let regex = RegexBuilder::new(&translation.out)
            .unicode(false)
            .dot_matches_new_line(true)
            .case_insensitive(ignore_case)
            .size_limit(bytes_max)
            .dfa_size_limit(bytes_max)
            .nest_limit(NESTING_MAX * 4)
            .build();
        regex.map(PosixRegex).map_err(|_| "Out of memory")
    }

    /// Does the expression match anywhere in this text?
    pub fn is_match(&self, text: &[u8]) -> bool {
        self.0.is_match(text)
    }
}

/// The state of translating an expression to the `regex` crate's syntax.
struct Translation<'a> {
    rest: &'a [u8],
    out: String,
    /// The number of groups opened so far, including those already closed.
    groups: u32,
    /// Whether the parser is inside a `\Q..\E` literal.
    is_literal: bool,
}

/// The kind of the most recently translated element. A quantifier may follow only some kinds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Last {
    /// There is no preceding expression that a repetition operator could apply to.
    Start,
    /// An expression that can be repeated.
    Atom,
    /// An anchor or word boundary. A repetition operator removes it.
    Assertion,
}

impl Translation<'_> {
    fn next(&mut self) -> Option<u8> {
        let (&first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(first)
    }

    fn take(&mut self, prefix: &[u8]) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn literal(&mut self, byte: u8) {
        self.out.push_str(&format!("\\x{byte:02x}"));
    }

    /// Translates up to the end of the expression or of the current group.
    fn alternatives(&mut self, depth: u32) -> Result<(), &'static str> {
        if depth > NESTING_MAX {
            return Err("Out of memory");
        }
        let mut last = Last::Start;
        // The start of the last atom, to which a following quantifier applies.
        let mut atom_at = self.out.len();
        loop {
            if self.is_literal {
                if self.take(b"\\E") {
                    self.is_literal = false;
                    continue;
                }
                let Some(byte) = self.next() else { break };
                atom_at = self.out.len();
                self.literal(byte);
                last = Last::Atom;
                continue;
            }
            let Some(byte) = self.next() else { break };
            if matches!(byte, b'*' | b'+' | b'?' | b'{') {
                self.repetition(byte, last, atom_at)?;
                last = Last::Atom;
                continue;
            }
            let before = self.out.len();
            match byte {
                b'|' => {
                    self.out.push('|');
                    last = Last::Start;
                    atom_at = self.out.len();
                    continue;
                }
                b')' if depth > 0 => return Ok(()),
                b'(' => {
                    if !self.group(depth)? {
                        continue;
                    }
                    last = Last::Atom;
                }
                b'[' => {
                    self.class()?;
                    last = Last::Atom;
                }
                b'.' => {
                    self.out.push('.');
                    last = Last::Atom;
                }
                b'^' | b'$' => {
                    self.out.push(char::from(byte));
                    last = Last::Assertion;
                }
                b'\\' => match self.escape()? {
                    Some(written) => last = written,
                    None => continue,
                },
                _ => {
                    self.literal(byte);
                    last = Last::Atom;
                }
            }
            atom_at = before;
        }
        if depth > 0 { Err("Missing ')'") } else { Ok(()) }
    }

    /// Translates a group, after its opening parenthesis. Returns false if the group only sets flags, as `(?i)` does.
    fn group(&mut self, depth: u32) -> Result<bool, &'static str> {
        const INVALID: &str = "Invalid regexp";
        let mut flags = String::new();
        if self.take(b"?") {
            if self.take(b"#") {
                while self.next().ok_or(INVALID)? != b')' {}
                return Ok(false);
            }
            let mut is_off = false;
            loop {
                match self.next().ok_or(INVALID)? {
                    b'i' => flags.push_str(if is_off { "-i" } else { "i" }),
                    // Newlines are ordinary characters here, and greediness does not affect whether a text matches.
                    b'n' | b'r' | b'U' => {}
                    b'-' => is_off = true,
                    b':' => break,
                    b')' => {
                        let case = flags.rfind('i').map(|at| flags[..at].ends_with('-'));
                        self.out.push_str(case.map_or("", |is_off| if is_off { "(?-i)" } else { "(?i)" }));
                        return Ok(false);
                    }
                    _ => return Err(INVALID),
                }
            }
        } else {
            self.groups += 1;
        }
        let case = flags.rfind('i').map(|at| flags[..at].ends_with('-'));
        self.out.push_str(case.map_or("(?:", |is_off| if is_off { "(?-i:" } else { "(?i:" }));
        self.alternatives(depth + 1)?;
        self.out.push(')');
        Ok(true)
    }

    /// Translates a quantifier that applies to the last atom. `first` is its first character, which has been consumed.
    fn repetition(&mut self, first: u8, last: Last, atom_at: usize) -> Result<(), &'static str> {
        let times = match first {
            b'*' => "*".to_owned(),
            b'+' => "+".to_owned(),
            b'?' => "?".to_owned(),
            _ => self.bounds()?,
        };
        // A trailing question mark makes the repetition lazy. Other quantifiers have nothing to repeat.
        while self.take(b"?") {}
        if matches!(self.rest.first(), Some(b'*' | b'+')) {
            return Err("Invalid use of repetition operators");
        }
        let atom = self.out.split_off(atom_at);
        match last {
            Last::Start => {}
            Last::Assertion if times != "+" => self.out.push_str("(?:)"),
            Last::Assertion => self.out.push_str(&atom),
            Last::Atom => self.out.push_str(&format!("(?:{atom}){times}")),
        }
        Ok(())
    }

    /// Parses the numbers in braces, after the opening brace.
    fn bounds(&mut self) -> Result<String, &'static str> {
        const INVALID: &str = "Invalid contents of {}";
        let end = memchr::memchr(b'}', self.rest).ok_or("Missing '}'")?;
        let (inside, rest) = self.rest.split_at(end);
        self.rest = &rest[1..];
        let number = |digits: &[u8]| -> Result<Option<u32>, &'static str> {
            if digits.is_empty() {
                return Ok(None);
            }
            if !digits.iter().all(u8::is_ascii_digit) {
                return Err(INVALID);
            }
            let number = crate::base::number::parse_u64(digits).unwrap_or(u64::MAX);
            match u32::try_from(number) {
                Ok(number) if number <= REPEAT_MAX => Ok(Some(number)),
                _ => Err("Maximum repetition in {} larger than 255"),
            }
        };
        let mut parts = inside.split(|byte| *byte == b',');
        let least = number(parts.next().unwrap_or_default())?;
        let most = parts.next().map(number).transpose()?;
        match (least, most, parts.next()) {
            (_, _, Some(_)) | (None, None, _) => Err(INVALID),
            (Some(times), None, _) => Ok(format!("{{{times}}}")),
            (least, Some(None), _) => Ok(format!("{{{},}}", least.unwrap_or(0))),
            (least, Some(Some(most)), _) if least.unwrap_or(0) <= most => {
                Ok(format!("{{{},{most}}}", least.unwrap_or(0)))
            }
            _ => Err(INVALID),
        }
    }

    /// Translates the character after a backslash, and returns the kind of element that it produced. None if it adds
    /// nothing to the expression.
    fn escape(&mut self) -> Result<Option<Last>, &'static str> {
        let Some(byte) = self.next() else { return Err("Trailing backslash") };
        let class = match byte {
            b'w' => r"[0-9A-Za-z_]",
            b'W' => r"[^0-9A-Za-z_]",
            b's' => r"[\t-\r ]",
            b'S' => r"[^\t-\r ]",
            b'd' => "[0-9]",
            b'D' => "[^0-9]",
            b't' => r"\t",
            b'n' => r"\n",
            b'r' => r"\r",
            b'f' => r"\f",
            b'a' => r"\a",
            b'e' => r"\x1b",
            b'b' | b'B' | b'<' | b'>' => {
                self.out.push_str(match byte {
                    b'b' => r"\b",
                    b'B' => r"\B",
                    b'<' => r"\b{start}",
                    _ => r"\b{end}",
                });
                return Ok(Some(Last::Assertion));
            }
            b'Q' => {
                self.is_literal = true;
                return Ok(None);
            }
            b'x' => {
                match self.hexadecimal()? {
                    Some(code) => self.literal(code),
                    // A code point above 255 matches no byte.
                    None => self.out.push_str(r"[^\x00-\xff]"),
                }
                return Ok(Some(Last::Atom));
            }
            b'0'..=b'9' if u32::from(byte - b'0') <= self.groups => return Err(BACKREFERENCE),
            b'0'..=b'9' => return Err("Invalid back reference"),
            _ => {
                self.literal(byte);
                return Ok(Some(Last::Atom));
            }
        };
        self.out.push_str(class);
        Ok(Some(Last::Atom))
    }

    /// Parses the operand of `\x`: up to two hexadecimal digits, or a hexadecimal number in braces.
    fn hexadecimal(&mut self) -> Result<Option<u8>, &'static str> {
        let is_long = self.take(b"{");
        let mut code = 0u32;
        let mut count = 0;
        while let Some(digit) = self.rest.first().and_then(|byte| char::from(*byte).to_digit(16)) {
            if count == if is_long { 8 } else { 2 } {
                break;
            }
            code = code << 4 | digit;
            count += 1;
            self.rest = &self.rest[1..];
        }
        if is_long && !self.take(b"}") {
            return Err("Missing '}'");
        }
        Ok(u8::try_from(code).ok())
    }

    /// Translates a character class, after the opening bracket.
    fn class(&mut self) -> Result<(), &'static str> {
        const MISSING: &str = "Missing ']'";
        let is_negated = self.take(b"^");
        self.out.push_str(if is_negated { "[^" } else { "[" });
        let mut is_first = true;
        loop {
            let byte = self.next().ok_or(MISSING)?;
            if byte == b']' && !is_first {
                break;
            }
            is_first = false;
            if byte == b'[' && matches!(self.rest.first(), Some(b'.' | b'=')) {
                return Err("Unknown collating element");
            }
            if byte == b'[' && self.take(b":") {
                let end = self.rest.windows(2).position(|pair| pair == b":]").ok_or("Unknown character class name")?;
                let names = "alnum alpha blank cntrl digit graph lower print punct space upper xdigit";
                let name = names.split(' ').find(|name| name.as_bytes() == &self.rest[..end]);
                self.out.push_str(&format!("[:{}:]", name.ok_or("Unknown character class name")?));
                self.rest = &self.rest[end + 2..];
                continue;
            }
            self.literal(byte);
            if self.rest.len() >= 2 && self.rest[0] == b'-' && self.rest[1] != b']' {
                let last = self.rest[1];
                self.rest = &self.rest[2..];
                if last < byte {
                    return Err("Invalid character range");
                }
                self.out.push('-');
                self.literal(last);
                if self.rest.first() == Some(&b'-') && self.rest.get(1) != Some(&b']') {
                    return Err("Invalid character range");
                }
            }
        }
        self.out.push(']');
        Ok(())
    }
}

/// The error of `PosixRegex::new` for an expression that refers back to a group, as `(a)\\1` does.
pub const BACKREFERENCE: &str = "backreferences are not supported";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_match_as_in_redis() {
        let texts = ["foo", "bar", "FOO1", "5", "", "a-b c_d", "aa"];
        // Each pattern is listed with the indexes of the texts that it matches in Redis 8.10.
        let samples: [(&str, &[usize]); 36] = [
            (r"\d", &[2, 3]),
            (r"\w", &[0, 1, 2, 3, 5, 6]),
            (r"\bf", &[0]),
            (r"\x66", &[0]),
            (r"\Qf\E", &[0]),
            ("f+?", &[0]),
            ("(?i)foo", &[0, 2]),
            ("(?:foo)", &[0]),
            (")", &[]),
            ("a)", &[]),
            ("()", &[0, 1, 2, 3, 4, 5, 6]),
            ("|", &[0, 1, 2, 3, 4, 5, 6]),
            ("^*", &[0, 1, 2, 3, 4, 5, 6]),
            ("{1}", &[0, 1, 2, 3, 4, 5, 6]),
            ("a{,2}", &[0, 1, 2, 3, 4, 5, 6]),
            (r"\<foo\>", &[0]),
            ("[^a]", &[0, 1, 2, 3, 5]),
            ("^$", &[4]),
            ("f$o", &[]),
            ("a^", &[]),
            (r"\.", &[]),
            (r"\z", &[]),
            (r"\_", &[5]),
            (r"[\d]", &[5]),
            ("[]a]", &[1, 5, 6]),
            ("[a-]", &[1, 5, 6]),
            ("x{0}", &[0, 1, 2, 3, 4, 5, 6]),
            ("a{2}{3}", &[]),
            ("a?{2}", &[0, 1, 2, 3, 4, 5, 6]),
            ("*a", &[1, 5, 6]),
            ("[[:alpha:]]+$", &[0, 1, 5, 6]),
            ("(?#abc)foo", &[0]),
            ("(*f)", &[0]),
            ("^+f", &[0]),
            (r"x{1}?", &[]),
            ("^(foo|bar)$", &[0, 1]),
        ];
        for (pattern, found) in samples {
            let regex = PosixRegex::new(pattern.as_bytes(), false, 1).unwrap_or_else(|why| panic!("{pattern}: {why}"));
            let matching: Vec<usize> = (0..texts.len()).filter(|at| regex.is_match(texts[*at].as_bytes())).collect();
            assert_eq!(matching, found, "{pattern}");
        }
        assert!(PosixRegex::new(b"^..$", false, 1).unwrap().is_match("é".as_bytes()));
        assert!(PosixRegex::new(b"^FOO", true, 1).unwrap().is_match(b"foo"));
    }

    #[test]
    fn refusals_are_those_of_redis() {
        let samples = [
            ("(", "Missing ')'"),
            ("a{1", "Missing '}'"),
            ("[a", "Missing ']'"),
            ("[]", "Missing ']'"),
            ("a**", "Invalid use of repetition operators"),
            ("a{1}*", "Invalid use of repetition operators"),
            ("a{2,1}", "Invalid contents of {}"),
            ("a{}", "Invalid contents of {}"),
            ("a{x}", "Invalid contents of {}"),
            ("a{300}", "Maximum repetition in {} larger than 255"),
            ("[z-a]", "Invalid character range"),
            ("[a-c-e]", "Invalid character range"),
            ("[[:foo:]]", "Unknown character class name"),
            ("[[.a.]]", "Unknown collating element"),
            (r"a\", "Trailing backslash"),
            (r"(a)\1", BACKREFERENCE),
            (r"\8", "Invalid back reference"),
            (r"\x{zz}", "Missing '}'"),
            ("(?=x)", "Invalid regexp"),
            ("(((x{255}){255}){255}){255}", "Out of memory"),
        ];
        for (pattern, why) in samples {
            assert_eq!(PosixRegex::new(pattern.as_bytes(), false, 1).err(), Some(why), "{pattern}");
        }
        let longest = "a".repeat(PATTERN_BYTES_MAX);
        assert!(PosixRegex::new(longest.as_bytes(), true, 250).unwrap().is_match(longest.as_bytes()));
        let deep = "(".repeat(PATTERN_BYTES_MAX);
        assert!(PosixRegex::new(deep.as_bytes(), false, 1).is_err());
    }
}
