//! The queue of a job whose steps any member can take.
//!
//! A job makes a new step wait for the members that are [closer](placement::n_closer) to its CID,
//! so usually only one of them writes. The step returns after each attempt, until it is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

/// The steps `S` of one job. Ties go by the key `K`, so a simulation repeats exactly.
pub struct Turns<K, S> {
    slots: BTreeMap<K, Slot<S>>,
    /// The steps that are not running. Those without a time come first.
    waiting: BTreeSet<(Option<Instant>, K)>,
}

struct Slot<S> {
    step: S,
    due_at: Option<Instant>,
    n_attempts: u32,
}

impl<K, S> Default for Turns<K, S> {
    fn default() -> Self {
        Self {
            slots: BTreeMap::new(),
            waiting: BTreeSet::new(),
        }
    }
}

impl<K: Ord + Clone, S: Clone> Turns<K, S> {
    /// Adds a step, unless it is there. Without a time, it goes ahead of all others.
    pub fn insert(&mut self, key: K, step: S, due_at: Option<Instant>) {
        self.slots.entry(key).or_insert_with_key(|key| {
            self.waiting.insert((due_at, key.clone()));
            Slot {
                step,
                due_at,
                n_attempts: 0,
            }
        });
    }

    pub fn contains(&self, key: &K) -> bool {
        self.slots.contains_key(key)
    }

    pub fn remove(&mut self, key: &K) {
        if let Some(slot) = self.slots.remove(key) {
            self.waiting.remove(&(slot.due_at, key.clone()));
        }
    }

    pub fn retain(&mut self, is_needed: impl Fn(&K) -> bool) {
        self.slots.retain(|key, _| is_needed(key));
        self.waiting.retain(|(_, key)| is_needed(key));
    }

    /// Makes a step due now, unless it is running.
    pub fn hurry(&mut self, key: &K) {
        if let Some(slot) = self.slots.get_mut(key)
            && self.waiting.remove(&(slot.due_at, key.clone()))
        {
            slot.due_at = Some(Instant::now());
            self.waiting.insert((slot.due_at, key.clone()));
        }
    }

    pub fn next_due_at(&self) -> Option<Instant> {
        let (due_at, _) = self.waiting.first()?;
        Some(due_at.unwrap_or_else(Instant::now))
    }

    /// Starts the first step that is due by `now`, and returns it with its earlier attempts.
    pub fn take_due(&mut self, now: Instant) -> Option<(K, S, u32)> {
        if self.waiting.first()?.0 > Some(now) {
            return None;
        }

        let (_, key) = self.waiting.pop_first()?;
        let slot = self.slots.get(&key)?;
        Some((key, slot.step.clone(), slot.n_attempts))
    }

    /// Ends an attempt, and asks `pause` with the number of earlier ones. A step that was removed
    /// meanwhile stays away, and one that was then added anew keeps its time.
    pub fn postpone(&mut self, key: &K, pause: impl FnOnce(&S, u32) -> Duration) {
        if let Some(slot) = self.slots.get_mut(key)
            && !self.waiting.contains(&(slot.due_at, key.clone()))
        {
            slot.due_at = Some(Instant::now() + pause(&slot.step, slot.n_attempts));
            slot.n_attempts = slot.n_attempts.saturating_add(1);
            self.waiting.insert((slot.due_at, key.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn step_runs_once_at_a_time_until_it_is_removed() {
        let now = Instant::now();
        let pause = Duration::from_secs(1);
        let mut turns = Turns::default();
        turns.insert('a', "late", Some(now + pause));
        turns.insert('b', "urgent", None);
        turns.insert('a', "repeated", None);
        assert_eq!(turns.take_due(now), Some(('b', "urgent", 0)));

        turns.hurry(&'b');
        assert_eq!(turns.take_due(now), None);
        turns.hurry(&'a');
        assert_eq!(turns.take_due(now), Some(('a', "late", 0)));

        turns.remove(&'a');
        turns.insert('a', "anew", Some(now));
        turns.postpone(&'a', |_, _| pause);
        turns.postpone(&'b', |_, _| pause);
        assert_eq!(turns.next_due_at(), Some(now));

        turns.retain(|key| *key == 'b');
        assert_eq!(turns.take_due(now + pause), Some(('b', "urgent", 1)));
    }
}
