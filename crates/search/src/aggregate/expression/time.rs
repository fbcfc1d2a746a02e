//! Dates in UTC, with the conversions of `strftime` and `strptime` in the C locale.

pub(crate) const MINUTE: i64 = 60;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
/// The estimated time to format one byte of a pattern. It is also an upper bound of the output bytes per pattern byte.
pub(crate) const PATTERN_BYTE_NS: usize = 32;

/// The largest supported distance from 1970, in seconds. Beyond it, the year does not fit into 32 bits.
const SECONDS_MAX: f64 = 6.7e16;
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
    pub unix: i64,
    pub year: i64,
    pub month: i64,
    pub day: i64,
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
        let days = unix.div_euclid(DAY);
        // 400 years have 146,097 days, so the estimate is off by at most one year.
        let estimate = 1970 + (days * 400).div_euclid(146_097);
        let year = (estimate - 1..=estimate + 1).rfind(|&year| days_to(year, 1) <= days)?;
        let month = (1..=12).rfind(|&month| days_to(year, month) <= days)?;
        Some(DateTime { unix, year, month, day: days - days_to(year, month) + 1 })
    }

    /// The day of the week, with 0 for Sunday.
    pub(crate) fn weekday(&self) -> i64 {
        (self.unix.div_euclid(DAY) + 4).rem_euclid(7)
    }

    /// The day of the year, with 0 for January 1.
    pub(crate) fn day_of_year(&self) -> i64 {
        self.unix.div_euclid(DAY) - days_to(self.year, 1)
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
        // A week belongs to the ISO 8601 year of its Thursday.
        let thursday = || DateTime::at(((self.unix.div_euclid(DAY) + 3 - days_since_monday) * DAY) as f64);
        let (number, width) = match conversion {
            b'Y' => (self.year, 1),
            b'C' => (self.year.div_euclid(100), 2),
            b'y' => (self.year.rem_euclid(100), 2),
            b'G' => (thursday()?.year, 1),
            b'g' => (thursday()?.year.rem_euclid(100), 2),
            b'V' => (thursday()?.day_of_year() / 7 + 1, 2),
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
    let days = days_to(fields.year, fields.month) + fields.day - 1;
    fields.unix.or(Some(days * DAY + hour * HOUR + fields.minute * MINUTE + fields.second))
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

/// The number of days from 1970 to the first day of a month in the Gregorian calendar.
fn days_to(year: i64, month: i64) -> i64 {
    const BEFORE_MONTH: [i64; 12] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
    let leap_days = |year: i64| year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    let last_year_with_leap_day = if month > 2 { year } else { year - 1 };
    (year - 1970) * 365 + leap_days(last_year_with_leap_day) - leap_days(1969) + BEFORE_MONTH[month as usize - 1]
}
