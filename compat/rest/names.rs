//! Handlers that publish, list, roll back and remove names (`/names`).

use cluster_api::access::Caller;
use cluster_api::rpc::add::rest_options;
use cluster_api::{Publication, resolve_allocations};
use cluster_http::multipart::Multipart;
use cluster_http::respond;
use cluster_types::go::quote::quote;
use cluster_types::{AddParams, MAX_KEEP, NOT_UTF8, Pin, PinOptions, PublishedName, parse_cid};
use http::StatusCode;
use serde::Serialize;

use super::error::{Failure, unlogged_document};
use super::{Answer, Call};

/// Handles `GET /names`: lists the names with their versions. A token that is limited to names sees
/// only those.
pub(super) async fn list(call: Call) -> Answer {
    let mut names = call.names()?.list().await?;
    if let Some(session) = Caller::session(&call.request) {
        let allowed = &session.publishable_names;
        names.retain(|found| allowed.is_empty() || allowed.contains(&found.name));
    }
    Ok(respond::json(StatusCode::OK, &names))
}

#[derive(Serialize)]
struct NameResponse {
    #[serde(flatten)]
    published: PublishedName,
    /// `GET /about` has them too, but a token that is limited to names cannot read it.
    hosts: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    port: Option<u16>,
}

/// Handles `GET /names/{name}`: returns one name with its versions and its hosts on this peer.
pub(super) async fn get(call: Call) -> Answer {
    let name = call.name();
    let published = match call.names()?.get(&name).await {
        // Clients ask this about every name of a pin, so the answer is not logged as an error.
        Err(error) if error.is_not_found() => {
            return Ok(Failure::from(error).respond_with(unlogged_document));
        }
        found => found?,
    };

    let mut sites = call.public_hosts().sites;
    sites.retain(|_, name| *name == published.name);
    let hosts = sites.into_keys().collect();

    Ok(respond::json(
        StatusCode::OK,
        &NameResponse {
            published,
            hosts,
            port: call.others.site_port,
        },
    ))
}

/// Handles `POST /names/{name}`: adds a version, which is either the uploaded files or the
/// parameter `cid`.
pub(super) async fn publish(call: Call) -> Answer {
    let name = call.name();
    let Call {
        api,
        query,
        request,
        ..
    } = call;

    let keep = if query.contains("keep") {
        let text = query.get("keep");
        let keep = text.parse().map_err(|_| {
            Failure::bad_request(format!(
                "keep must be from 1 to {MAX_KEEP}, not {}",
                quote(text)
            ))
        })?;
        Some(keep)
    } else {
        None
    };
    if !PinOptions::can_be_stored(&query) {
        return Err(Failure::bad_request(NOT_UTF8));
    }

    let content = if query.contains("cid") {
        let text = query.get("cid");
        let cid = if text.starts_with("/ipns/") {
            api.operations()?.resolve_afresh(text).await?
        } else {
            parse_cid(text).map_err(|cause| {
                Failure::bad_request(format!("parameter cid is {}: {cause}", quote(text)))
            })?
        };
        let mut options = PinOptions::from_query(&query).map_err(Failure::bad_request)?;

        resolve_allocations(&*api, &query, &mut options).await?;
        Publication::Cid(Box::new(Pin::with_options(cid, options)))
    } else {
        let (head, body) = request.into_parts();
        let (upload, _) = Multipart::new(&head.headers, body).map_err(|cause| {
            Failure::bad_request(format!("send files or the parameter cid: {cause}"))
        })?;
        let mut add = AddParams::from_query(&query).map_err(Failure::bad_request)?;
        let options = rest_options(&query, &mut add)?;

        resolve_allocations(&*api, &query, &mut add.options).await?;
        Publication::Upload(Box::new(add), options, Box::new(upload))
    };

    let names = api.files()?.names()?;
    let published = names.publish(&name, keep, content).await?;
    Ok(respond::json(StatusCode::OK, &published))
}

/// Handles `POST /names/{name}/rollback`: makes an earlier version current.
pub(super) async fn rollback(call: Call) -> Answer {
    let version = version(&call)?;
    let name = call.name();

    let rolled_back = call.names()?.rollback(&name, version).await?;
    Ok(respond::json(StatusCode::OK, &rolled_back))
}

/// Handles `DELETE /names/{name}`: moves a folder or site to the trash, or releases one version.
pub(super) async fn remove(call: Call) -> Answer {
    let version = version(&call)?;
    let name = call.name();

    let removed = call.names()?.remove(&name, version).await?;
    Ok(respond::json(StatusCode::OK, &removed))
}

/// Returns the parameter `version`. Others are rejected, so that a misspelling cannot remove every
/// version.
fn version(call: &Call) -> Result<Option<&str>, Failure> {
    let query = &call.query;
    if let Some((key, _)) = query.iter().find(|(key, _)| *key != "version") {
        return Err(Failure::bad_request(format!(
            "unknown parameter {key:?}; there is only version"
        )));
    }

    Ok(query.contains("version").then(|| query.get("version")))
}
