//! SLOP and INORDER, from the positions at which the operands of an intersection occur in a document.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use crate::query::Proximity;

/// The word positions of an operand's occurrences, in ascending order. No two overlap.
pub(crate) type Spans = Vec<Range<usize>>;

/// Sorts spans, and joins those that overlap.
pub(crate) fn normalized(mut spans: Spans) -> Spans {
    spans.sort_by_key(|span| span.start);
    spans.dedup_by(|next, kept| {
        let overlaps = next.start < kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    spans
}

/// Can one span of each operand be chosen so that they satisfy `proximity`? Every operand must have at least one span.
pub(crate) fn holds(proximity: Proximity, operands: &[Spans]) -> bool {
    let slop = proximity.slop.unwrap_or(usize::MAX);
    match operands {
        [] => true,
        [first, rest @ ..] if proximity.is_ordered => holds_in_order(first, rest, slop),
        _ => holds_in_any_order(operands, slop),
    }
}

/// For each span of the first operand, greedily picks the earliest following spans of the other operands. As in
/// RediSearch, consecutive operands may share a word.
fn holds_in_order(first: &Spans, rest: &[Spans], slop: usize) -> bool {
    let mut rest: Vec<&[Range<usize>]> = rest.iter().map(Vec::as_slice).collect();
    first.iter().any(|start| {
        let chain = rest.iter_mut().try_fold((start, start.len()), |(previous, covered), spans| {
            *spans = &spans[spans.iter().take_while(|span| span.start < previous.start).count()..];
            spans.first().map(|next| (next, covered + next.len()))
        });
        chain.is_some_and(|(last, covered)| (last.end - start.start).saturating_sub(covered) <= slop)
    })
}

/// Slides a window that contains one span of each operand, by always advancing the operand whose span is first.
fn holds_in_any_order(operands: &[Spans], slop: usize) -> bool {
    let firsts = || operands.iter().map(|spans| &spans[0]);
    let mut window: BinaryHeap<_> =
        firsts().zip(0..).map(|(span, operand)| Reverse((span.start, operand, 0))).collect();
    let mut end = firsts().map(|span| span.end).max().unwrap_or(0);
    let mut covered: usize = firsts().map(Range::len).sum();
    while let Some(Reverse((start, operand, chosen))) = window.pop() {
        if (end - start).saturating_sub(covered) <= slop {
            return true;
        }
        let spans: &Spans = &operands[operand];
        let Some(next) = spans.get(chosen + 1) else { break };
        end = end.max(next.end);
        covered = covered - spans[chosen].len() + next.len();
        window.push(Reverse((next.start, operand, chosen + 1)));
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn the_result_equals_that_of_trying_every_choice() {
        let mut rng = Rng::new(1);
        for _ in 0..2000 {
            let operands = [(); 3].map(|()| {
                normalized((0..=rng.below(3)).map(|_| rng.below(16) as usize).map(|at| at..at + 1).collect())
            });
            let (slop, is_ordered) = (rng.below(6) as usize, rng.below(2) == 0);
            let is_close = |mut starts: [usize; 3]| {
                let was_sorted = starts.is_sorted();
                starts.sort_unstable();
                (was_sorted || !is_ordered) && starts[2] - starts[0] <= slop + 2
            };
            let [a, b, c] = &operands;
            let expected = a.iter().any(|a| b.iter().any(|b| c.iter().any(|c| is_close([a.start, b.start, c.start]))));
            assert_eq!(holds(Proximity { slop: Some(slop), is_ordered }, &operands), expected, "{operands:?}");
        }
    }
}
