//! Tests of the options of `add` and of the `Import` section.

use serde_json::json;

use super::*;

fn resolve(query: &str, defaults: &ImportDefaults) -> Result<(AddParams, ImportOptions)> {
    Given(call::options(&ADD, &Query::parse(query)).unwrap())
        .resolve(defaults, AddParams::default())
}

#[test]
fn invalid_options_are_refused_by_name() {
    for (query, expected) in [
        ("nocopy", "nocopy is not supported"),
        ("fscache=true", "fscache is not supported"),
        ("inline&inline-limit=65", "inline-limit 65 is not supported"),
        (
            "inline&inline-limit=129",
            "inline-limit 129 exceeds maximum allowed size of 128 bytes",
        ),
        ("max-file-links=1", "max-file-links is 1"),
        (
            "max-hamt-fanout=12",
            "HAMT fanout must be a power of 2, between 8 and 1024 (got 12)",
        ),
        (
            "raw-leaves&mode=420",
            "raw-leaves can't be used with UnixFS metadata",
        ),
        (
            "raw-leaves&mode=420&mtime-nsecs=1&cid-version=2",
            "raw-leaves can't be used",
        ),
        ("mtime-nsecs=1", r#"option "mtime-nsecs" requires "mtime""#),
        (
            "mtime=1&mtime-nsecs=1000000000",
            "mtime nanoseconds must be in range",
        ),
        ("n&pin-name=a", "pin-name option requires pin to be set"),
        (
            "w&to-files=/a",
            "wrap-with-directory and to-files options are not compatible",
        ),
        ("hash=sha1&cid-version=0", "CIDv0 only supports sha2-256"),
        ("cid-version=2", "unknown CID version: 2"),
    ] {
        let error = resolve(query, &ImportDefaults::default()).unwrap_err();
        assert!(error.message.starts_with(expected), "{query}: {error}");
    }
}

#[test]
fn options_override_the_import_section() {
    let section = json!({
        "CidVersion": 1,
        "UnixFSRawLeaves": null,
        "UnixFSFileMaxLinks": 174,
        "UnixFSHAMTDirectorySizeThreshold": "1.5 KiB",
        "UnixFSDAGLayout": "trickle",
    });
    let defaults = ImportDefaults::parse(&section).unwrap();
    let changed = [
        "Import.CidVersion",
        "Import.UnixFSHAMTDirectorySizeThreshold",
        "Import.UnixFSDAGLayout",
    ];
    assert_eq!(defaults.changed_keys(), changed);
    let (params, import) = resolve("", &defaults).unwrap();
    assert_eq!(
        (params.cid_version, params.raw_leaves, params.layout),
        (1, true, Layout::Trickle)
    );
    assert_eq!(import.directories.hamt_threshold, 1536);
    let (params, import) = resolve("t=false&mode=0644", &defaults).unwrap();
    assert_eq!(
        (params.raw_leaves, params.layout, import.metadata.mode),
        (false, Layout::Balanced, 0o644)
    );
    assert_eq!(
        ImportDefaults::parse(&json!(null)),
        Ok(ImportDefaults::default())
    );
    let error = ImportDefaults::parse(&json!({"CidVersion": 2})).unwrap_err();
    assert_eq!(
        error.to_string(),
        "Import.CidVersion has the invalid value 2"
    );
}

#[test]
fn rest_api_tells_a_file_mode_from_a_pin_mode() {
    let parse = |query: &str| rest_options(&Query::parse(query), &mut AddParams::default());
    assert_eq!(parse("mode=direct&n=1&w=1"), Ok(ImportOptions::default()));
    assert_eq!(parse("mode=0755").unwrap().metadata.mode, 0o755);
    assert!(
        parse("to-files=/a")
            .unwrap_err()
            .message
            .starts_with("to-files is not supported")
    );
    assert_eq!(
        resolve("", &ImportDefaults::default()).unwrap().1,
        ImportOptions::default()
    );
}
