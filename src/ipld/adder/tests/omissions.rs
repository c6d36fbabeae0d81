//! Checks that no order, path or type of parts makes an upload succeed without some of its content.

use std::sync::Arc;

use bytes::Bytes;
use cluster_types::AddParams;
use cluster_types::api::{self, EntryKind};

use super::{FakeHost, MemoryUpload, add, entry, file, params, pinned};

/// The path and the kind of a part, and whether it has content.
type Part = (&'static str, EntryKind, bool);

/// Uploads `parts`, and checks that all their content is stored or nothing is pinned.
async fn check(parts: [&Part; 3], wrap_with_directory: bool) {
    let mut entries = Vec::new();
    for (i, (path, kind, has_content)) in parts.into_iter().enumerate() {
        let content = if *has_content {
            Bytes::from(format!("content {i}"))
        } else {
            Bytes::new()
        };
        entries.push((entry(path.as_bytes(), kind.clone()), content));
    }

    let params = AddParams {
        wrap_with_directory,
        raw_leaves: true,
        ..params()
    };
    let host = Arc::new(FakeHost::new());
    let (_, error) = add(params, MemoryUpload::new(entries.clone()), &host).await;
    if error.is_some() {
        assert!(pinned(&host).is_empty(), "{parts:?}");
        return;
    }

    let recorded = host.recorded();
    for (_, content) in &entries {
        let is_stored = recorded.blocks.values().any(|block| block == content);
        assert!(content.is_empty() || is_stored, "{content:?} of {parts:?}");
    }
}

#[tokio::test]
async fn upload_stores_all_content_or_fails() {
    let mut parts = Vec::new();
    for path in ["a", "a/b", "a/b/c"] {
        parts.push((path, EntryKind::File, true));
        parts.push((path, EntryKind::Directory, true));
        parts.push((path, EntryKind::Directory, false));
    }

    for first in &parts {
        for second in &parts {
            for third in &parts {
                check([first, second, third], false).await;
                check([first, second, third], true).await;
            }
        }
    }
}

#[tokio::test]
async fn part_below_a_folder_marker_is_named_in_the_error() {
    let host = Arc::new(FakeHost::new());
    let upload = MemoryUpload::of(&[file("album/", ""), file("album/photo", "x")]);
    let (_, error) = add(params(), upload, &host).await;

    let error = api::Error::from(error.unwrap());
    assert!(error.is_bad_request());
    assert!(error.to_string().contains("\"album/photo\""), "{error}");
}

#[tokio::test]
async fn directory_part_may_have_blank_lines() {
    let host = Arc::new(FakeHost::new());
    let directory = (entry(b"d", EntryKind::Directory), Bytes::from("\r\n"));
    let (_, error) = add(params(), MemoryUpload::new([directory]), &host).await;
    assert_eq!(error, None);
}
