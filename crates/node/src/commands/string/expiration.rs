//! The expiry options of SET and related commands.

use crate::base::UnixMillis;
use crate::resp::CommandError;
use crate::state::context::{Args, integer};

/// An unparsed expiry argument. It is parsed only when needed.
#[derive(Clone, Copy, Debug)]
pub(in crate::commands) struct Expiration<'a> {
    text: &'a [u8],
    unit: Unit,
    base: Base,
}

/// The unit of a time argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::commands) enum Unit {
    Seconds,
    Milliseconds,
}

/// Whether a time is relative or absolute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::commands) enum Base {
    Now,
    Epoch,
}

impl<'a> Expiration<'a> {
    pub(crate) fn new(text: &'a [u8], unit: Unit, base: Base) -> Expiration<'a> {
        Expiration { text, unit, base }
    }

    /// Consumes `EX seconds`, `PX ms`, `EXAT seconds` or `PXAT ms` if the next argument is one of these options.
    pub(crate) fn take(args: &mut Args<'a>) -> Option<Expiration<'a>> {
        if args.left() < 2 {
            return None;
        }
        let forms = [
            ("EX", Unit::Seconds, Base::Now),
            ("PX", Unit::Milliseconds, Base::Now),
            ("EXAT", Unit::Seconds, Base::Epoch),
            ("PXAT", Unit::Milliseconds, Base::Epoch),
        ];
        let (_, unit, base) = forms.into_iter().find(|(word, ..)| args.take_word(word))?;
        let text = args.next()?;
        Some(Expiration { text, unit, base })
    }

    /// Whether this expiry uses the same option as `other`. Repeating an option is allowed; combining different ones is
    /// not.
    pub(crate) fn is_same_form(self, other: Expiration<'_>) -> bool {
        (self.unit, self.base) == (other.unit, other.base)
    }

    /// The expiry as a Unix time in milliseconds. It must be positive, but may be in the past.
    ///
    /// # Errors
    /// If the time is not a positive number, or overflows. The error names `command`.
    pub(crate) fn at(self, now: UnixMillis, command: &'static str) -> Result<i64, CommandError> {
        let number = integer(self.text)?;
        let ms = match self.unit {
            _ if number <= 0 => None,
            Unit::Seconds => number.checked_mul(1000),
            Unit::Milliseconds => Some(number),
        };
        let at = match self.base {
            Base::Now => ms.and_then(|ms| ms.checked_add(now.0)),
            Base::Epoch => ms,
        };
        at.ok_or(CommandError::InvalidExpire(command))
    }
}
