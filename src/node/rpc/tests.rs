//! Checks the table of endpoints against Kubo's command tree and the permissions.
//! `tests/it/proxy/rpc_options.rs` checks that the handled options have an effect.

use cluster_api::rpc::signature::GLOBAL;
use cluster_types::testing::kubo_commands;

use super::table::{ENDPOINTS, Endpoint};

#[test]
fn every_option_of_kubo_is_declared_with_all_its_names() {
    let commands = kubo_commands();
    let mut missing = Vec::new();
    for Endpoint { signature, .. } in ENDPOINTS {
        let command = commands
            .iter()
            .find(|command| command.path == signature.path)
            .expect(signature.path);
        for names in &command.options {
            if !signature
                .options
                .iter()
                .chain(GLOBAL)
                .any(|option| option.names == names)
            {
                missing.push(format!("{} {names:?}", signature.path));
            }
        }
    }
    assert!(missing.is_empty(), "declare these options: {missing:#?}");
}

#[test]
fn every_endpoint_declares_a_permission() {
    let paths = ENDPOINTS.iter().map(|endpoint| endpoint.signature.path);
    let undeclared: Vec<&str> = paths
        .filter(|path| cluster_api::access::command_scope(path).is_none())
        .collect();
    assert!(
        undeclared.is_empty(),
        "add these to compat/api/access/commands.rs: {undeclared:?}"
    );
}
