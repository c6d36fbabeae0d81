//! The permissions of Kubo's RPC commands, for the IPFS proxy and the embedded node.

use cluster_http::conn::Request;
use cluster_http::mux;
use cluster_http::respond::{Body, Response};
use cluster_types::Scope;
use http::header::{
    ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, CONTENT_TYPE, ORIGIN, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderValue, Method, StatusCode};

use super::{Permission, Refusal};

/// Kubo's response to a missing or wrong secret. (Kubo 0.42.0, `core/corehttp/commands.go`)
const ACCESS_DENIED: &str = "Kubo RPC Access Denied: Please provide a valid authorization token as \
    defined in the API.Authorizations configuration.";

/// The Kubo RPC commands that each token scope permits, separated by spaces.
const COMMANDS: [(Scope, &str); 4] = [
    (
        Scope::Read,
        "bitswap/stat bitswap/wantlist block/get block/stat cat cid/base32 cid/bases cid/codecs \
         cid/format cid/hashes commands dag/export dag/get dag/resolve dag/stat diag/healthy \
         files/ls files/read files/stat get id ls name/get name/inspect name/pubsub/state \
         name/resolve object/diff pin/ls pin/verify provide/stat refs repo/stat repo/version \
         resolve routing/findpeer routing/findprovs routing/get stats/bitswap stats/bw \
         stats/provide stats/repo stats/reprovide swarm/addrs swarm/addrs/listen \
         swarm/addrs/local swarm/peers version",
    ),
    (Scope::Add, "add block/put dag/import dag/put pin/add"),
    (
        Scope::Write,
        "files/chcid files/chmod files/cp files/flush files/mkdir files/mv files/rm files/touch \
         files/write name/publish object/patch/add-link object/patch/rm-link pin/rm pin/update \
         routing/provide",
    ),
    (
        Scope::Admin,
        "block/rm bootstrap bootstrap/add bootstrap/list bootstrap/rm bootstrap/rm/all config \
         config/replace config/show diag/sys key/gen key/import key/list key/ls key/rename key/rm \
         log/level log/ls log/tail name/put pin/remote/add pin/remote/ls pin/remote/rm \
         pin/remote/service/add pin/remote/service/ls pin/remote/service/rm ping provide/clear \
         refs/local repo/gc repo/ls repo/verify routing/put routing/reprovide shutdown \
         swarm/connect swarm/disconnect swarm/peering/add swarm/peering/ls swarm/peering/rm",
    ),
];

/// Returns each declared Kubo RPC command, such as `pin/add`, with the scope that it requires.
pub fn rpc_commands() -> impl Iterator<Item = (&'static str, Scope)> {
    COMMANDS
        .into_iter()
        .flat_map(|(scope, commands)| commands.split(' ').map(move |command| (command, scope)))
}

/// Returns the scope that a Kubo RPC command requires, or `None` if the command is not declared.
pub fn command_scope(command: &str) -> Option<Scope> {
    rpc_commands()
        .find(|(known, _)| *known == command)
        .map(|(_, scope)| scope)
}

/// Returns the permission that a Kubo RPC request requires. Undeclared paths require the `admin`
/// scope.
pub fn rpc_permission(request: &Request) -> Permission {
    // Only a CORS preflight needs no credentials. Other OPTIONS requests are checked, because an
    // IPFS proxy in front of this server sends them to test its client's credentials.
    let has = |name| request.headers().contains_key(name);
    let is_preflight =
        request.method() == Method::OPTIONS && has(ORIGIN) && has(ACCESS_CONTROL_REQUEST_METHOD);
    if is_preflight && !has(AUTHORIZATION) {
        return Permission::Public;
    }

    let path = mux::lossy(&mux::decoded_path(request.uri()));
    let Some(command) = path.strip_prefix("/api/v0/") else {
        return Permission::Needs(Scope::Admin);
    };

    // `pin/add`, `pin/rm` and `pin/ls` accept their argument as a final path segment. After any
    // other command, an extra segment may be a subcommand, which must not inherit the scope.
    let command = match command.rsplit_once('/') {
        Some((parent @ ("pin/add" | "pin/rm" | "pin/ls"), _)) => parent,
        _ => command,
    };
    Permission::Needs(command_scope(command).unwrap_or(Scope::Admin))
}

/// Builds the response to a refused request in Kubo's format: status 403 and one line of text.
pub fn rpc_refusal(refusal: &Refusal) -> Response {
    let message = match refusal {
        Refusal::Missing | Refusal::WrongPassword | Refusal::BadToken | Refusal::WrongPath => {
            ACCESS_DENIED.to_owned()
        }
        Refusal::BadScopedToken(_) | Refusal::Forbidden(_) => refusal.status_and_message().1,
    };

    let mut response = Response::new(Body::whole(message + "\n"));
    *response.status_mut() = StatusCode::FORBIDDEN;
    let headers = response.headers_mut();
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needed(path: &str) -> Permission {
        rpc_permission(
            &http::Request::post(path)
                .body(bytes::Bytes::new().into())
                .unwrap(),
        )
    }

    #[test]
    fn subcommand_does_not_inherit_parent_scope() {
        assert_eq!(needed("/api/v0/version"), Permission::Needs(Scope::Read));
        assert_eq!(needed("/api/v0/pin%2Frm"), Permission::Needs(Scope::Write));
        assert_eq!(
            needed("/api/v0/pin/add/QmArgument"),
            Permission::Needs(Scope::Add)
        );
        for path in [
            "/api/v0/version/check",
            "/api/v0/bootstrap/add/default",
            "/api/v0/config/replace",
            "/api/v0/log/tail",
            "/api/v0/pin/remote/service/add",
            "/api/v0/swarm/peering/add",
            "/api/v0/cat/../key/rm",
            "/api/v0/pin/ls/a/b",
            "/api/v0/",
            "/debug/pprof",
        ] {
            assert_eq!(needed(path), Permission::Needs(Scope::Admin), "{path}");
        }
    }

    #[test]
    fn no_command_is_declared_twice() {
        let all: Vec<&str> = rpc_commands().map(|(command, _)| command).collect();
        let distinct: std::collections::BTreeSet<&&str> = all.iter().collect();
        assert_eq!(all.len(), distinct.len());
        assert!(!all.contains(&""));
    }
}
