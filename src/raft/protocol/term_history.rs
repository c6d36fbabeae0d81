//! A sample of the applied entries that outlives log compaction, and shows whether two members
//! have applied the same log.

use std::collections::BTreeMap;

use wire::Error;
use wire::pb::{Fields, Value, malformed, put_bytes};

use super::{BatchId, LogId, decode_log_id, encode_log_id};

/// The repeated field that holds the entries. No request or snapshot header uses it otherwise.
const FIELD: u8 = 15;

/// Maximum number of entries, which suffices for the latest 256 terms.
const MAX_ENTRIES: usize = 768;

/// The first entry, the first batch and the last entry of each term. A stored log may be older than
/// its history, so a missing entry proves nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TermHistory(BTreeMap<LogId, Option<BatchId>>);

impl TermHistory {
    /// Returns the entries, each with its batch id if that was recorded.
    pub(crate) fn entries(&self) -> impl DoubleEndedIterator<Item = (LogId, Option<BatchId>)> {
        self.0.iter().map(|(at, batch)| (*at, *batch))
    }

    pub(crate) fn batch_at(&self, at: &LogId) -> Option<BatchId> {
        *self.0.get(at)?
    }

    /// Records an entry that has been applied after `previous`, if it belongs to the sample.
    /// Returns whether it does.
    pub(crate) fn on_applied(
        &mut self,
        previous: Option<LogId>,
        at: LogId,
        batch: Option<BatchId>,
    ) -> bool {
        if let Some(previous) = previous
            && previous.leader_id != at.leader_id
        {
            self.insert(previous, None);
        } else if batch.is_none() || self.has_batch_in_term_of(at) {
            return false;
        }

        self.insert(at, batch);
        true
    }

    /// Adds the entries of a leader's history that its snapshot includes.
    pub(crate) fn extend_to(&mut self, last: LogId, leaders: &Self) {
        for (at, batch) in leaders.0.range(..=last) {
            self.insert(*at, *batch);
        }
    }

    /// Encodes the entries as protobuf fields, which may precede those of another message.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (at, batch) in self.entries() {
            let mut entry = Vec::new();
            put_bytes(&mut entry, 1, &encode_log_id(&at));
            if let Some(batch) = batch {
                put_bytes(&mut entry, 2, &batch);
            }
            put_bytes(&mut out, FIELD, &entry);
        }
        out
    }

    /// Decodes the entries in a message, and skips its other fields.
    pub(crate) fn decode(message: &[u8]) -> Result<Self, Error> {
        let mut history = Self::default();
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            if let (number, Value::Bytes(entry)) = field
                && number == u32::from(FIELD)
            {
                let (at, batch) = decode_sampled_entry(entry)?;
                history.insert(at, batch);
            }
        }
        Ok(history)
    }

    fn has_batch_in_term_of(&self, latest: LogId) -> bool {
        self.entries()
            .rev()
            .take_while(|(at, _)| at.leader_id == latest.leader_id)
            .any(|(_, batch)| batch.is_some())
    }

    fn insert(&mut self, at: LogId, batch: Option<BatchId>) {
        let recorded = self.0.entry(at).or_default();
        *recorded = recorded.or(batch);

        if self.0.len() > MAX_ENTRIES {
            self.0.pop_first();
        }
    }
}

fn decode_sampled_entry(message: &[u8]) -> Result<(LogId, Option<BatchId>), Error> {
    let mut at = None;
    let mut batch = None;
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(bytes)) => at = Some(decode_log_id(bytes)?),
            (2, Value::Bytes(bytes)) => {
                let invalid = |_| malformed(format!("a batch id of {} bytes", bytes.len()));
                batch = Some(bytes.try_into().map_err(invalid)?);
            }
            _ => {}
        }
    }

    let at = at.ok_or_else(|| malformed("a term history with no log id".into()))?;
    Ok((at, batch))
}

#[cfg(test)]
mod tests {
    use cluster_types::testing::chance::Chance;

    use super::*;
    use crate::protocol::{Member, Request, decode_request, encode_request, log_id};

    /// Returns the history of terms that each have a blank entry and nine batches.
    fn history_of(n_terms: u64) -> TermHistory {
        let mut history = TermHistory::default();
        let mut previous = None;
        for index in 0..n_terms * 10 {
            let at = log_id(index / 10, Member::default(), index);
            let batch = (index % 10 > 0).then(|| u128::from(index).to_be_bytes());
            history.on_applied(previous.replace(at), at, batch);
        }
        history
    }

    #[test]
    fn history_has_three_entries_for_each_of_the_latest_terms() {
        let history = history_of(1000);
        let indexes: Vec<u64> = history.entries().map(|(at, _)| at.index).collect();

        assert_eq!(indexes.len(), MAX_ENTRIES);
        assert!(indexes.ends_with(&[9980, 9981, 9989, 9990, 9991]));
    }

    #[test]
    fn history_shares_a_frame_with_a_request() {
        let history = history_of(3);
        let frame = [history.encode(), encode_request(7, &Request::Lags)].concat();

        assert_eq!(TermHistory::decode(&frame).unwrap(), history);
        assert_eq!(decode_request(&frame.into()).unwrap(), (7, Request::Lags));
    }

    #[test]
    fn changed_history_is_refused_or_round_trips() {
        let intact = history_of(3).encode();
        let mut chance = Chance::new(0);
        for _ in 0..2000 {
            let mut bytes = intact.clone();
            bytes[chance.below(intact.len())] = chance.below(256) as u8;

            if let Ok(history) = TermHistory::decode(&bytes) {
                assert_eq!(TermHistory::decode(&history.encode()).unwrap(), history);
            }
        }
    }
}
