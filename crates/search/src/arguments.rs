//! Consumes the arguments of search commands, and builds their errors. RediSearch's errors have no `ERR` code.

pub(crate) use crate::base::number::{parse_f64, parse_u64};
use crate::base::shown::shown;
use crate::resp::CommandError;

/// The arguments that remain to be parsed.
pub(crate) type Arguments<'a, 'b> = &'a [&'b [u8]];

/// The maximum length of an argument that an error message quotes.
const EXCERPT_BYTES_MAX: usize = 128;

/// Is the argument this keyword, in any case?
pub(crate) fn is_keyword(argument: &[u8], keyword: &str) -> bool {
    argument.eq_ignore_ascii_case(keyword.as_bytes())
}

/// Looks up the value for a keyword in a table.
pub(crate) fn lookup<T: Copy>(table: &[(&str, T)], argument: &[u8]) -> Option<T> {
    table.iter().find(|(keyword, _)| is_keyword(argument, keyword)).map(|&(_, value)| value)
}

/// Looks up the keyword for a value in a table.
pub(crate) fn keyword_of<T: PartialEq>(table: &[(&'static str, T)], value: T) -> &'static str {
    table.iter().find(|(_, other)| *other == value).expect("the table lists every value").0
}

/// Consumes the next argument if it is this keyword.
pub(crate) fn take_keyword(args: &mut Arguments<'_, '_>, keyword: &str) -> bool {
    let is_next = args.first().is_some_and(|argument| is_keyword(argument, keyword));
    if is_next {
        *args = &args[1..];
    }
    is_next
}

/// Consumes the value of an option.
pub(crate) fn take_value<'b>(args: &mut Arguments<'_, 'b>, option: &str) -> Result<&'b [u8], CommandError> {
    args.split_off_first().copied().ok_or_else(|| missing_value(option))
}

/// Consumes a non-negative integer.
pub(crate) fn take_count(args: &mut Arguments<'_, '_>, option: &str) -> Result<usize, CommandError> {
    parse_count(take_value(args, option)?).ok_or_else(|| invalid_value(option))
}

/// Consumes a finite number.
pub(crate) fn take_number(args: &mut Arguments<'_, '_>, option: &str) -> Result<f64, CommandError> {
    parse_f64(take_value(args, option)?).filter(|number| number.is_finite()).ok_or_else(|| invalid_value(option))
}

/// Consumes a count and that many arguments.
pub(crate) fn take_list<'a, 'b>(args: &mut Arguments<'a, 'b>, option: &str) -> Result<Arguments<'a, 'b>, CommandError> {
    let count = take_count(args, option)?;
    args.split_off(..count).ok_or_else(|| missing_value(option))
}

/// Parses a non-negative integer.
pub(crate) fn parse_count(text: &[u8]) -> Option<usize> {
    parse_u64(text)?.try_into().ok()
}

/// Fails if the argument is one of these options, which RediSearch has and Russet lacks.
pub(crate) fn refuse_unsupported(argument: &[u8], options: &[&str]) -> Result<(), CommandError> {
    options
        .iter()
        .find(|option| is_keyword(argument, option))
        .map_or(Ok(()), |option| Err(CommandError::unsupported(option)))
}

/// Fails if a count exceeds its limit. `noun` is the plural noun for the error message.
pub(crate) fn check_limit(count: usize, limit: usize, noun: &str) -> Result<(), CommandError> {
    if count > limit { Err(CommandError::err(format!("too many {noun}: the limit is {limit}"))) } else { Ok(()) }
}

/// The beginning of an argument, for an error.
pub(crate) fn excerpt(argument: &[u8]) -> String {
    shown(&argument[..argument.len().min(EXCERPT_BYTES_MAX)])
}

fn missing_value(option: &str) -> CommandError {
    CommandError::coded(format!("Bad arguments for {option}: Expected an argument, but none provided"))
}

/// The error for a value of the wrong type.
pub(crate) fn invalid_value(option: &str) -> CommandError {
    CommandError::coded(format!("Bad arguments for {option}: Could not convert argument to expected type"))
}
