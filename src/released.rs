//! The public paths of earlier releases, which were modules of this crate before it was split.
//!
//! This list is closed: new items of the crates under `src/` are not added. `tests/released_api`
//! names every path.
#![allow(deprecated, reason = "deprecated names are re-exported here")]

use std::io::Read;

use ::state::consensus::{Error, Overrides};
use cluster_compat::config::Consensus;

use crate::daemon::offline::{self, Offline};

impl Offline {
    /// Replaces the pinset of a peer in CRDT mode by the JSON lines from `reader`, and returns
    /// their number.
    #[deprecated(note = "use `daemon::offline::import`")]
    pub fn import(self, reader: impl Read, overrides: &Overrides) -> Result<u64, Error> {
        let config = self.close();
        if config.consensus() == Some(Consensus::Raft) {
            return Err(Error::Message(
                "a Raft peer's pinset is imported with daemon::offline::import".into(),
            ));
        }
        offline::import_crdt(&config, reader, overrides)
    }

    /// Removes the pinset.
    #[deprecated(note = "use `daemon::offline::clean`")]
    pub fn clean(self) -> Result<(), Error> {
        offline::clean(&self.close())
    }
}

pub mod adder {
    pub use ::ipld::adder::{
        Batch, DirectoryEntry, Error, Guard, Hold, Host, RootFinder as Tops, Shape,
        TempPinBuilder as Keeper, digest, directory_of, import, import_shaped, memory_of,
        shard_links,
    };

    #[deprecated(note = "this is an internal function")]
    pub fn hamt_hash(name: &[u8]) -> u64 {
        ::ipld::hamt::hash(name)
    }
}

pub mod allocator {
    pub use ::placement::allocator::{AllocateArgs, Error, allocate, candidates};
}

pub mod cluster {
    pub use ::peer::{Cluster, ClusterArgs, DaemonSeen, End, Stage, VERSION};
}

pub mod consensus {
    pub use ::state::consensus::{Consensus, Error, Overrides, PinsetEvent, Replacement};

    pub mod crdt {
        pub use ::crdt::{Crdt, CrdtArgs, SetReads, topic};

        pub mod core {
            pub use ::crdt::core::{
                Add, Change, Effects, Error, Event, Fetch, Heads, Replacement, Row, State, Write,
                clean, is_compacted as is_lean, is_dirty, is_merged,
                needs_checkpoint as needs_root, unsettled,
            };

            pub mod keys {
                pub use ::crdt::core::keys::{
                    clean, id_of_pair, node_of_pair, pair, pair_of_node, pair_prefix,
                };
            }

            pub mod share {
                pub use ::crdt::core::snapshot_export::{
                    deletes_ahead, each, header as extent, nodes, rows,
                };
            }

            pub mod take {
                pub use ::crdt::core::snapshot_merge::Step;
            }
        }

        pub mod offline {
            pub use ::crdt::offline::{Info, Overrides, clean, dot, import, info, mark_dirty};
        }
    }

    pub mod raft {
        pub use ::raft::{Raft, RaftArgs};

        pub mod offline {
            pub use ::raft::offline::{RaftDirectory as Folder, clean, other_members as fellows};
        }
    }
}

pub mod informer {
    pub use ::peer::informer::{Disk, Informer, PinQueue, QueueSize, Tags};
}

pub mod ipfs {
    pub use ::kubo::{
        Cause, Client, DueTempPin as DueKeeper, Error, GcLock as Hold, IpfsPinStatus, Options,
        Progress, TempPinGuard as Kept, Verified, temp_pin_rows as keeper_rows,
    };
}

pub mod memory {
    pub use ::peer::memory::{Memory, Share};
}

pub mod monitor {
    pub use ::net::monitor::{ALERTS_CAPACITY, Error, Members, Monitor, MonitorArgs, PING};
}

pub mod net {
    pub use ::net::{
        Blocks, Connection, Contact, Digest, Error, Fetched, Identity, Judge, Limits, Members,
        Message, Network, NetworkArgs, OpenArgs, Opened, PeerEvent, Stat, Stats, Stream, Validator,
        resolve,
    };

    #[deprecated(note = "use `Stats`")]
    pub type Figures = Stats;

    pub mod host {
        pub use ::net::host::{HTTP, Host, HostArgs};
    }

    pub mod ports {
        pub use ::net::ports::{check_free, moved, port};
    }
}

pub mod node {
    pub use ::node::{Error, Node, NodeArgs, socket_address};
}

pub mod observe {
    pub use ::base::observe::Error;

    pub mod http {
        pub use ::base::observe::trace::TRACEPARENT;

        pub use crate::daemon::observe_http::layer;
    }

    pub mod log {
        pub use ::base::observe::log::{FACILITIES, LogArgs, Program, init};
    }

    pub mod metrics {
        pub use ::base::observe::metrics::{
            ADD_FAILED_DESTINATIONS, BLOCKS_ADDED, BLOCKS_ADDED_SIZE, BLOCKS_PUT,
            BLOCKS_PUT_ERRORS, BYTES, CRDT_BATCH_ITEMS, CRDT_HEADS, CRDT_MAX_HEIGHT,
            CRDT_NODES_MADE, CRDT_NODES_MERGED, CRDT_STALLED, CRDT_UNFINISHED, Counter,
            GOSSIP_LOST, GOSSIP_PUBLISHED, GOSSIP_RECEIVED, GOSSIP_REFUSED, Gauge, HTTP_CLIENT,
            HTTP_SERVER, HttpClient, HttpServer, INFORMER_DISK, IPFS_PINS, LATENCIES, Latencies,
            N_RPC_ONLY, PIN_ADD, PIN_ADD_ERRORS, PINS_REPAIRED, PINS_TO_REFILL,
            PINS_UNDER_REPLICATED, RPC, RpcCounts, Sizes, TRACE_SPANS_DROPPED, TRACE_SPANS_SENT,
            daemon_request,
        };
    }

    pub mod page {
        pub use ::base::observe::prometheus::{Kind, Page};
    }

    pub mod trace {
        pub use ::base::observe::trace::{
            Context, Error, Kind, Span, TraceArgs, Value, current, is_on, span, start,
        };
    }
}

pub mod rpc {
    pub use ::net::rpc::{
        Arguments, Call, Client, Error, Failure, Handler, MAX_WAITING, NOTHING, Outcome, Outcomes,
        PROTOCOL, Replies, Server, method_names,
    };

    pub mod methods {
        pub use ::net::rpc::methods::{Call, Kind, Method, Policy, method_names};
    }
}

pub mod state {
    pub use ::state::{
        Cursor, Entry, Error, Import, Pinset, Sorted, Sorter, Stored, export, import,
    };

    pub mod index {
        pub use ::state::index::{Build, Indexer, Suspension, ValueOf, changed, clear};
    }
}

pub mod store {
    pub use ::store::{Db, Error, FORMAT, Kv, KvRead, KvWrite, Mem, Outcome, Reads, Table, Visit};

    pub mod backups {
        pub use ::store::backups::{is_go_state as is_original, set_aside};
    }

    pub mod blocks {
        pub use ::store::blocks::{Block, get, is_processed, key, load, row};
    }

    pub mod events {
        pub use ::store::events::{Chunk, Extent, append, extent, next};
    }

    pub mod former {
        pub use ::store::orphan_candidates::{carry_over as carry, get, remove as forget};
    }

    pub mod kv {
        pub use ::store::kv::{Kv, KvRead, KvWrite, Outcome, Reads, Table, Visit, read, write};
        pub use ::store::released::physical;
    }

    pub mod members {
        pub use ::store::members::{Member, all, clean, put, remove};
    }

    pub mod orders {
        pub use ::store::move_requests::{
            Drain, DrainEnd, Move, clean, drain_ends, drains, move_of, moves, n_moves,
            note_surplus, put_drain, put_drain_end, put_move, remove_drain, remove_move, surplus,
        };
    }

    pub mod pages {
        pub use ::store::pages::{Scope, check};
    }

    pub mod pending {
        pub use ::store::outbox::{
            Failure, Row, ack as settle, decode, enqueue as note, enqueue_unpins as note_unpins,
            get, unpins, update as keep,
        };
    }

    pub mod wal {
        pub use ::store::wal::{Change, Epoch, decode, encode_record};
    }
}

pub mod task {
    pub use ::base::task::{GRACE, Tasks};
}

pub mod tracker {
    pub use ::tracker::{
        Cause, Counts, Error, Failing, FailureCursor as Mark, IpfsIdOf, Reports, Tracker,
        TrackerArgs,
    };
}

pub mod wire {
    pub use ::wire::Error;

    pub mod activity {
        pub use ::wire::activity::{MAX_FETCHING, decode, encode};
    }

    pub mod add {
        pub use ::wire::add::{decode, encode};
    }

    pub mod bitswap_pb {
        pub use ::wire::bitswap_pb::{
            Builder, Entry, MAX_CID_BYTES, MAX_MESSAGE_BYTES, Message, Part, Want,
        };
    }

    pub mod call {
        pub use ::wire::call::{Response, ServiceId};
    }

    pub mod crdt_pb {
        pub use ::wire::crdt_pb::{
            Delta, Element, Node, cid_of_multihash, decode_heads, decode_node, encode_heads,
            encode_node, node_cid,
        };
    }

    pub mod gc {
        pub use ::wire::gc::{decode, decode_stat, encode, encode_stat};
    }

    pub mod id {
        pub use ::wire::id::{decode, decode_version, encode, encode_version};
    }

    pub mod key {
        pub use ::wire::key::{decode_key as unspell, encode_key as spell, of_cid, to_cid};
    }

    pub mod metric {
        pub use ::wire::metric::{decode, encode, read, write};
    }

    pub mod moves {
        pub use ::wire::moves::{DrainOrder, decode_order, encode_order};
    }

    pub mod msgpack {
        pub use ::wire::msgpack::{Reader, Record, Scanner, Writer};
    }

    pub mod nodes_pb {
        pub use ::crdt::protocol::nodes_pb::{MAX_HAVE, MAX_REQUEST_BYTES, PROTOCOL, Request};
    }

    pub mod orphan {
        pub use ::wire::orphan::{Wanted, decode, decode_wanted, encode, encode_wanted};
    }

    pub mod pin {
        pub use ::wire::pin::{decode, encode, read, write};
    }

    pub mod pin_pb {
        pub use ::wire::pin_pb::{decode, decode_as, encode};
    }

    pub mod raft {
        pub use ::raft::protocol::{
            Batch, BatchId, BatchWriter, Change, EncodedChange, Entry,
            GO_PROTOCOL as ORIGINAL_PROTOCOL, LogId, MAX_FRAME_BYTES, Member, Membership, PROTOCOL,
            Payload, Reply, Request, SNAPSHOT_PROTOCOL, SnapshotHeader as SnapshotHead,
            StoredMembership, Vote, decode_entry, decode_log_id, decode_membership, decode_reply,
            decode_request, decode_row, decode_snapshot_header as decode_head, decode_vote,
            encode_entry, encode_log_id, encode_membership, encode_reply, encode_request,
            encode_row, encode_snapshot_header as encode_head, encode_vote,
        };
    }

    pub mod set_pb {
        pub use ::crdt::protocol::set_pb::{
            Add, Digest, Entry, Frame, MAX_FRAME_BYTES, MAX_REQUEST_BYTES, PROTOCOL, Request,
            SnapshotHeader as Extent,
        };
    }

    pub mod status {
        pub use ::wire::status::{decode, decode_filter, encode, encode_filter, write};
    }

    pub mod why {
        pub use ::wire::why::{Known, MAX_METRICS, decode, encode};
    }
}
