//! The released paths of `cluster_compat`.

use cluster_compat::{api, client, config, go, http, pinsvc, proxy, rest, testing, text, types};

items!(cluster_compat => api, client, config, go, http, pinsvc, proxy, rest, testing, text, types);
items!(cluster_compat::api => ClusterApi, Entry, EntryKind, Error, ErrorKind, EventFeed, Items, NO_DESTINATION,
    PIN_NOT_FOUND, PREFERS_REASONS, Result, Upload, page_among, split_reason, with_reason, without_reasons);
items!(cluster_compat::client => Dialer, Error, Items, Options, Rehearsal, RestClient, Result, Wait, WaitError,
    parse_path, status_filter);
items!(cluster_compat::config => ApiAuth, Badger, Badger3, Balanced, Batching, Cluster, Config, ConnectionManager,
    Consensus, Crdt, Datastore, Disk, DiskMetric, Embedded, Engine, Env, Error, HttpApi, Identity, IpfsHttp, Leveldb,
    Lmdb, Metrics, Pebble, PinQueue, ProvideStrategy, Proxy, PublicGateway, PublicGateways, Pubsub, Pubsubmon, Raft,
    Repair, ResourceManager, Section, Stateless, Tags, Tracing, Verify, flat, go_error, make_folder, parse_secret,
    peerstore, read_text, write_private);
items!(cluster_compat::config::flat => Converted, convert, is_flat);
items!(cluster_compat::config::peerstore => parse, read, write);
items!(cluster_compat::go => duration, json, number, path, query, quote, size, syntax, system, time);
items!(cluster_compat::go::duration => Duration);
items!(cluster_compat::go::json => to_string, to_vec, to_vec_indent, write_into, write_str);
items!(cluster_compat::go::number => NumberError, parse_integer);
items!(cluster_compat::go::path => ContentPath, parse_below_ipfs);
items!(cluster_compat::go::query => Query, escape, escape_path, escape_raw, lossy, parse_switch, path_escape,
    try_unescape, unescape, unescape_bytes);
items!(cluster_compat::go::quote => quote, quote_char);
items!(cluster_compat::go::size => bytes, exact_bytes, ibytes, parse_bytes);
items!(cluster_compat::go::syntax => error_of);
items!(cluster_compat::go::system => error_text, go_error, words);
items!(cluster_compat::go::time => Duration, Time);
items!(cluster_compat::http => Error, attentive, auth, client, conn, cors, dial, face, listen, log, multipart, mux,
    openapi, respond, server, system_words, tls);
items!(cluster_compat::http::attentive => Attentive);
items!(cluster_compat::http::auth => Credentials, Document, User, token);
items!(cluster_compat::http::client => AnyBody, Client, ClientBody, Error, Link, Outgoing, Reply, no_body);
items!(cluster_compat::http::conn => ConnOptions, Handler, Layer, PeerAddr, RawTarget, Request, RequestBody, body_error,
    boxed, limit_connections, serve, serve_stream, serve_with_tls);
items!(cluster_compat::http::cors => Cors, CorsOptions, canonical_name);
items!(cluster_compat::http::dial => Endpoint, Error, addresses, any, connect, endpoint, tcp);
items!(cluster_compat::http::face => Answer, Call, Error, Face, ReplacesConfigured, Site);
items!(cluster_compat::http::listen => Duplex, Endpoint, Given, Listener, Stream, endpoint);
items!(cluster_compat::http::log => AccessLog, Facility);
items!(cluster_compat::http::multipart => Multipart, NOT_MULTIPART, NO_BOUNDARY, Started);
items!(cluster_compat::http::mux => Found, Mux, Params, Route, clean_redirect, clean_redirect_of, decoded_path,
    escape_path, lossy, method_not_allowed, redirect_of, slash_redirect);
items!(cluster_compat::http::openapi => Document, PINSVC, REST);
items!(cluster_compat::http::respond => Body, BodyError, Coalesce, Lines, Response, UnannouncedTrailers, X_NEXT_CURSOR,
    X_STREAM_ERROR, add_custom, document, empty, empty_json, header_safe, json, stream);
items!(cluster_compat::http::server => Answer, Call, Error, ReplacesConfigured, Server, Site);
items!(cluster_compat::http::tls => Client, Error, Rewound, Server, error_text, key_pair, words);
items!(cluster_compat::pinsvc => Error, PinSvc);
items!(cluster_compat::proxy => Error, Proxy);
items!(cluster_compat::rest => Error, Rest);
items!(cluster_compat::testing => chance, cluster, events, golden, kubo, program_of, samples, served, skip,
    take_skipped, wait);
items!(cluster_compat::testing::chance => Chance, histories);
items!(cluster_compat::testing::cluster => FakeCluster, IPFS, PEER);
items!(cluster_compat::testing::events => EventLog);
items!(cluster_compat::testing::golden => Answer, Api, Apis, Asked, DaemonRequest, Data, Difference, Face, Faces,
    Outcome, Recording, Replay, Step, comparable, compare, difference, exchange, parse, record, replay, send, wire);
items!(cluster_compat::testing::golden::compare => Difference, comparable, difference);
items!(cluster_compat::testing::golden::record => Ports, record);
items!(cluster_compat::testing::golden::replay => Apis, Faces, Outcome, Replay, exchange);
items!(cluster_compat::testing::golden::wire => parse, request, send, send_raw);
items!(cluster_compat::testing::kubo => FakeKubo, PEER_ID, Part, Rule, Seen, header_rules);
items!(cluster_compat::testing::samples => peer, pin);
items!(cluster_compat::testing::served => LIMIT, Served, listen);
items!(cluster_compat::testing::wait => LIMIT, eventually, eventually_within, within);
items!(cluster_compat::text => Utf8Reader, decode, escaped, to_utf8);
items!(cluster_compat::types => About, Activity, AddParams, AddedOutput, Alert, AuditPeer, AuditRow, Bandwidth,
    Bandwidths, Block, Choice, Cid, ConnectGraph, DEFAULT_SHARD_SIZE, Document, Drain, Event, EventBatch, EventFilter,
    EventForm, EventKind, FetchedPin, Fetching, Format, GlobalPinInfo, GlobalRepoGc, Id, ImportedPin, IpfsId,
    IpfsRepoStat, Layout, MAX_PAGE_PINS, Metric, MissingPeer, Multiaddr, NOT_UTF8, NameMatch, Orphan, Page, PeerId,
    PeerMap, Pin, PinDepth, PinEdit, PinInfo, PinInfoShort, PinMode, PinMove, PinOptions, PinQuery, PinSort, PinType,
    PinTypes, RaftHealth, RaftMember, RepoGc, RepoGcKey, Shortlist, Summary, Text, TrackerStatus, Version, Waiting, Why,
    WhyPeer, cid_begins, cid_text, expires, is_cut, kubo, multiaddr_peer, multiaddr_text, parse_cid, parse_cid_bytes,
    parse_multiaddr, parse_peer_id, place, sorted_text, sorted_time);
items!(cluster_compat::types::kubo => KuboError, Link, RemovedBlock, RepoDetails, RepoStat);

trait_methods!(api::ClusterApi => id, version, peers, peer_add, peer_rm, pin, unpin, pin_path, unpin_path, resolve,
    allocations, find_pins, allocation, status, statuses, status_all, differing, recover, recover_all, repo_gc,
    repo_stat, connect_graph, alerts, bandwidth, metrics, metric_names, raft_health, why, edit, fetching, missing_peers,
    summary, audit, activity, orphans, remove_orphans, drain, undrain, drains, move_pin, rebalance, events, about, add);
fields!(api::Entry => path, kind, abspath);
variants!(api::EntryKind => File, Directory, Symlink);
fields!(api::Error => kind, message);
methods!(api::Error => not_found, not_raft);
variants!(api::ErrorKind => BadRequest, Unauthorized, NotFound, Internal);
methods!(api::ErrorKind => status);
fields!(api::EventFeed => after, is_gone, batches);
trait_methods!(api::Upload => next_entry, read);
fields!(client::Error => code, message);
fields!(client::Options => hosts, username, password, tls, dialer, timeout);
methods!(client::Rehearsal => take);
methods!(client::RestClient => id, version, peers, peer_add, peer_rm, pin, edit, unpin, pin_path, unpin_path,
    allocations, find_pins, every_pin, find_statuses, every_status, allocation, status, status_all, differing,
    status_cids, why, fetching, missing_peers, summary, recover, recover_all, repo_gc, connect_graph, alerts, bandwidth,
    raft_health, audit, activity, orphans, remove_orphans, drain, undrain, drains, move_pin, rebalance, events, about,
    metrics, metric_names, add, over, rehearsing, wait, new, with_token, with_timeout);
fields!(client::Wait => cid, target, limit, every, timeout);
variants!(client::WaitError => Call, Failed, DeadlineExceeded);
methods!(config::ApiAuth => header);
fields!(config::Badger => folder);
fields!(config::Badger3 => folder);
fields!(config::Balanced => allocate_by);
fields!(config::Batching => max_batch_size, max_batch_age, max_queue_size);
methods!(config::Batching => is_enabled);
fields!(config::Cluster => peername, secret, leave_on_shutdown, listen_multiaddress, announce_multiaddress,
    no_announce_multiaddress, enable_relay_hop, connection_manager, resource_manager, pubsub, dial_peer_timeout,
    state_sync_interval, pin_recover_interval, replication_factor_min, replication_factor_max, monitor_ping_interval,
    peer_watch_interval, mdns_interval, pin_only_on_trusted_peers, pin_only_on_untrusted_peers, disable_repinning,
    repair, memory_limit, follower_mode, peerstore_file, peer_addresses);
methods!(config::Cluster => with_new_secret, peerstore_path);
fields!(config::Config => folder, source, cluster, crdt, raft, restapi, pinsvcapi, ipfsproxy, embedded, ipfshttp,
    stateless, verify, pubsubmon, balanced, disk, tags, pinqueue, metrics, tracing, datastore);
methods!(config::Config => load_to_run, load, parse, init, defaults, apply_env, validate, consensus, to_json,
    to_display_json, save, peerstore_path);
fields!(config::ConnectionManager => high_water, low_water, grace_period);
variants!(config::Consensus => Crdt, Raft);
fields!(config::Crdt => cluster_name, trust_all, trusted_peers, batching, repair_interval, rebroadcast_interval,
    peerset_metric, datastore_namespace);
fields!(config::Datastore => badger, badger3, leveldb, lmdb, pebble);
methods!(config::Datastore => present, chosen, reference_folders);
fields!(config::Disk => metric_ttl, metric_type);
variants!(config::DiskMetric => Freespace, Reposize);
methods!(config::DiskMetric => name);
fields!(config::Embedded => folder, storage_max_bytes, swarm_listen_multiaddress, bootstrap, api_listen_multiaddress,
    api_token, gateway_listen_multiaddress, mdns, provide_strategy, no_fetch, no_dnslink, public_gateways, dnslinks);
methods!(config::Embedded => path, known_gateways);
variants!(config::Engine => Badger, Badger3, Leveldb, Lmdb, Pebble);
methods!(config::Env => process, get);
variants!(config::Error => File, Json, Value, Invalid, FlatLayout, Fetch, FetchStatus, NestedSource);
fields!(config::HttpApi => key, http_listen_multiaddress, ssl_cert_file, ssl_key_file, read_timeout,
    read_header_timeout, write_timeout, idle_timeout, max_header_bytes, libp2p_listen_multiaddress, id, private_key,
    basic_auth_credentials, http_log_file, headers, cors_allowed_origins, cors_allowed_methods, cors_allowed_headers,
    cors_exposed_headers, cors_allow_credentials, cors_max_age, ui);
methods!(config::HttpApi => rest, pinsvc, with_env, http_log_path, tls_paths);
fields!(config::Identity => id, keypair);
methods!(config::Identity => generate, new, parse, with_env, to_json, save, load);
fields!(config::IpfsHttp => node_multiaddress, connect_swarms_delay, ipfs_request_timeout, pin_timeout, unpin_timeout,
    repogc_timeout, informer_trigger_interval, unpin_disable, api_auth, api_auth_file);
methods!(config::IpfsHttp => from_env);
fields!(config::Leveldb => folder);
fields!(config::Lmdb => folder, map_size_bytes);
methods!(config::Lmdb => path);
fields!(config::Metrics => enable_stats, prometheus_endpoint, reporting_interval);
fields!(config::Pebble => folder);
fields!(config::PinQueue => metric_ttl, weight_bucket_size);
fields!(config::ProvideStrategy => has_all, has_pinned, has_roots, has_files, is_by_entity, is_unique);
fields!(config::Proxy => listen_multiaddress, node_multiaddress, node_https, log_file, read_timeout,
    read_header_timeout, write_timeout, idle_timeout, max_header_bytes, extract_headers_extra, extract_headers_path,
    extract_headers_ttl);
methods!(config::Proxy => log_path);
fields!(config::PublicGateway => paths, use_subdomains, no_dnslink, inline_dnslink, deserialized_responses);
fields!(config::Pubsub => seen_messages_ttl, heartbeat_interval, d_factor, history_gossip, history_length,
    flood_publish);
fields!(config::Pubsubmon => check_interval);
fields!(config::Raft => data_folder, init_peerset, wait_for_leader_timeout, network_timeout, commit_retries,
    commit_retry_delay, backups_rotate, datastore_namespace, heartbeat_timeout, election_timeout, commit_timeout,
    max_append_entries, trailing_logs, snapshot_interval, snapshot_threshold, leader_lease_timeout);
methods!(config::Raft => data_path);
fields!(config::Repair => grace_period, max_pins_per_second, max_bytes_per_second, dry_run);
fields!(config::ResourceManager => enabled, memory_limit_bytes, file_descriptors_limit);
fields!(config::Section<config::Cluster> => present, value);
fields!(config::Stateless => max_pin_queue_size, concurrent_pins, priority_pin_max_age, priority_pin_max_retries);
fields!(config::Tags => metric_ttl, tags);
fields!(config::Tracing => enable_tracing, jaeger_agent_endpoint, sampling_prob, service_name);
fields!(config::Verify => interval, daily_budget);
fields!(config::flat::Converted => config, identity, peers, dropped);
fields!(go::duration::Duration => 0);
methods!(go::duration::Duration => ZERO, from_secs, from_millis, from_mins, from_hours, to_std, parse);
variants!(go::number::NumberError => Syntax, Range);
fields!(go::path::ContentPath<'static, ()> => segments, root);
methods!(go::query::Query => parse, get, get_all, contains, iter, remove, encode);
fields!(go::time::Duration => 0);
methods!(go::time::Duration => ZERO, from_secs, from_millis, from_mins, from_hours, to_std, parse);
methods!(go::time::Time => ZERO, now, from_unix, from_unix_nanos, unix, unix_nanos, subsec_nanos, is_zero, with_offset,
    offset_secs, truncate_to_secs, add, local, parse_rfc3339);
variants!(http::Error => NotListenable, NoAddress, Bind);
methods!(http::attentive::Attentive<tokio::net::TcpStream> => new);
methods!(http::auth::Credentials => new, layer);
methods!(http::auth::User => token);
methods!(http::client::Client => new, send, send_upgradable, with_bodies, host, uri, send_as_is, connect);
variants!(http::client::Error => Tls, Dial, Broken, Ended);
methods!(http::client::Link<http::respond::Body> => over, has_received, send);
fields!(http::conn::ConnOptions => read_header_timeout, read_timeout, write_timeout, idle_timeout, max_header_bytes,
    half_closed_grace, large_bodies, max_connections, ends);
variants!(http::conn::PeerAddr => Ip, Unix, Libp2p);
fields!(http::conn::RawTarget => 0);
methods!(http::cors::Cors => new, layer);
fields!(http::cors::CorsOptions => allowed_origins, allowed_methods, allowed_headers, exposed_headers,
    allow_credentials, max_age);
variants!(http::dial::Endpoint => Ip, Name, Unix, Tls);
methods!(http::dial::Endpoint => over, of_authority, authority);
methods!(http::dial::Error => into_cause);
fields!(http::face::Call => params, query, request);
methods!(http::face::Call => user);
variants!(http::face::Error => Tls, Log);
methods!(http::face::Face => layered, handler, serve, tell, log_listening);
fields!(http::face::Site<u8> => facility, routes, answer, document, front);
variants!(http::listen::Endpoint => Ip, Name, Unix, Tls);
methods!(http::listen::Endpoint => over, of_authority, authority);
fields!(http::listen::Given => 0);
methods!(http::listen::Listener => bind, local_addr, accept);
variants!(http::listen::Stream => Tcp, Unix, Tls, Given);
methods!(http::listen::Stream => connect, ends, reachable);
methods!(http::log::AccessLog => open, layer);
variants!(http::log::Facility => RestApi, PinSvc, Proxy);
methods!(http::multipart::Multipart<http::respond::Body> => new);
variants!(http::mux::Found => Route, NotFound, MethodNotAllowed);
methods!(http::mux::Mux<u8> => with_additions_from, find);
methods!(http::mux::Params => get);
fields!(http::mux::Route<u8> => method, pattern, target);
methods!(http::openapi::Document => json);
methods!(http::respond::Body => empty, upstream, upstream_behind);
methods!(http::respond::Coalesce<()> => new);
fields!(http::server::Call => params, query, request);
methods!(http::server::Call => user);
variants!(http::server::Error => Tls, Log);
methods!(http::server::Server => layered, handler, serve, tell, log_listening);
fields!(http::server::Site<u8> => facility, routes, answer, document, front);
methods!(http::tls::Client => checking, unchecking);
variants!(http::tls::Error => Keys, Library);
methods!(http::tls::Server => load);
variants!(pinsvc::Error => Tls, Log);
methods!(pinsvc::PinSvc => new, routes, layered, server, face, serve);
variants!(proxy::Error => Node, Https, HeaderName, Log);
methods!(proxy::Proxy => new, layered, handler, serve);
variants!(rest::Error => Tls, Log);
methods!(rest::Rest => new, routes, layered, server, face, serve);
methods!(testing::chance::Chance => new, below, one_in);
methods!(testing::cluster::FakeCluster => insert_pin, insert_orphan, insert_info, insert_member, insert_why,
    set_summary, set_moves, insert_path, insert_metric, insert_alert, set_repo_stat, set_bandwidth, fail, fail_late,
    set_follower, calls, pins, new, event_log);
methods!(testing::events::EventLog => add, forget, n_readers, feed);
fields!(testing::golden::Answer => version, status, reason, headers, framing, chunks, body, trailers, bytes, closed,
    no_reply);
variants!(testing::golden::Api => Rest, Proxy, Pinsvc);
fields!(testing::golden::Asked => request, sent, body_sent, status, headers, chunks, body, trailers);
methods!(testing::golden::Asked => reply);
fields!(testing::golden::DaemonRequest => request, sent, body_sent, status, headers, chunks, body, trailers);
methods!(testing::golden::DaemonRequest => reply);
variants!(testing::golden::Data => Text, Base64, Digest, Random);
methods!(testing::golden::Data => bytes, from_bytes, text, digest, kept);
fields!(testing::golden::Difference => no, title, expected, actual);
variants!(testing::golden::Face => Rest, Proxy, Pinsvc);
fields!(testing::golden::Outcome => n_compared, differences);
fields!(testing::golden::Recording => recorded, about, configuration, steps);
methods!(testing::golden::Recording => load, to_text, save);
methods!(testing::golden::Replay => load, whole, with_ports, recording, run, check);
fields!(testing::golden::Step => no, to, whole, method, target, headers, host, body, chunked_body, raw, until,
    any_order, any_list_order, any_chunks, any_header, mask, mask_body, ruling, answer, ours, daemon);
methods!(testing::golden::Step => request, expected, title);
fields!(testing::golden::compare::Difference => no, title, expected, actual);
fields!(testing::golden::replay::Outcome => n_compared, differences);
methods!(testing::golden::replay::Replay => load, whole, with_ports, recording, run, check);
methods!(testing::kubo::FakeKubo => start, start_unix, stop, multiaddr, authority, set_rules, set_recorded_rules,
    set_pinned, set_unpinned, pins, blocks, set_path, set_repo, requests, saw, n_requests, wait_for);
variants!(testing::kubo::Part => Bytes, Pause, Hang);
methods!(testing::kubo::Rule => new, reply, stream, recorded, bytes, times, from_json);
fields!(testing::kubo::Seen => line, head, body);
fields!(testing::served::Served => addr, fake);
methods!(testing::served::Served => rest, pinsvc, proxy, exchange, client);
methods!(text::Utf8Reader<std::io::Empty> => new);
fields!(types::About => peername, read_only, gateways);
fields!(types::Activity => peer, peername, error, fetching, waiting, next_retry);
methods!(types::Activity => silent);
fields!(types::AddParams => options, local, recursive, hidden, wrap_with_directory, shard, stream_channels, no_pin,
    format, layout, chunker, raw_leaves, progress, cid_version, hash, no_copy);
methods!(types::AddParams => from_query, to_query);
fields!(types::AddedOutput => name, cid, bytes, size, allocations);
fields!(types::Alert => metric, triggered_at);
fields!(types::AuditPeer => peer, peername, status, error, missing_since);
fields!(types::AuditRow => cid, name, min, max, held, missing, surplus, peers);
methods!(types::AuditRow => compose, is_sound);
fields!(types::Bandwidth => total_in, total_out, rate_in, rate_out);
fields!(types::Block => cid, data, is_spare);
fields!(types::Choice => at, by, preferred, metrics);
fields!(types::ConnectGraph => cluster_id, id_to_peername, ipfs_links, cluster_links, cluster_trust_links,
    cluster_to_ipfs);
trait_methods!(types::Document => write_json);
fields!(types::Drain => id, peername, to, moved_by, since, left, stuck, everywhere, reason);
fields!(types::Event => id, kind, at, cid, name, peer, peername, status, error, allocations, before, metric);
methods!(types::Event => new, mark, pinned, unpinned, reallocated, state, alert, of);
methods!(types::EventBatch => new, from_lines, events, lines, last_id, encode, whole);
fields!(types::EventFilter => kinds, cids, peers);
methods!(types::EventFilter => parse, is_empty, matches);
variants!(types::EventForm => Lines, Sse);
variants!(types::EventKind => Alive, Started, Missed, Pinned, Unpinned, Reallocated, State, Error, PeerUp, PeerDown,
    Alert, Unknown);
methods!(types::EventKind => name, names, is_about_events);
fields!(types::FetchedPin => cid, name, since, attempt, blocks, blocks_per_second);
fields!(types::Fetching => peer, blocks);
variants!(types::Format => UnixFs, Car);
fields!(types::GlobalPinInfo => cid, name, allocations, origins, created, metadata, peer_map);
methods!(types::GlobalPinInfo => agree, add, add_view, matches);
fields!(types::GlobalRepoGc => peer_map);
fields!(types::Id => id, addresses, cluster_peers, cluster_peers_addresses, version, commit, rpc_protocol_version,
    error, ipfs, peername);
fields!(types::ImportedPin => 0);
fields!(types::IpfsId => id, addresses, error);
fields!(types::IpfsRepoStat => repo_size, storage_max);
variants!(types::Layout => Balanced, Trickle);
fields!(types::Metric => name, peer, value, expire, valid, weight, partitionable, received_at);
methods!(types::Metric => set_ttl, is_expired_at, is_discarded_at);
fields!(types::MissingPeer => id, peername, missing_since);
variants!(types::NameMatch => Exact, Iexact, Partial, Ipartial, Prefix, Iprefix);
methods!(types::NameMatch => holds, is_partial, is_prefix);
fields!(types::Orphan => cid, name, peer, peername, from_cluster, error);
fields!(types::Page<u8> => items, next);
methods!(types::PeerMap => get, contains_key, insert, iter, values, into_values, len, is_empty);
fields!(types::Pin => options, cid, pin_type, allocations, max_depth, reference, timestamp);
methods!(types::Pin => new, with_options, is_pin_everywhere, is_remote, is_expired_at, equals);
fields!(types::PinEdit => name, replication_factor_min, replication_factor_max, expire_at, metadata, origins);
methods!(types::PinEdit => from_query, to_query, is_empty, apply);
fields!(types::PinInfo => cid, name, peer, allocations, origins, created, metadata, short);
methods!(types::PinInfo => into_global);
fields!(types::PinInfoShort => peername, ipfs_peer_id, ipfs_peer_addresses, status, timestamp, error, attempt_count,
    priority_pin);
variants!(types::PinMode => Recursive, Direct);
methods!(types::PinMode => as_str, parse, to_depth, from_depth);
fields!(types::PinMove => cid, name, from, to, bytes);
fields!(types::PinOptions => replication_factor_min, replication_factor_max, name, mode, shard_size, user_allocations,
    expire_at, metadata, pin_update, origins);
methods!(types::PinOptions => from_query, can_be_stored, check_factors, check_expiry, to_query, equals);
fields!(types::PinQuery => types, name, matching, text, metadata, peer, is_everywhere, after, before, sort,
    is_descending, limit, cursor);
methods!(types::PinQuery => from_query, to_query, order, finds_by_value, matches, matches_info, has_part, cursor_at,
    position);
variants!(types::PinSort => Cid, Name, Created, Expires);
methods!(types::PinSort => value, place);
variants!(types::PinType => Bad, Data, Meta, ClusterDag, Shard);
methods!(types::PinType => as_str, bit, from_bit, parse);
fields!(types::PinTypes => 0);
methods!(types::PinTypes => ALL, matches, parse);
fields!(types::RaftHealth => peer, state, leader, term, last_index, applied_index, members);
fields!(types::RaftMember => peer, peername, voter, lag);
fields!(types::RepoGc => peer, peername, keys, error);
fields!(types::RepoGcKey => key, error);
methods!(types::Shortlist => new, push, finish);
fields!(types::Summary => consensus, members, pins, queued, pinning, errors, next_recover);
fields!(types::TrackerStatus => 0);
methods!(types::TrackerStatus => UNDEFINED, CLUSTER_ERROR, PIN_ERROR, UNPIN_ERROR, ERROR, PINNED, PINNING, UNPINNING,
    UNPINNED, REMOTE, PIN_QUEUED, UNPIN_QUEUED, QUEUED, SHARDED, UNEXPECTEDLY_UNPINNED, matches, union, name, all,
    parse_filter);
fields!(types::Version => version);
fields!(types::Waiting => new, retries, unpins, failed);
fields!(types::Why => cid, pin, peers, choice, metrics);
methods!(types::Why => compose);
fields!(types::WhyPeer => peer, peername, allocated, member, status, timestamp, error, attempt_count, held, next_try,
    last_seen);
methods!(types::kubo::KuboError => new);
fields!(types::kubo::Link => cid);
fields!(types::kubo::RemovedBlock => key, error);
fields!(types::kubo::RepoDetails => num_objects, repo_path, version);
fields!(types::kubo::RepoStat => repo_size, storage_max, details);
