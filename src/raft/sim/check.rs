//! Whether a history could have happened one call after another.
//!
//! Pins are independent, so each is a register of its own. A call takes effect at one moment between its begin and its
//! end; one that failed may have taken effect at any time after its begin, or never.

use std::collections::HashSet;

/// What a register holds: the name of a pin, or none.
pub(super) type Value = Option<u32>;

/// A call of one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) begin: u64,
    /// `None` where it is unknown what became of it.
    pub(super) end: Option<u64>,
    pub(super) action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Write(Value),
    Read(Value),
}

/// Most calls of one register: each is a bit.
pub(super) const MAX_CALLS: usize = 128;

/// Looks for an order of the calls that explains what was read.
pub(super) fn is_linearizable(calls: &[Call]) -> bool {
    assert!(calls.len() <= MAX_CALLS, "{} calls of one pin", calls.len());
    let must: u128 = bits(calls, |call| call.end.is_some());
    let mut seen = HashSet::new();
    let mut next = vec![(0u128, None::<u32>)];
    while let Some((done, value)) = next.pop() {
        if done & must == must {
            return true;
        }
        if !seen.insert((done, value)) {
            continue;
        }
        let open = |i: &usize| done & (1 << i) == 0;
        // a call cannot come after one that began when it had ended
        let first_end = (0..calls.len()).filter(open).filter_map(|i| calls[i].end).min().unwrap_or(u64::MAX);
        for i in (0..calls.len()).filter(open).filter(|i| calls[*i].begin <= first_end) {
            match calls[i].action {
                Action::Write(written) => next.push((done | 1 << i, written)),
                Action::Read(read) if read == value => next.push((done | 1 << i, value)),
                Action::Read(_) => {}
            }
        }
    }
    false
}

fn bits(calls: &[Call], is_set: impl Fn(&Call) -> bool) -> u128 {
    (0..calls.len()).filter(|i| is_set(&calls[*i])).fold(0, |bits, i| bits | 1 << i)
}

#[cfg(test)]
mod tests {
    use super::Action::{Read, Write};
    use super::*;

    fn history(calls: &[(u64, Option<u64>, Action)]) -> Vec<Call> {
        calls.iter().map(|(begin, end, action)| Call { begin: *begin, end: *end, action: *action }).collect()
    }

    #[test]
    fn possible_histories_are_distinguished_from_impossible_ones() {
        let possible = [
            history(&[]),
            history(&[(0, Some(1), Read(None)), (2, Some(3), Write(Some(1))), (4, Some(5), Read(Some(1)))]),
            // both at once: either order
            history(&[(0, Some(9), Write(Some(1))), (1, Some(8), Read(None)), (1, Some(8), Read(Some(1)))]),
            // a write that failed may have happened late, or not at all
            history(&[(0, None, Write(Some(1))), (5, Some(6), Read(None)), (7, Some(8), Read(Some(1)))]),
            history(&[(0, None, Write(Some(1))), (5, Some(6), Read(None))]),
        ];
        for calls in possible {
            assert!(is_linearizable(&calls), "{calls:?}");
        }
        let impossible = [
            // an acknowledged write is gone
            history(&[(0, Some(1), Write(Some(1))), (2, Some(3), Read(None))]),
            // a read of the past
            history(&[
                (0, Some(1), Write(Some(1))),
                (2, Some(3), Write(Some(2))),
                (4, Some(5), Read(Some(1))),
            ]),
            // one write that takes effect twice
            history(&[
                (0, None, Write(Some(1))),
                (1, Some(2), Read(Some(1))),
                (3, Some(4), Write(None)),
                (5, Some(6), Read(Some(1))),
            ]),
            // what no client wrote
            history(&[(0, Some(1), Read(Some(7)))]),
        ];
        for calls in impossible {
            assert!(!is_linearizable(&calls), "{calls:?}");
        }
    }
}
