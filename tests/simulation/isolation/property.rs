//! The isolation property: no party can change the pin of another.
//!
//! The *subject* sends each of its requests for two CIDs. Another party sends its own requests for
//! only one of them, the *shared* one, while a peer goes offline and returns. The shared pin must
//! never be weaker than the *control*, and the two must be equal once the other party has left.
//!
//! The simulation and the tests with Raft processes both include this file.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::{ClusterApi, Result};
use cluster_compat::go::time::{self, Time};
use cluster_compat::testing::chance::Chance;
use cluster_compat::types::{
    Cid, Claim, Party, PeerId, Pin, PinAtRisk, PinEdit, PinMode, PinOptions, RemovedPin,
    parse_multiaddr,
};
use tokio::time::{Instant, sleep};

pub(crate) const N_PEERS: usize = 3;

/// The peer that goes offline. Requests go through the others.
pub(crate) const FRAIL_PEER: usize = 2;

/// The lifetime of a claim whose party cannot release it.
const SHORT_LIFE: time::Duration = time::Duration::from_secs(45);

/// A kind of party.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Users,
    /// A token with the scope `own`.
    Guest,
    /// A secret of the proxy, which has the same kind of claim as a token with the scope `add`.
    Secret,
    Name,
    Mfs,
    UpperCluster,
}

/// Whose requests for which CID an [`Actor`] sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The subject, for the control CID.
    Control,
    /// The subject, for the shared CID.
    Shared,
    Other,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Actor {
    pub(crate) kind: Kind,
    pub(crate) role: Role,
    pub(crate) cid: Cid,
}

/// A cluster of [`N_PEERS`] in which repair is off.
pub(crate) trait World {
    /// How long the cluster may take to reach an expected state.
    const TIMEOUT: Duration;

    /// The pause before the first check of a state.
    const FIRST_PAUSE: Duration;

    fn peer_id(&self, at: usize) -> PeerId;

    /// Returns the API of an operator.
    fn operator(&self, via: usize) -> Arc<dyn ClusterApi>;

    /// Edits a pin as an operator of the first peer. The requests below come from there too.
    async fn edit(&self, cid: Cid, edit: &PinEdit) -> Result<Pin>;

    async fn restore(&self, cid: Cid) -> Result<Pin>;

    async fn removed_pins(&self) -> Vec<RemovedPin>;

    /// Lists the pins that would lack replicas if a peer stopped.
    async fn at_risk_without(&self, at: usize) -> Result<Vec<PinAtRisk>>;

    /// Returns whether `party` stands for an actor in the pinset.
    fn is_party_of(&self, actor: Actor, party: &Party) -> bool;

    /// Makes or renews a claim. With `merges`, the request comes through the proxy if it can.
    async fn claim(
        &self,
        via: usize,
        actor: Actor,
        options: PinOptions,
        merges: bool,
    ) -> Result<()>;

    async fn release(&self, via: usize, actor: Actor) -> Result<()>;

    /// Stops or starts [`FRAIL_PEER`], and waits until the others have noticed.
    async fn set_online(&mut self, is_online: bool);

    /// Returns how a daemon pins a CID, if it does.
    async fn daemon_pin(&self, at: usize, cid: Cid) -> Option<PinMode>;
}

/// What an operator and the daemons say about one CID.
#[derive(Debug)]
struct Observation {
    pin: Option<Pin>,
    /// The claim of the subject.
    claim: Option<Claim>,
    /// The pins of the daemons whose peers are online.
    daemons: Vec<Option<PinMode>>,
    is_safe_to_stop: Vec<bool>,
    /// Whether the undo list has the claim of the subject.
    is_restorable: bool,
    /// Whether the undo list has the claim of the other party.
    can_revive_other: bool,
}

impl Observation {
    fn n_replicas(&self) -> usize {
        self.daemons.iter().flatten().count()
    }
}

/// A seeded history of two parties.
pub(crate) struct History<'a, W> {
    world: &'a mut W,
    chance: Chance,
    control: Actor,
    shared: Actor,
    other: Actor,
    is_online: bool,
    is_claimed: bool,
    is_claimed_by_other: bool,
    /// The peers that the subject has named, as long as they determine its allocations.
    chosen: Option<Vec<PeerId>>,
    log: Vec<String>,
}

impl<'a, W: World> History<'a, W> {
    /// `cids` are the control and the shared CID, whose content the first daemon must have.
    pub(crate) fn new(world: &'a mut W, seed: u64, kinds: [Kind; 2], cids: [Cid; 2]) -> Self {
        let actor = |kind, role, cid| Actor { kind, role, cid };
        Self {
            world,
            chance: Chance::new(seed),
            control: actor(kinds[0], Role::Control, cids[0]),
            shared: actor(kinds[0], Role::Shared, cids[1]),
            other: actor(kinds[1], Role::Other, cids[1]),
            is_online: true,
            is_claimed: false,
            is_claimed_by_other: false,
            chosen: None,
            log: vec![format!("{:?} against {:?}", kinds[0], kinds[1])],
        }
    }

    pub(crate) async fn run(mut self, n_steps: usize) {
        for _ in 0..n_steps {
            self.step().await;
            self.expect(Self::weakness).await;
        }

        self.other_leaves().await;
        if !self.is_online {
            self.expect(Self::weakness).await;
            self.toggle_peer().await;
        }
        self.expect(Self::difference).await;
    }

    async fn step(&mut self) {
        match self.chance.below(10) {
            0..3 => self.subject_claims().await,
            3..6 => self.other_claims().await,
            6 => self.other_leaves().await,
            7 => self.subject_releases().await,
            8 => self.subject_edits_or_restores().await,
            // The MFS of the other party is on the frail peer.
            _ if self.other.kind == Kind::Mfs && self.shared.kind == Kind::Mfs => {}
            _ => self.toggle_peer().await,
        }
    }

    async fn toggle_peer(&mut self) {
        self.is_online = !self.is_online;
        self.log.push(format!("online: {}", self.is_online));
        self.world.set_online(self.is_online).await;
    }

    fn n_online(&self) -> usize {
        N_PEERS - usize::from(!self.is_online)
    }

    fn options(&mut self, kind: Kind, label: &str) -> PinOptions {
        let mut options = PinOptions::default();
        if kind == Kind::Mfs {
            return options;
        }

        let mut peers: Vec<PeerId> = (0..self.n_online())
            .map(|at| self.world.peer_id(at))
            .collect();
        let first = self.chance.below(peers.len());
        peers.rotate_left(first);
        peers.truncate(1 + self.chance.below(peers.len()));
        let n_peers = peers.len() as i64;
        match self.chance.below(6) {
            0 => {}
            1 => options.set_factors((-1, -1)),
            2 => options.set_factors((n_peers, n_peers)),
            _ => {
                options.set_factors((n_peers, n_peers));
                options.user_allocations = Some(peers);
            }
        }

        let number = self.chance.below(3);
        if number > 0 {
            let origin = format!("/dns4/{label}{number}/tcp/1/p2p/{}", self.world.peer_id(0));
            options.origins = Some(vec![parse_multiaddr(&origin).unwrap()]);
            options.metadata = Some([(format!("{label}{number}"), label.to_owned())].into());
        }
        if kind == Kind::Name {
            return options;
        }

        if self.chance.one_in(2) {
            options.name = format!("{label}{number}");
        }
        if self.chance.one_in(3) {
            options.mode = PinMode::Direct;
        }
        if kind != Kind::UpperCluster && self.chance.one_in(4) {
            let days = time::Duration::from_hours(24 * (2 + number as i64));
            options.expire_at = Time::now().add(days).truncate_to_secs();
        }
        options
    }

    async fn subject_claims(&mut self) {
        let kind = self.shared.kind;
        if self.is_claimed && matches!(kind, Kind::Name | Kind::Mfs) {
            return;
        }

        let options = self.options(kind, "mine");
        let via = self.chance.below(FRAIL_PEER);
        let merges = self.chance.one_in(2);
        self.log.push(format!(
            "claims via {via}, merging {merges}: {}",
            text_of(&options)
        ));

        let control = self.world.claim(via, self.control, options.clone(), merges);
        if control.await.is_err() {
            return self.log.push("  refused".to_owned());
        }
        let shared = self.world.claim(via, self.shared, options.clone(), merges);
        self.succeeds(shared.await);

        self.chosen = options.user_allocations.filter(|_| !self.is_claimed);
        self.is_claimed = true;
    }

    async fn subject_releases(&mut self) {
        if !self.is_claimed || self.shared.kind == Kind::Secret {
            return;
        }

        self.log.push("releases".to_owned());
        let via = self.chance.below(FRAIL_PEER);
        let unpins = self.chance.one_in(2);
        for actor in [self.control, self.shared] {
            self.end_claim(via, actor, unpins).await;
        }
        self.is_claimed = false;
        self.chosen = None;
    }

    async fn subject_edits_or_restores(&mut self) {
        if self.shared.kind != Kind::Users {
            return;
        }

        if self.is_claimed {
            let edit = PinEdit {
                name: Some(format!("edit{}", self.log.len())),
                ..PinEdit::default()
            };
            self.log.push("edits".to_owned());
            for actor in [self.control, self.shared] {
                self.succeeds(self.world.edit(actor.cid, &edit).await.map(drop));
            }
            return;
        }

        // A restore also brings back the secrets and versions that were removed, by design.
        let may_restore = !matches!(self.other.kind, Kind::Secret | Kind::Name);
        if may_restore && self.world.restore(self.control.cid).await.is_ok() {
            self.log.push("restores".to_owned());
            self.succeeds(self.world.restore(self.shared.cid).await.map(drop));
            self.is_claimed = true;
        }
    }

    /// Returns whether the other party leaves by an expiry. A secret cannot release its claim, and
    /// a release by the users would end that of a secret.
    fn does_other_expire(&self) -> bool {
        self.other.kind == Kind::Secret
            || self.other.kind == Kind::Users && self.shared.kind == Kind::Secret
    }

    async fn other_claims(&mut self) {
        let kind = self.other.kind;
        let mut options = self.options(kind, "hers");
        if self.does_other_expire() {
            options.expire_at = Time::now().add(SHORT_LIFE);
        }

        let via = self.chance.below(FRAIL_PEER);
        let merges = self.chance.one_in(2);
        self.log
            .push(format!("the other claims via {via}: {}", text_of(&options)));
        match self.world.claim(via, self.other, options, merges).await {
            Ok(()) => self.is_claimed_by_other = true,
            Err(cause) => self.log.push(format!("  refused: {cause}")),
        }
    }

    async fn other_leaves(&mut self) {
        if !self.is_claimed_by_other || self.does_other_expire() {
            return;
        }

        self.log.push("the other leaves".to_owned());
        let via = self.chance.below(FRAIL_PEER);
        let unpins = self.chance.one_in(2);
        self.end_claim(via, self.other, unpins).await;
        self.is_claimed_by_other = false;
    }

    /// Ends the claim of an actor. With `unpins`, the users do that as `pin rm CID` does, and repeat
    /// it, if the other party is one that survives that.
    async fn end_claim(&mut self, via: usize, actor: Actor, unpins: bool) {
        let has_guest = [self.shared.kind, self.other.kind].contains(&Kind::Guest);
        if !unpins || actor.kind != Kind::Users || !has_guest {
            return self.succeeds(self.world.release(via, actor).await);
        }

        self.log.push("  by an unpin, twice".to_owned());
        let operator = self.world.operator(via);
        self.succeeds(operator.unpin(actor.cid).await.map(drop));
        if operator.unpin(actor.cid).await.is_ok() {
            self.fail("removal: a repeated unpin has succeeded", "");
        }
    }

    fn succeeds(&self, result: Result<()>) {
        if let Err(cause) = result {
            self.fail(&format!("request: {cause}"), "");
        }
    }

    fn fail(&self, violation: &str, details: &str) -> ! {
        panic!("violated {violation}\n{}\n{details}", self.log.join("\n"));
    }

    async fn observe(&self, actor: Actor) -> Observation {
        let operator = self.world.operator(0);
        let claim_of = |actor: Actor, pin: &Pin| {
            let mut claims = pin.claims().into_iter();
            claims.find(|claim| self.world.is_party_of(actor, &claim.party))
        };

        let mut daemons = Vec::new();
        let mut is_safe_to_stop = Vec::new();
        for at in 0..self.n_online() {
            daemons.push(self.world.daemon_pin(at, actor.cid).await);
            let at_risk = self.world.at_risk_without(at).await;
            let is_safe = at_risk.is_ok_and(|pins| pins.iter().all(|pin| pin.cid != actor.cid));
            is_safe_to_stop.push(is_safe);
        }

        let removed = self.world.removed_pins().await;
        let removed = removed.iter().find(|record| record.pin.cid == actor.cid);
        let has_record =
            |actor| removed.is_some_and(|record| claim_of(actor, &record.pin).is_some());

        let pin = operator.allocation(actor.cid).await.ok();
        Observation {
            claim: pin.as_ref().and_then(|pin| claim_of(actor, pin)),
            pin,
            daemons,
            is_safe_to_stop,
            is_restorable: has_record(actor),
            can_revive_other: has_record(self.other),
        }
    }

    /// Waits until both writing peers have the same pins, and `violation` finds nothing.
    async fn expect(
        &self,
        violation: fn(&Self, &Observation, &Observation) -> Option<&'static str>,
    ) {
        let began = Instant::now();
        loop {
            sleep(W::FIRST_PAUSE + began.elapsed() / 2).await;
            let control = self.observe(self.control).await;
            let shared = self.observe(self.shared).await;

            let found = if self.has_settled(&control).await {
                violation(self, &control, &shared)
            } else {
                Some("progress: the control has not settled")
            };
            match found {
                None => return,
                Some(found) if began.elapsed() > W::TIMEOUT => {
                    self.fail(found, &format!("control: {control:?}\nshared: {shared:?}"));
                }
                Some(_) => {}
            }
        }
    }

    async fn has_settled(&self, control: &Observation) -> bool {
        for cid in [self.control.cid, self.shared.cid] {
            let mut versions = BTreeSet::new();
            for via in 0..FRAIL_PEER {
                let pin = self.world.operator(via).allocation(cid).await;
                versions.insert(pin.ok().map(|pin| text_of(&pin.options)));
            }
            if versions.len() > 1 {
                return false;
            }
        }

        let Some(pin) = control.pin.as_ref().filter(|_| self.is_claimed) else {
            // MFS keeps its old root while the new one lacks replicas.
            return !self.is_claimed && (control.pin.is_none() || !self.is_online);
        };
        let mut daemons = control.daemons.iter().enumerate();
        daemons.all(|(at, mode)| mode.is_some() || pin.is_remote(&self.world.peer_id(at)))
    }

    /// An upper cluster has an undo list of its own. And a removal by the users starts a new
    /// record, so that its restore brings back nothing that they have removed before, such as a
    /// version.
    fn compares_undo(&self) -> bool {
        let kinds = (self.shared.kind, self.other.kind);
        !matches!(kinds, (Kind::UpperCluster, _) | (Kind::Name, Kind::Users))
    }

    /// Says in which respect the shared pin serves the subject less well than the control does.
    fn weakness(&self, control: &Observation, shared: &Observation) -> Option<&'static str> {
        if self.compares_undo() && control.is_restorable && !shared.is_restorable {
            return Some("undo: the subject cannot restore its claim");
        }
        if shared.can_revive_other && self.other.kind == Kind::Guest {
            return Some("undo: a claim that was given up can be restored");
        }

        let wanted = &control.claim.as_ref().filter(|_| self.is_claimed)?.options;
        let (Some(pin), Some(claim)) = (&shared.pin, &shared.claim) else {
            return Some("removal: the claim is gone");
        };
        if self.own_text(&claim.options) != self.own_text(wanted) {
            return Some("options: the claim has changed");
        }

        let origins = pin.options.origins.as_deref().unwrap_or_default();
        if wanted
            .origins
            .iter()
            .flatten()
            .any(|origin| !origins.contains(origin))
        {
            return Some("origins: the pin lacks one");
        }

        let is_chosen = |at: &usize| {
            let peer = self.world.peer_id(*at);
            self.chosen
                .as_ref()
                .is_some_and(|chosen| chosen.contains(&peer))
        };
        if (0..N_PEERS)
            .filter(is_chosen)
            .any(|at| pin.is_remote(&self.world.peer_id(at)))
        {
            return Some("peers: the pin has left a chosen peer");
        }

        // The allocator may have put one of the two pins on the peer that is offline.
        let n_offline = usize::from(!self.is_online && self.chosen.is_none());
        if shared.n_replicas() + n_offline < control.n_replicas() {
            return Some("replicas: the daemons have fewer");
        }
        if wanted.mode == PinMode::Recursive && shared.daemons.contains(&Some(PinMode::Direct)) {
            return Some("depth: a daemon has only the root");
        }

        let minimum = usize::try_from(wanted.replication_factor_min).unwrap_or(1);
        let mut verdicts = shared.daemons.iter().zip(&shared.is_safe_to_stop);
        let is_untrue = verdicts
            .any(|(mode, is_safe)| *is_safe && mode.is_some() && shared.n_replicas() <= minimum);
        is_untrue.then_some("safety: a needed peer is safe to stop")
    }

    /// Says in which respect the two pins differ.
    fn difference(&self, control: &Observation, shared: &Observation) -> Option<&'static str> {
        if let Some(weakness) = self.weakness(control, shared) {
            return Some(weakness);
        }
        if self.compares_undo() && control.is_restorable != shared.is_restorable {
            return Some("undo: the lists differ at the end");
        }

        let (Some(expected), Some(pin)) = (&control.pin, &shared.pin) else {
            return shared.pin.as_ref().map(|_| "removal: a pin stays");
        };
        if pin.claims().len() != expected.claims().len() {
            return Some("removal: a claim stays");
        }
        if pin.options.factors() != expected.options.factors() {
            return Some("factors: they differ at the end");
        }
        if pin.max_depth != expected.max_depth {
            return Some("depth: it differs at the end");
        }
        if self.own_text(&pin.options) != self.own_text(&expected.options) {
            return Some("options: they differ at the end");
        }

        let modes = |found: &Observation| -> Vec<PinMode> {
            found.daemons.iter().flatten().copied().collect()
        };
        if modes(control) != modes(shared) {
            return Some("replicas: they differ at the end");
        }

        let is_same_placement =
            control.daemons == shared.daemons && control.is_safe_to_stop == shared.is_safe_to_stop;
        (self.chosen.is_some() && !is_same_placement).then_some("peers: they differ at the end")
    }

    /// Returns the options that the subject has set. The cluster names the pins of names and MFS,
    /// and numbers the latter.
    fn own_text(&self, options: &PinOptions) -> String {
        let mut options = options.clone();
        options.clear_owners();
        options.user_allocations = None;
        options.pin_update = None;
        if matches!(self.shared.kind, Kind::Name | Kind::Mfs) {
            options.name.clear();
        }
        if let Some(metadata) = &mut options.metadata {
            metadata.remove("mfs-ordinal");
        }
        text_of(&options)
    }
}

fn text_of(options: &PinOptions) -> String {
    options.to_query().encode()
}
