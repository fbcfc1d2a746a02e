//! Dates in UTC, with the conversions of `strftime` and `strptime` in the C locale.
//!
//! The calendar is jiff's. Its own conversions differ from C's: they refuse unknown specifiers and incomplete dates.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;

pub(crate) const MINUTE: i64 = 60;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
/// The estimated time to format one byte of a pattern. It is also an upper bound of the output bytes per pattern byte.
pub(crate) const PATTERN_BYTE_NS: usize = 32;

/// The largest supported distance from 1970, in seconds. Beyond it, the year does not fit into 32 bits.
const SECONDS_MAX: f64 = 6.7e16;
/// The calendar repeats after 400 years. jiff ends at the year 9999, but a time in milliseconds lies beyond it.
const CYCLE_YEARS: i64 = 400;
const CYCLE_SECONDS: i64 = 146_097 * DAY;
const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

/// A Unix time with its date. Months and days count from 1.
pub(crate) struct DateTime {
    pub(crate) unix: i64,
    pub(crate) year: i64,
    pub(crate) month: i64,
    pub(crate) day: i64,
    /// The same day in the cycle that begins in 1970.
    date: Date,
}

/// The fields that `parse` has read.
#[derive(Default)]
struct Fields {
    year: i64,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    is_twelve_hour: bool,
    is_afternoon: bool,
    unix: Option<i64>,
}

impl DateTime {
    /// The date of a Unix time. None if the time is out of range.
    pub(crate) fn at(seconds: f64) -> Option<DateTime> {
        let unix = (seconds.abs() <= SECONDS_MAX).then_some(seconds as i64)?;
        let date = Offset::UTC.to_datetime(Timestamp::from_second(unix.rem_euclid(CYCLE_SECONDS)).ok()?).date();
        let year = i64::from(date.year()) + unix.div_euclid(CYCLE_SECONDS) * CYCLE_YEARS;
        Some(DateTime { unix, year, month: date.month().into(), day: date.day().into(), date })
    }

    /// The day of the week, with 0 for Sunday.
    pub(crate) fn weekday(&self) -> i64 {
        self.date.weekday().to_sunday_zero_offset().into()
    }

    /// The day of the year, with 0 for January 1.
    pub(crate) fn day_of_year(&self) -> i64 {
        i64::from(self.date.day_of_year()) - 1
    }

    /// Appends the time, formatted by a pattern. An unknown conversion is copied.
    pub(crate) fn format(&self, mut pattern: &[u8], out: &mut Vec<u8>) {
        while let Some(&first) = pattern.first() {
            let (flag, conversion, len) = match *pattern {
                [b'%', flag @ (b'-' | b'_' | b'0' | b'E' | b'O'), conversion, ..] => (flag, conversion, 3),
                [b'%', conversion, ..] => (b'%', conversion, 2),
                _ => (first, 0, 1),
            };
            if let Some(parts) = expansion(conversion) {
                self.format(parts.as_bytes(), out);
            } else if let Some((number, width, padding)) = self.number(conversion) {
                let text = match if matches!(flag, b'-' | b'_' | b'0') { flag } else { padding } {
                    b'-' => number.to_string(),
                    b'_' => format!("{number:width$}"),
                    _ => format!("{number:0width$}"),
                };
                out.extend_from_slice(text.as_bytes());
            } else {
                out.extend_from_slice(self.word(conversion).map_or(&pattern[..len], str::as_bytes));
            }
            pattern = &pattern[len..];
        }
    }

    /// The value, the field width and the padding flag for a numeric conversion such as `%Y`. None for other
    /// conversions.
    fn number(&self, conversion: u8) -> Option<(i64, usize, u8)> {
        let hour = self.unix.rem_euclid(DAY) / HOUR;
        let days_since_monday = (self.weekday() + 6) % 7;
        let iso_year = || self.year + i64::from(self.date.iso_week_date().year() - self.date.year());
        let (number, width) = match conversion {
            b'Y' => (self.year, 1),
            b'C' => (self.year.div_euclid(100), 2),
            b'y' => (self.year.rem_euclid(100), 2),
            b'G' => (iso_year(), 1),
            b'g' => (iso_year().rem_euclid(100), 2),
            b'V' => (self.date.iso_week_date().week().into(), 2),
            b'U' => ((self.day_of_year() + 7 - self.weekday()) / 7, 2),
            b'W' => ((self.day_of_year() + 7 - days_since_monday) / 7, 2),
            b'm' => (self.month, 2),
            b'd' | b'e' => (self.day, 2),
            b'j' => (self.day_of_year() + 1, 3),
            b'u' => (days_since_monday + 1, 1),
            b'w' => (self.weekday(), 1),
            b'H' | b'k' => (hour, 2),
            b'I' | b'l' => ((hour + 11) % 12 + 1, 2),
            b'M' => (self.unix.rem_euclid(HOUR) / MINUTE, 2),
            b'S' => (self.unix.rem_euclid(MINUTE), 2),
            b's' => (self.unix, 1),
            _ => return None,
        };
        Some((number, width, if matches!(conversion, b'e' | b'k' | b'l') { b'_' } else { b'0' }))
    }

    fn word(&self, conversion: u8) -> Option<&'static str> {
        let weekday = WEEKDAYS[self.weekday() as usize];
        let month = MONTHS[self.month as usize - 1];
        let half = usize::from(self.unix.rem_euclid(DAY) >= 12 * HOUR);
        Some(match conversion {
            b'A' => weekday,
            b'a' => &weekday[..3],
            b'B' => month,
            b'b' | b'h' => &month[..3],
            b'p' => ["AM", "PM"][half],
            b'P' => ["am", "pm"][half],
            b'z' => "+0000",
            b'Z' => "GMT",
            b'%' => "%",
            _ => return None,
        })
    }
}

/// Parses the beginning of a text into a Unix time. As in RediSearch, a time zone is read but not applied, and absent
/// fields default to day 0 of January 1900.
pub(crate) fn parse(mut text: &[u8], pattern: &[u8]) -> Option<i64> {
    let mut fields = Fields { year: 1900, month: 1, ..Fields::default() };
    fields.read(&mut text, pattern)?;
    let hour = if fields.is_twelve_hour { fields.hour % 12 + 12 * i64::from(fields.is_afternoon) } else { fields.hour };
    let first_day = Date::new(fields.year.try_into().ok()?, fields.month.try_into().ok()?, 1).ok()?;
    let month_start = first_day.duration_since(jiff::civil::date(1970, 1, 1)).as_secs();
    fields.unix.or(Some(month_start + (fields.day - 1) * DAY + hour * HOUR + fields.minute * MINUTE + fields.second))
}

impl Fields {
    fn read(&mut self, text: &mut &[u8], mut pattern: &[u8]) -> Option<()> {
        loop {
            pattern = match pattern {
                [] => return Some(()),
                [b'%', b'-' | b'_' | b'0' | b'E' | b'O', conversion, rest @ ..] | [b'%', conversion, rest @ ..] => {
                    self.read_conversion(text, *conversion)?;
                    rest
                }
                [byte, rest @ ..] => {
                    *text =
                        if byte.is_ascii_whitespace() { text.trim_ascii_start() } else { text.strip_prefix(&[*byte])? };
                    rest
                }
            };
        }
    }

    fn read_conversion(&mut self, text: &mut &[u8], conversion: u8) -> Option<()> {
        match conversion {
            b'Y' => self.year = read_number(text, 0, 9999)?,
            b'y' => self.year = read_number(text, 0, 99).map(|year| year + if year < 69 { 2000 } else { 1900 })?,
            b'm' => self.month = read_number(text, 1, 12)?,
            b'B' | b'b' | b'h' => self.month = read_name(text, &MONTHS)? + 1,
            b'd' | b'e' => self.day = read_number(text, 1, 31)?,
            b'j' => (self.month, self.day) = (1, read_number(text, 1, 366)?),
            b'H' | b'k' => {
                self.hour = read_number(text, 0, 23)?;
                self.is_twelve_hour = false;
            }
            b'I' | b'l' => {
                self.hour = read_number(text, 1, 12)?;
                self.is_twelve_hour = true;
            }
            b'p' | b'P' => self.is_afternoon = read_name(text, &["AM", "PM"])? == 1,
            b'M' => self.minute = read_number(text, 0, 59)?,
            b'S' => self.second = read_number(text, 0, 61)?,
            b's' => self.unix = Some(read_number(text, 0, SECONDS_MAX as i64)?),
            b'A' | b'a' => _ = read_name(text, &WEEKDAYS)?,
            b'u' | b'w' => _ = read_number(text, 0, 7)?,
            b'Z' => *text = &text[text.iter().take_while(|byte| byte.is_ascii_alphabetic()).count()..],
            b'z' => match text.trim_ascii_start() {
                [b'Z', rest @ ..] => *text = rest,
                [b'+' | b'-', rest @ ..] => {
                    *text = rest;
                    read_number(text, 0, 99)?;
                    *text = text.strip_prefix(b":").unwrap_or(text);
                    if text.first().is_some_and(u8::is_ascii_digit) {
                        read_number(text, 0, 59)?;
                    }
                }
                _ => return None,
            },
            b'%' => *text = text.strip_prefix(b"%")?,
            _ => self.read(text, expansion(conversion)?.as_bytes())?,
        }
        Some(())
    }
}

/// Reads a number with at most as many digits as `max` has.
fn read_number(text: &mut &[u8], min: i64, max: i64) -> Option<i64> {
    *text = text.trim_ascii_start();
    let len = text.iter().take(max.ilog10() as usize + 1).take_while(|byte| byte.is_ascii_digit()).count();
    let number = text.split_off(..len)?.iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0'));
    (len > 0 && (min..=max).contains(&number)).then_some(number)
}

/// Reads one of the names, in full or as three letters, and returns its index.
fn read_name(text: &mut &[u8], names: &[&str]) -> Option<i64> {
    let forms = (0..).zip(names).flat_map(|(index, name)| [(index, *name), (index, name.get(..3).unwrap_or(name))]);
    let is_next = |form: &str| text.get(..form.len()).is_some_and(|next| next.eq_ignore_ascii_case(form.as_bytes()));
    let (index, form) = forms.into_iter().find(|(_, form)| is_next(form))?;
    *text = &text[form.len()..];
    Some(index)
}

/// The expansion of a shorthand conversion specifier such as `%T`.
fn expansion(conversion: u8) -> Option<&'static str> {
    Some(match conversion {
        b'c' => "%a %b %e %H:%M:%S %Y",
        b'D' | b'x' => "%m/%d/%y",
        b'F' => "%Y-%m-%d",
        b'R' => "%H:%M",
        b'r' => "%I:%M:%S %p",
        b'T' | b'X' => "%H:%M:%S",
        b'n' => "\n",
        b't' => "\t",
        _ => return None,
    })
}
