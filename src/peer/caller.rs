//! On whose behalf a request is made.

use std::sync::Arc;

use cluster_api::acknowledgement::Notice;
use cluster_api::{Existing, LocalBlocks};
use cluster_types::{Party, Token};

use crate::tokens::share::OpenShare;
use crate::uploads::add::Client;
use crate::writes::Request;

/// The client of a request.
#[derive(Clone)]
pub struct Caller {
    /// The client's scoped token, if it has one.
    pub token: Option<Arc<Token>>,
    /// The party whose claims the request changes.
    pub party: Party,
    /// The names that the token is limited to publishing.
    pub publishable: Vec<String>,
    /// Whether the token has the scope `own`.
    pub is_guest: bool,
    /// What the token shares, if it is that of a share.
    pub share: Option<Arc<OpenShare>>,
    /// Learns whether a second machine has confirmed the request's writes.
    pub notice: Notice,
}

impl Caller {
    /// Returns the cluster's users: the peer itself, or a client without a token.
    pub fn users() -> Self {
        Self {
            token: None,
            party: Party::users(),
            publishable: Vec::new(),
            is_guest: false,
            share: None,
            notice: Notice::default(),
        }
    }

    /// Returns the client of a token that only its scope limits.
    pub fn with_token(token: &Token) -> Self {
        Self {
            token: Some(Arc::new(token.clone())),
            party: Party::of_token(token),
            ..Self::users()
        }
    }

    /// Returns the name of the token, or an empty text if there is none.
    pub fn author(&self) -> String {
        let token = self.token.as_ref();
        token.map(|token| token.name.clone()).unwrap_or_default()
    }

    /// Marks a request as made by this caller.
    pub fn sign(&self, request: Request) -> Request {
        Request {
            author: self.author(),
            may_remove: self.is_guest,
            notice: self.notice.clone(),
            ..request
        }
    }

    /// Describes this caller as the client of an upload.
    pub fn client(&self, options: Existing, local: LocalBlocks) -> Client {
        Client {
            party: self.party.clone(),
            author: self.author(),
            is_guest: self.is_guest,
            options,
            local,
            draft: None,
            notice: self.notice.clone(),
        }
    }
}
