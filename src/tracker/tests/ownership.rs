//! What the claims of tokens do to the pins that the operator has made on the daemon.

use cluster_types::{Claim, Party};
use store::pin_ownership;

use super::*;

fn claimed(mut pin: Pin, is_given_up: bool) -> Pin {
    let mut claim = Claim::new(Party::from("token/eva".to_owned()), pin.options.clone());
    claim.is_guest = true;
    if is_given_up {
        claim.give_up();
    }
    pin.set_claims(vec![claim]);
    pin
}

/// Writes or removes pin 1 as a consensus does, without telling the tracker.
fn write(lab: &Lab, pin: Option<Pin>) {
    let key = key::of_cid(&cid(1));
    let key = key.as_bytes();
    let now = pin.as_ref().map(pin_pb::encode);

    let written = kv::write(&*lab.pinset.0, |t| {
        let before = t.get(Table::Values, key)?.map(<[u8]>::to_vec);
        state::changed(t, key, before.as_deref(), now.as_deref())?;
        match &now {
            Some(now) => t.put(Table::Values, key, now)?,
            None => _ = t.delete(Table::Values, key)?,
        }
        outbox::enqueue(t, key)
    });
    written.unwrap();
}

async fn apply(lab: &Lab, pin: Option<Pin>) {
    write(lab, pin);
    lab.tracker.sync(&cid(1));
    wait_for("an empty outbox", async || lab.n_pending() == 0).await;
}

#[tokio::test]
async fn guest_leaves_the_daemon_as_it_was() {
    let check = async |held: Option<&'static str>, wanted: Pin| {
        let mut lab = lab().await;
        if let Some(kind) = held {
            lab.daemon.hold([cid(1)], kind);
        }
        let before = lab.daemon.kubo.pins();

        apply(&lab, Some(claimed(wanted.clone(), false))).await;
        lab.restart().await;
        write(&lab, Some(claimed(wanted, true)));
        apply(&lab, None).await;

        assert_eq!(lab.daemon.kubo.pins(), before);
        let record = kv::read(&*lab.pinset.0, |view| pin_ownership::get(view, &cid(1)));
        assert_eq!(record.unwrap(), None);
    };

    for held in [None, Some("direct"), Some("recursive")] {
        tokio::join!(check(held, pin(1)), check(held, remote_pin(1)));
    }
}

#[tokio::test]
async fn pin_that_the_upload_of_a_guest_has_made_is_removed() {
    let lab = lab().await;
    lab.daemon.hold([cid(1)], "recursive");
    lab.tracker.record_daemon_pin(cid(1), false).await.unwrap();

    write(&lab, Some(claimed(pin(1), true)));
    apply(&lab, None).await;
    assert!(!lab.daemon.holds(&cid(1)));
}

#[tokio::test]
async fn operator_removes_the_pin_of_the_daemon() {
    for last in [pin(1), claimed(pin(1), false)] {
        let lab = lab().await;
        lab.daemon.hold([cid(1)], "recursive");

        write(&lab, Some(claimed(pin(1), false)));
        write(&lab, Some(last));
        apply(&lab, None).await;
        assert!(!lab.daemon.holds(&cid(1)));
    }
}

#[tokio::test]
async fn removal_that_is_merged_before_its_reason_is_no_takedown() {
    let lab = lab().await;
    let db = &*lab.pinset.0;
    lab.daemon.hold([cid(1)], "recursive");
    write(&lab, Some(claimed(pin(1), false)));

    kv::write(db, |t| t.put(Table::Unfinished, b"node", b"")).unwrap();
    write(&lab, None);
    lab.tracker.shared.unpin(&cid(1)).await.unwrap_err();

    let given_up = pin_pb::encode(&claimed(pin(1), true));
    let merged = kv::write(db, |t| {
        t.clear(Table::Unfinished)?;
        state::removed::on_superseded_write(t, key::of_cid(&cid(1)).as_bytes(), &given_up)
    });
    merged.unwrap();
    apply(&lab, None).await;
    assert!(lab.daemon.holds(&cid(1)));
}
