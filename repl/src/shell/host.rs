//! Connections to the REST APIs of peers.

use std::sync::Arc;

use cluster_client::{self as client, RestClient};
use ctl::omissions;
use futures::future::BoxFuture;

use super::cache::Cache;
use super::directory::Directory;
use super::error::{CommandError, CommandResult};
use super::pipe::Pipe;

/// A function that creates an API client for an address.
pub type Connector =
    Arc<dyn Fn(Address) -> BoxFuture<'static, Result<RestClient, String>> + Send + Sync>;

/// The address of a peer's REST API, parsed from the argument of `connect`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Address {
    /// The address as a multiaddress, or as a URL without credentials if it has a path prefix.
    pub multiaddress: String,
    /// Whether to use HTTPS. `None` leaves the choice to the program's flags.
    pub https: Option<bool>,
    /// The `user:password` credentials from the URL, if any.
    pub credentials: Option<String>,
    /// The file with the token for this address, if any.
    pub token_file: Option<String>,
}

/// A connection to a peer's REST API.
pub(crate) struct Host {
    pub(crate) name: String,
    /// The address for display, without credentials.
    pub(crate) address: String,
    pub(crate) client: RestClient,
    pub(crate) cache: Cache,
    /// The directory that `cd` has chosen.
    pub(crate) directory: Directory,
    /// Whether the peer responded to the last request.
    pub(crate) is_reachable: bool,
}

impl Host {
    /// Creates a connection that is assumed to be reachable until a request fails.
    pub(crate) fn new(name: String, address: String, client: RestClient) -> Self {
        let client = client.for_console();
        Self {
            name,
            address,
            client,
            cache: Cache::new(),
            directory: Directory::default(),
            is_reachable: true,
        }
    }

    /// Limits [`Self::report_omissions`] to the responses that follow.
    pub(crate) fn forget_omissions(&mut self) {
        self.client = self.client.clone().without_earlier_omissions();
    }

    /// Fails if the peer has responded without knowing the pinset, and warns if that was outdated.
    pub(crate) fn report_omissions(&self, pipe: &mut Pipe) -> CommandResult {
        omissions::require_pinset(&self.client.omissions())?;
        self.warn_of_pinset(pipe);
        Ok(())
    }

    /// Warns if the peer has responded from a pinset that it doubts.
    pub(crate) fn warn_of_pinset(&self, pipe: &mut Pipe) {
        if let Some(warning) = omissions::pinset_warning(&self.client.omissions()) {
            pipe.warn(&warning);
        }
    }

    /// Names the members that the peer has not asked, if there are any.
    pub(crate) fn describe_offline_members(&self) -> Option<String> {
        let omitted = self.client.omissions();
        if omitted.n_offline == 0 {
            return None;
        }

        Some(format!(
            "the result leaves out the members that are offline or not connected yet: {}",
            cluster_types::text::one_line(&omitted.offline_names())
        ))
    }

    /// Updates whether the peer is reachable, based on a request's result. Converts an API error to
    /// a shell error.
    pub(crate) fn track<T>(&mut self, result: client::Result<T>) -> Result<T, CommandError> {
        self.is_reachable = !matches!(&result, Err(error) if error.code == 0);
        Ok(result?)
    }
}
