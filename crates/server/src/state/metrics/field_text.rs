//! The macro `fields!`, which writes the lines of INFO and keeps each value on its line.

use crate::base::one_line::{is_line_break, one_line};

/// Appends `name:value` lines. A line break within a value becomes a space.
#[macro_export]
macro_rules! fields {
    ($out:expr; $($name:literal: $value:expr;)*) => {
        $({
            use $crate::state::metrics::field_text::FieldText as _;
            $out.push_str(concat!($name, ":"));
            let value_start = $out.len();
            // Writing to a string cannot fail.
            let _ = write!($out, "{}", $value);
            $out.end_field(value_start);
        })*
    };
}
pub use fields;

/// A trait, so that the macro accepts both a `String` and a reference to one.
pub trait FieldText {
    /// Ends the line whose value begins at `value_start`, and replaces the line breaks within that value.
    fn end_field(&mut self, value_start: usize);
}

impl FieldText for String {
    fn end_field(&mut self, value_start: usize) {
        if self[value_start..].contains(is_line_break) {
            let value = one_line(&self[value_start..]);
            self.replace_range(value_start.., &value);
        }
        self.push_str("\r\n");
    }
}
