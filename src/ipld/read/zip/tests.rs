//! Tests the ZIP writer against Python's `zipfile`, which checks every header and checksum.

use std::io::{Seek as _, Write as _};
use std::process::Command;

use futures::StreamExt as _;

use super::*;
use crate::testing;

/// Prints the name, the size, the mode and the year of the last three entries, and their number.
const CHECK: &str = "
import sys, zipfile
archive = zipfile.ZipFile(sys.argv[1])
assert archive.testzip() is None
for one in archive.infolist()[-3:]:
    print(one.filename, one.file_size, oct(one.external_attr >> 16), one.date_time[0])
print(len(archive.infolist()))
";

const IN_2027: i64 = 1_800_000_000;

fn entry(path: &str, kind: EntryKind, size: u64) -> Piece {
    let entry = Entry {
        cid: testing::block_with_codec(crate::RAW, b"").cid,
        kind,
        size,
        total: size,
        mode: None,
        mtime: None,
    };
    Piece::Entry(Box::new(entry), path.into())
}

fn file(path: &str, data: &'static [u8]) -> [Piece; 3] {
    let start = entry(path, EntryKind::File, data.len() as u64);
    [start, Piece::Data(data.into()), Piece::EndOfFile]
}

/// Packs the pieces, and returns what Python finds in the file.
async fn check(pieces: Vec<Piece>) -> String {
    let mut saved = tempfile::NamedTempFile::new().unwrap();
    let mut packed = pack(stream::iter(pieces).map(Ok).boxed(), IN_2027).boxed();
    while let Some(bytes) = packed.try_next().await.unwrap() {
        // The only long pieces are zeros, which take no space as a hole.
        if bytes.len() > CHUNK_BYTES {
            saved.seek_relative(bytes.len() as i64).unwrap();
        } else {
            saved.write_all(&bytes).unwrap();
        }
    }

    let mut python = Command::new("python3");
    python.args(["-Xutf8", "-c", CHECK]).arg(saved.path());
    let output = python.output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn names_kinds_and_times_are_kept() {
    let mut pieces = vec![entry("été", EntryKind::Directory, 0)];
    pieces.extend(file("empty", b""));
    pieces.extend(file("été/写真.txt", b"hello"));
    pieces.push(entry("été/link", EntryKind::Symlink("empty".into()), 5));
    pieces.push(entry("été/new", EntryKind::Directory, 0));

    let expected =
        "été/写真.txt 5 0o100644 2027\nété/link 5 0o120777 2027\nété/new/ 0 0o40755 2027\n5\n";
    assert_eq!(check(pieces).await, expected);
}

#[tokio::test]
async fn file_above_4_gib_and_the_entries_after_it_are_readable() {
    let zeros = Bytes::from(vec![0; 1 << 20]);
    let mut pieces = vec![entry("large", EntryKind::File, 4097 << 20)];
    pieces.extend((0..4097).map(|_| Piece::Data(zeros.clone())));
    pieces.push(Piece::EndOfFile);
    pieces.extend(file("after", b"hello"));

    let expected = "large 4296015872 0o100644 2027\nafter 5 0o100644 2027\n2\n";
    assert_eq!(check(pieces).await, expected);
}

#[tokio::test]
async fn more_than_65535_entries_are_listed() {
    let files = (0..66_000).flat_map(|n| file(&n.to_string(), b""));
    assert!(check(files.collect()).await.ends_with("\n66000\n"));
}
