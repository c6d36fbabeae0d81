//! No request of a restricted party changes what the users can do, see or restore.

use cluster_compat::api::{
    ClusterApi, Files as _, NameApi as _, Operations as _, PinRequest, Publication, Requester,
};
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::testing::chance::{Chance, histories};
use cluster_compat::types::{Party, Pin, PinEdit, PinOptions};
use tokio::time::sleep;

use crate::harness::{Content, Sim, mins, on, secs, simulate};

fn with_metadata(name: &str, value: String) -> PinOptions {
    PinOptions {
        name: name.to_owned(),
        metadata: Some([("note".to_owned(), value)].into()),
        ..on(&[0])
    }
}

/// Sends some requests of two secrets, through any entrance. It does not matter whether they
/// succeed.
async fn interfere(sim: &Sim, chance: &mut Chance, content: &Content) {
    for _ in 0..chance.below(4) {
        let api = sim
            .peer(0)
            .acting_for(Party::secret(["a", "b"][chance.below(2)]))
            .unwrap();
        // A control character takes six bytes in a mark.
        let value =
            ["x", "\u{1}"][chance.below(2)].repeat([0, 170_000, 1_040_000][chance.below(3)]);
        let expire_at = if chance.one_in(2) {
            Time::now().add(Duration::from_secs(2))
        } else {
            Time::ZERO
        };
        let pin = Pin::with_options(
            content.cid,
            PinOptions {
                expire_at,
                ..with_metadata("scratch", value)
            },
        );
        let _ = match chance.below(4) {
            0 => api.pin(pin).await.map(drop),
            1 => api
                .merge_pin(PinRequest::new(pin, Requester::User))
                .await
                .map(drop),
            2 => {
                api.release_pin_for(content.cid, Content::new(9).cid, Requester::User)
                    .await
            }
            _ => api.unpin(content.cid).await.map(drop),
        };
        sleep(if chance.one_in(2) { mins(6) } else { secs(1) }).await;
    }
}

#[test]
fn restricted_parties_change_nothing_that_the_users_can_do_or_restore() {
    histories("PARTY", 4, |seed| {
        simulate(seed, async {
            let sim = Sim::started(1).await;
            let mut chance = Chance::new(seed);
            let content = Content::new(0);
            let peer = sim.peer(0);
            let note = "n".repeat(500_000);
            sim.ipfs.put(0, &content);
            interfere(&sim, &mut chance, &content).await;
            sim.pin(0, &content, with_metadata("tax", String::new()))
                .await
                .unwrap();
            interfere(&sim, &mut chance, &content).await;
            let metadata = [("note".to_owned(), Some(note.clone()))].into();
            peer.edit(
                content.cid,
                PinEdit {
                    metadata,
                    ..PinEdit::default()
                },
            )
            .await
            .unwrap();
            interfere(&sim, &mut chance, &content).await;
            peer.unpin(content.cid).await.unwrap();
            interfere(&sim, &mut chance, &content).await;
            peer.view().restore_pin(content.cid, false).await.unwrap();
            let lead = peer
                .allocation(content.cid)
                .await
                .unwrap()
                .claims()
                .remove(0);
            assert_eq!(
                (lead.party, &lead.options.name[..]),
                (Party::users(), "tax")
            );
            assert!(lead.options.metadata.unwrap()["note"] == note);
            let version = Box::new(Pin::with_options(content.cid, on(&[0])));
            peer.view()
                .publish("site", None, Publication::Cid(version))
                .await
                .unwrap();
            let third = peer.acting_for(Party::secret("c")).unwrap();
            third
                .pin(Pin::with_options(
                    content.cid,
                    with_metadata("small", "x".into()),
                ))
                .await
                .unwrap();
        });
    });
}
