// @ts-check
// JSDoc types for the fields of REST API responses that the web UI uses.

/**
 * @typedef {object} Id
 * @property {string} id
 * @property {string} peername
 * @property {string} version
 * @property {string} error
 * @property {string[] | null} addresses
 * @property {{ id: string, error: string }} ipfs
 */

/**
 * @typedef {object} Metric
 * @property {string} name
 * @property {string} peer
 * @property {string} value
 * @property {boolean} valid
 * @property {number} expire
 */

/**
 * @typedef {object} PinInfo
 * @property {string} peername
 * @property {string} status
 * @property {string} timestamp
 * @property {string} error
 * @property {number} attempt_count
 */

/**
 * @typedef {object} GlobalPinInfo
 * @property {string} cid
 * @property {string} name
 * @property {string} created
 * @property {string[] | null} allocations
 * @property {Record<string, string> | null} metadata
 * @property {Record<string, PinInfo> | null} peer_map
 * @property {Failures} [failures]
 */

/** @typedef {Record<string, { code: string, error: string }>} Failures The cause of a failure on each peer. */

/**
 * @typedef {object} Pin
 * @property {string} cid
 * @property {string} name
 * @property {string} type
 * @property {string} mode
 * @property {number} replication_factor_min
 * @property {number} replication_factor_max
 * @property {string[] | null} allocations
 * @property {Record<string, string> | null} metadata
 * @property {string} timestamp
 * @property {string} expire_at
 */

/** Kind and size are null while unknown. @typedef {{ name: string, other_names: string[], kind: string | null, size: number | null }} FileInfo */

/** @typedef {Pin & { file: FileInfo }} FilePin */

/**
 * A file or directory. `segment` is its exact name, percent-encoded.
 * @typedef {{ name: string, segment: string, cid: string, kind: string, size: number, target?: string, mtime?: number }} Entry
 */

/** @typedef {{ version: number, id: string, cid: string, state: string, published_at: string, replication_factor_min: number, replication_factor_max: number }} NameVersion */

/** What a path in a folder has had at one time. @typedef {{ time: string, state: string, cid: string, kind: string, size: number, source: string }} PathVersion */

/** @typedef {{ folders: { cid: string, ended_links?: string[] }[], removed: string[], ended_links: string[] }} ChangedTree */

/** @typedef {{ id: string, kind: string, path: string, cid: string, size?: number, removed_at: string }} TrashItem */

/** @typedef {{ id: string, path: string, content?: string, error?: string }} RestoredItem */

/** @typedef {{ n_deleted: number, ended_links: string[], still_needed_by: string[], unreached: string[], errors: string[] }} Deletion */

/** @typedef {{ name: string, used_bytes: number, quota_bytes: number | null }} GuestUsage */

/** @typedef {{ source: string, checked_at: string | null, state: string, detail: string }} FollowStatus */

/** Only a folder has `latest`. The name is exact, so it is shown through `printable`. @typedef {{ name: string, keep: number, current: NameVersion | null, latest?: NameVersion, versions: NameVersion[], follows?: FollowStatus }} PublishedName */

/** @typedef {{ peers: number, replicas: number, usable_total_bytes: number, usable_free_bytes: number }} Capacity */

/**
 * One party's need of a pin. A replication factor of 0 means no preference, and -1 means every peer.
 * @typedef {object} Claim
 * @property {string} party
 * @property {string} kind
 * @property {string} description
 * @property {string} name
 * @property {number} replication_factor_min
 * @property {number} replication_factor_max
 * @property {string} expire_at
 * @property {Record<string, string> | null} metadata
 */

/** @typedef {{ pin: { cid: string, name: string }, content: string, was_expired: boolean, error?: string }} RestoredPin */

/**
 * @typedef {object} WhyPeer
 * @property {string} peer
 * @property {string} peername
 * @property {boolean} allocated
 * @property {boolean} member
 * @property {string} status
 * @property {string} timestamp
 * @property {string} error
 * @property {number} attempt_count
 * @property {boolean | null} held
 * @property {string | null} next_try
 * @property {string | null} last_seen
 */

/**
 * @typedef {object} Why
 * @property {string} cid
 * @property {Pin | null} pin
 * @property {WhyPeer[]} peers
 * @property {Failures} [failures]
 * @property {{ at: string, by: string, preferred: string[], metrics: Metric[] } | null} choice
 * @property {Metric[]} metrics
 */

/** @typedef {{ id: string, peername: string, missing_since: string }} MissingPeer */

/**
 * @typedef {object} Health
 * @property {string} state
 * @property {Problem[]} problems
 * @property {Headline[]} headlines
 * @property {PeerHealth[]} peers
 * @property {number | null} pins
 * @property {number | null} used_bytes
 * @property {number | null} total_bytes
 * @property {string[]} notes
 * @property {string} [archived_at]
 */

/**
 * @typedef {object} Problem
 * @property {string} kind
 * @property {string} severity
 * @property {string} message
 * @property {string} [peer]
 */

/**
 * The problems that have one cause.
 * @typedef {object} Headline
 * @property {string} kind
 * @property {string} severity
 * @property {string} text
 * @property {string[]} peers
 * @property {string[]} examples
 * @property {string[]} [names] The names of the examples, which the web UI looks up.
 * @property {string} command
 * @property {string} [step]
 * @property {string[]} details
 */

/**
 * @typedef {object} PeerHealth
 * @property {string} id
 * @property {string} name
 * @property {boolean} online
 * @property {boolean | null} daemon_up
 * @property {boolean} drained
 * @property {string} [build]
 * @property {number | null} pins
 * @property {number | null} used_bytes
 * @property {number | null} total_bytes
 */

/** @typedef {{ id: string, left: number | null, stuck: number, reason: string }} Drain */

/** @typedef {{ leader: string, members: { peer: string, voter: boolean, lag: number | null }[] }} Raft */

/** @typedef {{ peer: string, peername: string, status: string, missing_since: string | null }} AuditPeer */

/** @typedef {{ cid: string, name: string, held: number, missing: number, surplus: number, shared_zone?: boolean, peers: AuditPeer[] }} AuditRow */

/** @typedef {{ cid: string, name: string, from: string, to: string, bytes: number | null }} Move */

/** @typedef {{ peer: string, peername: string, left: number, done: number, failed: number, cancelled: number, reason: string }} MoveProgress */

/** @typedef {{ cid: string | null, peer: string, peername: string, from_cluster: boolean, error: string }} Orphan */

/** @typedef {{ id: string, name: string, scope: string, created_at: string, expires_at: string | null, revoked_at: string | null, created_by?: string, publish?: string[], own?: boolean, share?: string, ended?: boolean, quota_bytes?: number }} Token */

/**
 * @typedef {object} Activity
 * @property {string} peer
 * @property {string} error
 * @property {object[]} fetching
 * @property {{ new: number, retries: number, unpins: number, failed: number }} waiting
 */

/** @typedef {{ cluster_links: Record<string, string[] | null> | null }} Graph */

/** @typedef {{ peername: string, read_only: boolean, gateways: string[], privacy?: string, own?: boolean, has_link_address?: boolean, scope?: string, public_gateways?: string[], sites?: Record<string, string> }} About */

/** @typedef {{ name: string, cid: string | null, size?: number }} Added */

/**
 * @typedef {object} ClusterEvent
 * @property {number} id
 * @property {string} type
 * @property {string} at
 * @property {string} [cid]
 * @property {string} [name]
 * @property {string} [peer]
 * @property {string} [peername]
 * @property {string} [status]
 * @property {string} [error]
 * @property {string} [failure]
 * @property {string[]} [allocations]
 * @property {string[]} [before]
 * @property {string} [metric]
 * @property {string} [token]
 */

/**
 * The context that the application shell passes to a view.
 * @typedef {object} View
 * @property {HTMLElement} root The element that the view renders into.
 * @property {AbortSignal} signal Aborted when the user leaves the view.
 * @property {string} argument The part of the URL fragment after the view's name.
 * @property {(run: (event: ClusterEvent) => void, until?: AbortSignal) => void} onEvent Registers a listener, by default until the user leaves.
 */

export {};
