//! Checks the rules of the repository: dependencies between crates, headers, links and formatting.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use cluster_compat::testing::skip;
use regex::Regex;

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the files of the repository, without build output and without hidden directories other
/// than those of CI.
fn all_files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut directories = vec![root()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).unwrap().map(Result::unwrap) {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_hidden = name.starts_with('.') && name != ".ci" && name != ".github";
            if !entry.file_type().unwrap().is_dir() {
                files.push(entry.path());
            } else if !is_hidden && name != "target" && name != "node_modules" {
                directories.push(entry.path());
            }
        }
    }
    files.sort();
    files
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension()
        .is_some_and(|extension| extension == wanted)
}

fn all_rust_files() -> Vec<PathBuf> {
    let directories = [
        "src", "compat", "repl", "tests", "benches", "examples", "fuzz",
    ]
    .map(|name| root().join(name));
    let mut files = all_files();
    files.retain(|path| {
        has_extension(path, "rs") && directories.iter().any(|dir| path.starts_with(dir))
    });
    files
}

/// Returns the keys of a table in a package's `Cargo.toml`.
fn manifest_keys(package: &str, table: &str) -> BTreeSet<String> {
    let manifest = fs::read_to_string(root().join(package).join("Cargo.toml")).unwrap();
    let lines = manifest.lines().skip_while(|line| *line != table).skip(1);
    let entries = lines
        .take_while(|line| !line.starts_with('['))
        .filter(|line| !line.starts_with('#'));
    entries
        .filter_map(|line| Some(line.split_once([' ', '.'])?.0.to_owned()))
        .collect()
}

/// Checks that no crate has a dependency that `ARCHITECTURE.md` forbids. Cargo itself only rejects
/// cycles.
#[test]
fn crates_keep_to_their_layers() {
    let forbidden: [(&str, &[&str]); 14] = [
        ("repl", &["base", "store", "wire", "net", "libp2p"]),
        ("src/ctl", &["base", "store", "wire", "net", "libp2p"]),
        ("src/args", &["cluster_client", "tokio"]),
        ("src/ui", &["base", "store", "wire", "net", "libp2p"]),
        ("src/requests", &["crdt", "raft", "node", "blockstore"]),
        ("src/files", &["crdt", "raft", "node", "blockstore"]),
        ("src/peer", &["crdt", "raft", "node", "blockstore"]),
        ("src/placement", &["crdt", "raft", "node", "blockstore"]),
        ("src/members", &["crdt", "raft", "node", "tracker"]),
        ("src/tracker", &["net", "crdt", "raft", "node"]),
        ("src/ipld", &["store", "blockstore", "net", "libp2p"]),
        ("src/folders", &["store", "state", "net", "libp2p"]),
        ("src/blockstore", &["net", "libp2p", "hyper", "reqwest"]),
        ("src/node", &["state", "kubo", "tracker"]),
    ];
    for (package, names) in forbidden {
        let dependencies = manifest_keys(package, "[dependencies]");
        assert!(
            !dependencies.is_empty(),
            "the dependencies of {package} cannot be read"
        );
        for name in names {
            assert!(
                !dependencies.contains(*name),
                "{package} must not depend on {name}"
            );
        }
    }
}

/// The facade and the crates behind it.
const COMPAT_CRATES: [&str; 8] = [
    "compat",
    "compat/outbound",
    "compat/types",
    "compat/config",
    "compat/http",
    "compat/api",
    "compat/rest",
    "compat/client",
];

#[test]
fn compat_crates_know_no_swarm_and_no_database() {
    let mut forbidden = vec![
        "libp2p".to_owned(),
        "heed".to_owned(),
        "openraft".to_owned(),
    ];
    forbidden.extend(internal_crates());
    // The facade serves the web UI, which depends only on the crates under `compat/`.
    forbidden.retain(|name| name != "ui");

    for package in COMPAT_CRATES {
        let dependencies = manifest_keys(package, "[dependencies]");
        assert!(
            !dependencies.is_empty(),
            "the dependencies of {package} cannot be read"
        );
        for name in &forbidden {
            assert!(
                !dependencies.contains(name),
                "{package} must not depend on {name}"
            );
        }
    }
}

/// Returns the names of the crates under `src/`.
fn internal_crates() -> Vec<String> {
    let names: Vec<String> = fs::read_dir(root().join("src"))
        .unwrap()
        .map(Result::unwrap)
        .filter(|entry| entry.path().join("Cargo.toml").exists())
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    assert!(
        names.contains(&"raft".to_owned()),
        "the crates under src cannot be listed"
    );
    names
}

/// An edit to the web UI or to the proxy must recompile only the facade and the root crate.
#[test]
fn only_the_root_crate_depends_on_the_facade() {
    let mut packages = vec!["repl".to_owned()];
    packages.extend(internal_crates().iter().map(|name| format!("src/{name}")));

    for package in packages {
        let dependencies = manifest_keys(&package, "[dependencies]");
        assert!(
            !dependencies.contains("cluster_compat"),
            "{package} must depend on the crates under compat/, not on cluster_compat"
        );
    }
}

#[test]
fn internal_crates_are_not_published() {
    for name in internal_crates() {
        let manifest = fs::read_to_string(root().join(format!("src/{name}/Cargo.toml"))).unwrap();
        assert!(manifest.contains("\npublish = false\n"), "src/{name}");
    }
}

/// These modules decide about writes and replicas, so their errors must keep their causes.
#[test]
fn consensus_and_placement_have_no_errors_as_text() {
    let text_error = Regex::new(r"Result<[^;{=]*,\s*String,?\s*>").unwrap();
    let directories =
        ["src/raft", "src/crdt", "src/members", "src/placement"].map(|name| root().join(name));
    // The simulation's errors are only printed by a failed test.
    let simulation = root().join("src/raft/sim");
    // The allocator's tests compare its messages with those of Go.
    let allocator = root().join("src/placement/allocator.rs");

    let mut found = all_rust_files();
    found.retain(|path| directories.iter().any(|dir| path.starts_with(dir)));
    found.retain(|path| !path.starts_with(&simulation) && *path != allocator);
    found.retain(|path| text_error.is_match(&fs::read_to_string(path).unwrap()));

    assert!(found.is_empty(), "use an error type in {found:#?}");
}

/// A default body would let a view of the cluster, such as a guest's, inherit an answer.
#[test]
fn traits_of_the_api_have_no_default_methods() {
    let declaration = Regex::new(r"(?ms)^pub trait \w+.*?^\}").unwrap();
    let body = Regex::new(r"(?m)^    (\}|.*\{\})$").unwrap();

    for name in ["cluster", "files", "names", "operations", "session"] {
        let source = fs::read_to_string(root().join(format!("compat/api/{name}.rs"))).unwrap();
        let found = declaration.find(&source).unwrap();
        assert!(!body.is_match(found.as_str()), "compat/api/{name}.rs");
    }
}

/// Any other client would send requests for this machine to the proxy in `http_proxy`.
#[test]
fn http_clients_for_outside_urls_are_built_in_one_place() {
    let construction = Regex::new(r"reqwest::get\(|\bClient(Builder)?::(builder|new)\(\)").unwrap();
    let directories = ["src", "compat", "repl"].map(|name| root().join(name));

    let mut found = all_rust_files();
    found.retain(|path| directories.iter().any(|dir| path.starts_with(dir)));
    found.retain(|path| !path.ends_with("tests.rs"));
    found.retain(|path| construction.is_match(&fs::read_to_string(path).unwrap()));

    assert_eq!(found, [root().join("compat/outbound/lib.rs")]);
}

/// Otherwise `cargo test -p NAME` would build a crate again, and everything that depends on it.
#[test]
fn every_package_is_tested_with_the_features_of_the_workspace() {
    let in_workspace = crates_with_features(&["--workspace"]);
    let mut packages = vec!["repl".to_owned(), "tests/simulation".to_owned()];
    packages.extend(COMPAT_CRATES.map(str::to_owned));
    packages.extend(internal_crates().iter().map(|name| format!("src/{name}")));
    // It has no tests, and its dependencies run inside the compiler.
    packages.retain(|package| package != "src/macros");

    for package in packages {
        let manifest = format!("{package}/Cargo.toml");
        let alone = crates_with_features(&["--manifest-path", &manifest]);
        let differing: Vec<&String> = alone.difference(&in_workspace).collect();
        assert!(
            differing.is_empty(),
            "the tests of {package} have other features than the workspace: {differing:#?}\n\
             Add a third-party crate to tests/workspace_hack, or a feature of our own to the \
             development dependencies."
        );
    }
}

/// Returns the crates that the tests of the selected packages need, each with its features.
fn crates_with_features(selection: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--edges=normal,dev,build"])
        .args(["--prefix=none", "--format={p} {f}"])
        .args(selection)
        .current_dir(root())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let tree = String::from_utf8(output.stdout).unwrap();
    let lines = tree.lines().map(|line| line.trim_end_matches(" (*)"));
    lines.map(str::to_owned).collect()
}

#[test]
fn every_file_starts_with_a_module_comment() {
    let bare: Vec<String> = all_rust_files()
        .iter()
        .filter(|path| !fs::read_to_string(path).unwrap().starts_with("//! "))
        .map(|path| path.display().to_string())
        .collect();
    assert!(
        bare.is_empty(),
        "no module comment at the top of:\n{}",
        bare.join("\n")
    );
}

#[test]
fn sources_have_no_placeholders_or_ignored_tests() {
    let words = [
        concat!("todo", "!("),
        concat!("unimplemented", "!("),
        concat!("#[ig", "nore"),
        concat!("FIX", "ME"),
    ];
    let mut found = Vec::new();
    for path in all_rust_files() {
        let source = fs::read_to_string(&path).unwrap();
        for word in words.iter().filter(|word| source.contains(**word)) {
            found.push(format!("{}: {word}", path.display()));
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn only_the_listed_files_allow_unsafe() {
    let word = concat!("unsafe", "_code");
    let found: Vec<String> = all_rust_files()
        .iter()
        .filter(|path| {
            !path.ends_with("src/store/disk.rs") && !path.ends_with("src/store/disk/space.rs")
        })
        .filter(|path| !path.ends_with("compat/api/access/accounts.rs"))
        .filter(|path| !path.ends_with("compat/http/progress.rs"))
        .filter(|path| !path.ends_with("src/net/worker/udp_buffers.rs"))
        .filter(|path| !path.ends_with("src/bin/heap.rs") && !path.ends_with("tests/tidy.rs"))
        .filter(|path| fs::read_to_string(path).unwrap().contains(word))
        .map(|path| path.display().to_string())
        .collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn libp2p_types_have_one_version() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).unwrap();
    for name in ["cid", "multiaddr", "multihash", "libp2p-identity"] {
        let line = format!("name = \"{name}\"");
        let n = lock.lines().filter(|l| **l == line).count();
        assert_eq!(
            n, 1,
            "{name} is in the lock {n} times: two versions do not mix"
        );
    }
}

#[test]
fn every_fixture_directory_is_documented() {
    let page = fs::read_to_string(root().join("fixtures/README.md")).unwrap();
    for entry in fs::read_dir(root().join("fixtures")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            let name = path.file_name().unwrap().to_str().unwrap();
            assert!(
                page.contains(&format!("`{name}/")),
                "fixtures/README.md does not mention `{name}/…`"
            );
        }
    }
}

/// Returns the lines of a Markdown text that are not in code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// Returns the anchors of a Markdown text's headings: their letters, digits, `-` and `_`, with `-`
/// for spaces. As on GitHub, a repeated heading gets a number.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(text).filter(|line| line.starts_with('#')) {
        let mut anchor = heading
            .trim_start_matches('#')
            .trim()
            .to_lowercase()
            .replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        let numbered = (1..).map(|n| format!("{anchor}-{n}"));
        let unused = [anchor.clone()]
            .into_iter()
            .chain(numbered)
            .find(|name| !anchors.contains(name));
        anchors.extend(unused);
    }
    anchors
}

/// Returns the targets of a Markdown text's links and images, except those on the web.
fn links(text: &str) -> Vec<String> {
    static LINK: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"`[^`]*`|(?:\]\(|^\[[^\]]+\]: +|\b(?:src|href)=")([^ )"]+)"#).unwrap()
    });
    let targets = prose(text)
        .flat_map(|line| LINK.captures_iter(line))
        .filter_map(|groups| groups.get(1));
    targets
        .map(|target| target.as_str().to_owned())
        .filter(|target| !target.contains("://"))
        .collect()
}

/// Returns the file that a link in `page` leads to, if that file and the link's anchor exist.
fn resolve(page: &Path, link: &str) -> Option<PathBuf> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        page.to_owned()
    } else {
        page.parent()?.join(file)
    };
    let has_anchor =
        anchor.is_empty() || anchors(&fs::read_to_string(&target).ok()?).contains(anchor);
    target.canonicalize().ok().filter(|_| has_anchor)
}

#[test]
fn links_and_anchors_are_found_outside_of_code() {
    let text = "# A `b`, c\n![i](i.png) [`x`](x.md#y) `[no](no)` [w](https://w)\n```sh\n# no [no](no)\n```\n\
        [r]: r.md\n## A b c";
    assert_eq!(links(text), ["i.png", "x.md#y", "r.md"]);
    assert_eq!(Vec::from_iter(anchors(text)), ["a-b-c", "a-b-c-1"]);
    let readme = root().join("README.md");
    assert!(resolve(&readme, "CONTRIBUTING.md#code-rules").is_some());
    assert_eq!(resolve(&readme, "CONTRIBUTING.md#absent"), None);
    assert_eq!(resolve(&readme, "absent.png"), None);
}

/// Checks the links of all Markdown files, and the pages that code, messages and packaging name by
/// their path.
#[test]
fn documentation_links_resolve() {
    // After a slash, the path belongs to a URL or to another project.
    let named_page =
        Regex::new(r"(?-u)(?:^|\.\./|[\s`'\x22(=:])(docs/[\w/-]+\.md(?:#[\w-]+)?)").unwrap();
    let mut wrong = Vec::new();
    for file in all_files() {
        let name = file.strip_prefix(root()).unwrap();
        let is_page = has_extension(&file, "md");
        if name.starts_with("fixtures") && !is_page {
            continue;
        }
        let Ok(text) = fs::read_to_string(&file) else {
            continue;
        };
        let mut broken = if is_page { links(&text) } else { Vec::new() };
        broken.retain(|link| resolve(&file, link).is_none());
        let lines = text
            .lines()
            .filter(|line| !is_page && line.contains("docs/"));
        let paths = lines
            .flat_map(|line| named_page.captures_iter(line))
            .map(|groups| groups[1].to_owned());
        broken.extend(paths.filter(|path| resolve(&root().join("README.md"), path).is_none()));
        wrong.extend(
            broken
                .iter()
                .map(|link| format!("{}: {link}", name.display())),
        );
    }
    assert!(
        wrong.is_empty(),
        "links without a target:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn every_page_and_picture_is_reachable_from_the_readme() {
    let mut reached = BTreeSet::new();
    let mut pending = vec![root().join("README.md").canonicalize().unwrap()];
    while let Some(file) = pending.pop() {
        if reached.insert(file.clone()) && has_extension(&file, "md") {
            let text = fs::read_to_string(&file).unwrap();
            pending.extend(links(&text).iter().filter_map(|link| resolve(&file, link)));
        }
    }
    let mut missing = all_files();
    missing.retain(|file| file.starts_with(root().join("docs")) && !has_extension(file, "proto"));
    missing.retain(|file| !reached.contains(&file.canonicalize().unwrap()));
    assert!(
        missing.is_empty(),
        "no links lead from README.md to {missing:#?}"
    );
}

#[test]
fn tests_that_back_the_promise_exist() {
    let page = fs::read_to_string(root().join("tests/README.md")).unwrap();
    let (_, section) = page.split_once("## Tests of the promise").unwrap();
    let section = section.split("\n## ").next().unwrap();
    let read = |path| fs::read_to_string(path).unwrap();
    let sources: String = all_rust_files().into_iter().map(read).collect();

    let test_name = Regex::new("`([a-z]+(?:_[a-z]+){3,})`").unwrap();
    let names: Vec<_> = test_name.captures_iter(section).collect();
    assert!(!names.is_empty());
    for name in names {
        let name = &name[1];
        assert!(sources.contains(&format!("fn {name}(")), "{name}");
    }
}

#[test]
fn sources_are_formatted() {
    let formatted = Command::new("cargo")
        .args(["fmt", "--all", "--check"])
        .current_dir(root())
        .output();
    let Ok(output) = formatted else {
        skip("cargo fmt is not installed");
        return;
    };
    if String::from_utf8_lossy(&output.stderr).contains("is not installed") {
        skip("rustfmt is not installed");
        return;
    }
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
}
