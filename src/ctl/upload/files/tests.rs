//! Tests of the upload sources.

use std::os::unix::fs::symlink;

use super::*;

fn stdin(name: Option<&str>, content: &'static str) -> Stdin {
    Stdin {
        name: name.map(Into::into),
        reader: Box::new(content.as_bytes()),
    }
}

async fn uploaded_entries(arguments: &[PathBuf], options: FileOptions) -> Vec<String> {
    let arguments: Vec<OsString> = arguments
        .iter()
        .map(|path| path.clone().into_os_string())
        .collect();
    read(
        Files::new(&arguments, options, stdin(None, ""))
            .await
            .unwrap(),
    )
    .await
}

async fn read(mut files: Files) -> Vec<String> {
    let mut seen = Vec::new();
    while let Some(entry) = files.next_entry().await.unwrap() {
        let mut content = Vec::new();
        while let Some(chunk) = files.read().await.unwrap() {
            content.extend_from_slice(&chunk);
        }
        let path = String::from_utf8_lossy(&entry.path).into_owned();
        seen.push(match entry.kind {
            EntryKind::File => format!("{path}={}", String::from_utf8_lossy(&content)),
            EntryKind::Directory => format!("{path}/"),
            EntryKind::Symlink(to) => format!("{path}->{}", String::from_utf8_lossy(&to)),
        });
    }
    seen
}

#[tokio::test]
async fn directories_are_sent_parents_first_in_name_order() {
    let root = tempfile::tempdir().unwrap();
    let top = root.path().join("d");
    std::fs::create_dir_all(top.join("sub")).unwrap();
    std::fs::write(top.join("sub/b"), "bee").unwrap();
    std::fs::write(top.join("a"), "").unwrap();
    std::fs::write(top.join(".hidden"), "h").unwrap();
    symlink("a", top.join("l")).unwrap();
    let options = FileOptions {
        recursive: true,
        ..FileOptions::default()
    };
    let expected = ["d/", "d/a=", "d/l->a", "d/sub/", "d/sub/b=bee"];
    assert_eq!(
        uploaded_entries(&[top.join("sub/..")], options).await,
        expected
    );
    let all = uploaded_entries(
        std::slice::from_ref(&top),
        FileOptions {
            hidden: true,
            ..options
        },
    )
    .await;
    assert_eq!(all[1], "d/.hidden=h");
    // A hidden file or a symbolic link is uploaded if it is given as an argument.
    assert_eq!(
        uploaded_entries(&[top.join(".hidden"), top.join("l")], options).await,
        [".hidden=h", "l->a"]
    );
}

#[tokio::test]
async fn arguments_are_validated_before_upload() {
    let root = tempfile::tempdir().unwrap();
    let text = async |argument: &str, options| {
        Files::new(&[argument.into()], options, stdin(None, ""))
            .await
            .err()
            .unwrap()
    };
    assert_eq!(
        text("nothere", FileOptions::default()).await,
        "lstat nothere: no such file or directory"
    );
    assert_eq!(text("-", FileOptions::default()).await, EMPTY_STDIN);
    let directory = root.path().to_str().unwrap();
    let expected = format!("{directory} is a directory, but Recursive option is not set");
    assert_eq!(
        text(&format!("{directory}/"), FileOptions::default()).await,
        expected
    );
    let options = FileOptions {
        no_copy: true,
        ..FileOptions::default()
    };
    assert_eq!(
        text(directory, options).await,
        "nocopy option is only valid for URLs"
    );
}

async fn files_of(arguments: &[&str]) -> Files {
    let arguments: Vec<OsString> = arguments.iter().map(Into::into).collect();
    let options = FileOptions {
        recursive: true,
        ..FileOptions::default()
    };
    Files::new(&arguments, options, stdin(Some("f"), "x"))
        .await
        .unwrap()
}

#[tokio::test]
async fn different_arguments_with_one_name_are_refused() {
    let root = tempfile::tempdir().unwrap();
    let [one, two] = ["1", "2"].map(|name| format!("{}/{name}/f", root.path().display()));
    for path in [&one, &two] {
        std::fs::create_dir(Path::new(path).parent().unwrap()).unwrap();
        std::fs::write(path, path).unwrap();
    }
    for other in [two.as_str(), "http://example.org/f", "-"] {
        let error = files_of(&[one.as_str(), other])
            .await
            .check_names()
            .unwrap_err();
        assert!(error.contains(&one) && error.contains(other), "{error}");
    }
    assert_eq!(
        files_of(&[one.as_str(), one.as_str()]).await.check_names(),
        Ok(())
    );
    // Directories with one name are merged, which is harmless unless their entries clash.
    let [left, right] = ["1", "2"].map(|name| format!("{}/{name}/d", root.path().display()));
    for (directory, name) in [(&left, "a"), (&right, "b")] {
        std::fs::create_dir(directory).unwrap();
        std::fs::write(format!("{directory}/{name}"), name).unwrap();
    }
    assert_eq!(
        files_of(&[left.as_str(), right.as_str()])
            .await
            .check_names(),
        Ok(())
    );
    std::fs::write(format!("{right}/a"), "other").unwrap();
    assert!(
        files_of(&[left.as_str(), right.as_str()])
            .await
            .check_names()
            .is_err()
    );
    // Tests run in the directory of their package.
    assert!(
        files_of(&["./", "http://example.org/Cargo.toml"])
            .await
            .check_names()
            .is_err()
    );
}

#[tokio::test]
async fn link_with_a_trailing_slash_is_its_directory() {
    let root = tempfile::tempdir().unwrap();
    std::fs::create_dir(root.path().join("disk")).unwrap();
    std::fs::write(root.path().join("disk/a"), "x").unwrap();
    symlink("disk", root.path().join("photos")).unwrap();
    symlink("unmounted", root.path().join("broken")).unwrap();
    let options = FileOptions {
        recursive: true,
        ..FileOptions::default()
    };

    for typed in ["photos/", "photos/."] {
        let entries = uploaded_entries(&[root.path().join(typed)], options).await;
        assert_eq!(entries, ["photos/", "photos/a=x"]);
    }
    assert!(local(root.path().join("broken/").as_os_str(), options).is_err());
}

#[tokio::test]
async fn link_as_an_argument_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let link = format!("{}/photos", root.path().display());
    symlink(".", root.path().join("photos")).unwrap();
    assert_eq!(
        files_of(&[link.as_str(), "-"])
            .await
            .link_warnings()
            .unwrap()
            .len(),
        1
    );
    assert!(files_of(&["/dev/stdin"]).await.link_warnings().is_err());
}

#[tokio::test]
async fn standard_input_is_uploaded_as_a_file() {
    let new = async |name, content, arguments: &[&str]| {
        let arguments: Vec<OsString> = arguments.iter().map(Into::into).collect();
        Files::new(&arguments, FileOptions::default(), stdin(name, content)).await
    };
    assert_eq!(
        read(new(None, "some text", &["-"]).await.unwrap()).await,
        ["stdin=some text"]
    );
    assert_eq!(
        read(new(Some("n"), "x", &["-"]).await.unwrap()).await,
        ["n=x"]
    );
    assert_eq!(
        read(new(Some("n"), "", &["-"]).await.unwrap()).await,
        ["n="]
    );
    let twice = new(None, "x", &["-", "-"]).await.err();
    assert_eq!(twice.as_deref(), Some("standard input can be added once"));
}

#[test]
fn urls_are_named_after_their_last_element() {
    for (url, name) in [
        ("http://x/a/b%20c?q=/z", "b c"),
        ("http://x:80/a/", "a"),
        ("http://x/", "/"),
        ("http://x", "."),
    ] {
        assert_eq!(url_base(url), name, "{url}");
    }
    assert!(
        has_http_scheme("https://x") && !has_http_scheme("./http:x") && !has_http_scheme("httpx")
    );
}

#[tokio::test]
async fn file_that_only_grows_while_it_is_read_is_uploaded() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("log");
    std::fs::write(&path, "one").unwrap();
    let mut files = files_of(&[path.to_str().unwrap()]).await;
    files.next_entry().await.unwrap();
    assert_eq!(files.read().await.unwrap().unwrap(), "one");
    std::fs::write(&path, "one, two").unwrap();
    assert_eq!(files.read().await.unwrap().unwrap(), ", two");
    assert_eq!(files.read().await.unwrap(), None);
}

#[tokio::test]
async fn file_that_changes_while_it_is_read_fails_the_upload() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("f");
    // The original size stands for a file that is rewritten in place.
    for n_bytes in [0, 4, 9] {
        std::fs::write(&path, "text").unwrap();
        let writer = std::fs::File::options().write(true).open(&path).unwrap();
        writer.set_modified(std::time::UNIX_EPOCH).unwrap();
        let mut files = files_of(&[path.to_str().unwrap()]).await;
        files.next_entry().await.unwrap();
        assert!(files.read().await.unwrap().is_some());
        std::fs::write(&path, vec![b'x'; n_bytes]).unwrap();
        let mut last = files.read().await;
        while matches!(last, Ok(Some(_))) {
            last = files.read().await;
        }
        let error = last.unwrap_err().to_string();
        assert!(
            error.contains("f changed while it was read"),
            "{n_bytes}: {error}"
        );
    }
}

#[tokio::test]
async fn url_with_a_gzip_content_encoding_is_uploaded_decoded() {
    use tokio::io::AsyncWriteExt as _;

    const GZIP: &[u8] =
        b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\x03\x2b\x49\xad\x28\x01\x00\xc7\xa7\x8b\x3b\x04\x00\x00\x00";
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = [PathBuf::from(format!(
        "http://{}/a",
        listener.local_addr().unwrap()
    ))];
    let serve = async {
        let mut socket = tokio::io::BufReader::new(listener.accept().await.unwrap().0);
        let mut line = String::new();
        while socket.read_line(&mut line).await.unwrap() > 2 {
            line.clear();
        }
        let headers = format!(
            "HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: {}\r\n\r\n",
            GZIP.len()
        );
        socket
            .write_all(&[headers.as_bytes(), GZIP].concat())
            .await
            .unwrap();
    };
    let (entries, ()) =
        futures::future::join(uploaded_entries(&urls, FileOptions::default()), serve).await;
    assert_eq!(entries, ["a=text"]);

    let cut = futures::stream::iter([Ok(Bytes::from_static(&GZIP[..GZIP.len() - 4]))]).boxed();
    assert!(
        decompress(cut)
            .collect::<Vec<_>>()
            .await
            .pop()
            .unwrap()
            .is_err()
    );
}
