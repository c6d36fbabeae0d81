//! Tests what `ctl get` requests, verifies and restores, through a relay that can interfere with
//! the responses.

use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;

use base::task::Tasks;
use ipld::pb::{Node, PbLink, RawLink};
use ipld::unixfs::UnixFs;
use parking_lot::Mutex;
use test_support::Members;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::apis::content::{assert_refused, ctl, ctl_at, names_in, put, put_directory, stdout};
use crate::node::cluster::{content, start_with};

/// What the relay does to a request for a tree.
#[derive(Clone, Copy, Default)]
enum Interference {
    #[default]
    None,
    /// It changes a byte in the middle of the response.
    Corrupt,
}

#[derive(Default)]
struct Traffic {
    interference: Interference,
    n_requests: usize,
    n_bytes: usize,
}

struct Relay {
    host: String,
    traffic: Arc<Mutex<Traffic>>,
    tasks: Tasks,
}

impl Relay {
    async fn start(members: &Members) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = members.peers[0].client("rest");
        let relay = Self {
            host: listener.local_addr().unwrap().to_string(),
            traffic: Arc::default(),
            tasks: Tasks::new(),
        };
        let traffic = Arc::clone(&relay.traffic);
        let tasks = relay.tasks.clone();
        let client = client.clone();
        relay.tasks.spawn_until_stopped("relay", async move {
            while let Ok((socket, _)) = listener.accept().await {
                tasks.spawn_until_stopped(
                    "request",
                    respond(socket, client.clone(), Arc::clone(&traffic)),
                );
            }
        });
        relay
    }

    /// Runs `get`, and returns its output and the number of requests and of response bytes.
    fn get(&self, dir: &Path, source: &str, interference: Interference) -> (Output, usize, usize) {
        *self.traffic.lock() = Traffic {
            interference,
            ..Traffic::default()
        };
        let output =
            tokio::task::block_in_place(|| ctl_at(&self.host, dir, &["get", source, "copy"]));
        let traffic = self.traffic.lock();
        (output, traffic.n_requests, traffic.n_bytes)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

async fn respond(mut socket: TcpStream, client: reqwest::Client, traffic: Arc<Mutex<Traffic>>) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let Ok(byte) = socket.read_u8().await else {
            return;
        };
        head.push(byte);
    }
    let target = String::from_utf8(head)
        .unwrap()
        .split(' ')
        .nth(1)
        .unwrap()
        .to_owned();
    let interference = if target.contains("format=tree") {
        traffic.lock().interference
    } else {
        Interference::None
    };
    let response = client
        .get(format!("http://peer{target}"))
        .send()
        .await
        .unwrap();
    let status = response.status();
    let mut body = response.bytes().await.unwrap().to_vec();
    if let Interference::Corrupt = interference {
        let at = body.len() * 3 / 4;
        body[at] ^= 1;
    }
    {
        let mut traffic = traffic.lock();
        traffic.n_requests += 1;
        traffic.n_bytes += body.len();
    }
    let head = format!(
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    // The client leaves when it finds a wrong block.
    let _ = socket.write_all(&[head.as_bytes(), &body].concat()).await;
}

/// Returns the files below a directory with their content.
fn read_tree(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let read = |name: String| match fs::read(dir.join(&name)) {
        Ok(bytes) => vec![(name.into(), bytes)],
        Err(_) => read_tree(&dir.join(&name))
            .into_iter()
            .map(|(path, bytes)| (Path::new(&name).join(path), bytes))
            .collect(),
    };
    names_in(dir).into_iter().flat_map(read).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn tree_is_one_verified_stream_and_so_are_its_leftovers() {
    let members = start_with(|_, _| ()).await;
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let relay = Relay::start(&members).await;
    fs::create_dir_all(dir.join("tree/a")).unwrap();
    (0..100)
        .for_each(|n| fs::write(dir.join(format!("tree/a/{n}")), (n % 90).to_string()).unwrap());
    fs::write(dir.join("tree/large"), content(4 << 20)).unwrap();
    let root = stdout(ctl(&members, dir, &["add", "-r", "-Q", "--wait", "tree"]))
        .trim()
        .to_owned();
    let copy = dir.join("copy");
    let staged = dir.join(format!(".ipfs-get-{root}/content"));
    let finish = || {
        let (output, n_requests, n_bytes) = relay.get(dir, &root, Interference::None);
        assert_eq!(stdout(output), "Saved 101 files (4.0 MiB) to copy\n");
        assert!(read_tree(&copy) == read_tree(&dir.join("tree")));
        fs::remove_dir_all(&copy).unwrap();
        (n_requests, n_bytes >> 20)
    };
    let interrupt = || {
        assert_refused(
            &relay.get(dir, &root, Interference::Corrupt).0,
            "does not match its CID",
        );
        assert!(!copy.exists());
    };
    assert_eq!(finish(), (2, 4));

    interrupt();
    fs::write(staged.join("a/foreign"), "").unwrap();
    fs::write(staged.join("z"), "").unwrap();
    fs::write(staged.join("a/7"), "7 and more").unwrap();
    assert_eq!(finish().1, 1, "intact leftovers are not downloaded again");

    interrupt();
    let large = fs::File::options()
        .write(true)
        .open(staged.join("large"))
        .unwrap();
    large.write_all_at(&[0; 4096], 2 << 20).unwrap();
    assert_eq!(finish().1, 2);
    interrupt();
    fs::write(staged.join("a/5"), "6").unwrap();
    assert_eq!(finish().1, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_and_files_get_their_stored_modes_and_times() {
    let members = start_with(|_, _| ()).await;
    let temp = tempfile::tempdir().unwrap();
    let mut below: Option<cluster_compat::types::Cid> = None;
    let levels = [
        (UnixFs::file(b"x"), 0o600, 1000),
        (vec![8, 1], 0o700, 2000),
        (vec![8, 1], 0o700, 3000),
    ];
    for (message, mode, seconds) in &levels {
        let link = below.map(|cid| {
            PbLink::decode(&RawLink {
                hash: &cid.to_bytes(),
                name: Some(b"d"),
                tsize: None,
            })
            .unwrap()
        });
        let data = UnixFs::with_meta(message, Some(*mode), Some((*seconds, 0))).ok();
        below = Some(
            put(
                &members,
                "dag-pb",
                &Node {
                    links: Vec::from_iter(link),
                    data,
                }
                .encode(),
            )
            .await,
        );
    }
    stdout(ctl(
        &members,
        temp.path(),
        &["get", &below.unwrap().to_string(), "copy"],
    ));
    for (path, (_, mode, seconds)) in ["copy/d/d", "copy/d", "copy"].into_iter().zip(levels) {
        let found = temp.path().join(path).metadata().unwrap();
        assert_eq!(
            (found.mode() & 0o777, found.mtime()),
            (mode, seconds),
            "{path}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn symbolic_link_gets_its_stored_time() {
    let members = start_with(|_, _| ()).await;
    let temp = tempfile::tempdir().unwrap();
    let data = UnixFs::with_meta(&[8, 4, 18, 1, b'x'], None, Some((1000, 0))).ok();
    let link = put(
        &members,
        "dag-pb",
        &Node {
            links: Vec::new(),
            data,
        }
        .encode(),
    )
    .await;
    let root = put_directory(&members, &[("link", link)]).await.to_string();
    stdout(ctl(&members, temp.path(), &["get", &root, "copy"]));
    assert_eq!(
        temp.path()
            .join("copy/link")
            .symlink_metadata()
            .unwrap()
            .mtime(),
        1000
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn error_in_the_middle_of_a_tree_names_its_entry_and_cause() {
    let members = start_with(|_, _| ()).await;
    let temp = tempfile::tempdir().unwrap();
    let file = put(&members, "raw", b"x").await;
    let names = Vec::from_iter((0..50).map(|n| format!("a{n:02}")));
    let mut entries = Vec::from_iter(names.iter().map(|name| (name.as_str(), file)));
    entries.push(("bad", put(&members, "dag-cbor", &[0xa0]).await));
    let output = ctl(
        &members,
        temp.path(),
        &[
            "get",
            &put_directory(&members, &entries).await.to_string(),
            "copy",
        ],
    );
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        error.contains("copy/bad") && error.contains("is not UnixFS"),
        "{error}"
    );
}
