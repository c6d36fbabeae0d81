//! Interprets the options that several endpoints share.

use std::time::Duration;

use cluster_api::rpc::call::Call;
use cluster_types::Cid;
use cluster_types::go::time::Duration as GoDuration;
use cluster_types::rpc::Failure;

use crate::Core;
use crate::names::{Names, Search};

/// Returns the first argument of a call, which may come in its body. It is empty if there is none.
pub(super) async fn first_arg(call: &mut Call) -> Result<String, Failure> {
    let args = call.take_args().await?;
    Ok(args.into_iter().next().unwrap_or_default())
}

/// Refuses the `offline` option for a command that cannot work without the network.
pub(super) fn require_online(call: &Call) -> Result<(), Failure> {
    if call.is_offline() {
        Err(Failure::new(
            "this action must be run in online mode; leave out the option \"offline\"",
        ))
    } else {
        Ok(())
    }
}

/// Reads an option that is a time limit. Zero means no limit.
pub(super) fn time_limit(call: &Call, name: &str) -> Result<Duration, Failure> {
    const UNLIMITED: Duration = Duration::from_secs(u32::MAX as u64);

    let text = call.text(name);
    let limit = GoDuration::parse(text)
        .map_err(|cause| Failure::new(format!("invalid {name}: {cause}")))?;
    match limit {
        GoDuration(..0) => Err(Failure::new(format!("{name} must be >= 0, but is {text}"))),
        GoDuration(0) => Ok(UNLIMITED),
        limit => Ok(limit.to_std()),
    }
}

/// Returns a name resolver that searches as the call's options ask.
pub(super) fn resolver(core: &Core, call: &Call) -> Result<Names, Failure> {
    let skips_cache = call.flag("nocache") || call.is_offline();
    let mut search = Search {
        skips_cache,
        ..Search::default()
    };

    if call.has("dht-timeout") {
        search.timeout = time_limit(call, "dht-timeout")?;
    }
    if let Some(count) = call.number("dht-record-count").filter(|count| *count > 0) {
        search.max_records = count.unsigned_abs();
    }

    Ok(core.names.with_search(search))
}

/// How a call announces the roots that it pins. The blocks below a root follow as the provide
/// strategy says.
#[derive(Clone, Copy)]
pub(super) struct Announcement {
    /// Whether the call waits until its roots are announced.
    pub(super) waits: bool,
}

impl Announcement {
    pub(super) fn of(call: &Call) -> Result<Self, Failure> {
        let waits = call.flag("fast-provide-wait");
        if waits && call.flag("fast-provide-dag") {
            return Err(Failure::request(
                "option \"fast-provide-wait\" is not supported together with \
                 \"fast-provide-dag\"; leave out one of them",
            ));
        }

        Ok(Self {
            waits: waits && !call.is_offline(),
        })
    }

    /// Queues a root for announcement to the DHTs, and waits for the announcement if the call asks
    /// for that.
    pub(super) async fn announce(self, core: &Core, root: Cid) -> Result<(), Failure> {
        core.provide(&[root]);
        if !self.waits {
            return Ok(());
        }

        match core.swarm.provide_now(&root).await {
            // As in Kubo, a node without a DHT has nothing to wait for.
            Ok(()) | Err(net::Error::NoDhtPeers) => Ok(()),
            Err(cause) => Err(Failure::new(format!(
                "fast-provide: {root} is stored, but not announced: {cause}"
            ))),
        }
    }
}
