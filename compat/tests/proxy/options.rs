//! Walks Kubo's command tree, and checks that the proxy forwards, honours or refuses each option.

use std::path::Path;

use cluster_compat::config;
use cluster_compat::rpc::commands;
use cluster_compat::rpc::signature::{GLOBAL, Opt, Signature, Treatment};
use cluster_compat::testing::kubo_commands;
use cluster_compat::types::parse_multiaddr;

use crate::harness::{ALPHA, Served, header, kubo, post, text};

/// The commands that the proxy runs itself, and the source files that read their options in the default mode and in
/// `kubo` mode. The proxy forwards a command for which a mode has no files.
const INTERCEPTED: [(Signature, &[&str], &[&str]); 8] = [
    (commands::ADD, &["add", "provide", "../rpc/add"], &["add", "provide", "../rpc/add"]),
    (commands::PIN_ADD, &["pin", "provide"], &["kubo_mode/pin", "kubo_mode/mod", "provide"]),
    (commands::PIN_RM, &["pin"], &["kubo_mode/pin"]),
    (commands::PIN_LS, &["pin"], &["kubo_mode/ls", "kubo_mode/mod"]),
    (commands::PIN_UPDATE, &["update", "provide"], &["kubo_mode/pin", "provide"]),
    (commands::PIN_VERIFY, &[], &["kubo_mode/verify"]),
    (commands::REPO_STAT, &["repo"], &["kubo_mode/repo"]),
    (commands::REPO_GC, &["repo", "dispatch"], &["kubo_mode/repo"]),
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
    Served::proxy(&config::Proxy { node_multiaddress, mode: mode.into(), ..config::Proxy::default() }).await
}

#[tokio::test]
async fn every_option_of_kubo_is_forwarded_honoured_or_refused() {
    let source = |file: &&str| {
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("src/proxy/{file}.rs")))
            .unwrap()
    };
    let mut ignored = Vec::new();
    for mode in ["", "kubo"] {
        let kubo = kubo().await;
        let server = serve(mode, kubo.multiaddr()).await;
        for command in kubo_commands() {
            let intercepted = INTERCEPTED.iter().find(|(signature, ..)| signature.path == command.path);
            let handler = intercepted
                .map(|(signature, default, kubo)| (signature, if mode.is_empty() { default } else { kubo }));
            let Some((signature, files)) = handler.filter(|(_, files)| !files.is_empty()) else {
                let names = command.options.iter().map(|names| names[0]);
                let query: Vec<String> = names.map(|name| format!("{name}={}", value_of(name))).collect();
                let target = format!("/api/v0/{}?{}", command.path, query.join("&"));
                post(&server, &target).await;
                assert_eq!(
                    kubo.saw(&format!("POST {target}")).len(),
                    1,
                    "{target} is not forwarded unchanged"
                );
                continue;
            };
            let code: String = files.iter().map(source).collect();
            for names in &command.options {
                let is_declared = |options: &[_]| options.iter().any(|option: &Opt| option.names == names);
                let own = signature.options.iter().find(|option| option.names == names);
                // In the default mode, `pin/add` responds at once, so there is no progress to report.
                let is_moot = mode.is_empty() && (command.path, names[0]) == ("pin/add", "progress");
                let is_treated = own.is_some_and(|option| {
                    option.treatment != Treatment::Handled
                        || is_moot
                        || code.contains(&format!("\"{}\"", names[0]))
                });
                if !is_treated && !is_declared(GLOBAL) {
                    ignored.push(format!("{mode:?} {} {names:?}", command.path));
                }
            }
        }
    }
    assert!(ignored.is_empty(), "honour or refuse these options: {ignored:#?}");
}

#[tokio::test]
async fn global_options_apply_to_intercepted_commands() {
    let kubo = kubo().await;
    let default = serve("", kubo.multiaddr()).await;
    let pinned = post(&default, &format!("/api/v0/pin/add?arg={ALPHA}&cid-base=base32")).await;
    assert!(text(&pinned).starts_with("{\"Pins\":[\"bafybei"), "{pinned:?}");
    assert!(text(&post(&default, "/api/v0/pin/ls?timeout=soon").await).contains("invalid timeout"));

    let like_kubo = serve("kubo", kubo.multiaddr()).await;
    let refused = post(&like_kubo, "/api/v0/pin/ls?encoding=xml").await;
    assert!(refused.status == 400 && text(&refused).contains("encoding"), "{refused:?}");
    let failed = post(&like_kubo, &format!("/api/v0/pin/rm?arg={ALPHA}&encoding=text")).await;
    assert_eq!(
        (text(&failed), header(&failed, "Content-Type")),
        ("not pinned or pinned indirectly", Some("text/plain"))
    );
}
