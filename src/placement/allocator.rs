//! The allocator: chooses the peers that should hold a pin.
//!
//! [`allocate`] computes how many peers are missing to satisfy the replication factors, and the
//! `balanced` order decides which peers are added. It is a pure function of metrics and peer lists;
//! the caller filters out expired metrics. The Go implementation leaves the order of equal peers
//! unspecified. Here ties are broken by a hash of the CID and the peer id, so every peer computes
//! the same result and pins are spread evenly over equal peers.
//!
//! ```text
//!   metrics by name ──► groups: current · preferred · candidates ──► partition trees ──► peers, round robin
//! ```

use std::collections::BTreeMap;

use blake2::digest::consts::U16;
use blake2::{Blake2b, Digest as _};
use cluster_types::api::space::NOT_ENOUGH_PEERS;
use cluster_types::{Cid, Metric, PeerId};
use tracing::{debug, error};

/// The reason why an allocation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The replication factors are unset or invalid: their sum is zero.
    #[error("bad replication factors: {min}/{max}")]
    BadFactors {
        /// Minimum replication factor.
        min: i64,
        /// Maximum replication factor.
        max: i64,
    },
    /// Too few peers are available to reach the minimum replication factor.
    #[error(
        "{NOT_ENOUGH_PEERS}. Needed at least: {needed}. Wanted at most: {wanted}. \
         Available candidates: {available}. See logs for more info."
    )]
    NotEnough {
        /// Number of additional peers needed to reach the minimum replication factor.
        needed: i64,
        /// Number of additional peers needed to reach the maximum replication factor.
        wanted: i64,
        /// Number of peers that could take a replica.
        available: usize,
    },
}

/// Input of [`allocate`].
pub struct AllocateArgs<'a> {
    /// The CID to allocate. It breaks ties between equal peers and appears in the log.
    pub cid: &'a Cid,
    /// Minimum replication factor. If both factors are -1, the pin is allocated to every peer.
    pub min: i64,
    /// Maximum replication factor.
    pub max: i64,
    /// The current allocations. Empty if the pin is new or was allocated to every peer.
    pub current: &'a [PeerId],
    /// The currently allocated peers that are known to have the complete content. They count as
    /// replicas even without metrics (a peer with a full disk publishes none), and are the last to
    /// be dropped if there are too many replicas.
    pub complete: &'a [PeerId],
    /// Peers that must not be chosen.
    pub blacklist: &'a [PeerId],
    /// Peers that the user wants to be chosen first (`user_allocations`).
    pub preferred: &'a [PeerId],
    /// The latest valid metric of each peer, for every metric name in `allocate_by`, in that order.
    pub metrics: &'a [(String, Vec<Metric>)],
    /// Whether a peer may hold pins at all (`pin_only_on_trusted_peers`,
    /// `pin_only_on_untrusted_peers`).
    pub is_eligible: &'a dyn Fn(&PeerId) -> bool,
}

/// Returns the peers that should hold a pin. An empty list means every peer.
pub fn allocate(args: &AllocateArgs<'_>) -> Result<Vec<PeerId>, Error> {
    let min = args.min;
    let max = args.max;
    if min.saturating_add(max) == 0 {
        return Err(Error::BadFactors { min, max });
    }
    if min < 0 && max < 0 {
        return Ok(Vec::new());
    }

    let groups = Groups::of(args);
    let n_current = i64::try_from(groups.current.len()).unwrap_or(i64::MAX);
    let needed = min - n_current;
    let wanted = max - n_current;
    debug!(target: "cluster", cid = %args.cid, n_current, needed, wanted, "allocating");

    if wanted < 0 {
        return Ok(drop_surplus(args, &groups.current));
    }
    if needed <= 0 {
        return Ok(args.current.to_vec());
    }

    let available: Vec<PeerId> = groups
        .preferred
        .keys()
        .chain(groups.candidates.keys())
        .copied()
        .collect();
    if i64::try_from(available.len()).unwrap_or(i64::MAX) < needed {
        return Err(not_enough(args.cid, needed, wanted, &available));
    }

    let mut ordered = order(args.metrics, &groups.preferred);
    ordered.extend(order(args.metrics, &groups.candidates));
    if i64::try_from(ordered.len()).unwrap_or(i64::MAX) < needed {
        return Err(not_enough(args.cid, needed, wanted, &ordered));
    }

    let n_new = usize::try_from(wanted).unwrap_or(0).min(ordered.len());
    if groups.current.is_empty() {
        ordered.truncate(n_new);
        return Ok(ordered);
    }

    let zones = zones(args);
    let mut chosen: Vec<PeerId> = groups.current.into_keys().collect();
    let n_wanted = chosen.len() + n_new;
    let (preferred, others) = ordered
        .into_iter()
        .partition(|peer| groups.preferred.contains_key(peer));
    for candidates in [preferred, others] {
        let n_missing = n_wanted - chosen.len();
        chosen.extend(spread(candidates, &chosen, n_missing, |peer| &zones[peer]));
    }
    Ok(chosen)
}

/// Returns the `args.max` current peers that keep their replicas, preferring complete ones.
fn drop_surplus(args: &AllocateArgs<'_>, current: &Peers) -> Vec<PeerId> {
    let n_kept = usize::try_from(args.max).unwrap_or(0);
    let zones = zones(args);
    let (complete, others) = in_tie_break_order(current)
        .into_iter()
        .partition(|peer| args.complete.contains(peer));

    let mut kept = spread(complete, &[], n_kept, |peer| &zones[peer]);
    let n_missing = n_kept - kept.len();
    kept.extend(spread(others, &kept, n_missing, |peer| &zones[peer]));
    kept
}

/// The failure domain of a peer: the values of its partitionable metrics (its tags), from the
/// widest to the narrowest.
pub type Zone = Vec<String>;

/// Counts how many of the `others` share a failure domain with `zone`. The result has one count per
/// level, for example same region, then same region and rack. Lower counts mean a better spread.
pub fn crowding<'a>(zone: &Zone, others: impl Iterator<Item = &'a Zone>) -> Vec<usize> {
    let mut counts = vec![0; zone.len()];
    for other in others {
        let n_shared = zone.iter().zip(other).take_while(|(a, b)| a == b).count();
        for count in &mut counts[..n_shared] {
            *count += 1;
        }
    }
    counts
}

/// Greedily chooses up to `n` candidates, each from the failure domain that has the fewest replicas
/// so far, counting `staying` and the earlier choices. Ties go to the earlier candidate.
pub fn spread<'a>(
    mut candidates: Vec<PeerId>,
    staying: &[PeerId],
    n: usize,
    zone_of: impl Fn(&PeerId) -> &'a Zone,
) -> Vec<PeerId> {
    let mut chosen = Vec::new();
    while chosen.len() < n {
        let crowded = |at: &usize| {
            crowding(
                zone_of(&candidates[*at]),
                staying.iter().chain(&chosen).map(&zone_of),
            )
        };
        let Some(best) = (0..candidates.len()).min_by_key(crowded) else {
            break;
        };
        chosen.push(candidates.remove(best));
    }
    chosen
}

/// Returns the failure domains of the currently allocated peers and of all peers that have metrics.
fn zones(args: &AllocateArgs<'_>) -> BTreeMap<PeerId, Zone> {
    let mut zones: BTreeMap<PeerId, Zone> = args
        .current
        .iter()
        .map(|peer| (*peer, Zone::new()))
        .collect();

    for metric in args.metrics.iter().flat_map(|(_, metrics)| metrics) {
        let Some(peer) = metric.peer else { continue };
        let zone = zones.entry(peer).or_default();
        if metric.partitionable {
            zone.push(metric.value.clone());
        }
    }

    zones
}

/// Returns the peers that could take an additional replica, best first.
pub fn candidates(args: &AllocateArgs<'_>) -> Vec<PeerId> {
    let groups = Groups::of(args);
    let mut ordered = order(args.metrics, &groups.preferred);
    ordered.extend(order(args.metrics, &groups.candidates));
    ordered
}

/// A set of peers, each with its tie-breaking hash.
type Peers = BTreeMap<PeerId, TieBreaker>;

/// A hash of a CID and a peer id, which orders peers that are otherwise equal.
type TieBreaker = [u8; 16];

fn tie_breaker(cid: &[u8], peer: &PeerId) -> TieBreaker {
    Blake2b::<U16>::new()
        .chain_update(cid)
        .chain_update(peer.to_bytes())
        .finalize()
        .into()
}

/// Sorts peers by the hash that breaks ties between equally good allocation candidates.
fn in_tie_break_order(peers: &Peers) -> Vec<PeerId> {
    let mut tie_breakers: Vec<(TieBreaker, PeerId)> = peers
        .iter()
        .map(|(peer, tie_breaker)| (*tie_breaker, *peer))
        .collect();
    tie_breakers.sort_unstable();
    tie_breakers.into_iter().map(|(_, peer)| peer).collect()
}

/// Logs the available candidates and builds [`Error::NotEnough`]. Go: `allocate.go`,
/// `allocationError`.
fn not_enough(cid: &Cid, needed: i64, wanted: i64, available: &[PeerId]) -> Error {
    error!(target: "cluster", routine = true, "Not enough candidates to allocate {cid}:");
    error!(target: "cluster", routine = true, "  Needed: {needed}");
    error!(target: "cluster", routine = true, "  Wanted: {wanted}");
    error!(target: "cluster", routine = true, "  Available candidates: {}:", available.len());
    for peer in available {
        error!(target: "cluster", routine = true, "    - {peer}");
    }
    Error::NotEnough {
        needed,
        wanted,
        available: available.len(),
    }
}

/// The eligible peers in three groups: already allocated, preferred by the user, and other
/// candidates. Peers that lack one of the metrics are left out.
struct Groups {
    current: Peers,
    preferred: Peers,
    candidates: Peers,
}

impl Groups {
    fn of(args: &AllocateArgs<'_>) -> Self {
        let mut n_metrics: BTreeMap<PeerId, usize> = BTreeMap::new();
        for metric in args.metrics.iter().flat_map(|(_, metrics)| metrics) {
            if let Some(peer) = metric.peer {
                *n_metrics.entry(peer).or_default() += 1;
            }
        }

        for holder in args
            .complete
            .iter()
            .filter(|peer| args.current.contains(peer))
        {
            n_metrics.insert(*holder, args.metrics.len());
        }

        let mut groups = Self {
            current: Peers::new(),
            preferred: Peers::new(),
            candidates: Peers::new(),
        };

        let cid = args.cid.to_bytes();
        for (peer, n) in n_metrics {
            let is_usable = n == args.metrics.len()
                && !args.blacklist.contains(&peer)
                && (args.is_eligible)(&peer);
            if !is_usable {
                continue;
            }

            let group = if args.current.contains(&peer) {
                &mut groups.current
            } else if args.preferred.contains(&peer) {
                &mut groups.preferred
            } else {
                &mut groups.candidates
            };
            group.insert(peer, tie_breaker(&cid, &peer));
        }

        groups
    }
}

/// Sorts `peers` in the `balanced` order: peers are grouped by metric value (such as a tag), and
/// the groups take turns to supply the next peer.
fn order(metrics: &[(String, Vec<Metric>)], peers: &Peers) -> Vec<PeerId> {
    let Some(mut root) = Level::build(metrics, peers) else {
        return Vec::new();
    };
    std::iter::from_fn(|| root.draw()).collect()
}

/// One level of the partition tree: peers partitioned by one metric, and the round-robin position.
struct Level {
    partitions: Vec<Partition>,
    next: usize,
}

struct Partition {
    value: String,
    weight: i64,
    /// Total weight of this partition (peers with the same metric value) and of all partitions
    /// nested in it.
    aggregate: i64,
    contents: Contents,
}

enum Contents {
    /// The peers of this partition that the round robin has not chosen yet, in reverse order.
    Peers(Vec<PeerId>),
    Level(Level),
}

/// Returns the weight of a metric. Negative free space counts as the maximum: Go peers report it
/// for an IPFS daemon without a storage limit, whose free space overflows the signed field.
fn weight_of(metric: &Metric) -> i64 {
    if metric.name == "freespace" && metric.weight < 0 {
        i64::MAX
    } else {
        metric.weight
    }
}

/// The peers that share a value of one metric, and the sum of their weights.
struct ValueGroup {
    value: String,
    weight: i64,
    peers: Peers,
}

/// Groups `peers` by their values in `samples`. Peers without a sample are left out.
fn group_by_value(samples: &[Metric], peers: &Peers) -> Vec<ValueGroup> {
    let mut groups: Vec<ValueGroup> = Vec::new();
    let mut index_of_value: BTreeMap<&str, usize> = BTreeMap::new();
    for metric in samples {
        let Some((peer, tie_breaker)) = metric.peer.and_then(|peer| peers.get_key_value(&peer))
        else {
            continue;
        };

        // Peers with equal values are grouped only if the metric is partitionable. Otherwise
        // three peers with 100 free bytes each would outweigh one with 200.
        if metric.partitionable {
            let index = *index_of_value.entry(&metric.value).or_insert(groups.len());
            if let Some(group) = groups.get_mut(index) {
                group.weight = group.weight.saturating_add(weight_of(metric));
                group.peers.insert(*peer, *tie_breaker);
                continue;
            }
        }

        groups.push(ValueGroup {
            value: metric.value.clone(),
            weight: weight_of(metric),
            peers: Peers::from([(*peer, *tie_breaker)]),
        });
    }
    groups
}

impl Partition {
    /// Creates the partition of a group, whose peers are partitioned further by `deeper` metrics.
    fn build(group: ValueGroup, deeper: &[(String, Vec<Metric>)]) -> Self {
        let mut aggregate = group.weight;
        let contents = match Level::build(deeper, &group.peers) {
            Some(level) => {
                let below = level.partitions.iter().map(|partition| partition.aggregate);
                aggregate = aggregate.saturating_add(below.fold(0, i64::saturating_add));
                Contents::Level(level)
            }
            None => Contents::Peers(in_tie_break_order(&group.peers).into_iter().rev().collect()),
        };

        Self {
            value: group.value,
            weight: group.weight,
            aggregate,
            contents,
        }
    }
}

impl Level {
    /// Builds the partition tree of `peers`. Returns `None` if `metrics` is empty.
    fn build(metrics: &[(String, Vec<Metric>)], peers: &Peers) -> Option<Self> {
        let ((_, samples), deeper) = metrics.split_first()?;

        let mut partitions: Vec<(TieBreaker, Partition)> = group_by_value(samples, peers)
            .into_iter()
            .filter_map(|group| {
                let first = *group.peers.values().min()?;
                Some((first, Partition::build(group, deeper)))
            })
            .collect();
        partitions.sort_by(|(first_a, a), (first_b, b)| {
            (b.weight.cmp(&a.weight))
                .then(b.aggregate.cmp(&a.aggregate))
                .then_with(|| a.value.as_bytes().cmp(b.value.as_bytes()))
                .then(first_a.cmp(first_b))
        });

        Some(Self {
            partitions: partitions
                .into_iter()
                .map(|(_, partition)| partition)
                .collect(),
            next: 0,
        })
    }

    /// Removes and returns the next peer in round-robin order, or `None` if all have been drawn.
    fn draw(&mut self) -> Option<PeerId> {
        let n_partitions = self.partitions.len();
        for _ in 0..n_partitions {
            let partition = self.partitions.get_mut(self.next)?;
            self.next = (self.next + 1) % n_partitions;

            let peer = match &mut partition.contents {
                Contents::Peers(peers) => peers.pop(),
                Contents::Level(level) => level.draw(),
            };
            if peer.is_some() {
                return peer;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::testing::samples::peer;

    use super::*;

    fn metric(name: &str, n: u8, value: &str, weight: i64, partitionable: bool) -> Metric {
        Metric {
            name: name.into(),
            peer: Some(peer(n)),
            value: value.into(),
            expire: i64::MAX,
            valid: true,
            weight,
            partitionable,
            received_at: 0,
        }
    }

    fn freespace(free: &[(u8, i64)]) -> (String, Vec<Metric>) {
        let metrics = free
            .iter()
            .map(|(n, w)| metric("freespace", *n, &w.to_string(), *w, false))
            .collect();
        ("freespace".into(), metrics)
    }

    fn groups(tags: &[(u8, &str)]) -> (String, Vec<Metric>) {
        (
            "tag:group".into(),
            tags.iter()
                .map(|(n, tag)| metric("tag:group", *n, tag, 0, true))
                .collect(),
        )
    }

    #[derive(Default)]
    struct Request {
        min: i64,
        max: i64,
        current: Vec<u8>,
        complete: Vec<u8>,
        blacklist: Vec<u8>,
        preferred: Vec<u8>,
        metrics: Vec<(String, Vec<Metric>)>,
        ineligible: Vec<u8>,
    }

    fn peers(list: &[u8]) -> Vec<PeerId> {
        list.iter().map(|n| peer(*n)).collect()
    }

    fn run_allocate(request: &Request) -> Result<Vec<u8>, String> {
        let cid = Cid::default();
        let current = peers(&request.current);
        let blacklist = peers(&request.blacklist);
        let preferred = peers(&request.preferred);
        let ineligible = peers(&request.ineligible);
        let result = allocate(&AllocateArgs {
            cid: &cid,
            min: request.min,
            max: request.max,
            current: &current,
            complete: &peers(&request.complete),
            blacklist: &blacklist,
            preferred: &preferred,
            metrics: &request.metrics,
            is_eligible: &|peer| !ineligible.contains(peer),
        });
        let number = |chosen: PeerId| (0..=255).find(|n| peer(*n) == chosen).unwrap();
        result
            .map(|chosen| chosen.into_iter().map(number).collect())
            .map_err(|e| e.to_string())
    }

    #[track_caller]
    fn check(request: &Request, expected: &[u8]) {
        assert_eq!(run_allocate(request).as_deref(), Ok(expected));
    }

    /// Sorts peers by their tie-breaking hash for the CID of these tests.
    fn in_tie_break_order(list: &[u8]) -> Vec<u8> {
        let mut list = list.to_vec();
        list.sort_by_key(|n| tie_breaker(&Cid::default().to_bytes(), &peer(*n)));
        list
    }

    fn equal_peers(n: u8) -> Vec<(String, Vec<Metric>)> {
        vec![freespace(&(1..=n).map(|n| (n, 100)).collect::<Vec<_>>())]
    }

    #[test]
    fn peers_are_drawn_in_turn_from_nested_partitions() {
        let regions = [
            (1, "a-us"),
            (2, "a-us"),
            (3, "b-eu"),
            (4, "b-eu"),
            (5, "b-eu"),
            (6, "c-au"),
            (7, "c-au"),
        ];
        let zones = [
            (1, "us1"),
            (2, "us2"),
            (3, "eu1"),
            (4, "eu1"),
            (5, "eu2"),
            (6, "au1"),
            (7, "au1"),
        ];
        let free = [
            (1, 100),
            (2, 500),
            (3, 200),
            (4, 400),
            (5, 10),
            (6, 50),
            (7, 600),
        ];
        let pinqueue = |n| if n == 7 { ("1", -1) } else { ("0", 0) };
        let metrics = vec![
            (
                "region".into(),
                regions
                    .map(|(n, v)| metric("region", n, v, 0, true))
                    .to_vec(),
            ),
            (
                "az".into(),
                zones.map(|(n, v)| metric("az", n, v, 0, true)).to_vec(),
            ),
            (
                "pinqueue".into(),
                (1..=7)
                    .map(|n| metric("pinqueue", n, pinqueue(n).0, pinqueue(n).1, true))
                    .collect(),
            ),
            freespace(&free),
        ];
        check(
            &Request {
                min: 7,
                max: 7,
                metrics,
                ..Request::default()
            },
            &[6, 4, 2, 7, 5, 1, 3],
        );
    }

    #[test]
    fn allocation_aims_for_max_and_accepts_min() {
        let request = Request {
            min: 1,
            max: 3,
            metrics: equal_peers(5),
            ..Request::default()
        };
        check(&request, &in_tie_break_order(&[1, 2, 3, 4, 5])[..3]);
        check(
            &Request {
                min: 1,
                max: 5,
                metrics: equal_peers(3),
                ..Request::default()
            },
            &in_tie_break_order(&[1, 2, 3]),
        );
    }

    #[test]
    fn too_few_peers_are_an_error_that_names_the_numbers() {
        let error = run_allocate(&Request {
            min: 4,
            max: 4,
            metrics: equal_peers(3),
            ..Request::default()
        });
        let text = "not enough peers to allocate CID. Needed at least: 4. Wanted at most: 4. Available candidates: \
                    3. See logs for more info.";
        assert_eq!(error, Err(text.into()));
        let error = run_allocate(&Request {
            metrics: equal_peers(3),
            ..Request::default()
        });
        assert_eq!(error, Err("bad replication factors: 0/0".into()));
    }

    #[test]
    fn lowering_max_trims_the_current_peers() {
        let request = Request {
            min: 1,
            max: 2,
            current: vec![5, 4, 3, 2, 1],
            metrics: equal_peers(5),
            ..Request::default()
        };
        let all = in_tie_break_order(&[1, 2, 3, 4, 5]);
        check(&request, &all[..2]);
        // A peer that has the content is kept even though it is last in the tie-breaking order.
        check(
            &Request {
                complete: vec![all[4]],
                ..request
            },
            &[all[4], all[0]],
        );
    }

    #[test]
    fn many_pins_are_spread_over_equal_peers() {
        let all = peers(&[1, 2, 3, 4, 5]);
        let metrics = equal_peers(5);
        let mut n_pins = BTreeMap::<PeerId, usize>::new();
        for n in 0..200_u8 {
            let cid = Cid::new_v1(0x55, multihash::Multihash::wrap(0, &[n]).unwrap());
            for current in [&all[..], &[]] {
                let args = AllocateArgs {
                    cid: &cid,
                    min: 1,
                    max: 1,
                    current,
                    complete: &[],
                    blacklist: &[],
                    preferred: &[],
                    metrics: &metrics,
                    is_eligible: &|_| true,
                };
                *n_pins.entry(allocate(&args).unwrap()[0]).or_default() += 1;
            }
        }
        assert!(
            n_pins.len() == 5 && n_pins.values().all(|n| (40..=120).contains(n)),
            "{n_pins:?}"
        );
    }

    #[test]
    fn allocations_are_unchanged_while_min_peers_are_healthy() {
        let request = Request {
            min: 2,
            max: 3,
            current: vec![9, 2, 1],
            metrics: equal_peers(5),
            ..Request::default()
        };
        check(&request, &[9, 2, 1]);
        check(
            &Request {
                preferred: vec![4, 5],
                ..request
            },
            &[9, 2, 1],
        );
    }

    #[test]
    fn below_min_dead_and_blacklisted_peers_are_replaced() {
        let request = Request {
            min: 3,
            max: 3,
            current: vec![9, 2, 1],
            blacklist: vec![9],
            metrics: equal_peers(5),
            ..Request::default()
        };
        let new = in_tie_break_order(&[3, 4, 5])[0];
        check(&request, &[1, 2, new]);
        let [a, b] = in_tie_break_order(&[4, 5])[..] else {
            panic!("expected two peers")
        };
        check(
            &Request {
                blacklist: vec![1, 3],
                ..request
            },
            &[2, a, b],
        );
    }

    #[test]
    fn preferred_peers_come_first_and_are_topped_up() {
        let request = Request {
            min: 1,
            max: 3,
            preferred: vec![5, 4],
            metrics: equal_peers(5),
            ..Request::default()
        };
        let [a, b] = in_tie_break_order(&[4, 5])[..] else {
            panic!("expected two peers")
        };
        check(&request, &[a, b, in_tie_break_order(&[1, 2, 3])[0]]);
        check(&Request { max: 1, ..request }, &[a]);
    }

    #[test]
    fn peers_without_every_metric_are_ignored() {
        let metrics = vec![
            groups(&[(1, "default"), (2, "default"), (3, "default")]),
            freespace(&[(1, 10), (3, 20)]),
        ];
        check(
            &Request {
                min: 1,
                max: 3,
                preferred: vec![2],
                metrics: metrics.clone(),
                ..Request::default()
            },
            &[3, 1],
        );
        let error = run_allocate(&Request {
            min: 2,
            max: 2,
            current: vec![2],
            ineligible: vec![3],
            metrics,
            ..Request::default()
        });
        assert!(error.is_err_and(|text| {
            text.contains("Needed at least: 2. Wanted at most: 2. Available candidates: 1.")
        }));
    }

    #[test]
    fn every_group_gets_one_replica_before_any_gets_two() {
        let metrics = vec![
            groups(&[(1, "a"), (2, "a"), (3, "b"), (4, "b")]),
            freespace(&[(1, 400), (2, 300), (3, 10), (4, 20)]),
        ];
        check(
            &Request {
                min: 2,
                max: 2,
                metrics,
                ..Request::default()
            },
            &[1, 4],
        );
    }

    #[test]
    fn equal_free_space_does_not_add_up() {
        let metrics = vec![freespace(&[(1, 100), (2, 100), (3, 100), (4, 200)])];
        check(
            &Request {
                min: 1,
                max: 1,
                metrics,
                ..Request::default()
            },
            &[4],
        );
    }

    #[test]
    fn pin_everywhere_has_empty_allocations() {
        check(
            &Request {
                min: -1,
                max: -1,
                current: vec![1],
                metrics: equal_peers(3),
                ..Request::default()
            },
            &[],
        );
    }
}
