//! The conditions of Valkey's `EXEC [IFEQ key value | IFNE key value | NX key | XX key] ...`.

/// A condition on a key.
#[derive(Clone, Copy)]
pub enum ExecCondition<'a> {
    Equals(&'a [u8]),
    /// Also holds for a missing key.
    Differs(&'a [u8]),
    Exists(bool),
}

/// The keys of an EXEC request with their conditions. None if the request is malformed.
pub fn parse<'a>(argv: &[&'a [u8]]) -> Option<Vec<(&'a [u8], ExecCondition<'a>)>> {
    let mut args = argv.iter().copied().skip(1);
    let mut conditions = Vec::new();
    while let Some(word) = args.next() {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let key = args.next()?;
        conditions.push(match () {
            () if is("IFEQ") => (key, ExecCondition::Equals(args.next()?)),
            () if is("IFNE") => (key, ExecCondition::Differs(args.next()?)),
            () if is("NX") || is("XX") => (key, ExecCondition::Exists(is("XX"))),
            () => return None,
        });
    }
    Some(conditions)
}

/// The indexes of the keys in an EXEC request.
pub fn positions(argv: &[&[u8]]) -> impl Iterator<Item = usize> {
    parse(argv).into_iter().flatten().scan(2, |at, (_, condition)| {
        let next = *at + if matches!(condition, ExecCondition::Exists(_)) { 2 } else { 3 };
        Some(std::mem::replace(at, next))
    })
}

/// The keys that the conditions of an EXEC request read.
pub(crate) fn keys<'a>(argv: &[&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    parse(argv).into_iter().flatten().map(|(key, _)| key)
}
