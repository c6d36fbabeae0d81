//! Refuses an expiry while this peer's clock is far behind. A lifetime is added to that clock, but
//! the majority removes the pin by theirs.

use std::sync::Arc;

use cluster_api::{Error, Result};
use cluster_types::PeerId;
use cluster_types::go::time::{Duration, Time};
use futures::future::join_all;
use net::monitor::Monitor;
use placement::Placement;

use super::{Change, Request};
use crate::handles::Handles;
use crate::membership::members::MemberClient;

/// A pin may lose one part in this many of its lifetime.
const TOLERANCE: i64 = 10;

/// A ping lasts two intervals. One that lasts more than this many may come from a faster clock.
const MAX_PING_INTERVALS: i64 = 3;

/// How long a member may take to tell its time.
const ASK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Compares this peer's clock with those of the other members.
pub(super) struct ClockCheck {
    ping_every: Duration,
    monitor: Monitor,
    placement: Placement,
    members: Arc<MemberClient>,
}

impl ClockCheck {
    pub(super) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Self {
        Self {
            ping_every: handles.config.monitor_ping_interval,
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
        }
    }

    /// Fails if a request sets an expiry on which the other members would act much too early.
    pub(super) async fn check(&self, request: &Request) -> Result<()> {
        let expire_at = match &request.change {
            Change::Claim(pin, _) => pin.options.expire_at,
            Change::Edit(edit) => edit.expire_at.unwrap_or(Time::ZERO),
            _ => return Ok(()),
        };
        if expire_at.is_zero() {
            return Ok(());
        }

        let ahead = Box::pin(self.lag()).await;
        check_expiry(expire_at, Time::now(), ahead)
    }

    /// Returns how far this peer's clock is behind half of the members whose clocks are known.
    async fn lag(&self) -> Duration {
        let others = self.placement.membership().other_writers();
        let (agreeing, doubtful): (Vec<PeerId>, Vec<PeerId>) =
            others.into_iter().partition(|peer| self.agrees(peer));

        let mut leads = vec![Duration(0); agreeing.len() + 1];
        if leads.len() <= doubtful.len() {
            let asked = doubtful.into_iter().map(|peer| self.lead_of(peer));
            leads.extend(join_all(asked).await.into_iter().flatten());
        }

        leads.sort_unstable();
        leads[leads.len() / 2]
    }

    /// Returns whether a member's latest ping shows that its clock is not ahead.
    fn agrees(&self, peer: &PeerId) -> bool {
        let membership = self.placement.membership();
        let margin = Duration(self.ping_every.0.saturating_mul(MAX_PING_INTERVALS));

        membership.agrees_on_time(peer)
            && self.monitor.clock_skew(peer).is_none()
            && membership.time_reached_by(peer) <= Time::now().add(margin)
    }

    /// Returns how far a member's clock is ahead at least, or `None` if that is unknown.
    async fn lead_of(&self, peer: PeerId) -> Option<Duration> {
        let membership = self.placement.membership();
        let lead =
            |time: Time| Duration(time.unix_nanos().saturating_sub(Time::now().unix_nanos()));

        if !membership.is_missing(&peer)
            && let Some(time) = self.members.time_on(peer, ASK_TIMEOUT).await
        {
            return Some(lead(time));
        }

        // A last contact in the future shows that this peer's clock has gone back.
        membership
            .silent_since(&peer)
            .map(lead)
            .filter(|it| it.0 > 0)
    }
}

/// Fails if a pin would expire much too early, given how far the other clocks are `ahead`.
fn check_expiry(expire_at: Time, now: Time, ahead: Duration) -> Result<()> {
    let lifetime = expire_at.unix_nanos().saturating_sub(now.unix_nanos());
    if ahead.0 <= 0 || ahead.0 < lifetime / TOLERANCE {
        return Ok(());
    }

    Err(Error::internal(format!(
        "the clock of this peer is {ahead} behind most members, so they would remove the pin too \
         early; correct the clock, or use another peer"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lag_that_matters_is_refused() {
        let now = Time::from_unix(1_700_000_000, 0);
        let expire_at = now.add(Duration::from_hours(100));

        for (hours, is_accepted) in [
            (-200, true),
            (0, true),
            (9, true),
            (11, false),
            (200, false),
        ] {
            let checked = check_expiry(expire_at, now, Duration::from_hours(hours));
            assert_eq!(checked.is_ok(), is_accepted, "{hours}");
        }
    }
}
