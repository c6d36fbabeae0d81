//! Seeded properties of conditions, in clusters where some members do not respond.

use cluster_types::{PinOptions, parse_cid};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::tests::parse;
use super::*;

const N_SEEDS: u64 = 3000;

const PEERS: [&str; 3] = [
    "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt",
    "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M",
    "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM",
];

const REFUSED: &str = "Post \"http://127.0.0.1:5001\": dial tcp: connect: connection refused";

/// The states of an allocated member that responds.
const STATES: [(TrackerStatus, &str); 4] = [
    (TrackerStatus::PINNED, ""),
    (TrackerStatus::PINNED, ""),
    (TrackerStatus::PINNING, ""),
    (TrackerStatus::PIN_ERROR, "no peer has served a block"),
];

/// Comparisons whose operator has a negated form.
const EQUALITIES: [(&str, &str, &str); 20] = [
    ("status", "=", "pinned"),
    ("status", "=", "pinning"),
    ("status", "=", "error"),
    ("status", "=", "pin_error"),
    ("status", "=", "cluster_error"),
    ("error", "~", "block"),
    ("error", "~", "refused"),
    ("copies", "=", "0"),
    ("copies", "=", "2"),
    ("name", "=", "a"),
    ("name", "~", "b"),
    ("size", "=", "5"),
    ("peer", "=", PEERS[0]),
    ("created", "=", "2026-05-01"),
    ("age", "=", "1d"),
    ("expires", "=", "never"),
    ("expires", "=", "2026-05-01"),
    ("min", "=", "0"),
    ("type", "=", "pin"),
    ("meta.team", "=", "ops"),
];

const ORDERS: [&str; 4] = ["copies<1", "copies<3", "copies>=2", "size>1"];

/// One pin, with its true status and with the status that the shell receives.
struct World {
    pin: Pin,
    file: FileInfo,
    actual: GlobalPinInfo,
    reported: GlobalPinInfo,
    n_offline: usize,
}

impl World {
    fn new(random: &mut StdRng) -> Self {
        let options = PinOptions {
            name: ["a", "b"].choose(random).unwrap().to_string(),
            ..PinOptions::default()
        };
        let mut pin = Pin::with_options(parse_cid("bafkqaaa").unwrap(), options);
        let day = parse_date("2026-05-01").unwrap();
        pin.timestamp = *[Time::ZERO, day].choose(random).unwrap();
        pin.options.expire_at = *[Time::ZERO, day].choose(random).unwrap();

        let peers = PEERS.map(|peer| peer.parse::<PeerId>().unwrap());
        let allocated = &peers[..random.random_range(0..=peers.len())];
        pin.allocations = Some(allocated.to_vec());

        let empty = GlobalPinInfo {
            allocations: pin.allocations.clone(),
            ..GlobalPinInfo::default()
        };
        let mut world = Self {
            pin,
            file: FileInfo {
                size: *[None, Some(5), Some(6)].choose(random).unwrap(),
                ..FileInfo::default()
            },
            actual: empty.clone(),
            reported: empty,
            n_offline: 0,
        };
        for peer in &peers {
            let is_allocated = allocated.is_empty() || allocated.contains(peer);
            world.add_member(peer, is_allocated, random);
        }
        world
    }

    fn add_member(&mut self, peer: &PeerId, is_allocated: bool, random: &mut StdRng) {
        let row = |(status, error): (TrackerStatus, &str)| {
            let row = serde_json::json!({ "status": status.to_string(), "error": error });
            serde_json::from_value::<PinInfoShort>(row).unwrap()
        };
        let state = if is_allocated {
            *STATES.choose(random).unwrap()
        } else {
            (TrackerStatus::REMOTE, "")
        };
        self.actual.add_view(peer, row(state));

        let reported = match random.random_range(0..8) {
            0 => {
                self.n_offline += 1;
                return;
            }
            1 => (TrackerStatus::CLUSTER_ERROR, REFUSED),
            2 if is_allocated => (TrackerStatus::PIN_ERROR, REFUSED),
            _ => state,
        };
        self.reported.add_view(peer, row(reported));
    }

    /// Returns whether a condition lists the pin, and whether it removes it.
    fn select(&self, condition: &str, info: &GlobalPinInfo, n_offline: usize) -> (bool, bool) {
        let filter = parse(condition).unwrap();
        let subject = Subject {
            cid: self.pin.cid,
            pin: Some(&self.pin),
            file: Some(&self.file),
            info: Some(info),
            names: &Names::default(),
            now: parse_date("2026-05-02").unwrap(),
        };

        let is_listed = filter.matches(&subject);
        let is_certain = filter.is_certain(&subject, &Responses::of(info, n_offline));
        (is_listed, is_listed && is_certain)
    }
}

fn condition(random: &mut StdRng, depth: u32) -> String {
    let n_forms = if depth == 0 { 3 } else { 6 };
    let (field, op, value) = EQUALITIES.choose(random).unwrap();

    match random.random_range(0..n_forms) {
        0 => format!("{field}{op}{value}"),
        1 => format!("{field}!{op}{value}"),
        2 => ORDERS.choose(random).unwrap().to_string(),
        3 => format!("not ({})", condition(random, depth - 1)),
        form => {
            let keyword = if form == 4 { "and" } else { "or" };
            let left = condition(random, depth - 1);
            let right = condition(random, depth - 1);
            format!("({left}) {keyword} ({right})")
        }
    }
}

#[test]
fn silence_never_adds_a_pin_to_a_removal() {
    let mut n_kept = 0;
    let mut n_removed = 0;
    for seed in 0..N_SEEDS {
        let random = &mut StdRng::seed_from_u64(seed);
        let world = World::new(random);
        let condition = condition(random, 2);

        let (is_true, is_due) = world.select(&condition, &world.actual, 0);
        assert_eq!(is_true, is_due, "seed {seed}: {condition}");

        let (is_listed, is_removed) = world.select(&condition, &world.reported, world.n_offline);
        assert!(is_true || !is_removed, "seed {seed}: {condition}");
        n_kept += u32::from(is_listed && !is_true);
        n_removed += u32::from(is_removed && world.n_offline > 0);
    }
    assert!(n_kept > 50 && n_removed > 50, "{n_kept}, {n_removed}");
}

#[test]
fn negated_operator_agrees_with_not() {
    for seed in 0..N_SEEDS {
        let random = &mut StdRng::seed_from_u64(seed);
        let world = World::new(random);
        let (field, op, value) = EQUALITIES.choose(random).unwrap();

        let select = |text: String| world.select(&text, &world.reported, world.n_offline);
        assert_eq!(
            select(format!("{field}!{op}{value}")),
            select(format!("not {field}{op}{value}")),
            "seed {seed}: {field}!{op}{value}"
        );
    }
}

#[test]
fn filtered_statuses_give_the_same_list_as_all() {
    for seed in 0..N_SEEDS {
        let random = &mut StdRng::seed_from_u64(seed);
        let world = World::new(random);
        let condition = format!("status=pin_error and ({})", condition(random, 1));

        let wanted = parse(&condition).unwrap().statuses();
        let mut filtered = world.reported.clone();
        filtered
            .peer_map
            .retain(|_, row| row.status.matches(wanted));
        assert_eq!(
            world.select(&condition, &filtered, 0).0,
            world.select(&condition, &world.reported, 0).0,
            "seed {seed}: {condition}"
        );
    }
}
