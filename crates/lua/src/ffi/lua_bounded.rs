//! Wrappers for `string` and `table` functions whose work is unbounded. Small inputs go to Lua's implementation in the
//! same frame, which keeps its error messages. Large inputs go to an interruptible function of `scripting`, which
//! reports errors at the source position one stack level higher.

use std::ffi::c_int;

use mlua::{Function, Lua, Result, ffi};

use super::machine;

/// The kind of wrapped function, which determines how its work is estimated.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// `string.rep`.
    Rep,
    /// `string.find` and `match`.
    Search,
    /// The function `string.gmatch`.
    Iterate,
    /// `string.gsub`.
    Replace,
    /// `table.concat`.
    Concat,
}

/// The maximum length of a string that Lua's own functions may build or search.
const BYTES_MAX: usize = 64 << 10;
/// The maximum length of a pattern, which bounds the recursion depth on the C stack.
const PATTERN_MAX: usize = 256;
/// The maximum output size of a substitution.
const REPLACED_MAX: usize = 1 << 20;
/// The maximum worst-case number of comparisons in a pattern match.
const COMPARISONS_MAX: u64 = 1 << 20;
/// The cost of one comparison, in bytes copied. `ELEMENT_WORK` is the cost of one concatenated element.
const COMPARISON_WORK: usize = 16;
const ELEMENT_WORK: usize = 64;
/// The maximum number of table elements examined before a concatenation.
const ELEMENTS_MAX: usize = 1024;

/// Creates a wrapper that calls `own`, Lua's implementation, for small inputs, and the interruptible `at_length` for
/// large ones.
///
/// # Errors
/// If memory is exhausted.
pub(crate) fn bounded(lua: &Lua, kind: Kind, own: Function, at_length: Function) -> Result<Function> {
    let function = match kind {
        Kind::Rep => rep,
        Kind::Search => search,
        Kind::Iterate => iterate,
        Kind::Replace => replace,
        Kind::Concat => concat,
    };
    // SAFETY: two values are on the stack, and become the upvalues of the closure that replaces them.
    unsafe { lua.exec_raw((own, at_length), |state| ffi::lua_pushcclosure(state, function, 2)) }
}

/// Calls Lua's own function in the current frame and charges `work`, in bytes copied. If `work` is None, calls the
/// interruptible function instead.
///
/// # Safety
/// A closure made by `bounded` must be running. No frame up to it may hold anything to be dropped.
unsafe fn delegate(state: *mut ffi::lua_State, work: Option<usize>) -> c_int {
    // The result of `note_work` can be ignored, because a killed script terminates at its next instruction.
    let is_little = work.is_some();
    machine::note_work(work.unwrap_or(0));
    // SAFETY: the caller upholds this function's safety contract. Lua's own function has no upvalues, and its arguments
    // are at the stack positions that it expects.
    unsafe {
        if is_little {
            return ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)).map_or(0, |own| own(state));
        }
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(2));
        ffi::lua_insert(state, 1);
        ffi::lua_call(state, ffi::lua_gettop(state) - 1, ffi::LUA_MULTRET);
        ffi::lua_gettop(state)
    }
}

/// An argument as a string; numbers are converted. None for other types, for which Lua's own function raises the error.
///
/// # Safety
/// The string must stay on the stack for as long as the result is used.
unsafe fn text<'a>(state: *mut ffi::lua_State, index: c_int) -> Option<&'a [u8]> {
    // SAFETY: by the contract. A number on the stack becomes a string, as it would in Lua's own function.
    unsafe {
        if !matches!(ffi::lua_type(state, index), ffi::LUA_TSTRING | ffi::LUA_TNUMBER) {
            return None;
        }
        let mut len = 0;
        let text = ffi::lua_tolstring(state, index, &raw mut len);
        Some(std::slice::from_raw_parts(text.cast(), len))
    }
}

unsafe extern "C-unwind" fn rep(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: Lua calls this with its arguments, which stay on the stack during the call.
    unsafe {
        let (Some(text), true) = (text(state, 1), ffi::lua_isnumber(state, 2) != 0) else {
            return delegate(state, Some(0));
        };
        let count = ffi::lua_tonumber(state, 2);
        if count < 1.0 || text.is_empty() {
            ffi::lua_pushlstring(state, c"".as_ptr(), 0);
            return 1;
        }
        let bytes = text.len() as f64 * count;
        delegate(state, (bytes <= BYTES_MAX as f64).then_some(bytes as usize))
    }
}

unsafe extern "C-unwind" fn search(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: as in `rep`.
    unsafe { delegate(state, search_work(state, Caret::Anchors)) }
}

unsafe extern "C-unwind" fn iterate(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: as in `rep`.
    unsafe { delegate(state, search_work(state, Caret::IsText)) }
}

unsafe extern "C-unwind" fn replace(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: as in `rep`.
    unsafe {
        let Some(work) = search_work(state, Caret::Anchors) else { return delegate(state, None) };
        // In the worst case, each match expands to the whole replacement, and each part of that to a capture.
        let made = match (text(state, 1), text(state, 3)) {
            (Some(searched), Some(with)) => (searched.len() + 1).saturating_mul(with.len()),
            _ => 0,
        };
        delegate(state, (made <= REPLACED_MAX).then_some(work + made))
    }
}

/// The meaning of a caret at the beginning of a pattern.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Caret {
    /// The caret anchors the match at the start of the search.
    Anchors,
    /// A literal character, as in `gmatch`.
    IsText,
}

/// The estimated cost of matching the pattern (argument 2) against the text (argument 1). None if it may be large.
///
/// # Safety
/// See `text`.
unsafe fn search_work(state: *mut ffi::lua_State, caret: Caret) -> Option<usize> {
    // SAFETY: the caller upholds this function's safety contract.
    let (Some(searched), Some(pattern)) = (unsafe { (text(state, 1), text(state, 2)) }) else { return Some(0) };
    let count = comparisons(searched.len(), pattern, caret).filter(|count| *count <= COMPARISONS_MAX)?;
    Some((count as usize).saturating_mul(COMPARISON_WORK))
}

/// The worst-case number of comparisons in a search. None if it cannot be estimated.
fn comparisons(text_len: usize, pattern: &[u8], caret: Caret) -> Option<u64> {
    if text_len > BYTES_MAX || pattern.len() > PATTERN_MAX {
        return None;
    }
    let len = text_len as u64 + 1;
    // An unanchored match may begin at any position.
    let is_anchored = caret == Caret::Anchors && pattern.first() == Some(&b'^');
    let mut count = if is_anchored { 1 } else { len };
    let mut parts = 1;
    let mut rest = pattern.iter();
    while let Some(&byte) = rest.next() {
        parts += 1;
        match byte {
            // A greedy repetition at the end never backtracks, and a match that reaches it consumes its text.
            b'*' | b'+' if rest.as_slice().iter().all(|&byte| byte == b')') => count = len.checked_add(count)?,
            b'*' | b'+' | b'-' => count = len.checked_mul(count)?,
            b'?' => count = count.checked_mul(2)?,
            b'%' => match rest.next() {
                // A balanced match or a back-reference can scan the whole text.
                Some(b'b') => {
                    count = len.checked_mul(count)?;
                    rest.nth(1);
                }
                Some(b'0'..=b'9') => count = len.checked_mul(count)?,
                _ => {}
            },
            b'[' => {
                // A set ends at the first `]` that is not its first member.
                let mut is_first = true;
                if rest.as_slice().first() == Some(&b'^') {
                    rest.next();
                }
                while let Some(&member) = rest.next() {
                    match member {
                        b']' if !is_first => break,
                        b'%' => drop(rest.next()),
                        _ => {}
                    }
                    is_first = false;
                    parts += 1;
                }
            }
            _ => {}
        }
    }
    count.checked_mul(parts)
}

unsafe extern "C-unwind" fn concat(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: as in `rep`. The stack has a free slot.
    unsafe {
        let is_given = |index| !matches!(ffi::lua_type(state, index), ffi::LUA_TNONE | ffi::LUA_TNIL);
        let is_wrong = |index| is_given(index) && ffi::lua_isnumber(state, index) == 0;
        if ffi::lua_type(state, 1) != ffi::LUA_TTABLE
            || (is_given(2) && text(state, 2).is_none())
            || is_wrong(3)
            || is_wrong(4)
        {
            return delegate(state, Some(0));
        }
        let count = ffi::lua_objlen(state, 1);
        if ffi::lua_gettop(state) > 2 || count > ELEMENTS_MAX {
            return delegate(state, None);
        }
        let mut bytes = text(state, 2).map_or(0, <[u8]>::len).saturating_mul(count);
        for index in 1..=count {
            ffi::lua_rawgeti(state, 1, index as _);
            bytes = bytes.saturating_add(text(state, -1).map_or(0, <[u8]>::len));
            ffi::lua_settop(state, -2);
        }
        delegate(state, (bytes <= BYTES_MAX).then_some(bytes + count * ELEMENT_WORK))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_work_of_a_pattern_grows_with_each_part_that_repeats() {
        let of = |len, pattern: &str| comparisons(len, pattern.as_bytes(), Caret::Anchors);
        assert_eq!(of(9, "abc"), Some(10 * 4));
        assert_eq!(of(9, "^(%w+):(%d+)$"), Some(10 * 10 * 12));
        assert_eq!(of(9, "(%w+)"), Some((10 + 10) * 5));
        assert_eq!(of(9, "%%%*"), Some(10 * 3));
        assert_eq!(of(9, "[]+*]-"), Some(10 * 10 * 6));
        assert_eq!(of(9, "%bxy"), Some(10 * 10 * 2));
        assert_eq!(of(9, "%b[x.-"), Some(10 * 10 * 10 * 4));
        assert_eq!(comparisons(9, b"^a", Caret::IsText), Some(10 * 3));
        assert_eq!(of(99, "a?a?"), Some(100 * 4 * 5));
        assert_eq!((of(1 << 20, "a"), of(1, &"a".repeat(300)), of(60_000, ".-.-.-.-")), (None, None, None));
    }
}
