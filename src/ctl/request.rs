//! The inputs of a ctl command, and parsers for the arguments that several commands share.

use std::collections::BTreeMap;
use std::ffi::OsString;

use args::table::Values;
use cluster_client::{Items, RestClient};
use cluster_types::{Cid, Page, parse_cid};
use futures::{StreamExt as _, stream};
use serde::Serialize;

use super::lookup::labels::{self, Named};
use super::output::format::Text;
use super::output::{Failure, Output};
use super::pinset::query;

/// The inputs of a ctl command: the API client, the parsed flags and the positional arguments.
pub(crate) struct Request<'a> {
    pub(crate) client: RestClient,
    pub(crate) flags: &'a Values,
    pub(crate) args: &'a [OsString],
}

impl Request<'_> {
    /// Returns the positional argument at index `n`, or an empty string if there is none.
    pub(crate) fn arg(&self, n: usize) -> String {
        self.args
            .get(n)
            .map(|arg| arg.to_string_lossy().into_owned())
            .unwrap_or_default()
    }

    /// Parses all positional arguments as CIDs.
    pub(crate) fn cids(&self) -> Result<Vec<Cid>, Failure> {
        (0..self.args.len()).map(|n| cid(&self.arg(n))).collect()
    }

    /// Prints a response that the Go implementation also prints. For a person, a blank name becomes
    /// the file name.
    pub(crate) async fn show<T: Named + Text + Serialize>(
        &self,
        item: T,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let item = if output.is_verbatim() {
            item
        } else {
            labels::name(&self.client, item).await
        };
        output.show(&item)
    }

    /// Like [`Self::show`] for a list.
    pub(crate) async fn stream<T: Named + Text + Serialize>(
        &self,
        items: Items<T>,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let items = if output.is_verbatim() {
            items
        } else {
            labels::named(&self.client, items)
        };
        output.stream(items).await
    }

    /// Prints one page like [`Self::stream`], followed by the cursor for the next page.
    pub(crate) async fn page<T: Named + Text + Serialize>(
        &self,
        page: Page<T>,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let items = stream::iter(page.items).map(Ok).boxed();
        self.stream(items, output).await?;

        let only_cursor = Page::<T> {
            items: Vec::new(),
            next: page.next,
        };
        query::show(only_cursor, output).await
    }

    /// Returns whether the `--local` flag is set.
    pub(crate) fn local(&self) -> bool {
        self.flags.bool("local")
    }
}

/// Returns the minimum and the maximum replication factor that the flags ask for.
pub(crate) fn factors(flags: &Values) -> (i64, i64) {
    match flags.int("replication") {
        0 => (flags.int("replication-min"), flags.int("replication-max")),
        both => (both, both),
    }
}

/// Parses the `key=value` pairs of the `--metadata` flag.
pub(crate) fn metadata(pairs: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let split = |pair: &String| {
        pair.split_once('=')
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .ok_or_else(|| {
                Failure::new(
                    "parsing metadata",
                    "metadata were not in the format key=value",
                )
            })
    };
    pairs.iter().map(split).collect()
}

/// Parses a CID argument.
pub(crate) fn cid(text: &str) -> Result<Cid, Failure> {
    parse_cid(text).map_err(|error| Failure::new("parsing cid", error))
}
