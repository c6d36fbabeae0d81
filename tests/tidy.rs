//! Checks the rules of the repository: dependencies between crates, file sizes, headers, links and formatting.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_compat::testing::skip;

/// Maximum number of lines in a Rust file.
const MAX_LINES: usize = 600;

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn rust_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        let Ok(entries) = fs::read_dir(&directory) else { continue };
        for entry in entries {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

fn all_rust_files() -> Vec<PathBuf> {
    ["src", "compat", "repl", "tests", "benches", "fuzz"]
        .iter()
        .flat_map(|directory| rust_files(&root().join(directory)))
        .filter(|path| !path.components().any(|part| part.as_os_str() == "target"))
        .collect()
}

/// Returns the keys of a table in a package's `Cargo.toml`.
fn manifest_keys(package: &str, table: &str) -> BTreeSet<String> {
    let manifest = fs::read_to_string(root().join(package).join("Cargo.toml")).unwrap();
    let lines = manifest.lines().skip_while(|line| *line != table).skip(1);
    let entries = lines.take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
    entries.filter_map(|line| Some(line.split_once([' ', '.'])?.0.to_owned())).collect()
}

/// Checks that no crate has a dependency that `ARCHITECTURE.md` forbids. Cargo itself only rejects cycles.
#[test]
fn crates_keep_to_their_layers() {
    let forbidden: [(&str, &[&str]); 5] = [
        ("compat", &["base", "net", "libp2p", "heed", "openraft"]),
        ("repl", &["base", "store", "wire", "net", "libp2p"]),
        ("src/peer", &["crdt", "raft", "node"]),
        ("src/tracker", &["net", "crdt", "raft", "node"]),
        ("src/node", &["state", "kubo", "tracker"]),
    ];
    for (package, names) in forbidden {
        let dependencies = manifest_keys(package, "[dependencies]");
        assert!(!dependencies.is_empty(), "the dependencies of {package} cannot be read");
        for name in names {
            assert!(!dependencies.contains(*name), "{package} must not depend on {name}");
        }
    }
}

#[test]
fn workspace_hack_lists_every_third_party_crate() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let hack = fs::read_to_string(root().join("tests/workspace_hack/Cargo.toml")).unwrap();
    let is_own = |name: &str| manifest.lines().any(|line| declares(line, name) && line.contains("path = "));
    let mut missing = manifest_keys(".", "[workspace.dependencies]");
    assert!(missing.contains("tokio"), "the workspace's dependencies cannot be read");
    missing.retain(|name| !is_own(name) && !hack.lines().any(|line| declares(line, name)));
    assert!(missing.is_empty(), "add {missing:?} to tests/workspace_hack/Cargo.toml");
}

fn declares(line: &str, key: &str) -> bool {
    line.strip_prefix(key).is_some_and(|rest| rest.starts_with([' ', '.']))
}

#[test]
fn no_file_exceeds_the_line_limit() {
    let long: Vec<String> = all_rust_files()
        .iter()
        .filter_map(|path| {
            let n_lines = fs::read_to_string(path).unwrap().lines().count();
            (n_lines > MAX_LINES).then(|| format!("{} has {n_lines} lines", path.display()))
        })
        .collect();
    assert!(long.is_empty(), "above {MAX_LINES} lines, split each by responsibility:\n{}", long.join("\n"));
}

#[test]
fn every_file_starts_with_a_module_comment() {
    let bare: Vec<String> = all_rust_files()
        .iter()
        .filter(|path| !fs::read_to_string(path).unwrap().starts_with("//! "))
        .map(|path| path.display().to_string())
        .collect();
    assert!(bare.is_empty(), "no module comment at the top of:\n{}", bare.join("\n"));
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
fn only_the_disk_store_and_the_allocator_allow_unsafe() {
    let word = concat!("unsafe", "_code");
    let found: Vec<String> = all_rust_files()
        .iter()
        .filter(|path| !path.ends_with("src/store/disk.rs") && !path.ends_with("src/store/disk/space.rs"))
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
        assert_eq!(n, 1, "{name} is in the lock {n} times: two versions do not mix");
    }
}

#[test]
fn every_fixture_directory_is_documented() {
    let page = fs::read_to_string(root().join("fixtures/README.md")).unwrap();
    for entry in fs::read_dir(root().join("fixtures")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            let name = path.file_name().unwrap().to_str().unwrap();
            assert!(page.contains(&format!("`{name}/")), "fixtures/README.md does not mention `{name}/…`");
        }
    }
}

/// Returns the pages of the manual: the README, the pages in `docs/` and the list of deviations.
fn manual() -> Vec<PathBuf> {
    let docs = fs::read_dir(root().join("docs")).unwrap().map(|entry| entry.unwrap().path());
    let pages = docs.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages.chain(["README.md", "compat/DEVIATIONS.md"].map(|name| root().join(name))).collect()
}

/// Returns the link anchor of a Markdown heading: its letters, digits, `-` and `_`, with `-` for spaces.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().to_lowercase();
    kept.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect::<String>().replace(' ', "-")
}

#[test]
fn documentation_links_resolve() {
    let mut wrong = Vec::new();
    let for_developers =
        ["docs/design", "docs/protocols"].map(|name| fs::read_dir(root().join(name)).unwrap());
    let for_developers = for_developers.into_iter().flatten().map(|entry| entry.unwrap().path());
    let top_level = ["ARCHITECTURE.md", "CONTRIBUTING.md"].map(|name| root().join(name));
    let pages = manual().into_iter().chain(for_developers).chain(top_level);
    for page in pages.filter(|path| path.extension().is_some_and(|extension| extension == "md")) {
        let text = fs::read_to_string(&page).unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.parent().unwrap().join(file) };
            let found = if heading.is_empty() {
                target.exists()
            } else {
                let target = fs::read_to_string(&target).unwrap_or_default();
                target.lines().any(|line| line.starts_with('#') && anchor(line) == heading)
            };
            if !found {
                wrong.push(format!("{}: {link}", page.strip_prefix(root()).unwrap().display()));
            }
        }
    }
    assert!(wrong.is_empty(), "links without a target:\n{}", wrong.join("\n"));
}

#[test]
fn readme_links_every_page_of_the_manual() {
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    let missing: Vec<String> = manual()
        .iter()
        .map(|page| page.strip_prefix(root()).unwrap().display().to_string())
        .filter(|name| name != "README.md" && !readme.contains(&format!("]({name})")))
        .collect();
    assert!(missing.is_empty(), "README.md does not link {}", missing.join(", "));
}

#[test]
fn sources_are_formatted() {
    let formatted = Command::new("cargo").args(["fmt", "--all", "--check"]).current_dir(root()).output();
    let Ok(output) = formatted else {
        skip("cargo fmt is not installed");
        return;
    };
    if String::from_utf8_lossy(&output.stderr).contains("is not installed") {
        skip("rustfmt is not installed");
        return;
    }
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}
