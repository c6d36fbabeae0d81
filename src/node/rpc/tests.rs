//! Checks the table of endpoints against Kubo's command tree and the permissions.
//! `tests/it/proxy/rpc_options.rs` checks that the handled options have an effect.

use cluster_api::rpc::signature::GLOBAL;
use cluster_types::testing::kubo_commands;

use super::missing;
use super::table::{ENDPOINTS, Endpoint};

const MANUAL: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/embedded-node.md"
);

/// The text before the manual's list of missing commands.
const LIST_START: &str = "<!-- BLESS=1 cargo test --package cluster_node missing_commands -->\n\n";
const MAX_LINE_CHARS: usize = 140;

/// The commands that run only in Kubo's command line, with their subcommands.
const NOT_SERVED_BY_KUBO: &str = "commands/completion config/edit diag/datastore files/chroot \
    key/export key/rotate repo/migrate update";

/// The commands that have subcommands, and also run by themselves.
const RUNNABLE_PARENTS: [&str; 2] = ["diag/cmds", "swarm/filters"];

fn is_within(path: &str, parent: &str) -> bool {
    format!("{path}/").starts_with(&format!("{parent}/"))
}

/// Returns the commands of Kubo's daemon that the node's table lacks.
fn commands_without_endpoint() -> Vec<&'static str> {
    let all = Vec::from_iter(kubo_commands().iter().map(|command| command.path));
    let mut paths = all.clone();

    paths.retain(|path| {
        ENDPOINTS
            .iter()
            .all(|endpoint| endpoint.signature.path != *path)
    });
    paths.retain(|path| {
        !NOT_SERVED_BY_KUBO
            .split(' ')
            .any(|other| is_within(path, other))
    });
    paths.retain(|path| !missing::REMOVED.split(' ').any(|removed| removed == *path));
    paths.retain(|path| {
        let is_parent = all
            .iter()
            .any(|other| other != path && is_within(other, path));
        !is_parent || RUNNABLE_PARENTS.contains(path)
    });
    paths
}

#[test]
fn missing_commands_are_refused_by_name() {
    assert_eq!(
        Vec::from_iter(missing::COMMANDS.split(' ')),
        commands_without_endpoint()
    );
}

#[test]
fn missing_commands_are_listed_in_the_manual() {
    let mut lines = vec![String::new()];
    for path in commands_without_endpoint() {
        let item = format!("`{}`, ", path.replace('/', " "));
        match lines.last_mut() {
            Some(line) if line.len() + item.len() <= MAX_LINE_CHARS => line.push_str(&item),
            _ => lines.push(item),
        }
    }
    let list = Vec::from_iter(lines.iter().map(|line| line.trim_end())).join("\n");
    let list = list.trim_end_matches(',');

    let manual = std::fs::read_to_string(MANUAL).unwrap();
    let (before, rest) = manual.split_once(LIST_START).unwrap();
    let (listed, after) = rest.split_once("\n\n").unwrap();
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(MANUAL, format!("{before}{LIST_START}{list}\n\n{after}")).unwrap();
    } else {
        assert_eq!(listed, list, "BLESS=1 rewrites the list");
    }
}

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

#[test]
fn allowed_origin_need_not_be_ascii() {
    let origin = "http://b\u{fc}cher.example";
    let access = super::Access {
        token: String::new(),
        origins: vec![origin.to_owned()],
    };

    let value = http::HeaderValue::from_bytes(origin.as_bytes()).unwrap();
    let headers = http::HeaderMap::from_iter([(http::header::ORIGIN, value.clone())]);
    assert_eq!(access.allowed_origin(&headers), Some(value));
}
