//! Switches the peer's configuration to the embedded node, with Kubo's settings and denylists.

use ::node::swarm_key;
use cluster_compat::config::{Config, ProvideStrategy, display_source, with_value, write_private};
use cluster_compat::go::size;
use cluster_compat::http::cors::NO_ORIGIN;
use serde_json::json;

use super::super::Context;
use super::super::storage::LIMIT_VARIABLE;
use super::repository::Repository;
use super::roots::is_empty_directory;
use super::translate::{Adopter, Translation, embedded, network, translate};
use super::{Leftovers, denylists, fail};
use crate::cli::exit::Failure;
use crate::daemon::service_json::read_to_rewrite;

/// The copy of `service.json` with which a peer can go back to Kubo.
const BACKUP: &str = "service.json.kubo";

/// Returns the configuration as it would be with the embedded node.
pub(super) async fn load(context: &Context) -> Result<Config, Failure> {
    let mut config = super::super::node::config(context).await?;
    if let Some(source) = config.source.as_deref().map(display_source) {
        let cause = format!(
            "the configuration comes from {source}, so it cannot be switched; use a local \
             service.json"
        );
        return Err(fail(cause));
    }

    if !config.embedded.present {
        config.embedded.present = true;
        config.apply_env(&context.env, true).map_err(fail)?;
    }
    Ok(config)
}

/// Decides what becomes of Kubo's settings. Nothing is changed.
pub(super) fn plan(
    kubo: &Repository,
    config: &Config,
    is_new: bool,
) -> Result<Translation, Failure> {
    let own_key = swarm_key::find(&config.embedded, &config.folder).map_err(fail)?;
    let is_private = own_key.or(kubo.swarm_key).is_some();
    let peer = Adopter {
        config,
        is_private,
        is_new,
    };

    let mut plan = translate(&kubo.config, peer);
    if is_private {
        plan.changes.push((network("private"), json!(true)));
    } else if (is_new || config.ipfsproxy.is_kubo_mode()) && has_unannounced_mfs(kubo, &plan) {
        let loss = "Provide.Strategy: Kubo does not announce its MFS, but the cluster pins it for \
            replication, so it is announced like any pin";
        plan.lost_restrictions.push(loss.to_owned());
    }
    Ok(plan)
}

/// Returns whether Kubo has files in its MFS, and announces only its pins.
fn has_unannounced_mfs(kubo: &Repository, plan: &Translation) -> bool {
    let has_files = kubo
        .data
        .mfs_root
        .is_some_and(|root| !is_empty_directory(&root));
    let mut changes = plan.changes.iter();
    let change = changes.find(|(key, _)| *key == embedded("provide_strategy"));
    let strategy = change.and_then(|(_, text)| text.as_str()?.parse::<ProvideStrategy>().ok());

    has_files && strategy.is_some_and(|strategy| !strategy.has_all && !strategy.has_files)
}

/// Edits the configuration as planned. It also raises a storage limit that is too low for the
/// `stored_bytes`.
pub(super) async fn switch(
    context: &Context,
    kubo: &Repository,
    plan: &Translation,
    stored_bytes: u64,
    has_denylists: bool,
    left: &mut Leftovers,
) -> Result<(), Failure> {
    let path = context.service_json();
    let mut text = read_to_rewrite(&path).map_err(fail)?;
    let config = load(context).await?;

    // The first change creates the section that selects the embedded node.
    let mut changes = vec![(embedded("mdns"), json!(config.embedded.mdns))];
    changes.extend(plan.changes.iter().cloned());
    if !super::super::node::config(context).await?.embedded.present {
        write_private(&context.folder.join(BACKUP), &text).map_err(fail)?;
        changes.push((network("gateway_allowed_origins"), json!([NO_ORIGIN])));
    }

    let wanted = kubo.config.get("Datastore.StorageMax").as_str();
    let wanted = wanted.and_then(size::parse_bytes).unwrap_or_default();
    let limit = wanted.max(stored_bytes.saturating_add(stored_bytes / 4));
    if limit > config.embedded.storage_max_bytes && config.blockstore.directories.is_empty() {
        changes.push((embedded("storage_max_bytes"), json!(limit)));
        if context.env.get(LIMIT_VARIABLE).is_some() {
            left.remarks.push(format!(
                "the storage limit of {}, because {LIMIT_VARIABLE} is lower",
                size::bytes(limit)
            ));
        }
    }

    if (1..limit.max(config.embedded.storage_max_bytes)).contains(&wanted) {
        let remark = "Datastore.StorageMax: the node has the higher embedded.storage_max_bytes";
        left.remarks.push(remark.to_owned());
    }

    let mut lists = config.network.denylists.clone();
    if has_denylists && !lists.iter().any(|path| path == denylists::DIRECTORY) {
        // A later list overrides an earlier one, and Kubo's exceptions must not lift the peer's
        // rules.
        lists.insert(0, denylists::DIRECTORY.to_owned());
        changes.push((network("denylists"), json!(lists)));
    }

    for (key, value) in changes {
        text = with_value(&text, &key, &value.to_string()).ok_or_else(|| {
            fail(format!(
                "cannot set {} in {}",
                key[1..].join("."),
                path.display()
            ))
        })?;
    }
    write_private(&path, &text).map_err(fail)?;

    if !plan.peering.is_empty() {
        let config = load(context).await?;
        if let Err(cause) = ::node::adopt_peering(&config.embedded, &config.folder, &plan.peering) {
            left.remarks.push(format!("Peering.Peers: {cause}"));
        }
    }
    Ok(())
}
