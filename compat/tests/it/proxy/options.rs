//! Walks Kubo's command tree, and checks that the proxy forwards or declares each option.
//! `tests/it/proxy/rpc_options.rs` checks that the declared options have an effect.

use cluster_compat::config;
use cluster_compat::rpc::commands;
use cluster_compat::rpc::signature::{GLOBAL, Signature};
use cluster_compat::testing::kubo_commands;
use cluster_compat::types::parse_multiaddr;

use super::harness::{ALPHA, Served, header, kubo, post, text};

/// The commands that the proxy runs itself. In the default mode, it forwards `pin/verify`.
const INTERCEPTED: [Signature; 8] = [
    commands::ADD,
    commands::PIN_ADD,
    commands::PIN_RM,
    commands::PIN_LS,
    commands::PIN_UPDATE,
    commands::PIN_VERIFY,
    commands::REPO_STAT,
    commands::REPO_GC,
];

/// Returns a value for an option with which the proxy does not rewrite the request.
fn value_of(name: &str) -> &'static str {
    match name {
        "encoding" => "json",
        "pin" => "false",
        _ => "1",
    }
}

async fn serve(mode: &str, daemon: &str) -> Served {
    let node_multiaddress = parse_multiaddr(daemon).unwrap();
    Served::proxy(&config::Proxy {
        node_multiaddress,
        mode: mode.into(),
        ..config::Proxy::default()
    })
    .await
}

#[tokio::test]
async fn every_option_of_kubo_is_forwarded_or_declared() {
    let mut undeclared = Vec::new();
    for mode in ["", "kubo"] {
        let kubo = kubo().await;
        let server = serve(mode, kubo.multiaddr()).await;
        for command in kubo_commands() {
            let intercepted = INTERCEPTED
                .iter()
                .find(|signature| signature.path == command.path);
            let Some(signature) =
                intercepted.filter(|_| mode == "kubo" || command.path != "pin/verify")
            else {
                // `api-auth` holds a credential, so it is removed on arrival.
                let names = command
                    .options
                    .iter()
                    .map(|names| names[0])
                    .filter(|name| *name != "api-auth");
                let query: Vec<String> = names
                    .map(|name| format!("{name}={}", value_of(name)))
                    .collect();
                let target = format!("/api/v0/{}?{}", command.path, query.join("&"));
                post(&server, &target).await;
                assert_eq!(
                    kubo.saw(&format!("POST {target}")).len(),
                    1,
                    "{target} is not forwarded unchanged"
                );
                continue;
            };
            for names in &command.options {
                if !signature
                    .options
                    .iter()
                    .chain(GLOBAL)
                    .any(|option| option.names == names)
                {
                    undeclared.push(format!("{mode:?} {} {names:?}", command.path));
                }
            }
        }
    }
    assert!(
        undeclared.is_empty(),
        "declare these options: {undeclared:#?}"
    );
}

#[tokio::test]
async fn global_options_apply_to_intercepted_commands() {
    let kubo = kubo().await;
    let default = serve("", kubo.multiaddr()).await;
    let pinned = post(
        &default,
        &format!("/api/v0/pin/add?arg={ALPHA}&cid-base=base32"),
    )
    .await;
    assert!(
        text(&pinned).starts_with("{\"Pins\":[\"bafybei"),
        "{pinned:?}"
    );
    assert!(text(&post(&default, "/api/v0/pin/ls?timeout=soon").await).contains("invalid timeout"));

    let like_kubo = serve("kubo", kubo.multiaddr()).await;
    let refused = post(&like_kubo, "/api/v0/pin/ls?encoding=xml").await;
    assert!(
        refused.status == 400 && text(&refused).contains("encoding"),
        "{refused:?}"
    );
    let failed = post(
        &like_kubo,
        &format!("/api/v0/pin/rm?arg={ALPHA}&encoding=text"),
    )
    .await;
    assert_eq!(
        (text(&failed), header(&failed, "Content-Type")),
        ("not pinned or pinned indirectly", Some("text/plain"))
    );
}
