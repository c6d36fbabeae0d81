//! The released paths of `ipfs_cluster`.

use ipfs_cluster::{
    adder, allocator, cli, cluster, consensus, daemon, informer, ipfs, memory, monitor, net, node,
    observe, rpc, state, store, task, tracker, wire,
};

items!(ipfs_cluster => adder, allocator, cli, cluster, consensus, daemon, informer, ipfs, memory, monitor, net, node,
    observe, rpc, state, store, task, tracker, wire);
items!(ipfs_cluster::adder => Batch, DirectoryEntry, Error, Guard, Hold, Host, Keeper, Shape, Tops, digest,
    directory_of, hamt_hash, import, import_shaped, memory_of, shard_links);
items!(ipfs_cluster::allocator => AllocateArgs, Error, allocate, candidates);
items!(ipfs_cluster::cli => ctl, exit, follow, main, repl, service, table);
items!(ipfs_cluster::cli::ctl => main);
items!(ipfs_cluster::cli::exit => Failure, done, failed, finish, print, print_error);
items!(ipfs_cluster::cli::follow => main);
items!(ipfs_cluster::cli::repl => main);
items!(ipfs_cluster::cli::service => VERSION, main);
items!(ipfs_cluster::cli::table => App, Command, Done, Flag, Kind, Parsed, Run, Values);
items!(ipfs_cluster::cluster => Cluster, ClusterArgs, DaemonSeen, End, Stage, VERSION);
items!(ipfs_cluster::consensus => Consensus, Error, Overrides, PinsetEvent, Replacement, crdt, raft);
items!(ipfs_cluster::consensus::crdt => Crdt, CrdtArgs, SetReads, core, offline, topic);
items!(ipfs_cluster::consensus::crdt::core => Add, Change, Effects, Error, Event, Fetch, Heads, Replacement, Row, State,
    Write, clean, is_dirty, is_lean, is_merged, keys, needs_root, share, take, unsettled);
items!(ipfs_cluster::consensus::crdt::core::keys => clean, id_of_pair, node_of_pair, pair, pair_of_node, pair_prefix);
items!(ipfs_cluster::consensus::crdt::core::share => deletes_ahead, each, extent, nodes, rows);
items!(ipfs_cluster::consensus::crdt::core::take => Step);
items!(ipfs_cluster::consensus::crdt::offline => Info, Overrides, clean, dot, import, info, mark_dirty);
items!(ipfs_cluster::consensus::raft => Raft, RaftArgs, offline);
items!(ipfs_cluster::consensus::raft::offline => Folder, clean, fellows, import);
items!(ipfs_cluster::daemon => Ended, Error, RunArgs, demo, lock, notify, offline, run, run_beside, run_node, run_until,
    signals);
items!(ipfs_cluster::daemon::demo => Demo, DemoPeer, Doing, MAX_PEERS);
items!(ipfs_cluster::daemon::lock => Lock);
items!(ipfs_cluster::daemon::notify => ready);
items!(ipfs_cluster::daemon::offline => Offline, clean, import);
items!(ipfs_cluster::daemon::signals => Signals);
items!(ipfs_cluster::informer => Disk, Informer, PinQueue, QueueSize, Tags);
items!(ipfs_cluster::ipfs => Cause, Client, DueKeeper, Error, Hold, IpfsPinStatus, Kept, Options, Progress, Verified,
    keeper_rows);
items!(ipfs_cluster::memory => Memory, Share);
items!(ipfs_cluster::monitor => ALERTS_CAPACITY, Error, Members, Monitor, MonitorArgs, PING);
items!(ipfs_cluster::net => Blocks, Connection, Contact, Digest, Error, Fetched, Figures, Identity, Judge, Limits,
    Members, Message, Network, NetworkArgs, OpenArgs, Opened, PeerEvent, Stat, Stats, Stream, Validator, host, ports,
    resolve);
items!(ipfs_cluster::net::host => HTTP, Host, HostArgs);
items!(ipfs_cluster::net::ports => check_free, moved, port);
items!(ipfs_cluster::node => Error, Node, NodeArgs, socket_address);
items!(ipfs_cluster::observe => Error, http, log, metrics, page, trace);
items!(ipfs_cluster::observe::http => TRACEPARENT, layer);
items!(ipfs_cluster::observe::log => FACILITIES, LogArgs, Program, init);
items!(ipfs_cluster::observe::metrics => ADD_FAILED_DESTINATIONS, BLOCKS_ADDED, BLOCKS_ADDED_SIZE, BLOCKS_PUT,
    BLOCKS_PUT_ERRORS, BYTES, CRDT_BATCH_ITEMS, CRDT_HEADS, CRDT_MAX_HEIGHT, CRDT_NODES_MADE, CRDT_NODES_MERGED,
    CRDT_STALLED, CRDT_UNFINISHED, Counter, GOSSIP_LOST, GOSSIP_PUBLISHED, GOSSIP_RECEIVED, GOSSIP_REFUSED, Gauge,
    HTTP_CLIENT, HTTP_SERVER, HttpClient, HttpServer, INFORMER_DISK, IPFS_PINS, LATENCIES, Latencies, N_RPC_ONLY,
    PINS_REPAIRED, PINS_TO_REFILL, PINS_UNDER_REPLICATED, PIN_ADD, PIN_ADD_ERRORS, RPC, RpcCounts, Sizes,
    TRACE_SPANS_DROPPED, TRACE_SPANS_SENT, daemon_request);
items!(ipfs_cluster::observe::page => Kind, Page);
items!(ipfs_cluster::observe::trace => Context, Error, Kind, Span, TraceArgs, Value, current, is_on, span, start);
items!(ipfs_cluster::rpc => Arguments, Call, Client, Error, Failure, Handler, MAX_WAITING, NOTHING, Outcome, Outcomes,
    PROTOCOL, Replies, Server, method_names, methods);
items!(ipfs_cluster::rpc::methods => Call, Kind, Method, Policy, method_names);
items!(ipfs_cluster::state => Cursor, Entry, Error, Import, Pinset, Sorted, Sorter, Stored, export, import, index);
items!(ipfs_cluster::state::index => Build, Indexer, Suspension, ValueOf, changed, clear);
items!(ipfs_cluster::store => Db, Error, FORMAT, Kv, KvRead, KvWrite, Mem, Outcome, Reads, Table, Visit, backups,
    blocks, events, former, kv, members, orders, pages, pending, wal);
items!(ipfs_cluster::store::backups => is_original, set_aside);
items!(ipfs_cluster::store::blocks => Block, get, is_processed, key, load, row);
items!(ipfs_cluster::store::events => Chunk, Extent, append, extent, next);
items!(ipfs_cluster::store::former => carry, forget, get);
items!(ipfs_cluster::store::kv => Kv, KvRead, KvWrite, Outcome, Reads, Table, Visit, physical, read, write);
items!(ipfs_cluster::store::members => Member, all, clean, put, remove);
items!(ipfs_cluster::store::orders => Drain, DrainEnd, Move, clean, drain_ends, drains, move_of, moves, n_moves,
    note_surplus, put_drain, put_drain_end, put_move, remove_drain, remove_move, surplus);
items!(ipfs_cluster::store::pages => Scope, check);
items!(ipfs_cluster::store::pending => Failure, Row, decode, get, keep, note, note_unpins, settle, unpins);
items!(ipfs_cluster::store::wal => Change, Epoch, decode, encode_record);
items!(ipfs_cluster::task => GRACE, Tasks);
items!(ipfs_cluster::tracker => Cause, Counts, Error, Failing, IpfsIdOf, Mark, Reports, Tracker, TrackerArgs);
items!(ipfs_cluster::wire => Error, activity, add, bitswap_pb, call, crdt_pb, gc, id, key, metric, moves, msgpack,
    nodes_pb, orphan, pin, pin_pb, raft, set_pb, status, why);
items!(ipfs_cluster::wire::activity => MAX_FETCHING, decode, encode);
items!(ipfs_cluster::wire::add => decode, encode);
items!(ipfs_cluster::wire::bitswap_pb => Builder, Entry, MAX_CID_BYTES, MAX_MESSAGE_BYTES, Message, Part, Want);
items!(ipfs_cluster::wire::call => Response, ServiceId);
items!(ipfs_cluster::wire::crdt_pb => Delta, Element, Node, cid_of_multihash, decode_heads, decode_node, encode_heads,
    encode_node, node_cid);
items!(ipfs_cluster::wire::gc => decode, decode_stat, encode, encode_stat);
items!(ipfs_cluster::wire::id => decode, decode_version, encode, encode_version);
items!(ipfs_cluster::wire::key => of_cid, spell, to_cid, unspell);
items!(ipfs_cluster::wire::metric => decode, encode, read, write);
items!(ipfs_cluster::wire::moves => DrainOrder, decode_order, encode_order);
items!(ipfs_cluster::wire::msgpack => Reader, Record, Scanner, Writer);
items!(ipfs_cluster::wire::nodes_pb => MAX_HAVE, MAX_REQUEST_BYTES, PROTOCOL, Request);
items!(ipfs_cluster::wire::orphan => Wanted, decode, decode_wanted, encode, encode_wanted);
items!(ipfs_cluster::wire::pin => decode, encode, read, write);
items!(ipfs_cluster::wire::pin_pb => decode, decode_as, encode);
items!(ipfs_cluster::wire::raft => Batch, BatchId, BatchWriter, Change, EncodedChange, Entry, LogId, MAX_FRAME_BYTES,
    Member, Membership, ORIGINAL_PROTOCOL, PROTOCOL, Payload, Reply, Request, SNAPSHOT_PROTOCOL, SnapshotHead,
    StoredMembership, Vote, decode_entry, decode_head, decode_log_id, decode_membership, decode_reply, decode_request,
    decode_row, decode_vote, encode_entry, encode_head, encode_log_id, encode_membership, encode_reply, encode_request,
    encode_row, encode_vote);
items!(ipfs_cluster::wire::set_pb => Add, Digest, Entry, Extent, Frame, MAX_FRAME_BYTES, MAX_REQUEST_BYTES, PROTOCOL,
    Request);
items!(ipfs_cluster::wire::status => decode, decode_filter, encode, encode_filter, write);
items!(ipfs_cluster::wire::why => Known, MAX_METRICS, decode, encode);

fields!(adder::DirectoryEntry => name, cid, tsize);
variants!(adder::Error => Api, AllDestinationsFailed, Chunker, Cids, NotSupported, MissingPath, NoParts, Car, NoBlocks,
    EntryExists, NotADirectory, TooDeep, TooManyEntries, Hamt, BlockTooLarge, NoShard, PartedDirectory, Interrupted);
trait_methods!(adder::Guard => submitted);
trait_methods!(adder::Hold => store, keep, keep_until);
trait_methods!(adder::Host => local_peer, allocate, put_blocks, hold, let_go, pin, is_pinned, take_back);
methods!(adder::Keeper => push, push_keeper, len, is_empty, into_nodes);
fields!(adder::Shape => inline_limit, max_file_links);
methods!(adder::Tops => see, into_roots);
fields!(allocator::AllocateArgs => cid, min, max, current, complete, blacklist, preferred, metrics, is_eligible);
variants!(allocator::Error => BadFactors, NotEnough);
fields!(cli::exit::Failure => line, code);
methods!(cli::exit::Failure => with_code);
fields!(cli::table::App => name, usage, version, description, flags, commands, needs_command);
methods!(cli::table::App => parse);
fields!(cli::table::Command => name, usage, args_usage, description, flags, commands, hidden);
fields!(cli::table::Done => stdout, stderr, code);
fields!(cli::table::Flag => names, usage, kind, env, hidden);
methods!(cli::table::Flag => bool, int, duration, list, env, hidden);
variants!(cli::table::Kind => Bool, String, Int, Duration, List);
variants!(cli::table::Parsed => Done, Run);
fields!(cli::table::Run => path, globals, flags, args);
methods!(cli::table::Values => is_set, bool, string, int, duration, list);
methods!(cluster::Cluster => join_in_background, start, ready, is_ready, stage, ended, end, set_gateways, peer);
fields!(cluster::ClusterArgs => config, allocate_by, connect_swarms_delay, db, consensus, events, network, ipfs,
    tracker, monitor, alerts, informers, daemon_seen, memory, calls, closed, tasks);
methods!(cluster::DaemonSeen => get);
variants!(cluster::End => NotReady, Removed);
variants!(cluster::Stage => Joining, Daemon, Ready);
trait_methods!(consensus::Consensus => log_pin, log_unpin, replace, settle, may_replace, pinset, peers, kind,
    is_trusted, differing, add_peer, rm_peer, can_remove, ready, refresh, health, stop);
variants!(consensus::Error => Message, Store);
fields!(consensus::Overrides => replication_factor_min, replication_factor_max, allocations);
variants!(consensus::PinsetEvent => Pinned, Reallocated, ManyPinned, Unpinned, Unsettled);
fields!(consensus::Replacement => read, pin);
methods!(consensus::crdt::Crdt => start, heads, trust, distrust);
fields!(consensus::crdt::CrdtArgs => config, peer, db, network, members, events, tasks, trusted);
fields!(consensus::crdt::SetReads<store::Db> => 0);
fields!(consensus::crdt::core::Add => node, priority, value, stands_for);
variants!(consensus::crdt::core::Change => Put, Deleted);
methods!(consensus::crdt::core::Change => key);
fields!(consensus::crdt::core::Effects => writes, changes, fetch, made, more, skipped, given_up, merged, replaced,
    unsettled, joined, is_taken, n_compacted);
methods!(consensus::crdt::core::Effects => touched, apply);
variants!(consensus::crdt::core::Error => Store, Damaged, MissingBlock, Node);
variants!(consensus::crdt::core::Event => Put, Delete, Queue, Replace, Settle, Commit, Announced, Block, Unavailable,
    Continue, Repair, MarkDirty, Take, Lean, Compact, Root);
fields!(consensus::crdt::core::Fetch => cid, tip);
methods!(consensus::crdt::core::Heads => list, heights, max_height, is_empty);
fields!(consensus::crdt::core::Replacement => key, read, value);
fields!(consensus::crdt::core::Row => priority, add, value);
methods!(consensus::crdt::core::Row => parse);
methods!(consensus::crdt::core::State => is_lean, is_taking, gains, can_take, load, heads, n_pending, n_stalled,
    n_unfinished, is_walking, has_more, handle);
variants!(consensus::crdt::core::Write => Put, Delete);
variants!(consensus::crdt::core::take::Step => Begin, Nodes, Deletes, Rows, End, Abort);
fields!(consensus::crdt::offline::Info => heads, max_height, is_dirty);
fields!(consensus::crdt::offline::Overrides => replication_factor_min, replication_factor_max, allocations);
methods!(consensus::raft::Raft => start, members);
fields!(consensus::raft::RaftArgs => config, peer, db, network, is_staging, events, tasks);
fields!(consensus::raft::offline::Folder => path, map_size_bytes, n_backups);
methods!(consensus::raft::offline::Folder => open);
variants!(daemon::Ended => BeforeStart, Stopped);
variants!(daemon::Error => Step, NotReady, Panicked);
fields!(daemon::RunArgs => config, identity, folder, bootstrap, leave, no_trust, start_empty, embedded, follows);
methods!(daemon::demo::Demo => start, start_with, peers, doing, stop);
fields!(daemon::demo::DemoPeer => name, id, rest, proxy, pinsvc, gateway);
fields!(daemon::demo::Doing => n_peers, n_pinned, n_others, n_blocks, n_bytes);
methods!(daemon::lock::Lock => take, check, release);
methods!(daemon::offline::Offline => open, open_checked, pinset, info, mark_dirty, clean);
methods!(daemon::signals::Signals => listen, listen_beside_a_shell, first, escalate);
methods!(informer::Disk => new);
variants!(informer::Informer => Disk, Tags, PinQueue);
methods!(informer::Informer => configured, metrics, metric_ttl);
methods!(informer::PinQueue => new);
methods!(informer::Tags => new);
variants!(ipfs::Cause => DeadlineExceeded, Canceled);
methods!(ipfs::Client => block_stream, resolve, config_key, hold, has_all, open_keepers, keeper_due, take_due_keepers,
    is_keeper, on_unpinned, dismiss_keeper, pin_ls_cid, pin_state, holds_all, pin_ls, pin, pin_counting, unpin,
    repo_stat, size_of, repo_gc, block_get, id, swarm_peers, swarm_connect, verify, repair, new, with_options,
    wait_ready, informer_trigger, pin_timeout, is_cluster);
fields!(ipfs::DueKeeper => root, pins, is_submitted);
variants!(ipfs::Error => Daemon, Refused, Unreachable, Limit, Reply, UnpinDisabled, NoBlocks, Argument, Journal);
methods!(ipfs::Error => is_stall, is_late);
methods!(ipfs::Hold => keep, keep_until);
variants!(ipfs::IpfsPinStatus => Bug, Error, Direct, Recursive, Indirect, Unpinned, Below);
methods!(ipfs::IpfsPinStatus => parse, is_pinned, to_tracker_status);
methods!(ipfs::Kept => root, submitted);
fields!(ipfs::Options => node_multiaddress, ipfs_request_timeout, pin_timeout, unpin_timeout, repogc_timeout,
    informer_trigger_interval, unpin_disable, api_auth);
fields!(ipfs::Progress => n_blocks, has_begun);
variants!(ipfs::Verified => Whole, NotPinned, Damaged);
methods!(memory::Memory => new, is_limited, take);
variants!(monitor::Error => Network);
methods!(monitor::Monitor => publish, withdraw, start, latest_valid, latest_of, last_received, names, assume_alive,
    forget_peer);
fields!(monitor::MonitorArgs => config, peer, network, alerts, members, tasks);
trait_methods!(net::Blocks => block, size);
fields!(net::Connection => peer, addr, is_outbound, latency, identity);
fields!(net::Contact => peer, addrs);
variants!(net::Error => AddressInUse, Listen, UnsupportedListenAddress, NoListenAddress, Dns, Keypair, NotPrivate,
    GossipSettings, NoPeerId, Unresolved, Dial, OpenToSelf, Open, OpenTimeout, Unsupported, AlreadyAccepted,
    Unverifiable, AlreadySubscribed, NoDhtPeers, NotProvided, Busy, Stopped);
fields!(net::Fetched => block, from);
fields!(net::Figures => connections, opened, key_types, identified, streams, traffic, limits);
fields!(net::Identity => public_key, agent, protocols, addrs);
fields!(net::Limits => max_connections, max_incoming);
fields!(net::Message => source, from, data);
methods!(net::Network => wantlist_of, bitswap_stat, serve_blocks, blocks_stored, fetch_block, fetch_block_from,
    connections, known_peers, sockets, connect, dial_at, disconnect, find_providers, put_value, get_values, provide,
    import_addr, stats, open, accept, speaks, n_streams, peer_events, start, start_open, local_peer, listen_addrs,
    addrs_of, connected_peers, add_addr, forget, protect_members, peerstore_lines, bootstrap, dial, subscribe, publish,
    subscribers, bandwidth, figures);
fields!(net::NetworkArgs => keypair, secret, config, peerstore, tasks);
fields!(net::OpenArgs => keypair, secret, judge, listen, bootstrap, mdns, blocks, digest, tasks);
variants!(net::PeerEvent => Connected, Disconnected, Identified);
fields!(net::Stat => wantlist, peers, messages_received, blocks_received, data_received, dup_blocks_received,
    dup_data_received, blocks_sent, data_sent);
fields!(net::Stats => connections, opened, key_types, identified, streams, traffic, limits);
methods!(net::Stream => is_cut);
methods!(net::host::Host => start, serve, local_peer, listen_addrs, open);
fields!(net::host::HostArgs => keypair, secret, listen, tasks);
variants!(node::Error => Start, Stopped, Store, Write, Full, NotPinned, PinnedRecursively, IsPinnedRecursively,
    UpdateFrom, UpdateTo, NotFound, BadPath, NoPath, Collecting, Message);
methods!(node::Node => start, socket, apis, addrs, gateways, peer, stat, asked_to_stop, panicked, stop);
fields!(node::NodeArgs => config, folder, keypair, is_alone);
variants!(observe::Error => LevelFormat, File, AlreadySet);
fields!(observe::log::LogArgs => program, levels, debug, env);
variants!(observe::log::Program => Service, Client);
methods!(observe::metrics::Counter => new, inc, add, get);
methods!(observe::metrics::Gauge => new, add, set, get);
methods!(observe::metrics::HttpServer => begin, end);
methods!(observe::metrics::Latencies => observe);
fields!(observe::metrics::RpcCounts => received, sent, latency);
methods!(observe::metrics::Sizes => observe);
variants!(observe::page::Kind => Counter, Gauge, Histogram);
methods!(observe::page::Page => family, sizes, latencies, into_text, counted, traced);
fields!(observe::trace::Context => trace_id, span_id, is_sampled);
methods!(observe::trace::Context => parse, to_traceparent);
variants!(observe::trace::Error => Endpoint, AlreadySet);
variants!(observe::trace::Kind => Server, Client);
methods!(observe::trace::Span => context);
fields!(observe::trace::TraceArgs => jaeger_agent_endpoint, sampling_prob, service, env, tasks);
variants!(observe::trace::Value => Text, Number);
variants!(rpc::Call => Id, IdStream, Version, PeerAdd, PeerRemove, Peers, RecoverAllLocal, RecoverLocal, RepoGcLocal,
    Status, StatusAll, Recover, BlockStream, RepoStat, SwarmPeers, LogPin, LogUnpin, AddPeer, RmPeer, Why, Activity,
    Orphans, Drain);
methods!(rpc::Call => method);
methods!(rpc::Client => new, call, stream);
variants!(rpc::Error => Method, Server, Authorization, Dial, Unknown, Open, Deadline, Gone, Broken, Reply, TooMuch,
    NoAnswer);
methods!(rpc::Error => is_refusal);
variants!(rpc::Failure => Method, Argument);
trait_methods!(rpc::Handler => is_trusted, is_closed, call, stream);
methods!(rpc::Server => new, run);
variants!(rpc::methods::Call => Id, IdStream, Version, PeerAdd, PeerRemove, Peers, RecoverAllLocal, RecoverLocal,
    RepoGcLocal, Status, StatusAll, Recover, BlockStream, RepoStat, SwarmPeers, LogPin, LogUnpin, AddPeer, RmPeer, Why,
    Activity, Orphans, Drain);
methods!(rpc::methods::Call => method);
variants!(rpc::methods::Kind => Unary, Streaming);
fields!(rpc::methods::Method => call, service, name, policy, kind, max_bytes);
methods!(rpc::methods::Method => full_name);
variants!(rpc::methods::Policy => Open, Trusted);
methods!(state::Cursor => from_bytes, as_bytes);
variants!(state::Error => Store, Pin, Query, Aborted, Export, Sort, Import);
methods!(state::Pinset => new, get, stored, contains, len, is_empty, page, find, stream, of_types, pages, pages_of);
methods!(state::Sorted => next);
methods!(state::Sorter => new, push, finish);
fields!(state::Stored => pin, bytes);
fields!(state::index::Build => kv, value_of, scratch, stop);
methods!(state::index::Build => run);
methods!(state::index::Indexer => start, suspend);
methods!(store::Db => checkpoint, free_bytes, give_back, open, open_direct, close, folder, size_bytes, bytes_of, len);
variants!(store::Error => Open, Unsuitable, Format, Original, Log, Page, Full, DiskFull, Database, Damaged);
methods!(store::Error => set_by);
trait_methods!(store::Kv => with_transaction);
trait_methods!(store::KvRead => get, scan, scan_back, len, has);
trait_methods!(store::KvWrite => put, delete, clear, as_read, number);
methods!(store::Mem => new);
variants!(store::Outcome => Commit, Abort);
trait_methods!(store::Reads => with_snapshot);
variants!(store::Table => Meta, Blocks, Heads, Adds, Tombs, Values, Journal, Unfinished, Sizes, Pins, RaftLog,
    RaftState, RaftRecent, Pending, Former, Events, Index, IndexState, Merged);
methods!(store::Table => ALL, name);
fields!(store::blocks::Block => is_processed, data);
fields!(store::events::Chunk => after, last, lines);
fields!(store::events::Extent => last, n_bytes);
trait_methods!(store::kv::Kv => with_transaction);
trait_methods!(store::kv::KvRead => get, scan, scan_back, len, has);
trait_methods!(store::kv::KvWrite => put, delete, clear, as_read, number);
variants!(store::kv::Outcome => Commit, Abort);
trait_methods!(store::kv::Reads => with_snapshot);
variants!(store::kv::Table => Meta, Blocks, Heads, Adds, Tombs, Values, Journal, Unfinished, Sizes, Pins, RaftLog,
    RaftState, RaftRecent, Pending, Former, Events, Index, IndexState, Merged);
methods!(store::kv::Table => ALL, name);
fields!(store::members::Member => peer, name, seen_at);
fields!(store::orders::Drain => peer, to, since);
fields!(store::orders::DrainEnd => peer, at, unaware);
fields!(store::orders::Move => cid, from, to, n_peers, max);
variants!(store::pages::Scope => Start, Pins, All);
fields!(store::pending::Failure => kind, cause, is_damaged, n_attempts, n_failures, since, failed_at, next_at, reason);
fields!(store::pending::Row => noted_by, failure);
fields!(store::wal::Change => table, key, row);
methods!(store::wal::Change => encode, decode);
methods!(task::Tasks => new, child, token, stop, panicked, join);
variants!(tracker::Cause => Stalled, Unanswered, NotTried, Forbidden, Refused, Damaged);
fields!(tracker::Counts => queued, pinning, errors);
variants!(tracker::Error => QueueFull, Listing, State, RecoverAll);
fields!(tracker::Failing => mark, cid, status, n_attempts, n_failures, since, failed_at, next_at, cause, reason,
    could_move);
methods!(tracker::Tracker => activity, failing_after, failures_after, failure_of, orphans, expect_pending, sync_pending,
    recover, recover_all, recover_lost, status, statuses, status_all, status_of_pinset, start, sync, sync_written,
    report_to, counts, n_blocks, pin_queue_size, track, untrack);
fields!(tracker::TrackerArgs => config, verify, max_retry_pause, memory_bytes, peer, peername, ipfs, pinset, kv,
    ipfs_id, tasks);
variants!(wire::Error => Cut, Mismatch, Invalid, PinWithoutCid, RowWithoutCid, BlockWithoutCid, Protobuf);
methods!(wire::bitswap_pb::Builder => entry, full, block, old_block, presence, pending_bytes, is_empty, build);
fields!(wire::bitswap_pb::Entry => cid, priority, is_cancelled, want, wants_dont_have);
fields!(wire::bitswap_pb::Message => is_full, pending_bytes);
methods!(wire::bitswap_pb::Message => decode, parts);
variants!(wire::bitswap_pb::Part => Entry, OldBlock, Block, Presence);
variants!(wire::bitswap_pb::Want => Block, Have);
fields!(wire::call::Response => service, error, error_type);
methods!(wire::call::Response => encode, decode);
fields!(wire::call::ServiceId => service, method);
methods!(wire::call::ServiceId => encode, decode);
fields!(wire::crdt_pb::Delta => elements, tombstones, priority);
methods!(wire::crdt_pb::Delta => encoded_len);
fields!(wire::crdt_pb::Element => key, id, value);
methods!(wire::crdt_pb::Element => encoded_len);
fields!(wire::crdt_pb::Node => links, delta);
fields!(wire::moves::DrainOrder => peer, to, is_end, since);
methods!(wire::msgpack::Reader => new, at, nil, bool, int, uint, float, raw, bytes, text, time, peer, cid, addr, peers,
    addrs, texts, skip, invalid);
methods!(wire::msgpack::Record => field, int, uint, bool, text, bytes, time, peer, cid, peers, addrs, texts, end);
methods!(wire::msgpack::Scanner => new, scan);
methods!(wire::msgpack::Writer => new, into_bytes, nil, bool, int, uint, float, raw, time, list, map, peer, cid, peers,
    addrs, record);
fields!(wire::nodes_pb::Request => want, have, max_bytes);
methods!(wire::nodes_pb::Request => encode, decode);
fields!(wire::orphan::Wanted => removes, cid);
methods!(wire::raft::Batch => read, len, is_empty);
methods!(wire::raft::BatchWriter => push, len, is_empty, finish);
variants!(wire::raft::Change => Pin, Unpin, Forget);
methods!(wire::raft::EncodedChange => pin, unpin, forget, len, is_empty);
fields!(wire::raft::Entry => log_id, payload);
fields!(wire::raft::Member => 0);
variants!(wire::raft::Payload => Blank, Batch, Membership);
variants!(wire::raft::Reply => Appended, Conflict, HigherVote, Voted, Probed, Index, Done, NotLeader, Failed, Lags,
    Replaced);
variants!(wire::raft::Request => Append, Vote, Probe, Propose, Members, ReadIndex, Lags, Replace);
fields!(wire::raft::SnapshotHead => vote, last, membership, recent, first);
fields!(wire::set_pb::Add => node, priority, value, stands_for);
fields!(wire::set_pb::Digest => range, digest);
fields!(wire::set_pb::Entry => key, adds);
methods!(wire::set_pb::Entry => size);
fields!(wire::set_pb::Extent => heads, unfinished, roots, n_keys);
variants!(wire::set_pb::Frame => Extent, Nodes, Deletes, Digests, Rows, End, Refused);
methods!(wire::set_pb::Frame => encode, decode);
variants!(wire::set_pb::Request => Extent, Digests, Rows);
methods!(wire::set_pb::Request => encode, decode);
fields!(wire::why::Known => row, next_try, held, blocks, choice);
