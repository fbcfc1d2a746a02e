//! The part of the `fields!` macro that keeps each value on its line.

use crate::base::one_line::{is_line_break, one_line};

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
