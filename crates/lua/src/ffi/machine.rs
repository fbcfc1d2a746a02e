//! A stackful coroutine, called a `Machine`: it suspends whenever it yields a value and resumes with the answer. It may
//! be resumed or dropped on another thread.

use std::cell::Cell;
use std::ptr::NonNull;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

use crate::base::Texts;

/// A stackful coroutine (see the module documentation). Inputs and outputs may cross threads; all other values stay on
/// the coroutine's stack.
pub(crate) struct Machine<In: Send, Out: Send> {
    coroutine: Coroutine<In, Out, ()>,
    /// The machine's `REST` pointer, saved while it is suspended.
    rest: Option<Rest>,
}

/// A command that a script calls, and the reply to it. It is passed to the server and back, and its buffers are reused.
#[derive(Clone, Debug, Default)]
pub struct Exchange {
    /// The request.
    pub argv: Texts,
    /// The reply.
    pub reply: Vec<u8>,
}

/// The services available to code anywhere inside a machine.
pub(crate) trait Outside {
    /// Suspends the running machine. Returns whether it must terminate.
    fn rest(&self) -> bool;

    /// Calls a command that a script invoked through this API table (`redis` or `server`).
    ///
    /// # Errors
    /// Returns the exchange unchanged if its command cannot be called through this fast path.
    fn call(&self, table: usize, exchange: Box<Exchange>) -> Result<Box<Exchange>, Box<Exchange>>;

    /// Reports a large allocation.
    fn note_growth(&self);
}

type Rest = NonNull<dyn Outside>;

thread_local! {
    /// The `Outside` of the machine running on this thread. It is set while that machine is inside `interruptible`.
    static REST: Cell<Option<Rest>> = const { Cell::new(None) };
    static WORK: Cell<usize> = const { Cell::new(0) };
}

/// The amount of work between two suspensions, in bytes compared or copied.
pub(crate) const WORK_MAX: usize = 16 << 20;

/// Runs `body` inside a machine. While it runs, `stand_still` and `call` are forwarded to `outside`.
pub(crate) fn interruptible<R>(outside: &dyn Outside, body: impl FnOnce() -> R) -> R {
    struct Until(Option<Rest>);
    impl Drop for Until {
        fn drop(&mut self) {
            replace_rest(self.0);
        }
    }
    // SAFETY: only the lifetime changes. Dropping `_until` removes the pointer from `REST` before the lifetime ends. A
    // machine that suspends meanwhile takes the pointer along, and the frames that it points to stay in place.
    let outside = unsafe { std::mem::transmute::<NonNull<dyn Outside + '_>, Rest>(NonNull::from(outside)) };
    let _until = Until(replace_rest(Some(outside)));
    body()
}

/// Replaces `REST`, and returns its previous value. Never inlined: the thread-local's address must be looked up at each
/// call, because a machine may resume on another thread.
#[inline(never)]
fn replace_rest(rest: Option<Rest>) -> Option<Rest> {
    REST.replace(rest)
}

/// Suspends the running machine, if any. Returns whether it must terminate.
#[inline(never)]
pub(crate) fn stand_still() -> bool {
    // SAFETY: the pointer is valid while it is in `REST`: see `interruptible`.
    REST.get().is_some_and(|outside| unsafe { outside.as_ref().rest() })
}

/// Reports a large allocation by the running machine.
#[inline(never)]
pub(crate) fn note_growth() {
    if let Some(outside) = REST.get() {
        // SAFETY: as in `stand_still`.
        unsafe { outside.as_ref().note_growth() };
    }
}

/// Calls a command for the running script: see `Outside::call`.
#[inline(never)]
///
/// # Errors
/// See `Outside::call`.
pub(crate) fn call(table: usize, exchange: Box<Exchange>) -> Result<Box<Exchange>, Box<Exchange>> {
    let Some(outside) = REST.get() else { return Err(exchange) };
    // SAFETY: as in `stand_still`.
    unsafe { outside.as_ref().call(table, exchange) }
}

// SAFETY: `body` and all inputs and outputs are Send. Everything else reachable from the stack was created by the
// machine, is not reachable from outside, and moves with it. By the contract of `new`, it holds nothing bound to a
// thread while it is suspended.
unsafe impl<In: Send, Out: Send> Send for Machine<In, Out> {}

impl<In: Send + 'static, Out: Send + 'static> Machine<In, Out> {
    /// A machine that will run `body` with its first input. Its stack is reserved as address space, and backed by
    /// memory only as it is used. `body` must hold nothing bound to a thread, such as a lock guard or a reference to a
    /// thread-local, while it is suspended.
    ///
    /// # Errors
    /// If the stack cannot be allocated.
    pub(crate) fn new(
        stack_bytes: usize,
        body: impl FnOnce(&Yielder<In, Out>, In) + Send + 'static,
    ) -> std::io::Result<Machine<In, Out>> {
        let stack = DefaultStack::new(stack_bytes)?;
        Ok(Machine { coroutine: Coroutine::with_stack(stack, body), rest: None })
    }

    /// Whether the coroutine has finished.
    pub(crate) fn is_done(&self) -> bool {
        self.coroutine.done()
    }

    /// Runs until the machine yields a value, or finishes (None).
    pub(crate) fn resume(&mut self, input: In) -> Option<Out> {
        if self.is_done() {
            return None;
        }
        let outer = replace_rest(self.rest.take());
        let result = self.coroutine.resume(input);
        self.rest = replace_rest(outer);
        match result {
            CoroutineResult::Yield(out) => Some(out),
            CoroutineResult::Return(()) => None,
        }
    }
}

/// Counts work, and suspends the running machine after `WORK_MAX`. Returns whether it must terminate.
#[inline(never)]
pub(crate) fn note_work(work: usize) -> bool {
    let done = WORK.get().saturating_add(work);
    WORK.set(if done < WORK_MAX { done } else { 0 });
    done >= WORK_MAX && stand_still()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::rc::Rc;

    #[test]
    fn a_suspended_coroutine_resumes_on_any_thread() {
        let mut machine = Machine::new(1 << 16, |yielder, first: u64| {
            let own = Rc::new(first);
            let mut sum = *own;
            while sum < 100 {
                sum += *own.clone() * yielder.suspend(sum);
            }
        })
        .expect("a stack");
        assert_eq!(machine.resume(3), Some(3));
        assert_eq!(machine.resume(10), Some(33));
        let mut machine = std::thread::scope(|scope| {
            let other = scope.spawn(move || {
                assert_eq!(machine.resume(20), Some(93));
                machine
            });
            other.join().expect("no panic")
        });
        assert_eq!(machine.resume(5), None);
        assert!(machine.is_done());
        assert_eq!(machine.resume(1), None);
    }
}
