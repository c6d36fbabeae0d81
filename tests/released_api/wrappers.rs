//! Checks that the deprecated wrappers still do what they did in 5df4f1c.
#![allow(clippy::unwrap_used, reason = "tests")]

use cluster_compat::config::{Config, Consensus, Engine, Env};
use ipfs_cluster::consensus::crdt::offline::Overrides;
use ipfs_cluster::daemon::offline::Offline;

const PIN: &str =
    r#"{"cid":"bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy","name":"a"}"#;

#[test]
fn offline_methods_import_and_clean_the_pinset() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config::init(
        Consensus::Crdt,
        Engine::Lmdb,
        directory.path(),
        &Env::default(),
    )
    .unwrap();
    let open = || Offline::open(&config).unwrap();
    assert_eq!(
        open()
            .import(PIN.as_bytes(), &Overrides::default())
            .unwrap(),
        1
    );
    assert_eq!(open().export(std::io::sink()).unwrap(), 1);
    open().clean().unwrap();
    assert_eq!(open().export(std::io::sink()).unwrap(), 0);
}

#[test]
fn hamt_hash_is_murmur3() {
    assert_eq!(
        ipfs_cluster::adder::hamt_hash(b"hello"),
        0xcbd8_a7b3_41bd_9b02
    );
}
