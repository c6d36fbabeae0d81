//! Tests for the `why` report on healthy, pending, failed, lost and unknown pins.

use cluster_types::{Party, PinOptions};

use super::*;

const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
const PEERS: [&str; 3] = [
    "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt",
    "12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3",
    "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M",
];

fn view() -> View {
    let now = Time::parse_rfc3339("2026-05-03T10:00:00Z").unwrap();
    View {
        width: Some(80),
        colour: false,
        absolute: false,
        has_variables: true,
        names: Default::default(),
        now,
    }
}

fn peer(at: usize, name: &str, fields: &str) -> String {
    format!(r#"{{"peer":"{}","peername":"{name}",{fields}}}"#, PEERS[at])
}

fn why(pin: bool, peers: &[String]) -> Why {
    let pin = if pin {
        format!(
            r#"{{"cid":"{CID}","name":"backup","type":"pin","replication_factor_min":2,"replication_factor_max":2,
                "max_depth":-1,"allocations":["{}","{}"],"timestamp":"2026-05-01T10:00:00Z"}}"#,
            PEERS[0], PEERS[1]
        )
    } else {
        "null".to_owned()
    };
    let metric = |at: usize, weight: u64| {
        format!(
            r#"{{"name":"freespace","peer":"{}","weight":{weight},"valid":true}}"#,
            PEERS[at]
        )
    };
    let text = format!(
        r#"{{"cid":"{CID}","pin":{pin},"peers":[{}],"choice":null,"metrics":[{},{}]}}"#,
        peers.join(","),
        metric(0, 1 << 31),
        metric(2, 1 << 30)
    );
    serde_json::from_str(&text).unwrap()
}

fn next(pin: bool, fields: &str) -> String {
    let well = peer(
        0,
        "a",
        r#""allocated":true,"member":true,"status":"pinned""#,
    );
    advice(&why(pin, &[well, peer(1, "b", fields)]), &[], &view()).join(" / ")
}

#[test]
fn replica_of_an_offline_peer_is_missing_as_in_the_audit() {
    let peers = [
        peer(
            0,
            "a",
            r#""allocated":true,"member":true,"status":"pinned""#,
        ),
        peer(1, "b", r#""allocated":true,"status":"cluster_error""#),
    ];
    for (factors, command) in [((-1, -1), "peers rm"), ((1, 2), "repin")] {
        let mut why = why(true, &peers);
        why.pin.as_mut().unwrap().options.set_factors(factors);
        assert!(
            page(&why, &[], &view()).contains("1 now; 1 missing"),
            "{factors:?}"
        );
        assert!(
            advice(&why, &[], &view())[0].contains(command),
            "{factors:?}"
        );
    }
}

#[test]
fn report_shows_replicas_allocations_and_next_steps() {
    let peers = [
        peer(
            0,
            "alpha",
            r#""allocated":true,"member":true,"status":"pinned","timestamp":"2026-05-01T10:00:05Z""#,
        ),
        peer(
            1,
            "beta",
            r#""allocated":true,"member":true,"status":"pin_error","timestamp":"2026-05-03T09:55:00Z",
            "error":"context deadline exceeded\u001b[2J","attempt_count":3,"next_try":"2026-05-03T10:12:00Z""#,
        ),
        peer(2, "gamma", r#""member":true,"status":"remote""#),
    ];
    let expected = "\
content   QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN
name      backup
pinset    in it since 2026-05-01 10:00:00 (2 d ago)
copies    1 now; 1 missing; wanted: 2

PEER   SHOULD  STATE      SINCE     TRIES  NEXT TRY
alpha  yes     pinned     47 h ago
beta   yes     pin_error  5 m ago   3      in 12 m
gamma  no      remote

beta: context deadline exceeded\\u{1b}[2J
chosen    by freespace; these are the current metrics, because the original ones
          are not stored (* was chosen)
          freespace: alpha* 2.1 GB, gamma 1.1 GB
next      beta: no reachable IPFS node has the content. Start a peer that has
          it, or add the files again with add --no-pin; the next try is in 12 m.
          To retry now, run recover $_. To remove the pin, run pin rm $_
";
    assert_eq!(page(&why(true, &peers), &[], &view()), expected);
}

#[test]
fn report_lists_the_claims_of_a_pin_with_marks() {
    let failed =
        r#""allocated":true,"member":true,"status":"pin_error","error":"context canceled""#;
    let mut why = why(true, &[peer(0, "a", failed)]);
    let pin = why.pin.as_mut().unwrap();
    let mut claims = pin.claims();
    let expire_at = Time::parse_rfc3339("2026-05-03T10:12:00Z").unwrap();
    let options = PinOptions {
        name: "site\n".to_owned(),
        expire_at,
        ..PinOptions::default()
    };
    claims.push(Claim::new(Party::from("token/ci".to_owned()), options));
    pin.set_claims(claims);
    let half = FetchPercentage::new(why.peers[0].peer, 2, Some(1024), Some(2048));
    assert!(lines(&why, &[half], &view(), 300).contains(" has 50% of 2.0 kB\n"));
    let report = lines(&why, &[], &view(), 300);
    let expected = "\
needed by the cluster's users: name backup; replicas 2
          the token \"ci\": name site\\n; expires 2026-05-03 10:12:00 (in 12 m)
";
    assert!(report.contains(expected), "{report}");
    assert!(
        report.contains("To remove the pin for everybody who needs it, run pin rm $_"),
        "{report}"
    );
}

#[test]
fn repin_is_not_suggested_without_a_replica() {
    let offline = peer(0, "a", r#""allocated":true,"status":"cluster_error""#);
    assert_eq!(
        advice(&why(true, &[offline]), &[], &view()),
        [
            "a: the peer is offline. Start it, or add the content again with add --no-pin, because no reachable peer has a replica"
        ]
    );
}

#[test]
fn cause_is_given_before_the_first_attempt_fails() {
    let holder = peer(
        0,
        "a",
        r#""allocated":true,"member":true,"status":"pinned""#,
    );
    let fetcher = peer(
        1,
        "b",
        r#""allocated":true,"member":true,"status":"pinning","attempt_count":1"#,
    );
    let next = |peers: &[String], blocks| {
        let progress = [FetchPercentage::new(
            PEERS[1].parse().unwrap(),
            blocks,
            None,
            None,
        )];
        advice(&why(true, peers), &progress, &view()).join(" / ")
    };
    let alone = std::slice::from_ref(&fetcher);
    assert!(next(alone, 0).contains("no reachable IPFS node has the content"));
    assert!(
        next(&[holder, fetcher.clone()], 0).contains("check that the IPFS daemons are connected")
    );
    assert_eq!(
        next(alone, 1),
        "b: is being fetched; in the shell: watch status $_ --until pinned"
    );
}

#[test]
fn advice_depends_on_the_peer_status() {
    let here = r#""allocated":true,"member":true,"#;
    for (fields, expected) in [
        (format!(r#"{here}"status":"pinned""#), "no action is needed"),
        (
            format!(r#"{here}"status":"pinning""#),
            "b: is being fetched; in the shell: watch status $_ --until pinned",
        ),
        (
            format!(r#"{here}"status":"unexpectedly_unpinned","error":"x""#),
            "b: the IPFS daemon has lost it; recover $_ pins it again",
        ),
        (
            format!(
                r#"{here}"status":"pin_error","error":"dial tcp 127.0.0.1:5001: connect: connection refused""#
            ),
            "b: the IPFS daemon does not respond. Start it; the pin will be retried. To retry now, run recover $_",
        ),
        (
            format!(
                r#"{here}"status":"cluster_error","error":"failed to dial b: connection refused""#
            ),
            "b: the peer cannot be reached. Start it, or run peers replace if it is lost",
        ),
        (
            format!(
                r#"{here}"status":"pin_error","error":"pin: open /a/blocks: no such file or directory""#
            ),
            "b: the pin will be retried. To retry now, run recover $_",
        ),
        (
            format!(r#"{here}"status":"cluster_error","error":"context deadline exceeded""#),
            "b: the peer does not respond; peers shows whether it is online",
        ),
        (
            r#""allocated":true,"status":"cluster_error","last_seen":"2026-05-03T09:00:00Z""#
                .to_owned(),
            "b: the peer is offline, last seen 1 h ago. Start it, or run repin $_ in the shell to allocate the pin to another peer",
        ),
    ] {
        assert_eq!(next(true, &fields), expected, "{fields}");
    }
    assert_eq!(
        next(false, r#""member":true,"status":"unpinned""#),
        "pin add $_ adds it to the pinset; find TEXT searches for other pins"
    );
    assert_eq!(
        next(false, r#""member":true,"status":"unpin_error""#),
        "b still has to unpin it; recover $_ retries now"
    );
}

#[test]
fn pin_without_space_gets_the_advice_itself() {
    let error = "pin: maximum storage limit exceeded";
    let advice = next(
        true,
        &format!(r#""allocated":true,"member":true,"status":"pin_error","error":"{error}""#),
    );
    assert!(
        advice.contains("\"ipfs gc\"") && advice.contains("\"up --storage\""),
        "{advice}"
    );
}
