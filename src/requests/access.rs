//! Implements `Access`: who a secret is, and the tokens and shares that an operator manages.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::{Access, ClusterApi as _, Error, Limit, Result, Session};
use cluster_types::{
    ContentPath, CreatedShare, CreatedToken, Event, ListedToken, Party, QuotaChange, Revocation,
    Scope, ShareRequest, Token, TokenRequest, check_publishable_names, check_token_name,
};
use futures::future;
use futures::future::BoxFuture;
use macros::outline_futures;
use peer::tokens::{Tokens, is_own_only, publishable_names};
use peer::{Caller, refuse_follower};

use crate::Cluster;

impl Cluster {
    /// Returns the same peer, as another caller sees it within the same request.
    fn as_seen_by(&self, caller: Caller) -> Self {
        Self {
            caller: Caller {
                notice: self.caller.notice.clone(),
                ..caller
            },
            ..self.clone()
        }
    }

    /// Returns the tokens for a request that changes them.
    fn tokens_to_change(&self) -> Result<&Tokens> {
        refuse_follower(&self.peer.config)?;
        self.peer.token_registry()
    }
}

#[async_trait]
#[outline_futures]
impl Access for Cluster {
    async fn authenticate(&self, secret: &str) -> Result<Session> {
        let mut token = self.peer.token_registry()?.verify(secret).await?;
        if self.peer.config.follower_mode {
            // A follower peer is run by a volunteer, so tokens issued by the cluster's operators
            // grant only read access to its API.
            token.scope = Scope::Read;
        }

        let names = publishable_names(secret);
        let cluster = self.as_seen_by(Caller {
            publishable: names.clone(),
            ..Caller::with_token(&token)
        });
        let is_guest = is_own_only(secret);
        let api = if is_guest {
            cluster.limited_to_own_pins(Party::of_token(&token))
        } else {
            Arc::new(cluster)
        };

        let mut session = Session::new(self.access()?, token, api);
        session.is_guest = is_guest;
        session.publishable_names = names;
        Ok(session)
    }

    fn token_ended(&self, token: &Token) -> BoxFuture<'static, String> {
        match self.peer.token_registry() {
            Ok(tokens) => Box::pin(tokens.clone().ended(token.id.clone())),
            Err(cause) => Box::pin(future::ready(cause.message)),
        }
    }

    fn record_write(&self, token: &Token, request: &str) {
        self.peer.feed.record(Event::write(&token.name, request));
    }

    async fn create_token(
        &self,
        request: TokenRequest,
        limit: Limit,
        creator: &str,
    ) -> Result<CreatedToken> {
        let tokens = self.tokens_to_change()?;
        match limit {
            Limit::Scope => tokens.create(request, creator).await,
            Limit::Own => tokens.create_own(request, creator).await,
            Limit::Quota(n_bytes) => tokens.create_with_quota(request, n_bytes, creator).await,
            Limit::Names(names) => {
                check_token_name(&request.name).map_err(Error::bad_request)?;
                check_publishable_names(&names).map_err(Error::bad_request)?;

                // Its names let it publish, and it needs no scope for that.
                let request = TokenRequest {
                    scope: Scope::Read,
                    ..request
                };
                tokens.create_limited(request, &names, creator).await
            }
        }
    }

    async fn tokens(&self) -> Result<Vec<ListedToken>> {
        let mut tokens = self.peer.token_registry()?.list();
        self.layer.shares.mark_ended(&mut tokens).await?;
        Ok(tokens)
    }

    async fn revoke_token(&self, name_or_id: &str) -> Result<Revocation> {
        self.tokens_to_change()?.revoke(name_or_id).await
    }

    async fn set_quota(&self, name: &str, quota_bytes: Option<u64>) -> Result<QuotaChange> {
        let tokens = self.tokens_to_change()?;

        let mut change = QuotaChange::default();
        change.warning = tokens.set_quota(name, quota_bytes).await?;
        change.guest = files::usage::of_guest(&self.layer, &Party::token(name)).await?;
        Ok(change)
    }

    async fn create_share(&self, request: ShareRequest, creator: &str) -> Result<CreatedShare> {
        self.view().create_share(request, creator).await
    }

    async fn open_share(&self, secret: &str) -> Result<(Session, ContentPath)> {
        let share = self.peer.token_registry()?.verify_share(secret).await?;
        let token = share.token.clone();
        let opened = self.layer.shares.open(share).await?;
        let path = opened.path.clone();

        let visitor = self.as_seen_by(Caller {
            share: Some(Arc::new(opened)),
            ..Caller::with_token(&token)
        });
        Ok((Session::new(self.access()?, token, Arc::new(visitor)), path))
    }

    fn has_share_address(&self) -> bool {
        self.layer.has_share_address()
    }

    async fn create_sign_in(
        &self,
        token_name: &str,
        reached_at: &str,
        creator: &str,
    ) -> Result<CreatedShare> {
        self.layer
            .create_sign_in(token_name, reached_at, creator)
            .await
    }

    async fn sign_in(&self, secret: &str) -> Result<CreatedToken> {
        self.tokens_to_change()?.sign_in(secret).await
    }
}
