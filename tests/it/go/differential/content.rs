//! The files and the directory that the steps upload and pin.

use std::path::Path;

use crate::drivers::multipart::{DIRECTORY, FILE, Part};

/// The top-level names of the uploads.
pub(super) const UPLOADS: [&str; 6] = ["large.bin", "a.txt", "b.txt", "tmp-c.txt", "empty", "site"];

/// A shard of this size holds one chunk of `large.bin`.
pub(super) const SHARD_BYTES: usize = 300_000;

/// Returns the entries of an upload, each directory before its content.
pub(super) fn parts(name: &str) -> Vec<Part> {
    match name {
        "large.bin" => {
            let lines = (0..60_000).flat_map(|n| format!("line {n}\n").into_bytes());
            vec![file(name, lines.collect())]
        }
        "empty" => vec![file(name, Vec::new())],
        "site" => vec![
            directory("site"),
            directory("site/drafts"),
            directory("site/images"),
            file("site/images/logo.svg", b"<svg/>\n".to_vec()),
            file("site/index.html", b"<h1>Hello</h1>\n".to_vec()),
        ],
        _ => vec![file(name, format!("content of {name}\n").into_bytes())],
    }
}

/// Creates all uploads in a directory.
pub(super) fn write_all(dir: &Path) {
    for part in UPLOADS.into_iter().flat_map(parts) {
        if part.content_type == DIRECTORY {
            std::fs::create_dir(dir.join(part.path)).unwrap();
        } else {
            std::fs::write(dir.join(part.path), part.content).unwrap();
        }
    }
}

fn file(path: &str, content: Vec<u8>) -> Part {
    Part {
        path: path.to_owned(),
        content_type: FILE,
        metadata: "",
        content,
    }
}

fn directory(path: &str) -> Part {
    Part {
        content_type: DIRECTORY,
        ..file(path, Vec::new())
    }
}
