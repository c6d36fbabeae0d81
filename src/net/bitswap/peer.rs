//! The two bitswap tasks of each connected peer: one sends our wants, the other responds to the
//! peer's wants.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base::task::Tasks;
use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, max_block_bytes};
use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};
use wire::bitswap_pb::{Builder, Entry, Message, Want};

use super::fetch::Terms;
use super::serve::{Item, Outcome, Wantlist};
use super::{Blocks, Error, Network, PROTOCOLS, Stream, frames, prefix};

/// Target size of the blocks in one response message. Further blocks go into the next message.
const TARGET_MESSAGE_BYTES: usize = 512 << 10;

/// A block that would grow a message beyond this size is deferred to the next message. A larger
/// block therefore has a message to itself, and may fill it completely.
const MAX_SHARED_BYTES: usize = 2 << 20;

/// A WANT_HAVE for a block up to this size gets the block itself instead of a HAVE.
const MAX_REPLACED_BYTES: usize = 1024;

/// Maximum number of wants that are looked up in one batch.
const MAX_LOOK_UPS: usize = 256;

/// Idle time after which a stream is closed if its loss could go unnoticed. Helia resets a stream
/// that has been idle for 10 seconds, and a message that is on its way at that moment is lost.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// A relay cuts a connection after 128 KiB, which would also end its hole punch. Blocks therefore
/// wait for a direct connection, but only this long.
const HOLE_PUNCH_WAIT: Duration = Duration::from_secs(15);

/// Size of the blocks that are sent through a relay without that wait.
const MAX_RELAYED_BYTES: usize = 16 << 10;

/// The pauses before a broken stream is reopened.
const REOPEN_BACKOFF: Policy = Policy::new(Duration::from_millis(250), Duration::from_secs(30));

/// The bitswap server, which holds the block source and the wantlists of other peers.
#[derive(Default)]
pub(crate) struct Server {
    blocks: OnceLock<Arc<dyn Blocks>>,
    /// The wantlist and response task of each connected peer that has sent wants. The lock is held
    /// only briefly.
    ledgers: Mutex<HashMap<PeerId, Arc<Ledger>>>,
}

/// The wantlist of one peer, and the controls of the task that responds to it.
struct Ledger {
    /// The blocks that the peer wants from us. The lock is held only briefly.
    wantlist: Mutex<Wantlist>,
    wake: Notify,
    stop: CancellationToken,
}

impl Ledger {
    fn wantlist(&self) -> MutexGuard<'_, Wantlist> {
        self.wantlist.lock()
    }
}

/// The result of looking up a wanted block.
enum Response {
    Block(Vec<u8>),
    Have,
    DontHave,
}

impl Server {
    pub(super) fn serve(&self, blocks: Arc<dyn Blocks>) {
        if self.blocks.set(blocks).is_err() {
            error!(target: "bitswap", "blocks are served already");
            return;
        }

        for ledger in self.ledgers().values() {
            ledger.wantlist().requeue_idle();
            ledger.wake.notify_one();
        }
    }

    pub(super) fn stored(&self, cids: &[Cid]) {
        for ledger in self.ledgers().values() {
            let mut wantlist = ledger.wantlist();
            let mut is_wanted = false;
            for cid in cids {
                is_wanted |= wantlist.stored(cid);
            }
            if is_wanted {
                ledger.wake.notify_one();
            }
        }
    }

    /// Applies a wantlist message from a peer, and starts the peer's response task if it has none.
    pub(super) fn wanted(
        self: &Arc<Self>,
        peer: PeerId,
        message: &Message<'_>,
        network: &Network,
        tasks: &Tasks,
    ) {
        let (ledger, is_new) = {
            let mut ledgers = self.ledgers();
            let is_new = !ledgers.contains_key(&peer);
            let ledger = ledgers.entry(peer).or_insert_with(|| {
                let stop = tasks.token().child_token();
                Arc::new(Ledger {
                    wantlist: Mutex::default(),
                    wake: Notify::new(),
                    stop,
                })
            });
            (Arc::clone(ledger), is_new)
        };

        if is_new {
            tasks.spawn(
                "bitswap answers",
                respond(Arc::clone(self), Arc::clone(&ledger), peer, network.clone()),
            );
        }

        if ledger.wantlist().apply(message) {
            ledger.wake.notify_one();
        }

        // The peer may have disconnected after sending its wantlist. Its disconnect may already
        // have been handled, so remove the newly created state here.
        if is_new && !network.shared.streams.is_connected(&peer) {
            self.remove_peer(&peer);
        }
    }

    /// Returns the CIDs that a peer currently wants.
    pub(super) fn wantlist_of(&self, peer: &PeerId) -> Vec<Cid> {
        let ledger = self.ledgers().get(peer).cloned();
        ledger
            .map(|ledger| ledger.wantlist().cids())
            .unwrap_or_default()
    }

    /// Removes the wantlist of a disconnected peer and stops the task that responds to it.
    pub(super) fn remove_peer(&self, peer: &PeerId) {
        if let Some(ledger) = self.ledgers().remove(peer) {
            ledger.stop.cancel();
        }
    }

    fn ledgers(&self) -> MutexGuard<'_, HashMap<PeerId, Arc<Ledger>>> {
        self.ledgers.lock()
    }
}

async fn respond(server: Arc<Server>, ledger: Arc<Ledger>, peer: PeerId, network: Network) {
    let responses = async {
        let mut stream = None;
        loop {
            let items = ledger.wantlist().take(MAX_LOOK_UPS);
            if items.is_empty() {
                wait_for_wants(&ledger, &mut stream).await;
                continue;
            }

            let responses = look_up(&server, &ledger, peer, items).await;
            if !responses.is_empty() {
                deliver(&network, peer, &mut stream, &responses).await;
            }
        }
    };

    tokio::select! {
    () = ledger.stop.cancelled() => {}
    () = responses => {}
    }
}

/// Waits until a want is queued, and closes the stream if that takes long.
async fn wait_for_wants(ledger: &Ledger, stream: &mut Option<(Stream, &'static str)>) {
    let woken = tokio::time::timeout(IDLE_TIMEOUT, ledger.wake.notified()).await;
    if woken.is_err() {
        // Close the idle stream gracefully, because dropping an open stream resets it.
        close(stream.take()).await;
        ledger.wake.notified().await;
    }
}

/// Sends responses and counts their blocks. If that fails, they are lost and the stream is dropped.
async fn deliver(
    network: &Network,
    peer: PeerId,
    stream: &mut Option<(Stream, &'static str)>,
    responses: &[(Cid, Response)],
) {
    let mut n_blocks = 0;
    let mut n_bytes = 0;
    for (_, response) in responses {
        if let Response::Block(block) = response {
            n_blocks += 1;
            n_bytes += block.len();
        }
    }

    let activity = network.shared.streams.activity(&peer);
    let transfer = (n_blocks > 0).then(|| activity.begin());
    let streams = &network.shared.streams;
    if n_bytes > MAX_RELAYED_BYTES {
        let _ = tokio::time::timeout(HOLE_PUNCH_WAIT, streams.until_direct(&peer)).await;
    }
    // The stream may lead through a relay, or to a process that has been restarted.
    close(stream.take_if(|(open, _)| !streams.is_on_best_link(&peer, open))).await;

    let uplink = &network.shared.bitswap.uplink;
    let is_member = network.is_member(&peer);
    if is_member {
        uplink.reserve(n_bytes);
    }

    let began_at = Instant::now();
    if let Err(e) = send(network, peer, stream, responses).await {
        debug!(target: "bitswap", %peer, "cannot answer: {e}");
        *stream = None;
        return;
    }

    network.shared.bitswap.counters.sent(n_blocks, n_bytes);
    if n_blocks > 0 {
        activity.record_block(Instant::now());
    }
    drop(transfer);

    if !is_member {
        uplink.make_way(n_bytes, began_at.elapsed()).await;
    }
}

async fn close(stream: Option<(Stream, &'static str)>) {
    if let Some((mut stream, _)) = stream {
        let _ = tokio::time::timeout(IDLE_TIMEOUT, stream.close()).await;
    }
}

/// Looks up as many wants as fit into one response message. The remaining wants are queued again.
async fn look_up(
    server: &Server,
    ledger: &Ledger,
    peer: PeerId,
    items: Vec<Item>,
) -> Vec<(Cid, Response)> {
    let found = match server.blocks.get().cloned() {
        None => dont_have(&items),
        Some(blocks) => {
            let looked_up = items.clone();
            let found =
                tokio::task::spawn_blocking(move || read(&*blocks, &peer, &looked_up)).await;
            found.unwrap_or_else(|e| {
                error!(target: "bitswap", "cannot look up blocks: {e}");
                dont_have(&items)
            })
        }
    };

    let mut responses = Vec::new();
    let mut wantlist = ledger.wantlist();
    wantlist.put_back(&items[found.len()..]);

    for (item, response) in found {
        let outcome = match response {
            Response::Block(_) => Outcome::Sent,
            Response::Have => Outcome::Reported,
            Response::DontHave => Outcome::Missing,
        };
        wantlist.done(&item.cid, outcome);
        if outcome != Outcome::Missing || item.wants_dont_have {
            responses.push((item.cid, response));
        }
    }
    responses
}

fn dont_have(items: &[Item]) -> Vec<(Item, Response)> {
    items
        .iter()
        .map(|item| (*item, Response::DontHave))
        .collect()
}

/// Reads the wanted blocks in order, and stops when one response message is full. Performs blocking
/// I/O.
fn read(blocks: &dyn Blocks, peer: &PeerId, items: &[Item]) -> Vec<(Item, Response)> {
    let mut responses = Vec::new();
    let mut n_bytes = 0;
    for item in items {
        if n_bytes >= TARGET_MESSAGE_BYTES {
            break;
        }

        let response = response_to(blocks, peer, item);
        if let Response::Block(block) = &response {
            if !responses.is_empty() && n_bytes + block.len() > MAX_SHARED_BYTES {
                break;
            }
            n_bytes += block.len();
        }
        responses.push((*item, response));
    }
    responses
}

/// Looks up one want of `peer`. Performs blocking I/O.
fn response_to(blocks: &dyn Blocks, peer: &PeerId, item: &Item) -> Response {
    if blocks.is_withheld(&item.cid, peer) {
        return Response::DontHave;
    }

    if item.want == Want::Have {
        let Some(size) = blocks.size(&item.cid) else {
            return Response::DontHave;
        };
        if size > MAX_REPLACED_BYTES {
            return Response::Have;
        }
    }

    let Some(block) = blocks.block(&item.cid) else {
        return Response::DontHave;
    };
    if block.len() > max_block_bytes(&item.cid) {
        warn!(
            target: "bitswap",
            cid = %item.cid,
            n_bytes = block.len(),
            "block too large to be sent"
        );
        return Response::DontHave;
    }
    Response::Block(block)
}

/// Sends responses on the existing stream. Opens a new stream if there is none or the write fails.
async fn send(
    network: &Network,
    peer: PeerId,
    stream: &mut Option<(Stream, &'static str)>,
    responses: &[(Cid, Response)],
) -> Result<(), Error> {
    let broken = |e: std::io::Error| Error::Open {
        peer,
        reason: e.to_string(),
    };

    if let Some((open, protocol)) = stream
        && frames::write(open, &encode(protocol, responses))
            .await
            .is_ok()
    {
        return Ok(());
    }

    let (open, protocol) = stream.insert(network.open_connected(peer, &PROTOCOLS).await?);
    frames::write(open, &encode(protocol, responses))
        .await
        .map_err(broken)
}

fn encode(protocol: &str, responses: &[(Cid, Response)]) -> Vec<u8> {
    let mut builder = Builder::default();
    for (cid, response) in responses {
        match response {
            Response::Block(block) if is_v1_0(protocol) => builder.old_block(block),
            Response::Block(block) => builder.block(&prefix(cid), block),
            Response::Have | Response::DontHave if protocol != PROTOCOLS[0] => {}
            Response::Have => builder.presence(&cid.to_bytes(), true),
            Response::DontHave => builder.presence(&cid.to_bytes(), false),
        }
    }
    builder.build()
}

/// Whether the protocol is bitswap 1.0, whose blocks have no CID prefix.
fn is_v1_0(protocol: &str) -> bool {
    protocol == PROTOCOLS[2] || protocol == PROTOCOLS[3]
}

/// Outbox of the wantlist updates for one peer.
#[derive(Default)]
pub(super) struct Outbox {
    /// The wantlist state for this peer. The lock is held only briefly.
    lines: Mutex<OutboxState>,
    wake: Notify,
}

#[derive(Default)]
struct OutboxState {
    /// Wantlist changes that have not been sent yet. `None` stands for a CANCEL.
    pending: HashMap<Cid, Option<Terms>>,
    /// All blocks that we currently want from this peer.
    all: HashMap<Cid, Terms>,
    /// Wants that were sent to the peer. Only these need a CANCEL.
    sent: HashSet<Cid>,
}

impl OutboxState {
    /// Returns the pending changes, or all wants for a new stream, and records them as sent.
    fn take_changes(&mut self, is_new_stream: bool) -> Vec<(Cid, Option<Terms>)> {
        let pending = std::mem::take(&mut self.pending);
        if is_new_stream {
            self.sent = self.all.keys().copied().collect();
            return self
                .all
                .iter()
                .map(|(cid, line)| (*cid, Some(*line)))
                .collect();
        }

        for (cid, line) in &pending {
            match line {
                Some(_) => self.sent.insert(*cid),
                None => self.sent.remove(cid),
            };
        }
        pending.into_iter().collect()
    }
}

impl Outbox {
    pub(super) fn ask(&self, cid: Cid, terms: Terms) {
        let mut lines = self.lines();
        lines.pending.insert(cid, Some(terms));
        lines.all.insert(cid, terms);
    }

    pub(super) fn cancel(&self, cid: &Cid) {
        let mut lines = self.lines();
        lines.all.remove(cid);
        if lines.sent.contains(cid) {
            lines.pending.insert(*cid, None);
        } else {
            lines.pending.remove(cid);
        }
    }

    pub(super) fn forget(&self, cid: &Cid) {
        let mut lines = self.lines();
        lines.all.remove(cid);
        lines.pending.remove(cid);
        lines.sent.remove(cid);
    }

    /// Wakes the sending task, which sends the pending wantlist changes.
    pub(super) fn send(&self) {
        self.wake.notify_one();
    }

    fn lines(&self) -> MutexGuard<'_, OutboxState> {
        self.lines.lock()
    }

    /// Builds the next wantlist message, or returns `None` if there is nothing to send.
    fn message(&self, protocol: &str, is_new_stream: bool) -> Option<Vec<u8>> {
        let mut lines = self.lines().take_changes(is_new_stream);
        if lines.is_empty() {
            return None;
        }

        lines.sort_unstable_by_key(|(cid, line)| (line.map(|terms| -terms.priority), *cid));
        let mut builder = Builder::default();
        if is_new_stream {
            builder.full();
        }

        // Only version 1.2.0 has WANT_HAVE and DONT_HAVE.
        let has_presences = protocol == PROTOCOLS[0];
        for (cid, line) in lines {
            let terms = line.unwrap_or_default();
            builder.entry(&Entry {
                cid: &cid.to_bytes(),
                priority: terms.priority,
                is_cancelled: line.is_none(),
                want: if has_presences {
                    terms.want
                } else {
                    Want::Block
                },
                wants_dont_have: has_presences && terms.wants_dont_have,
            });
        }
        Some(builder.build())
    }

    fn has_pending(&self) -> bool {
        !self.lines().pending.is_empty()
    }

    /// Queues the complete wantlist again, because the peer may have lost it when the stream broke.
    fn resend_all(&self) {
        let mut lines = self.lines();
        let OutboxState { pending, all, .. } = &mut *lines;
        for (cid, line) in all.iter() {
            pending.entry(*cid).or_insert(Some(*line));
        }
    }
}

/// Sends our wantlist updates to a peer until cancelled. Returns only if the peer does not support
/// bitswap.
pub(super) async fn send_wants(network: Network, peer: PeerId, outbox: Arc<Outbox>) {
    let mut backoff = REOPEN_BACKOFF.start();
    // Only the successor of a broken stream starts with a full wantlist. Otherwise the peer's list
    // is up to date.
    let mut was_broken = false;

    loop {
        while !outbox.has_pending() {
            outbox.wake.notified().await;
        }

        let opened_at = tokio::time::Instant::now();
        let failure = match network.open_connected(peer, &PROTOCOLS).await {
            Ok((mut stream, protocol)) => {
                let streams = &network.shared.streams;
                let is_relayed = streams.is_relayed(&peer, &stream);
                let written = tokio::select! {
                    written = write_wants(&mut stream, protocol, &outbox, was_broken) => written,
                    // Go does not respond through a relay, and may have dropped the wants.
                    () = streams.until_direct(&peer), if is_relayed => {
                        outbox.resend_all();
                        was_broken = true;
                        continue;
                    }
                };

                match written {
                    Ok(()) => {
                        close(Some((stream, protocol))).await;
                        backoff.reset();
                        was_broken = false;
                        continue;
                    }
                    Err(e) => {
                        outbox.resend_all();
                        was_broken = true;
                        if opened_at.elapsed() > REOPEN_BACKOFF.max() {
                            backoff.reset();
                        }
                        e.to_string()
                    }
                }
            }
            Err(Error::Unsupported { .. }) => return,
            Err(e) => e.to_string(),
        };

        debug!(target: "bitswap", %peer, "cannot send our wants: {failure}");
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Writes wantlist updates to a stream until it breaks, or until it is idle after the peer has
/// closed its side.
async fn write_wants(
    stream: &mut Stream,
    protocol: &str,
    outbox: &Outbox,
    mut sends_all: bool,
) -> std::io::Result<()> {
    let mut is_half_closed = false;
    loop {
        if let Some(message) = outbox.message(protocol, sends_all) {
            frames::write(stream, &message).await?;
            sends_all = false;
            continue;
        }

        // The peer never writes on this stream. Reading only detects that it has reset or closed
        // its side.
        let mut nothing = [0];
        tokio::select! {
            () = outbox.wake.notified() => {}
            () = tokio::time::sleep(IDLE_TIMEOUT), if is_half_closed => return Ok(()),
            read = stream.read(&mut nothing), if !is_half_closed => if read? == 0 {
                // A reset reads as EOF too, but fails an empty write. Helia closes its side at once
                // and keeps reading.
                is_half_closed = tokio::time::timeout(IDLE_TIMEOUT, stream.write(&[])).await?? == 0;
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::bitswap_pb::MAX_MESSAGE_BYTES;

    use super::*;

    /// A block source in which every block has the maximum size plus this many bytes.
    struct Largest(usize);

    impl Blocks for Largest {
        fn block(&self, cid: &Cid) -> Option<Vec<u8>> {
            self.size(cid).map(|size| vec![0; size])
        }

        fn size(&self, cid: &Cid) -> Option<usize> {
            Some(max_block_bytes(cid) + self.0)
        }
    }

    #[test]
    fn largest_block_fills_a_message_of_its_own() {
        // CIDv0, and CIDv1 with codecs and hash codes of one, two and three bytes.
        for prefix in ["1220", "01551220", "01a9021220", "0171a0e40220"] {
            let cid = Cid::try_from([hex::decode(prefix).unwrap(), vec![7; 32]].concat()).unwrap();
            let item = |want| Item {
                cid,
                want,
                wants_dont_have: true,
            };
            let block = item(Want::Block);
            let have = item(Want::Have);
            let responses = |extra, items: &[Item]| -> Vec<(Cid, Response)> {
                read(&Largest(extra), &PeerId::random(), items)
                    .into_iter()
                    .map(|(item, response)| (item.cid, response))
                    .collect()
            };
            // The length prefix of four bytes does not count towards the limit.
            assert_eq!(
                encode(PROTOCOLS[0], &responses(0, &[block, have])).len(),
                MAX_MESSAGE_BYTES + 4
            );
            assert!(matches!(
                responses(0, &[have, block])[..],
                [(_, Response::Have)]
            ));
            assert!(matches!(
                responses(1, &[block])[..],
                [(_, Response::DontHave)]
            ));
        }
    }
}
