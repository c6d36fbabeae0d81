//! Knows the names that a host, an IPNS key, a followed source or a token is bound to. A folder that
//! gets such a name may become public, or be replaced by somebody else.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use cluster_config as config;
use cluster_types::go::time::Time;
use peer::Peer;
use peer::tokens::Tokens;
use placement::Placement;

use super::followed::FollowedNames;

/// The tokens are those of the cluster. All else is from this peer's configuration, or from the pings
/// of the others.
pub(crate) struct Bindings {
    /// The names of hosts and keys, each with what is bound to it. Set once during startup.
    configured: OnceLock<BTreeMap<String, String>>,
    followed: Arc<FollowedNames>,
    tokens: Arc<OnceLock<Tokens>>,
    placement: Placement,
}

impl Bindings {
    pub(super) fn new(peer: &Peer, followed: &Arc<FollowedNames>) -> Self {
        Self {
            configured: OnceLock::new(),
            followed: Arc::clone(followed),
            tokens: Arc::clone(&peer.tokens),
            placement: peer.placement.clone(),
        }
    }

    pub(crate) fn configure(&self, config: &config::Names) {
        let mut configured = BTreeMap::new();
        for (name, key) in &config.ipns_keys {
            configured.insert(name.clone(), format!("the IPNS key {key:?}"));
        }
        for (host, name) in &config.hosts {
            configured.insert(name.clone(), format!("the host {host}"));
        }

        let names = configured.keys().chain(config.follow.keys()).cloned();
        self.placement.membership().bind_names(names.collect());
        let _ = self.configured.set(configured);
    }

    /// Describes one thing that is bound to a name, if there is any.
    pub(super) fn describe(&self, name: &str) -> Option<String> {
        if let Some(bound) = self.configured.get().and_then(|it| it.get(name)) {
            return Some(bound.clone());
        }
        if let Some(source) = self.followed.source_of(name) {
            return Some(format!("the followed source {source}"));
        }

        let membership = self.placement.membership();
        for member in membership.listed() {
            if membership
                .last_ping(&member)
                .is_some_and(|ping| ping.binds(name))
            {
                let member = membership.label_of(&member);
                return Some(format!("a host, a key or a followed source of {member}"));
            }
        }

        let now = Time::now();
        let mut tokens = self.tokens.get()?.list().into_iter();
        let token = tokens.find(|token| {
            token.details.is_active(now) && token.publish.iter().any(|listed| listed == name)
        })?;
        Some(format!("the token {:?}", token.details.name))
    }
}
