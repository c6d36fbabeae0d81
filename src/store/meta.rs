//! The registry of all keys in [`Table::Meta`](crate::Table::Meta), each with its owner and value
//! format.
//!
//! Many components share this table, so a new key must be declared here, where a test checks it for
//! collisions. The bytes are part of the database format and must never change. Integers are
//! big-endian, and times are Unix nanoseconds. Peer ids and CIDs are in binary form.

// The following keys belong to the store itself.

/// Store: the format version as text; see [`crate::FORMAT`]. A different text is stored while the
/// write-ahead log is in use.
pub const FORMAT: &[u8] = b"format";

/// Store: 8 random bytes (the epoch) that mark the valid records of the write-ahead log. Present
/// only while the log is in use.
pub const WAL_EPOCH: &[u8] = b"wal epoch";

/// Store: present if the write-ahead log was missing, until the consensus has acted on that. Value:
/// empty.
pub const WAL_LOST: &[u8] = b"wal lost";

// The following keys hold data for membership, placement and access control.

/// [`crate::sync_state`]: present while nobody has brought back the pins of a lost database or
/// write-ahead log. Value: empty until the peer starts, and then a line with the ids of the peers
/// that can supply those pins, separated by spaces.
pub const DATABASE_LOST: &[u8] = b"database lost";

/// [`crate::sync_state`]: when the peer first ran with that loss, in Unix seconds (`i64`).
pub const DATABASE_LOST_AT: &[u8] = b"loss noticed at";

/// [`crate::members`]: key prefix, followed by a peer id. Value: when the member was last seen
/// (`i64`), then its name.
pub const MEMBER_PREFIX: &[u8] = b"member/";

/// [`crate::members`]: key prefix, followed by the id of a member that the operator has removed.
/// Value: empty.
pub const FORMER_MEMBER_PREFIX: &[u8] = b"former member/";

/// [`crate::members`]: key prefix, followed by a peer id. Value: how often the member has returned
/// after a removal (`u64`), then its last known [`TRACKER_PROGRESS`]. Absent if both are zero.
pub const MEMBER_COUNTERS_PREFIX: &[u8] = b"member counters/";

/// [`crate::move_requests`]: key prefix, followed by a CID. Value: the pin's number of allocations
/// (`u32`), the length of the source peer's id (`u8`), the source id, the target id, and
/// `replication_factor_max` (`i64`), which older releases omit.
pub const MOVE_PREFIX: &[u8] = b"move/";

/// [`crate::move_requests`]: key prefix, followed by the kind of an operator's instruction (drain
/// or maintenance) and a peer id. Value: the instruction in its wire format.
pub const DIRECTIVE_PREFIX: &[u8] = b"directive/";

/// [`crate::move_requests`]: key prefix, followed by a peer id. Value: the statement about that
/// peer (its clearance, and whether it has an MFS) in its wire format.
pub const STATEMENT_PREFIX: &[u8] = b"statement/";

/// [`crate::move_requests`], older releases only: key prefix, followed by the id of a drained peer.
/// Value: when the drain started (`i64`), then the id of the peer that receives the pins, if one
/// was chosen.
pub const DRAIN_PREFIX: &[u8] = b"drain/";

/// [`crate::move_requests`], older releases only: key prefix, followed by the id of a peer whose
/// cancelled drain may have left surplus replicas. Value: empty.
pub const DRAIN_SURPLUS_PREFIX: &[u8] = b"undrained/";

/// [`crate::move_requests`], older releases only: key prefix, followed by the id of a peer that is
/// no longer drained. Value: when the drain ended (`i64`), then the ids of the members still to be
/// notified, each preceded by its length (`u8`).
pub const DRAIN_END_PREFIX: &[u8] = b"drain end/";

/// Placement: the IDs of the members' databases, and when one was last lost, in JSON.
pub const MEMBER_DATABASES: &[u8] = b"member databases";

/// Placement: key prefix, followed by a CID and the id of a peer whose replica has a fault. Value:
/// the byte 0 and a description of the damage, or the byte 1 and the text of a missing block's CID.
pub const REMOTE_FAULT_PREFIX: &[u8] = b"remote fault/";

/// [`crate::tokens`]: key prefix, followed by the id of an API token. Value: the token's record, in
/// the JSON that peers exchange.
pub const TOKEN_PREFIX: &[u8] = b"token/";

/// [`crate::tokens`]: a hash that identifies the cluster in which the peer has last run.
pub const TOKENS_CLUSTER: &[u8] = b"tokens cluster";

/// [`crate::tokens`]: present if the tokens come from a replaced database, until the peer starts.
/// Value: empty.
pub const TOKENS_CARRIED_OVER: &[u8] = b"tokens carried over";

/// [`crate::archive_runs`]: the latest runs of archives that the cluster has made or restored, in
/// the JSON that peers exchange.
pub const ARCHIVE_RUNS: &[u8] = b"archive/runs";

/// [`crate::archive_runs`]: when the state was last cleaned, in Unix seconds (`i64`).
pub const ARCHIVE_CLEANED_AT: &[u8] = b"archive/cleaned";

/// Followed names: key prefix, followed by a name. Value: JSON with the `source`, what it `last`
/// pointed to, and the highest `sequences` of its IPNS keys.
pub const FOLLOWED_SOURCE_PREFIX: &[u8] = b"followed source/";

/// Quotas: JSON that gives for each guest's party how many bytes she has left `here` and
/// `elsewhere` since the last garbage collection.
pub const QUOTA_GARBAGE: &[u8] = b"quota garbage";

// The following keys belong to the pin tracker and the Kubo client.

/// Tracker: the pinset key after which the background comparison with the IPFS daemon resumes.
pub const TRACKER_RECONCILE_CURSOR: &[u8] = b"tracker audit";

/// Tracker: progress of the background check that pinned content is readable. Value: when the
/// current pass over the pinset started (`i64`), then the pinset key to resume after, if any.
pub const TRACKER_SCRUB_ROUND: &[u8] = b"tracker round";

/// Tracker: present while the replicas are read because the IPFS daemon has lost blocks. Value: the
/// pinset key to resume after, if any.
pub const TRACKER_BLOCK_LOSS: &[u8] = b"tracker block loss";

/// Tracker: the peer id of the IPFS daemon that has confirmed this peer's replicas.
pub const TRACKER_DAEMON: &[u8] = b"tracker daemon";
/// Tracker: key prefix, followed by the bytes of a CID that this peer has pinned in a lower Go
/// cluster. Value: empty.
pub const LOWER_PIN_PREFIX: &[u8] = b"lower/pin/";
/// Kubo client: key prefix, followed by the bytes of a CID whose DAG has been read through the
/// proxy of a lower Go cluster. Value: empty.
pub const LOWER_OBSERVED_PREFIX: &[u8] = b"lower/observed/";

/// Tracker: present once the pins that predate [`LOWER_PIN_PREFIX`] have been recorded there.
/// Value: empty.
pub const LOWER_PINS_ADOPTED: &[u8] = b"lower/adopted";

/// Tracker: present while a lower Rust cluster has this peer's claim on all its confirmed pins.
/// Value: empty.
pub const LOWER_PINS_CLAIMED: &[u8] = b"lower/claimed";

/// Tracker: where this database's own history begins. Value: the time of its first start in Unix
/// seconds (`i64`). It is written when the first synchronisation ends.
pub const TRACKER_HISTORY_START: &[u8] = b"tracker history";
/// Placement: present, with an empty value, if the cluster was private at the last count.
pub const PRIVATE_CLUSTER: &[u8] = b"private cluster";
/// Tracker: a number (`u64`) that grows whenever replicas are confirmed. It is the time of the last
/// confirmation, unless the clock has gone back.
pub const TRACKER_PROGRESS: &[u8] = b"tracker progress";
/// Tracker: key prefix, followed by the pinset key of a pin whose replica was found damaged, and
/// has not been verified since. Value: empty.
pub const TRACKER_DAMAGED_PREFIX: &[u8] = b"damaged/";
/// Tracker: key prefix, followed by the pinset key of a pin that the IPFS daemon has lost and has
/// not pinned again. Value: empty.
pub const TRACKER_LOST_PREFIX: &[u8] = b"lost/";
/// Tracker: key prefix, followed by the pinset key of a pin that is older than this database, was
/// allocated to this peer after its first synchronisation, and has not been pinned yet. Value:
/// empty.
pub const TRACKER_FIRST_DOWNLOAD_PREFIX: &[u8] = b"first/";
/// Tracker: key prefix, followed by the pinset key of a pin that this peer may have had before
/// its latest version, which is not confirmed yet. Value: empty.
pub const TRACKER_INHERITED_PREFIX: &[u8] = b"inherited/";
/// Tracker: key prefix, followed by the pinset key of an unconfirmed pin that a formerly allocated
/// peer has lost. Value: empty.
pub const TRACKER_LOST_ELSEWHERE_PREFIX: &[u8] = b"lost-elsewhere/";
/// Tracker: key prefix, followed by the Unix second (`i64`) in which a download to a disk that may
/// not be synced has ended, and the pinset key. Value: empty.
pub const TRACKER_LATE_DOWNLOAD_PREFIX: &[u8] = b"late download/";
/// Kubo client: key prefix, followed by the CID of a temporary pin, which protects uploaded blocks
/// from garbage collection. Value: the concatenated CIDs of the pins that must exist before it is
/// removed. If the list starts with the temporary pin's own CID, another peer submits those pins,
/// whose ID may follow as a CID.
pub const TEMP_PIN_PREFIX: &[u8] = b"keeper/";

// The following keys belong to the CRDT.

/// [`crate::sync_state`]: the byte 1 if this replica knows the pinset. Otherwise the byte 0, and
/// the time of the replica's creation in big-endian Unix seconds.
pub const CRDT_SYNCED: &[u8] = b"crdt/synced";
/// CRDT: present while a branch of the DAG is known to be incomplete. Value: `unfinished` if
/// [`Table::Unfinished`](crate::Table::Unfinished) lists the missing nodes, and otherwise empty.
pub const CRDT_DIRTY: &[u8] = b"crdt/dirty";

/// CRDT: present while the history is compacted. Value: empty.
pub const CRDT_COMPACTED: &[u8] = b"crdt/lean";

/// CRDT: the sequence number (`u32`) of the last snapshot from another peer that was merged.
pub const CRDT_LAST_SNAPSHOT: &[u8] = b"crdt/taken";

/// CRDT: the sequence number (`u32`) of a received snapshot that is being merged or cleaned up.
pub const CRDT_SNAPSHOT_IN_PROGRESS: &[u8] = b"crdt/taking";

/// CRDT: the number (`u64`) and the sum (`u128`) of the hashes in
/// [`Table::Merged`](crate::Table::Merged), then a height (`u64`) above all of them whose own height
/// is unknown. Older releases do not update the row, which shows in its number.
pub const CRDT_CONTEXT_DIGEST: &[u8] = b"crdt/digest";

/// CRDT: key prefix, followed by the height (`u64`) and the multihash of a DAG node. Value: empty.
pub const CRDT_HEIGHT_PREFIX: &[u8] = b"crdt/h/";

/// CRDT: present while the hashes of some merged DAG nodes have yet to be downloaded. Value: a
/// height (`u64`) above all of them, their number (`u64`) and sum (`u128`), and the position at
/// which the download continues.
pub const CRDT_DEFERRED: &[u8] = b"crdt/deferred";

/// CRDT: key prefix, followed by the id of a member that is known to be a Rust peer. Value: empty.
pub const CRDT_RUST_PEER_PREFIX: &[u8] = b"crdt/ours/";

/// CRDT: key prefix, followed by a pinset key that may have to be written or deleted again to
/// resolve a conflict. Value: empty.
pub const CRDT_CONFLICT_PREFIX: &[u8] = b"crdt/unsettled";

/// CRDT: key prefix, followed by a pinset key whose current value was written by a repair, move or
/// edit (a conditional add). Value: empty.
pub const CRDT_CONDITIONAL_WINNER_PREFIX: &[u8] = b"crdt/stand-in";

/// CRDT: the height (`u64`) of the latest checkpoint (DAG nodes that contain the whole pinset),
/// then the number (`u32`) of the last snapshot merged before it. This row is not sent to other
/// peers.
pub const CRDT_LATEST_CHECKPOINT: &[u8] = b"crdt/checkpoint";

/// CRDT: the common key prefix of the rows about checkpoints (DAG nodes that contain the whole
/// pinset). Snapshots transfer these rows to other peers.
pub const CRDT_CHECKPOINT_NAMESPACE: &[u8] = b"crdt/root/";

/// CRDT: present while DAG blocks are missing and no checkpoint (a copy of the whole pinset in DAG
/// nodes) replaces them. Value: empty.
pub const CRDT_CHECKPOINT_NEEDED: &[u8] = b"crdt/root/needed";

/// CRDT: key prefix, followed by the multihash of a chunk of a checkpoint (a copy of the whole
/// pinset in DAG nodes). Value: the chunk's full key under [`CRDT_CHECKPOINT_POSITION_PREFIX`].
pub const CRDT_CHECKPOINT_CHUNK_PREFIX: &[u8] = b"crdt/root/chunk/";

/// CRDT: key prefix that orders the chunks of a checkpoint (a copy of the whole pinset in DAG
/// nodes). It is followed by the checkpoint's name, a height (`u64`) and the last pinset key of a
/// chunk. Value: the chunk's multihash.
pub const CRDT_CHECKPOINT_POSITION_PREFIX: &[u8] = b"crdt/root/place/";

/// CRDT: key prefix, followed by the name of a checkpoint (a copy of the whole pinset in DAG nodes)
/// and the height (`u64`) of its chunks. Value: empty.
pub const CRDT_CHECKPOINT_NAME_PREFIX: &[u8] = b"crdt/root/name/";

/// CRDT: key prefix for the state of the DAG traversal that finds stale adds, which only Go peers
/// still have. Value: empty. The prefix is followed by a checkpoint's height and one of:
/// - `q` and the multihash of a queued DAG node;
/// - `v` and the multihash of a visited DAG node;
/// - `s`, the pinset key of a stale add, a zero byte and the add's id.
pub const CRDT_RECONCILE_PREFIX: &[u8] = b"crdt/reconcile/";

/// MFS replication: the random incarnation number (`u32`) in the metadata of this peer's pins of
/// MFS roots.
pub const MFS_INCARNATION: &[u8] = b"mfs/incarnation";

/// MFS replication: JSON with the roots that this peer has pinned and seen; see
/// `peer::ipfs::mfs::history`.
pub const MFS_HISTORY: &[u8] = b"mfs/history";

/// Undo: key prefix, followed by the pinset key of a removed pin. Value: when it was removed
/// (`i64`), then the pin.
pub const REMOVED_PIN_PREFIX: &[u8] = b"removed/pin";

/// Undo: key prefix, followed by the time of a removal (`i64`) and the pinset key. Value: empty.
pub const REMOVED_TIME_PREFIX: &[u8] = b"removed/at/";

/// Undo: key prefix, followed by a pinset key, a zero byte and the name of a guest's log. Value:
/// like that of [`REMOVED_PIN_PREFIX`].
pub const GUEST_REMOVED_PIN_PREFIX: &[u8] = b"removed/guest/pin";

/// Undo: key prefix, followed by the name of a guest's log, a zero byte, a time (`i64`) and a pinset
/// key. Value: empty.
pub const GUEST_REMOVED_TIME_PREFIX: &[u8] = b"removed/guest/at/";

/// Undo: key prefix, followed by a pinset key. Value: a superseded write that gives up a claim. The
/// CRDT passes such a row to the log of removed pins, and does not store it.
pub const GIVEN_UP_PREFIX: &[u8] = b"removed/given-up";

/// [`crate::pin_ownership`]: key prefix, followed by a CID. Value: one byte that says who has made
/// the IPFS daemon's pin.
pub const PIN_OWNERSHIP_PREFIX: &[u8] = b"ownership/";

/// `state::lowered`: key prefix, followed by the pinset key of a pin that has become direct, and
/// that the IPFS daemon may still pin recursively. Value: empty.
pub const LOWERED_PIN_PREFIX: &[u8] = b"lowered/";

/// `state::files`: key prefix, followed by a pinset key. Value: the size, kind and file names in
/// their wire format.
pub const FILE_RECORD_PREFIX: &[u8] = b"file/record";

/// `state::files`: key prefix, followed by a case-folded file name, a zero byte and a CID. Value:
/// empty.
pub const FILE_NAME_PREFIX: &[u8] = b"file/name/";

/// `state::files`: key prefix, followed by a size (`u64`) and a CID. Value: empty.
pub const FILE_SIZE_PREFIX: &[u8] = b"file/size/";

/// `state::files`: key prefix, followed by the name of a kind, a zero byte and a CID. Value: empty.
pub const FILE_KIND_PREFIX: &[u8] = b"file/kind/";

// The embedded IPFS node, which has a database of its own.

/// Embedded node: the CID of the root of the mutable file system (MFS).
pub const NODE_MFS_ROOT: &[u8] = b"node/files";

/// Embedded node: key prefix, followed by the multihash of an IPNS name. Value: the name's IPNS
/// record.
pub const NODE_IPNS_RECORD_PREFIX: &[u8] = b"node/ipns/";

/// Embedded node: key prefix, followed by the multihash of an IPNS name. Value: the lifetime of its
/// records in nanoseconds (`u64`).
pub const NODE_IPNS_LIFETIME_PREFIX: &[u8] = b"node/lifetime/";

#[cfg(test)]
mod tests {
    /// Returns the name and the bytes of each constant. They are read from the source so that none
    /// can be forgotten.
    fn declared_keys() -> Vec<(&'static str, &'static str)> {
        let declarations = include_str!("meta.rs")
            .lines()
            .filter_map(|line| line.strip_prefix("pub const "));
        let parse = |line: &'static str| line.strip_suffix("\";")?.split_once(": &[u8] = b\"");
        declarations
            .map(|line| parse(line).unwrap_or_else(|| panic!("cannot parse {line}")))
            .collect()
    }

    #[test]
    fn no_key_is_a_prefix_of_another() {
        let keys = declared_keys();
        assert!(keys.contains(&("FORMAT", "format")));
        for (name, key) in &keys {
            for (other_name, other_key) in keys.iter().filter(|(other_name, _)| other_name != name)
            {
                let is_in_namespace = name
                    .strip_suffix("NAMESPACE")
                    .is_some_and(|stem| other_name.starts_with(stem));
                assert_ne!(key, other_key, "{name} and {other_name}");
                assert_eq!(
                    other_key.starts_with(key),
                    is_in_namespace,
                    "{name} and {other_name}"
                );
            }
        }
    }
}
