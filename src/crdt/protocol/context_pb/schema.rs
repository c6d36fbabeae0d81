//! The messages of `docs/protocols/crdt_context.proto`, which describes their fields.

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Request {
    #[prost(oneof = "RequestKind", tags = "1, 2, 3, 4")]
    pub(super) kind: Option<RequestKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum RequestKind {
    #[prost(message, tag = "1")]
    Offer(List),
    #[prost(message, tag = "2")]
    Context(Proposal),
    #[prost(message, tag = "3")]
    History(HistoryRequest),
    #[prost(message, tag = "4")]
    Branches(Prefixes),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Frame {
    #[prost(oneof = "FrameKind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10")]
    pub(super) kind: Option<FrameKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum FrameKind {
    #[prost(message, tag = "1")]
    Offer(Offer),
    #[prost(bool, tag = "2")]
    ProposeLower(bool),
    #[prost(bool, tag = "3")]
    Impossible(bool),
    #[prost(message, tag = "4")]
    Terms(Terms),
    #[prost(message, tag = "5")]
    Nodes(Nodes),
    #[prost(message, tag = "6")]
    Deletes(List),
    #[prost(message, tag = "7")]
    History(HistoryPage),
    #[prost(message, tag = "8")]
    Branches(Branches),
    #[prost(string, tag = "9")]
    Refused(String),
    #[prost(bool, tag = "10")]
    End(bool),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct List {
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub(super) items: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Floor {
    #[prost(uint64, tag = "1")]
    pub(super) height: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) below: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Proposal {
    #[prost(message, optional, tag = "1")]
    pub(super) tops: Option<List>,
    #[prost(message, optional, tag = "2")]
    pub(super) wanted: Option<List>,
    #[prost(message, repeated, tag = "3")]
    pub(super) floors: Vec<Floor>,
    #[prost(bool, tag = "4")]
    pub(super) has_lower_floors: bool,
    #[prost(uint64, tag = "5")]
    pub(super) n_nodes: u64,
    #[prost(bool, tag = "6")]
    pub(super) has_deferred: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HistoryRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) floors: Vec<Floor>,
    #[prost(uint64, tag = "2")]
    pub(super) below: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) position: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Prefixes {
    #[prost(string, repeated, tag = "1")]
    pub(super) prefixes: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Offer {
    #[prost(bool, tag = "1")]
    pub(super) has_wanted: bool,
    #[prost(bool, tag = "2")]
    pub(super) lacks_block: bool,
    #[prost(uint64, tag = "3")]
    pub(super) n_nodes: u64,
    #[prost(uint64, tag = "4")]
    pub(super) n_keys: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Terms {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) header: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(super) unknown_below: u64,
    #[prost(oneof = "ScopeKind", tags = "3, 4")]
    pub(super) scope: Option<ScopeKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum ScopeKind {
    #[prost(message, tag = "3")]
    AboveCommon(Floor),
    #[prost(message, tag = "4")]
    AboveDeferred(Floor),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Nodes {
    #[prost(message, repeated, tag = "1")]
    pub(super) nodes: Vec<Node>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Node {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) hash: Vec<u8>,
    #[prost(uint64, optional, tag = "2")]
    pub(super) height: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct HistoryPage {
    #[prost(message, optional, tag = "1")]
    pub(super) nodes: Option<Nodes>,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub(super) next: Option<Vec<u8>>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Branches {
    #[prost(message, repeated, tag = "1")]
    pub(super) branches: Vec<Branch>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Branch {
    #[prost(uint32, optional, tag = "1")]
    pub(super) next: Option<u32>,
    #[prost(uint64, tag = "2")]
    pub(super) n_keys: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) sum: Vec<u8>,
}
