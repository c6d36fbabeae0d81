//! The seeded schedule of failures. One ends, and is repaired, before the next one begins.

use std::ops::RangeInclusive;

use cluster_compat::testing::chance::Chance;

use super::plan::{Origin, Plan};

/// The failures of the promise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The machine reaches no other, but its own clients and its cron jobs continue.
    CutOff,
    /// The machine is killed, and stays off.
    Crash,
    /// The machine is gone for good. A new one joins, and nobody removes the old one for a while.
    Destroyed,
    /// The disk fails under the running programs, and loses what was not synced.
    FailedDisk,
    FullDisk,
    /// The machine returns to a snapshot of that morning.
    RestoredDisk,
    /// The machine starts with a clock that is ahead or behind, and that then jumps the other way.
    WrongClock,
    /// All machines stop at once, and their disks lose what was not synced.
    PowerCut,
    /// Kubo is killed under its running peer, and stays off.
    DaemonCrash,
}

/// Each failure with the days that it lasts. After 0 days, it ends on the same evening.
/// The first four fit into the short run.
const FAILURES: [(Failure, RangeInclusive<u32>); 13] = [
    (Failure::CutOff, 10..=11),
    (Failure::RestoredDisk, 0..=0),
    (Failure::WrongClock, 0..=0),
    (Failure::Destroyed, 9..=11),
    (Failure::CutOff, 0..=2),
    (Failure::CutOff, 30..=60),
    (Failure::Crash, 0..=0),
    (Failure::Crash, 2..=20),
    (Failure::Destroyed, 20..=40),
    (Failure::FailedDisk, 0..=3),
    (Failure::FullDisk, 0..=3),
    (Failure::WrongClock, 1..=3),
    (Failure::PowerCut, 0..=0),
];
const N_EARLY_FAILURES: usize = 4;

/// The days without a fault before each early failure, and before each later one.
const EARLY_PAUSE: RangeInclusive<u32> = 3..=4;
const LATER_PAUSE: RangeInclusive<u32> = 10..=30;

/// A fourth machine is added on the first day without a fault from this one on.
const DAY_OF_GROWTH: u32 = 45;

#[derive(Debug, Clone, Copy)]
pub(super) struct Incident {
    pub(super) failure: Failure,
    /// It begins in the evening of this day.
    pub(super) first_day: u32,
    /// It ends in the morning of this day, unless that is the first day.
    pub(super) last_day: u32,
}

pub(super) struct Calendar {
    incidents: Vec<Incident>,
}

impl Calendar {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut chance = plan.chance(0);
        let mut early = FAILURES[..N_EARLY_FAILURES].to_vec();
        let mut later = Vec::new();

        let mut incidents = Vec::new();
        let mut day = 0;
        while day < plan.n_days {
            if later.is_empty() {
                later = FAILURES[N_EARLY_FAILURES..].to_vec();
                if plan.origin == Origin::Go {
                    later.push((Failure::DaemonCrash, 0..=3));
                }
            }

            let (deck, pause) = if early.is_empty() {
                (&mut later, LATER_PAUSE)
            } else {
                (&mut early, EARLY_PAUSE)
            };
            let (failure, n_days) = deck.remove(chance.below(deck.len()));
            let first_day = day + within(&mut chance, &pause);
            day = first_day + within(&mut chance, &n_days);
            incidents.push(Incident {
                failure,
                first_day,
                last_day: day,
            });
        }

        // The judge sees all that was written only once a failure has ended.
        incidents.retain(|incident| incident.last_day <= plan.n_days);
        Self { incidents }
    }

    pub(super) fn incident_beginning_on(&self, day: u32) -> Option<Incident> {
        let mut incidents = self.incidents.iter();
        incidents.find(|it| it.first_day == day).copied()
    }

    pub(super) fn adds_machine_on(&self, day: u32) -> bool {
        (DAY_OF_GROWTH..).find(|day| self.is_calm(*day)) == Some(day)
    }

    fn is_calm(&self, day: u32) -> bool {
        let mut incidents = self.incidents.iter();
        !incidents.any(|it| (it.first_day..=it.last_day).contains(&day))
    }
}

fn within(chance: &mut Chance, range: &RangeInclusive<u32>) -> u32 {
    chance.pick(&Vec::from_iter(range.clone()))
}
