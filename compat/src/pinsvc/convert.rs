//! Conversions between the cluster's pins and statuses and those of the Pinning Service API.

use cluster_types::go::time::{Duration, Time};
use cluster_types::{self as types, Cid, PinOptions, ReplicaCount, Threshold, TrackerStatus};

use super::delegates;
use super::lookup::Found;
use super::types::{Filters, Pin, PinStatus, Status};

/// Returns the status of a pin. Clients delete failed pins, so any doubt counts as an unfinished
/// pin.
pub(super) fn status_of(count: &ReplicaCount) -> Status {
    let all_have_started =
        count.has_status(TrackerStatus::PINNING) && !count.has_status(TrackerStatus::PIN_QUEUED);
    let may_be_stored =
        count.has_status(TrackerStatus::PINNED) || count.has_status(TrackerStatus::CLUSTER_ERROR);

    if count.has(Threshold::Minimum) {
        Status::PINNED
    } else if all_have_started {
        Status::PINNING
    } else if count.n_trying() > 0 || count.is_undecided() {
        Status::QUEUED
    } else if may_be_stored {
        Status::PINNING
    } else {
        Status::FAILED
    }
}

/// Builds a recursive cluster pin with the default replication factors.
pub(super) fn to_cluster(pin: Pin, cid: Cid) -> types::Pin {
    let options = PinOptions {
        name: pin.name,
        origins: (!pin.origins.is_empty()).then_some(pin.origins),
        metadata: (!pin.meta.is_empty()).then_some(pin.meta),
        ..PinOptions::default()
    };
    types::Pin::with_options(cid, options)
}

/// Returns the status of a newly submitted pin. The caller fills in the delegates.
pub(super) fn submitted(pin: types::Pin) -> PinStatus {
    PinStatus {
        request_id: pin.cid,
        status: Status::QUEUED,
        created: list_time(pin.timestamp, &pin.cid),
        pin: Pin {
            cid: Some(pin.cid),
            name: pin.options.name,
            origins: pin.options.origins.unwrap_or_default(),
            meta: pin.options.metadata.unwrap_or_default(),
        },
        delegates: Vec::new(),
        details: String::new(),
    }
}

/// Returns the entry of a pin in a response.
pub(super) fn to_pin_status(cid: Cid, found: Found) -> PinStatus {
    let Found {
        info,
        status,
        details,
    } = found;
    let allocated = info
        .peer_map
        .into_values()
        .filter(|row| row.status != TrackerStatus::REMOTE);
    let delegates =
        delegates::choose(allocated.map(|row| (row.ipfs_peer_id, row.ipfs_peer_addresses)));

    let pin = Pin {
        cid: info.cid,
        name: info.name,
        origins: info.origins.unwrap_or_default(),
        meta: info.metadata.unwrap_or_default(),
    };
    PinStatus {
        request_id: cid,
        status,
        created: list_time(info.created, &cid),
        pin,
        delegates,
        details,
    }
}

/// Returns whether a pin matches the status, name, metadata and time filters.
pub(super) fn is_listed(
    Found { info, status, .. }: &Found,
    at: Time,
    filters: &Filters,
    before: Time,
) -> bool {
    filters.status.contains(*status)
        && is_after(at, filters.after)
        && is_before(at, before)
        && filters.match_pin(&info.name, info.metadata.as_ref())
}

/// Returns whether a pin's `created` time `at` is later than the `after` parameter. Clients send
/// back the `created` time of a pin, which they may have truncated to milliseconds or microseconds.
/// That pin must not match, so times are compared at the precision of the bound.
pub(super) fn is_after(at: Time, after: Time) -> bool {
    let unit = [MILLISECOND, 1000]
        .into_iter()
        .find(|unit| after.subsec_nanos().is_multiple_of(*unit));
    let precision = Duration(unit.map_or(1, i64::from));

    after.is_zero() || at >= after.add(precision)
}

/// Returns whether a pin's `created` time `at` satisfies the `before` parameter. As in Go, the
/// bound is inclusive if it is a whole second. A bound with a fraction is the `created` time of a
/// pin on the previous page, so it is exclusive.
pub(super) fn is_before(at: Time, before: Time) -> bool {
    if before.is_zero() {
        true
    } else if before.subsec_nanos() == 0 {
        at.truncate_to_secs() <= before
    } else {
        at < before
    }
}

/// Nanoseconds per millisecond. Some clients store times with only millisecond precision.
pub(super) const MILLISECOND: u32 = 1_000_000;

/// Returns the `created` time that the API reports for a pin, which is also the sort key of lists.
///
/// Clients request the next page by the `created` time of the oldest pin received, but the pinset
/// stores only whole seconds. To break ties, a fraction derived from the CID is added, which is the
/// same on all peers. It is at least one millisecond, so it stays nonzero in clients that truncate
/// to milliseconds.
pub(super) fn list_time(created: Time, cid: &Cid) -> Time {
    let span = u64::from(1_000_000_000 - MILLISECOND);
    let nanos = u64::from(MILLISECOND) + hash(cid) % span;
    created.truncate_to_secs().add(Duration(nanos as i64))
}

/// Hashes a CID with FNV-1a and a final mixing step. Clients' page cursors depend on the result, so
/// it must not change.
fn hash(cid: &Cid) -> u64 {
    let mut bytes = [0; 96];
    // The buffer fits any binary CID: version (1 byte), codec (10), hash code (10), digest length
    // (1) and digest (64).
    let len = cid.write_bytes(&mut bytes[..]).unwrap_or(0);

    let hash = bytes[..len]
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
        });
    let hash = (hash ^ hash >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^ hash >> 29
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_cid;

    use super::*;

    const CIDS: [&str; 2] = [
        "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq",
        "bafkreiardpf2hbld7fyvfdcq2gqfdgg4jffzwwaur5ht3uubb57ueqra4m",
    ];

    #[test]
    fn pin_fails_only_below_its_minimum_when_no_peer_is_trying() {
        use TrackerStatus as S;
        use types::{PeerId, Purpose, Replica, ReplicaReport};
        let cases = [
            ([S::PINNED, S::PINNED, S::PIN_ERROR], Status::PINNED),
            ([S::PINNED, S::PINNED, S::CLUSTER_ERROR], Status::PINNED),
            ([S::PINNED, S::PINNING, S::PIN_ERROR], Status::PINNING),
            ([S::PINNED, S::PIN_QUEUED, S::PIN_ERROR], Status::QUEUED),
            (
                [S::PINNED, S::CLUSTER_ERROR, S::CLUSTER_ERROR],
                Status::PINNING,
            ),
            ([S::CLUSTER_ERROR; 3], Status::PINNING),
            (
                [S::CLUSTER_ERROR, S::PIN_ERROR, S::PIN_ERROR],
                Status::PINNING,
            ),
            ([S::PINNED, S::PIN_ERROR, S::PIN_ERROR], Status::FAILED),
        ];
        let mut pin = types::Pin::new(Cid::default());
        pin.options.set_factors((2, 3));
        for (statuses, expected) in cases {
            let report = |status| {
                let replica = if status == S::PINNED {
                    Replica::Confirmed
                } else {
                    Replica::Missing
                };
                ReplicaReport::new(PeerId::random(), replica, status, String::new())
            };
            let count = ReplicaCount::of(&pin, statuses.map(report).into(), Purpose::Report);
            assert_eq!(status_of(&count), expected, "{statuses:?}");
        }
    }

    #[test]
    fn list_times_are_stable_and_within_creation_second() -> Result<(), cluster_types::CidError> {
        let created = Time::from_unix(1_700_000_000, 0);
        let times = CIDS.map(|cid| parse_cid(cid).map(|cid| list_time(created, &cid).to_string()));
        assert_eq!(times[0].as_deref(), Ok("2023-11-14T22:13:20.642751889Z"));
        assert_eq!(times[1].as_deref(), Ok("2023-11-14T22:13:20.871129654Z"));
        let cid = parse_cid(CIDS[0])?;
        assert_eq!(
            list_time(created.add(Duration(5)), &cid),
            list_time(created, &cid)
        );
        // The `created` time of a pin without a timestamp also gets a CID-derived fraction of a
        // second, because the zero time cannot serve as a page cursor.
        assert_eq!(
            list_time(Time::ZERO, &cid).to_string(),
            "0001-01-01T00:00:00.642751889Z"
        );
        Ok(())
    }

    #[test]
    fn before_is_inclusive_only_for_whole_seconds() {
        let at = Time::from_unix(100, 500_000_000);
        let cases = [
            (Time::ZERO, true),
            (Time::from_unix(99, 0), false),
            (Time::from_unix(100, 0), true),
            (Time::from_unix(100, 1), false),
            (at, false),
            (Time::from_unix(100, 500_000_001), true),
            (Time::from_unix(101, 0), true),
        ];
        for (before, expected) in cases {
            assert_eq!(is_before(at, before), expected, "{before}");
        }
    }
}
