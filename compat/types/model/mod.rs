//! The data types of the REST API, with JSON encodings that match the Go implementation's.
//!
//! The main types are [`Pin`] with its [`PinOptions`], and [`GlobalPinInfo`], which holds a pin's
//! [`TrackerStatus`] on each peer. Use [`parse_cid`], [`parse_peer_id`] and [`parse_multiaddr`] to
//! parse text.
//!
//! Peers exchange these values in a different encoding, which the `cluster_wire` crate implements.

mod activity;
mod add;
pub(crate) mod addr;
mod archive;
pub(crate) mod as_text;
mod audit;
mod base;
mod capacity;
pub(crate) mod cid;
mod cid_fast;
mod claim;
mod content;
mod decode_error;
mod document;
mod edit;
mod event;
mod file_info;
mod file_query;
mod folder;
mod follow_status;
mod graph;
mod headline;
mod health;
mod id;
mod import;
mod imported;
mod info;
mod ipns_status;
mod length;
mod lineage;
mod memo;
mod metric;
mod misc;
mod moves;
mod names;
mod omissions;
mod options;
mod orphan;
mod overruled;
mod owner;
pub(crate) mod page_size;
mod party;
mod peer;
mod pin;
mod pin_names;
mod privacy;
pub(crate) mod query;
mod raft;
mod removed;
mod replica;
mod replica_count;
mod retention;
mod share;
pub(crate) mod space;
mod status;
mod token;
mod trash;
mod tree;
pub(crate) mod value_error;
mod version_claim;
mod why;

pub mod kubo;

pub use self::activity::{Activity, FetchedPin, Waiting};
pub use self::add::{AddParams, AddedOutput, DEFAULT_SHARD_SIZE, Format, Layout};
pub use self::addr::{Multiaddr, MultiaddrError, multiaddr_peer, multiaddr_text, parse_multiaddr};
pub use self::archive::{ArchiveState, ClusterSettings, HealthReport};
pub use self::audit::{AuditPeer, AuditRow};
pub use self::base::Text;
pub use self::capacity::Capacity;
pub use self::cid::{Cid, CidError, cid_text, max_block_bytes, parse_cid, parse_cid_bytes};
pub use self::claim::{
    CLAIM_PREFIX, Claim, ClaimSize, MAX_FURTHER_ORIGINS, REVIEW_EXPIRY, REVIEW_KEY,
    REVIEW_SUCCESSOR, handover_claim, is_mark, is_reserved, larger_factors, later_expiry,
    mfs_pin_name, peers_of,
};
pub use self::content::{ContentEntry, ContentFormat, ContentPath, MAX_BLOCKS_PER_REQUEST};
pub use self::decode_error::DecodeError;
pub use self::document::Document;
pub use self::edit::PinEdit;
pub use self::event::{Event, EventBatch, EventFilter, EventFilterError, EventForm, EventKind};
pub use self::file_info::{
    FetchPercentage, FileInfo, FileKind, FilePin, MAX_FILE_NAME_BYTES, MAX_FILE_NAMES,
};
pub use self::file_query::{FileQuery, FileSort};
pub use self::folder::{
    ChangedFolder, FolderChange, FolderMoment, FolderRequest, MAX_FOLDER_CHANGES, PathState,
    PathVersion, RemovedPath,
};
pub use self::follow_status::{FollowState, FollowStatus};
pub use self::graph::ConnectGraph;
pub use self::headline::Headline;
pub use self::health::{
    HealthPeer, HealthProblem, HealthState, HealthSummary, MAX_HEALTH_EXAMPLES, ProblemKind,
    Severity,
};
pub use self::id::{Id, IpfsId};
pub use self::import::{
    DirectoryLimits, FileMetadata, ImportEvent, ImportOptions, Imported, SizeEstimation,
};
pub use self::imported::ImportedPin;
pub use self::info::{GlobalPinInfo, PeerMap, PinInfo, PinInfoShort};
pub use self::ipns_status::IpnsStatus;
pub use self::length::{MAX_ID_BYTES, TooLong, check_id_length, excerpt};
#[doc(hidden)]
pub use self::lineage::{FolderHold, LINEAGE_KEY, Lineage, Title, VersionVector};
pub use self::metric::{Alert, Metric};
pub use self::misc::{
    Bandwidth, Bandwidths, Block, GcReport, GlobalRepoGc, IpfsRepoStat, KeptBlocks, RepoGc,
    RepoGcKey, Version,
};
pub use self::moves::{Drain, Maintenance, MoveProgress, PinAtRisk, PinMove};
pub use self::names::{DEFAULT_KEEP, MAX_KEEP, NameVersion, PublishedName, VersionState};
pub use self::omissions::{Omissions, PinsetState};
pub use self::options::{NOT_UTF8, OptionsError, PinMode, PinOptions};
pub use self::orphan::Orphan;
pub use self::overruled::Overruled;
pub use self::owner::Owner;
pub(crate) use self::page_size::FirstPage;
pub use self::page_size::{MAX_PAGE_EXCESS_BYTES, USUAL_PIN_BYTES};
pub use self::party::{Party, PartyKind};
pub use self::peer::{PeerId, PeerIdError, parse_peer_id};
pub use self::pin::{Pin, PinDepth, PinType, PinTypes};
pub use self::pin_names::{NAME_PREFIX, name_key};
pub use self::privacy::Privacy;
pub use self::query::{
    MAX_PAGE_PINS, NameMatch, Page, PinQuery, PinSort, QueryError, Shortlist, cid_begins, expires,
    is_cut, place, sorted_text, sorted_time,
};
pub use self::raft::{RaftHealth, RaftMember};
pub use self::removed::{ContentState, RemovedPin, RestoredPin};
pub use self::replica::Replica;
pub use self::replica_count::{MAX_COUNTED_PINS, Purpose, ReplicaCount, ReplicaReport, Threshold};
pub use self::retention::Retention;
pub use self::share::{
    CreatedShare, DEFAULT_SHARE_LIFETIME, SHARE_PREFIX, ShareRequest, is_share_path,
    parse_content_path, share_segment,
};
pub use self::space::{
    ClusterUsage, Excess, GuestUsage, NO_QUOTA, QuotaChange, SpaceUsage, parse_quota,
};
pub use self::status::TrackerStatus;
pub use self::token::{
    CreatedToken, ListedToken, OWN_SCOPE, Revocation, Scope, TOKEN_PREFIX, Token, TokenRequest,
    check_publishable_names, check_token_name, parse_lifetime, parse_span, token_id_of,
};
pub use self::trash::{Deletion, RestoredItem, TrashItem, TrashKind};
pub use self::tree::{
    ChangedTree, MAX_NAME_BYTES, MAX_PATH_BYTES, MAX_PATH_DEPTH, Permission, TreeChange, TreeItem,
    TreeQuery, TreeRequest,
};
pub use self::version_claim::{VersionClaim, check_published_name};
pub use self::why::{About, Choice, Fetching, LONG_GONE_AFTER, MissingPeer, Summary, Why, WhyPeer};
