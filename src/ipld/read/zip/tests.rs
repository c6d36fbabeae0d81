//! Tests the ZIP writer against Python's `zipfile`, which starts at the list of entries, and against
//! Java's `ZipInputStream`, which reads from the front. Both check every checksum.

use std::io::{Seek as _, Write as _};
use std::process::Command;

use cluster_types::testing::skip;
use futures::StreamExt as _;
use tempfile::NamedTempFile;

use super::*;
use crate::testing;

/// Prints the name, the size, the mode and the year of the last four entries, and their number.
const PYTHON: &str = "
import sys, zipfile
archive = zipfile.ZipFile(sys.argv[1])
assert archive.testzip() is None
for one in archive.infolist():
    has_descriptor = one.flag_bits & 8
    assert not has_descriptor or one.compress_type == zipfile.ZIP_DEFLATED, one
for one in archive.infolist()[-4:]:
    print(one.filename, one.file_size, oct(one.external_attr >> 16), one.date_time[0])
print(len(archive.infolist()))
";

/// Prints the name, the size and the Unix time of the last four entries, and their number.
const JAVA: &str = r#"
void main(String[] args) throws Exception {
    var lines = new ArrayList<String>();
    var file = new BufferedInputStream(new FileInputStream(args[0]), 1 << 20);
    var zip = new ZipInputStream(file);
    for (var entry = zip.getNextEntry(); entry != null; entry = zip.getNextEntry()) {
        long size = zip.transferTo(OutputStream.nullOutputStream());
        lines.add(entry.getName() + " " + size + " " + entry.getTime() / 1000);
    }
    lines.subList(Math.max(0, lines.size() - 4), lines.size()).forEach(IO::println);
    IO.println(lines.size());
}
"#;

/// An odd second, which the time in a header cannot hold.
const IN_2027: i64 = 1_800_000_001;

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

/// Packs the pieces into a file, in which long runs of zeros are holes.
async fn save(pieces: Vec<Piece>) -> NamedTempFile {
    let mut saved = NamedTempFile::new().unwrap();
    let mut packed = pack(stream::iter(pieces).map(Ok).boxed(), IN_2027).boxed();

    while let Some(bytes) = packed.try_next().await.unwrap() {
        let mut n_zeros = 0;
        for part in bytes.chunks(1024) {
            if part == [0; 1024] {
                n_zeros += 1024;
                continue;
            }
            saved.seek_relative(std::mem::take(&mut n_zeros)).unwrap();
            saved.write_all(part).unwrap();
        }
        saved.seek_relative(n_zeros).unwrap();
    }
    saved
}

fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap()
}

fn read_with_python(zip: &NamedTempFile) -> String {
    let mut python = Command::new("python3");
    output_of(python.args(["-Xutf8", "-c", PYTHON]).arg(zip.path()))
}

/// Returns `None` if the machine lacks Java 25.
fn read_with_java(zip: &NamedTempFile) -> Option<String> {
    let version = Command::new("java").arg("--version").output();
    let version = version.map(|output| output.stdout).unwrap_or_default();
    let major = String::from_utf8_lossy(&version)
        .split([' ', '.'])
        .nth(1)
        .and_then(|major| major.parse::<u32>().ok());
    if major < Some(25) {
        skip("Java 25 is not installed");
        return None;
    }

    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("Check.java");
    std::fs::write(&program, JAVA).unwrap();

    let mut java = Command::new("java");
    java.arg("-Dstdout.encoding=UTF-8");
    Some(output_of(java.arg(program).arg(zip.path())))
}

#[tokio::test]
async fn names_kinds_and_times_are_kept() {
    let mut pieces = vec![entry("été", EntryKind::Directory, 0)];
    pieces.extend(file("empty", b""));
    pieces.extend(file("été/写真.txt", b"hello"));
    pieces.push(entry("été/link", EntryKind::Symlink("empty".into()), 5));
    pieces.push(entry("été/new", EntryKind::Directory, 0));
    let zip = save(pieces).await;

    let expected = "empty 0 0o100644 2027\nété/写真.txt 5 0o100644 2027\n\
                    été/link 5 0o120777 2027\nété/new/ 0 0o40755 2027\n5\n";
    assert_eq!(read_with_python(&zip), expected);

    if let Some(streamed) = read_with_java(&zip) {
        let expected = "empty 0 1800000001\nété/写真.txt 5 1800000001\n\
                        été/link 5 1800000001\nété/new/ 0 1800000001\n5\n";
        assert_eq!(streamed, expected);
    }
}

#[tokio::test]
async fn names_with_colons_and_backslashes_are_not_changed() {
    let names = ["d/12:30.txt", "d/été 12:30.txt", "d/a\\b", "d/a..b"];
    let zip = save(names.iter().flat_map(|name| file(name, b"")).collect()).await;

    let lines = names.map(|name| format!("{name} 0 0o100644 2027\n"));
    assert_eq!(read_with_python(&zip), lines.concat() + "4\n");
}

#[tokio::test]
async fn file_above_4_gib_and_the_entries_after_it_are_readable() {
    let zeros = Bytes::from(vec![0; 1 << 20]);
    let mut pieces = vec![entry("large", EntryKind::File, 4097 << 20)];
    pieces.extend((0..4097).map(|_| Piece::Data(zeros.clone())));
    pieces.push(Piece::EndOfFile);
    pieces.extend(file("after", b"hello"));
    let zip = save(pieces).await;

    let expected = "large 4296015872 0o100644 2027\nafter 5 0o100644 2027\n2\n";
    assert_eq!(read_with_python(&zip), expected);

    if let Some(streamed) = read_with_java(&zip) {
        let expected = "large 4296015872 1800000001\nafter 5 1800000001\n2\n";
        assert_eq!(streamed, expected);
    }
}

#[tokio::test]
async fn more_than_65535_entries_are_listed() {
    let files = (0..66_000).flat_map(|n| file(&n.to_string(), b""));
    let zip = save(files.collect()).await;

    assert!(read_with_python(&zip).ends_with("\n66000\n"));
    if let Some(streamed) = read_with_java(&zip) {
        assert!(streamed.ends_with("\n66000\n"));
    }
}

#[tokio::test]
async fn failure_inside_a_file_ends_the_stream_without_a_list_of_entries() {
    let [start, data, _] = file("cut", b"hello");
    let pieces = stream::iter([Ok(start), Ok(data), Err(Error::Denied)]);

    let packed: Vec<_> = pack(pieces.boxed(), IN_2027).collect().await;
    assert!(
        matches!(&packed[..], [.., Ok(bytes), Err(Error::Denied)] if bytes.ends_with(b"hello"))
    );
}

#[tokio::test]
async fn files_around_the_size_of_a_deflate_block_are_readable() {
    let mut pieces = Vec::new();
    for size in [65_534, 65_535, 65_536, 131_070] {
        pieces.push(entry(&size.to_string(), EntryKind::File, size));
        let data: Vec<u8> = (0..size).map(|n| (n % 251) as u8).collect();
        pieces.extend(
            data.chunks(7000)
                .map(|part| Piece::Data(part.to_vec().into())),
        );
        pieces.push(Piece::EndOfFile);
    }

    let listed = read_with_python(&save(pieces).await);
    assert!(
        listed.ends_with("131070 131070 0o100644 2027\n4\n"),
        "{listed}"
    );
}
