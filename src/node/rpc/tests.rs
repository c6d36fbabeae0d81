//! Checks the table of endpoints against Kubo's command tree, the handlers and the permissions.

use std::path::Path;

use cluster_compat::rpc::signature::{GLOBAL, Treatment};
use cluster_compat::testing::kubo_commands;

use super::table::{ENDPOINTS, Endpoint};

/// Returns the source code of a handler, and of the items that it uses from its own module and from `options`.
fn source_of(handler: &str) -> String {
    let (module, function) = handler.split_once("::").unwrap();
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("rpc");
    let read = |module: &str| std::fs::read_to_string(dir.join(format!("{}.rs", module.trim()))).unwrap();
    let source = read(module) + &read("options");
    let mut items: Vec<(&str, &str)> =
        source.split("\n}\n").filter_map(|item| Some((name_of(item)?, item))).collect();
    let mut used = format!(" {}(", function.trim());
    let is_used = |used: &str, name: &str| {
        [' ', '(', '&'].iter().any(|before| used.contains(&format!("{before}{name}(")))
            || used.contains(&format!("{name}::"))
    };
    while let Some(at) = items.iter().position(|(name, _)| is_used(&used, name)) {
        used.extend(items.swap_remove(at).1.lines().filter(|line| !line.trim_start().starts_with("//")));
    }
    if used.contains("AddRequest::parse") {
        used += include_str!("../../../compat/src/rpc/add.rs");
    }
    used
}

/// Returns the name of the function, or of the implemented type, that a piece of source code defines.
fn name_of(item: &str) -> Option<&str> {
    let mut heads = item.lines().filter(|line| !line.starts_with([' ', '/']));
    let rest =
        heads.find_map(|line| line.strip_prefix("impl ").or_else(|| Some(line.split_once("fn ")?.1)))?;
    rest.split(['(', '<', ' ']).next()
}

#[test]
fn every_option_of_kubo_is_declared_with_all_its_names() {
    let commands = kubo_commands();
    let mut missing = Vec::new();
    for Endpoint { signature, .. } in ENDPOINTS {
        let command = commands.iter().find(|command| command.path == signature.path).expect(signature.path);
        for names in &command.options {
            if !signature.options.iter().chain(GLOBAL).any(|option| option.names == names) {
                missing.push(format!("{} {names:?}", signature.path));
            }
        }
    }
    assert!(missing.is_empty(), "declare these options: {missing:#?}");
}

#[test]
fn every_handled_option_is_read_by_its_handler() {
    let mut ignored = Vec::new();
    for endpoint in ENDPOINTS {
        let source = source_of(endpoint.handler);
        for option in endpoint.signature.options {
            let name = option.names[0];
            let reads = [
                format!("\"{name}\")"),
                format!("(\"{name}\","),
                format!("[\"{name}\","),
                format!("\"{name}\"]"),
            ];
            let is_read = reads.iter().any(|read| source.contains(read));
            if option.treatment == Treatment::Handled && !is_read {
                ignored.push(format!("{} {name}", endpoint.signature.path));
            }
        }
    }
    assert!(ignored.is_empty(), "read these options, or declare another treatment: {ignored:#?}");
}

#[test]
fn every_endpoint_declares_a_permission() {
    let paths = ENDPOINTS.iter().map(|endpoint| endpoint.signature.path);
    let undeclared: Vec<&str> =
        paths.filter(|path| cluster_compat::access::command_scope(path).is_none()).collect();
    assert!(undeclared.is_empty(), "add these to compat/src/http/access/commands.rs: {undeclared:?}");
}
