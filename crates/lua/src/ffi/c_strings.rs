//! Replacements for C library functions. Lua compares strings by `strcoll` and parses numbers by `strtod` within one VM
//! instruction, however long the strings are. These versions can yield, and otherwise behave as libc's do in the "C"
//! locale. Only Lua calls them (crates/native/lua/lua_overrides.h).
//!
//! They are called in the middle of an instruction: only Lua's hook may be touched before they return.

use std::ffi::{c_char, c_double, c_int};

use super::machine::note_work;

/// Integers below this value are formatted by `%.14g` with all their digits.
const WHOLE_MAX: c_double = 1e14;
/// The number of bytes compared between two yields. For shorter comparisons, the instruction count is a sufficient
/// bound.
const PART_BYTES: usize = 4 << 10;
/// Texts below this length are read as numbers without yielding.
const NUMBER_BYTES: usize = 4 << 10;
/// The cost of a function call, in bytes compared or copied. `DIGIT_WORK` is the cost of parsing one byte of a number.
const CALL_WORK: usize = 64;
const DIGIT_WORK: usize = 8;

/// Compares two strings. The result is arbitrary if the script has been killed.
///
/// # Safety
/// Both strings must be NUL-terminated.
#[unsafe(export_name = "russet_lua_strcoll")]
unsafe extern "C" fn strcoll(left: *const c_char, right: *const c_char) -> c_int {
    let mut at = 0;
    loop {
        // SAFETY: the strings are equal so far and neither has ended. Neither call reads past a NUL terminator.
        let (order, len) = unsafe {
            let order = libc::strncmp(left.add(at), right.add(at), PART_BYTES);
            (order, if order == 0 { libc::strnlen(left.add(at), PART_BYTES) } else { 0 })
        };
        if order != 0 {
            return order;
        }
        if note_work(len + CALL_WORK) {
            return 1;
        }
        if len < PART_BYTES {
            return 0;
        }
        at += len;
    }
}

/// Formats a number as `%.14g` does, if it is an integer. Returns the length, or 0 if nothing was written.
///
/// Lua tries this before `sprintf`, which takes 150 ns for a whole number.
///
/// # Safety
/// `out` must be valid for writing 16 bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn russet_write_whole(out: *mut c_char, number: c_double) -> c_int {
    let is_usual = number.abs() < WHOLE_MAX
        && number as i64 as c_double == number
        && !(number == 0.0 && number.is_sign_negative());
    if !is_usual {
        return 0;
    }
    let mut digits = itoa::Buffer::new();
    let text = digits.format(number as i64);
    // SAFETY: the caller provides 16 bytes, and such a number has at most 14 digits and a sign.
    unsafe {
        out.copy_from_nonoverlapping(text.as_ptr().cast(), text.len());
        *out.add(text.len()) = 0;
    }
    text.len() as c_int
}

/// Parses the number at the start of a text, and stores its end in `end`. If the script has been killed, it may parse
/// nothing.
///
/// # Safety
/// `text` must be NUL-terminated, and `end` must be null or writable.
#[unsafe(export_name = "russet_lua_strtod")]
unsafe extern "C" fn strtod(text: *const c_char, end: *mut *mut c_char) -> c_double {
    // SAFETY: by the contract of this function.
    unsafe {
        let len = libc::strnlen(text, NUMBER_BYTES);
        if let Some(number) = short_decimal(std::slice::from_raw_parts(text.cast(), len)) {
            if !end.is_null() {
                *end = text.add(len).cast_mut();
            }
            return number;
        }
        if len == NUMBER_BYTES && note_work(libc::strlen(text).saturating_mul(DIGIT_WORK)) {
            if !end.is_null() {
                *end = text.cast_mut();
            }
            return 0.0;
        }
        // Russet never calls `setlocale`, so the locale is "C".
        libc::strtod(text, end)
    }
}

/// Parses up to 15 digits with an optional decimal point. Both the digits and the power of ten are exact as doubles, so
/// their quotient is correctly rounded.
fn short_decimal(text: &[u8]) -> Option<c_double> {
    if text.len() > 15 || !text.first()?.is_ascii_digit() {
        return None;
    }
    let mut digits = 0;
    let mut scale = 0;
    for byte in text {
        match byte {
            b'0'..=b'9' => {
                digits = digits * 10 + i64::from(byte - b'0');
                scale *= 10;
            }
            b'.' if scale == 0 => scale = 1i64,
            _ => return None,
        }
    }
    Some(digits as c_double / scale.max(1) as c_double)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ffi::machine::{self, Exchange, Machine, WORK_MAX};
    use std::ffi::CString;

    unsafe extern "C" {
        fn atof(text: *const c_char) -> c_double;
    }

    fn order_of(left: &str, right: &str) -> i32 {
        let (left, right) = (CString::new(left).expect("no zero"), CString::new(right).expect("no zero"));
        // SAFETY: both strings are NUL-terminated.
        unsafe { strcoll(left.as_ptr(), right.as_ptr()) }.signum()
    }

    #[test]
    fn short_decimals_are_read_exactly() {
        let mut rng = crate::base::Rng::new(3);
        for _ in 0..20_000 {
            let digits = 1 + rng.below(14) as u32;
            let mut text = rng.below(10u64.pow(digits)).to_string();
            assert_eq!(short_decimal(text.as_bytes()), text.parse().ok());
            text.insert(1 + rng.below(text.len() as u64) as usize, '.');
            assert_eq!(short_decimal(text.as_bytes()), text.parse().ok());
        }
        for other in ["", ".", "1.2.3", "1e3", "0x10", "1 ", "-1", "9007199254740993"] {
            assert_eq!(short_decimal(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn strings_have_the_order_of_their_bytes() {
        let long = "x".repeat(3 * PART_BYTES);
        for (left, right, order) in [
            ("", "", 0),
            ("a", "", 1),
            ("", "a", -1),
            ("abc", "abd", -1),
            ("abc", "ab", 1),
            ("z", "\u{e9}", -1),
            (&long, &long, 0),
            (&long, &long[1..], 1),
            (&long[..PART_BYTES], &long[..PART_BYTES], 0),
            (&long[..PART_BYTES], &long, -1),
        ] {
            assert_eq!(order_of(left, right), order, "{} and {} bytes", left.len(), right.len());
        }
    }

    #[test]
    fn strtod_returns_the_number_and_the_unparsed_rest() {
        let blanks = " ".repeat(2 * NUMBER_BYTES);
        for (text, number, rest) in [
            ("1", 1.0, ""),
            (" -1.5e3x", -1500.0, "x"),
            ("0x10", 16.0, ""),
            ("inf", f64::INFINITY, ""),
            (".", 0.0, "."),
            ("", 0.0, ""),
            (&format!("{blanks}7"), 7.0, ""),
            (&format!("{blanks}{}1 ", "0".repeat(NUMBER_BYTES)), 1.0, " "),
            ("0.1", 0.1, ""),
        ] {
            let text = CString::new(text).expect("no zero");
            let mut end = std::ptr::null_mut();
            // SAFETY: the text is NUL-terminated, and `end` is a local variable.
            let (read, left) = unsafe {
                let read = strtod(text.as_ptr(), &raw mut end);
                (read, std::ffi::CStr::from_ptr(end).to_bytes())
            };
            assert_eq!((read, left), (number, rest.as_bytes()), "{text:?}");
            // SAFETY: as above.
            assert_eq!(unsafe { atof(text.as_ptr()) }, number);
        }
    }

    struct Rests<'a>(&'a corosensei::Yielder<bool, i32>);

    impl machine::Outside for Rests<'_> {
        fn rest(&self) -> bool {
            self.0.suspend(0)
        }

        fn call(&self, _: usize, exchange: Box<Exchange>) -> Result<Box<Exchange>, Box<Exchange>> {
            Err(exchange)
        }

        fn note_growth(&self) {}
    }

    #[test]
    fn operations_on_long_strings_can_be_suspended_and_killed() {
        let text = |byte: u8| CString::new(vec![byte; 4 * WORK_MAX]).expect("no zero");
        let (left, right, digits) = (text(b'x'), text(b'x'), text(b'1'));
        let mut machine = Machine::new(1 << 16, move |yielder, _: bool| {
            machine::interruptible(&Rests(yielder), || {
                // SAFETY: both strings are NUL-terminated.
                let order = unsafe { strcoll(left.as_ptr(), right.as_ptr()) };
                yielder.suspend(order);
                // SAFETY: as above.
                let number = unsafe { strtod(digits.as_ptr(), std::ptr::null_mut()) };
                yielder.suspend(number as i32);
            });
        })
        .expect("a stack");
        assert_eq!([false; 4].map(|proceed| machine.resume(proceed)), [Some(0); 4]);
        assert_eq!(machine.resume(true), Some(1), "it ends at once");
        assert_eq!(machine.resume(false), Some(0));
        assert_eq!(machine.resume(false), Some(i32::MAX), "all digits were read");
        assert_eq!(machine.resume(false), None);
    }
}
