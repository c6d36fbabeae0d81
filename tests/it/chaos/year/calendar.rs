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
    /// The machine starts with a clock that is behind, and that then jumps to another wrong time.
    WrongClock,
    /// All machines stop at once, and their disks lose what was not synced.
    PowerCut,
    /// Kubo is killed under its running peer, and stays off.
    DaemonCrash,
}

/// A failure, and the days that it lasts. After 0 days, it ends on the same evening.
type Card = (Failure, RangeInclusive<u32>);

/// With the first outage, these fit into the short run.
const EARLY_FAILURES: [Card; 3] = [
    (Failure::RestoredDisk, 0..=0),
    (Failure::WrongClock, 0..=0),
    (Failure::Destroyed, 9..=11),
];

/// These are shuffled again and again, until the run ends.
const LATER_FAILURES: [Card; 10] = [
    (Failure::CutOff, 0..=2),
    (Failure::CutOff, 15..=60),
    (Failure::Crash, 0..=0),
    (Failure::Crash, 2..=20),
    (Failure::Destroyed, 20..=40),
    (Failure::FailedDisk, 0..=3),
    (Failure::FullDisk, 0..=3),
    (Failure::RestoredDisk, 0..=0),
    (Failure::WrongClock, 1..=3),
    (Failure::PowerCut, 0..=0),
];

/// The days without a fault before each early failure, and before each later one.
const EARLY_PAUSE: RangeInclusive<u32> = 3..=4;
const LATER_PAUSE: RangeInclusive<u32> = 10..=30;

/// The first outage comes before or after the early failures. Its eighth day is a weekend, with a
/// garbage collection.
const STARTS_OF_FIRST_OUTAGE: [u32; 2] = [6, 27];
const DAYS_OF_FIRST_OUTAGE: u32 = 10;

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
        let mut calendar = Self {
            incidents: Vec::new(),
        };

        let first_day = chance.pick(&STARTS_OF_FIRST_OUTAGE);
        let outage = Incident {
            failure: Failure::CutOff,
            first_day,
            last_day: first_day + DAYS_OF_FIRST_OUTAGE,
        };
        if first_day == STARTS_OF_FIRST_OUTAGE[0] {
            calendar.incidents.push(outage);
            calendar.append(&mut chance, EARLY_FAILURES.to_vec(), &EARLY_PAUSE);
        } else {
            calendar.append(&mut chance, EARLY_FAILURES.to_vec(), &EARLY_PAUSE);
            calendar.incidents.push(outage);
        }

        let mut deck = LATER_FAILURES.to_vec();
        if plan.origin == Origin::Go {
            deck.push((Failure::DaemonCrash, 0..=3));
        }
        while calendar.last_day() < plan.n_days {
            calendar.append(&mut chance, deck.clone(), &LATER_PAUSE);
        }

        // The judge sees all that was written only once a failure has ended.
        calendar.incidents.retain(|it| it.last_day <= plan.n_days);
        calendar
    }

    pub(super) fn incident_beginning_on(&self, day: u32) -> Option<Incident> {
        let mut incidents = self.incidents.iter();
        incidents.find(|it| it.first_day == day).copied()
    }

    pub(super) fn adds_machine_on(&self, day: u32) -> bool {
        (DAY_OF_GROWTH..).find(|day| self.is_calm(*day)) == Some(day)
    }

    /// Schedules the failures of a deck in a random order, each after a pause.
    fn append(&mut self, chance: &mut Chance, mut deck: Vec<Card>, pause: &RangeInclusive<u32>) {
        while !deck.is_empty() {
            let (failure, n_days) = deck.remove(chance.below(deck.len()));
            let first_day = self.last_day() + within(chance, pause);
            self.incidents.push(Incident {
                failure,
                first_day,
                last_day: first_day + within(chance, &n_days),
            });
        }
    }

    fn last_day(&self) -> u32 {
        self.incidents.last().map_or(0, |it| it.last_day)
    }

    fn is_calm(&self, day: u32) -> bool {
        let mut incidents = self.incidents.iter();
        !incidents.any(|it| (it.first_day..=it.last_day).contains(&day))
    }
}

fn within(chance: &mut Chance, range: &RangeInclusive<u32>) -> u32 {
    chance.pick(&Vec::from_iter(range.clone()))
}

#[test]
fn every_short_run_has_the_early_failures_one_after_another() {
    for seed in 0..200 {
        let calendar = Calendar::new(&Plan {
            origin: Origin::Up,
            consensus: crate::chaos::plan::Consensus::Crdt,
            seed,
            n_days: 40,
            first_software: crate::chaos::plan::Software::tested(None),
        });

        let incidents = &calendar.incidents;
        assert_eq!(incidents.len(), 1 + EARLY_FAILURES.len(), "{incidents:?}");
        for pair in incidents.windows(2) {
            assert!(pair[0].last_day < pair[1].first_day, "{incidents:?}");
        }
    }
}
