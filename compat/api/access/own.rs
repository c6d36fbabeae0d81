//! The few routes that a token with the scope `own` may use. Its [`Session`](crate::Session)
//! shows only its own claims on them.

use http::Method;

/// The API that a [`Guard`](super::Guard) protects, as far as tokens with the scope `own` are
/// concerned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OwnRoutes {
    /// An API that refuses them altogether, such as the IPFS proxy.
    #[default]
    None,
    Rest,
    PinningService,
}

impl OwnRoutes {
    pub(super) fn allow(self, method: &Method, path: &[u8]) -> bool {
        let Ok(path) = str::from_utf8(path) else {
            return false;
        };

        let segments: Vec<&str> = path.split('/').skip(1).collect();
        match (self, method.as_str(), &segments[..]) {
            (Self::None, ..) | (Self::Rest, _, ["pins", "recover"]) => false,
            (_, "GET" | "POST" | "DELETE", ["pins", _]) | (_, "GET", ["pins"]) => true,
            (Self::PinningService, "POST", ["pins"]) => true,
            (Self::Rest, "POST", ["add"]) => true,
            (Self::Rest, "DELETE", ["pins", _, "names"]) => true,
            (Self::Rest, "POST" | "DELETE", ["pins", "ipfs" | "ipns" | "ipld", _, ..]) => true,
            (Self::Rest, "GET", ["allocations" | "files"] | ["allocations" | "files", _]) => true,
            (Self::Rest, "GET" | "HEAD", ["content", _, ..]) => true,
            (Self::Rest, "GET", ["replicas" | "about" | "version" | "removed" | "space"]) => true,
            (Self::Rest, "POST", ["removed", "restore"] | ["removed", _, "restore"]) => true,
            (Self::Rest, "GET", ["trash"]) => true,
            (Self::Rest, "POST", ["trash", "restore" | "delete"]) => true,
            _ => false,
        }
    }
}
