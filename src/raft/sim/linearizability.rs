//! Linearizability checker for the client histories of the simulation.
//!
//! Pins are independent, so each pin is checked as a separate register. A successful call takes
//! effect at one instant between its start and its end. A failed write may take effect at any time
//! after its start, or never.

use std::collections::HashSet;

/// The value of a register: the pin's numeric name, or `None` if the CID is not pinned.
pub(super) type Value = Option<u32>;

/// One read or write by a simulated client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) begin: u64,
    /// The logical time at which the call returned, or `None` if its outcome is unknown.
    pub(super) end: Option<u64>,
    pub(super) action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Write(Value),
    Read(Value),
    /// A write that takes effect only if the register has the value that the client has read, as
    /// for a claim.
    Swap {
        from: Value,
        to: Value,
    },
}

/// Maximum number of calls per register, because the checker represents a set of calls as a `u128`.
pub(super) const MAX_CALLS: usize = 128;

/// Searches for a sequential order of the calls that respects real time and explains every read.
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
        // A call can be linearized next only if it started before every remaining call ended.
        let first_end = (0..calls.len())
            .filter(open)
            .filter_map(|i| calls[i].end)
            .min()
            .unwrap_or(u64::MAX);
        for i in (0..calls.len())
            .filter(open)
            .filter(|i| calls[*i].begin <= first_end)
        {
            match calls[i].action {
                Action::Write(written) => next.push((done | 1 << i, written)),
                Action::Read(read) if read == value => next.push((done | 1 << i, value)),
                Action::Swap { from, to } if from == value => next.push((done | 1 << i, to)),
                Action::Read(_) | Action::Swap { .. } => {}
            }
        }
    }
    false
}

fn bits(calls: &[Call], is_set: impl Fn(&Call) -> bool) -> u128 {
    (0..calls.len())
        .filter(|i| is_set(&calls[*i]))
        .fold(0, |bits, i| bits | 1 << i)
}

#[cfg(test)]
mod tests {
    use super::Action::{Read, Swap, Write};
    use super::*;

    fn history(calls: &[(u64, Option<u64>, Action)]) -> Vec<Call> {
        calls
            .iter()
            .map(|(begin, end, action)| Call {
                begin: *begin,
                end: *end,
                action: *action,
            })
            .collect()
    }

    #[test]
    fn checker_accepts_only_linearizable_histories() {
        let possible = [
            history(&[]),
            history(&[
                (0, Some(1), Read(None)),
                (2, Some(3), Write(Some(1))),
                (4, Some(5), Read(Some(1))),
            ]),
            // Reads that are concurrent with a write may see the old or the new value.
            history(&[
                (0, Some(9), Write(Some(1))),
                (1, Some(8), Read(None)),
                (1, Some(8), Read(Some(1))),
            ]),
            // A failed write may take effect late, or never.
            history(&[
                (0, None, Write(Some(1))),
                (5, Some(6), Read(None)),
                (7, Some(8), Read(Some(1))),
            ]),
            history(&[(0, None, Write(Some(1))), (5, Some(6), Read(None))]),
        ];
        for calls in possible {
            assert!(is_linearizable(&calls), "{calls:?}");
        }
        let impossible = [
            // Not linearizable: an acknowledged write is lost.
            history(&[(0, Some(1), Write(Some(1))), (2, Some(3), Read(None))]),
            // Not linearizable: a read returns a stale value.
            history(&[
                (0, Some(1), Write(Some(1))),
                (2, Some(3), Write(Some(2))),
                (4, Some(5), Read(Some(1))),
            ]),
            // Not linearizable: one write takes effect twice.
            history(&[
                (0, None, Write(Some(1))),
                (1, Some(2), Read(Some(1))),
                (3, Some(4), Write(None)),
                (5, Some(6), Read(Some(1))),
            ]),
            // Two parties both extend the pin that they have read, so one claim is lost.
            history(&[
                (
                    0,
                    Some(3),
                    Swap {
                        from: None,
                        to: Some(1),
                    },
                ),
                (
                    1,
                    Some(2),
                    Swap {
                        from: None,
                        to: Some(2),
                    },
                ),
            ]),
            // A read returns a value that no client wrote.
            history(&[(0, Some(1), Read(Some(7)))]),
        ];
        for calls in impossible {
            assert!(!is_linearizable(&calls), "{calls:?}");
        }
    }
}
