//! `api.local.group_only`: which users of this machine need no credentials.
//!
//! The group is read from the system's database, so a new member need not log in again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cluster_http::conn::Request;
use cluster_http::local_user::LocalClient;
use rustix::process::{getegid, geteuid};

use super::{Refusal, accounts};

const ROOT: u32 = 0;

/// Returns the client of a request if it may need credentials although the API has none: its
/// listener is restricted, and it is neither root, nor the peer's user, nor known to be a member.
pub fn unchecked_local_client(request: &Request) -> Option<Arc<LocalClient>> {
    let client = request.extensions().get::<Arc<LocalClient>>()?;
    if client.is_admitted.load(Ordering::Relaxed) {
        return None;
    }

    if client.uid == Some(ROOT) || client.uid == Some(geteuid().as_raw()) {
        client.is_admitted.store(true, Ordering::Relaxed);
        return None;
    }
    Some(Arc::clone(client))
}

/// Admits a client without credentials if its user is in the peer's group.
pub(super) async fn admit(client: &LocalClient) -> Result<(), Refusal> {
    let Some(uid) = client.uid else {
        return Err(refuse_nameless("an unknown user"));
    };

    // A lookup may ask a directory server.
    let gid = getegid().as_raw();
    let lookup = tokio::task::spawn_blocking(move || (accounts::user(uid), accounts::group(gid)));
    let Ok((Some(user), group)) = lookup.await else {
        return Err(refuse_nameless(&format!("user {uid}")));
    };

    let is_listed = group
        .as_ref()
        .is_some_and(|group| group.members.contains(&user.name));
    if user.gid == gid || is_listed {
        client.is_admitted.store(true, Ordering::Relaxed);
        return Ok(());
    }

    let user = user.name;
    let Some(group) = group else {
        return Err(refuse_nameless(&format!("the user {user}")));
    };
    Err(Refusal::Forbidden(format!(
        "the user {user} needs a token, or must be in the peer's group; to make that user an \
         administrator, run `sudo usermod -aG {} {user}`",
        group.name
    )))
}

/// Refuses a client whom `usermod` cannot admit, because the user or the group has no name.
fn refuse_nameless(who: &str) -> Refusal {
    Refusal::Forbidden(format!(
        "{who} needs a token, or must be in the peer's group; to make every user of this machine \
         an administrator, run `ipfs-cluster-service config set api.local.group_only false`, and \
         restart the peer"
    ))
}
