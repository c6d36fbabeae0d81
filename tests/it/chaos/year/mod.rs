//! A year in the life of a cluster: real programs with default timers, under clocks that skip.
//!
//! A day is some real work, the judge's checks, and a night in which all clocks jump to the next
//! morning. `calendar` says when machines fail, `jobs` is the ordinary work, and `judge` has the
//! checks that belong to no job. `docs/design/year.md` describes the test.

mod calendar;
mod failures;
mod findings;
mod founding;
mod growth;
mod jobs;
mod judge;
mod known;
mod operator;
mod plan;
mod time;
mod world;
mod writes;

use self::calendar::Calendar;
use self::growth::Growth;
use self::jobs::Jobs;
use self::plan::{Origin, Plan};
use self::world::World;
use super::plan::Consensus;
use super::run_in_lab;

#[test]
#[cfg_attr(not(target_env = "gnu"), ignore = "preloads a library for glibc")]
fn cluster_made_with_up_ages_well() {
    run_with(Plan::from_environment(Origin::Up, Consensus::Crdt));
}

#[test]
#[cfg_attr(not(target_env = "gnu"), ignore = "preloads a library for glibc")]
fn cluster_swapped_from_go_ages_well() {
    run_with(Plan::from_environment(Origin::Go, Consensus::Crdt));
}

#[test]
#[cfg_attr(not(target_env = "gnu"), ignore = "preloads a library for glibc")]
fn raft_cluster_ages_well() {
    run_with(Plan::from_environment(Origin::Up, Consensus::Raft));
}

fn run_with(plan: Option<Plan>) {
    let Some(plan) = plan else { return };
    run_in_lab(async |lab| {
        let world = World::new(lab, plan).await;
        let mut growth = Growth::default();
        if let Err(violation) = live(&world, &mut growth).await {
            world.journal.violation(violation);
        }

        growth.conclude(&world);
        world.findings.print();
        world.journal.conclude();
    });
}

/// Returns an error for a violation after which the run cannot continue.
async fn live(world: &World, growth: &mut Growth) -> Result<(), String> {
    let calendar = Calendar::new(&world.plan);
    let mut jobs = Jobs::new(world);

    founding::found(world).await?;
    jobs.store_first_files(world).await;
    founding::replace_old_programs(world).await?;
    jobs.prepare_night(world).await;

    for day in 1..=world.plan.n_days {
        world.sleep_until(day).await;
        failures::begin_day(world, &calendar, &mut jobs).await?;
        judge::wait_for_health(world).await;

        jobs.work(world).await;
        if world.is_weekend() {
            operator::keep_house(world, growth).await?;
        }
        if calendar.adds_machine_on(day) {
            founding::join(world).await?;
        }

        jobs.check(world).await;
        judge::check_day(world).await;
        growth.measure_if_due(world).await?;

        jobs.prepare_night(world).await;
        failures::end_day(world, &calendar, &mut jobs).await?;
    }
    Ok(())
}
