//! Tests what the routes of the tree of files ask of a cluster.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_compat::api::{Error, FolderUpload, Items, Result, TreeApi};
use cluster_compat::byte_text;
use cluster_compat::config::HttpApi;
use cluster_compat::testing::golden::{Answer, Data, Step};
use cluster_compat::testing::served::Served;
use cluster_compat::types::{
    ChangedTree, ContentEntry, Deletion, FileKind, FolderMoment, PathVersion, TreeChange, TreeItem,
    TreeQuery, TreeRequest, parse_cid,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The CID of everything in the fake tree, and that of every upload.
const OLD: &str = "QmXw2sSTXLXyJjrAv6rnWL1oZ1HA8eqvkrngCm7dpxjtFM";
const NEW: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

/// A tree with the file `papers/old`. It records the changes that it gets, with their files.
#[derive(Default)]
struct FakeTree(Mutex<Vec<Value>>);

fn item(path: &str, kind: FileKind) -> TreeItem {
    let entry = ContentEntry::new(b"name", parse_cid(OLD).unwrap(), kind, 1);
    TreeItem::new(path.to_owned(), entry, OLD.to_owned(), 1)
}

#[async_trait]
impl TreeApi for FakeTree {
    async fn resolve(&self, path: &str, _: Option<FolderMoment>) -> Result<TreeItem> {
        match path {
            "papers" => Ok(item(path, FileKind::Directory)),
            "papers/old" => Ok(item(path, FileKind::File)),
            _ => Err(Error::absent("there is no such path")),
        }
    }

    async fn list(&self, path: &str, query: TreeQuery) -> Result<Items<TreeItem>> {
        let mut items = vec![Ok(item(&format!("{path}/"), FileKind::File))];
        if query.is_recursive {
            items.push(Err(Error::internal("a block is missing")));
        }
        Ok(stream::iter(items).boxed())
    }

    async fn change(
        &self,
        request: TreeRequest,
        upload: Option<FolderUpload>,
    ) -> Result<ChangedTree> {
        let mut seen: Vec<Value> = request.changes.iter().map(|it| json!(it)).collect();
        if let Some(mut upload) = upload {
            while let Some(entry) = upload.files.next_entry().await? {
                let mut file = [&entry.path[..], b"="].concat();
                while let Some(piece) = upload.files.read().await? {
                    file.extend(piece);
                }
                seen.push(byte_text::from_bytes(&file).into());
            }
            upload.first_cid.set(parse_cid(NEW).unwrap()).unwrap();
        }

        self.0.lock().extend(seen);
        Ok(ChangedTree::default())
    }

    async fn versions(&self, _: &str) -> Result<Vec<PathVersion>> {
        Ok(Vec::new())
    }

    async fn drop_older_versions(&self, _: &str) -> Result<Deletion> {
        Ok(Deletion::default())
    }
}

struct Server {
    served: Served,
    tree: Arc<FakeTree>,
}

impl Server {
    async fn start() -> Self {
        let served = Served::rest(&HttpApi::rest()).await;
        let tree = Arc::new(FakeTree::default());
        served.fake.set_tree(Arc::clone(&tree) as _);
        Self { served, tree }
    }

    /// Sends a request with at most one header, such as `If-Match: *`.
    async fn send(&self, line: &str, header: &str, body: &str) -> Answer {
        let (method, target) = line.split_once(' ').unwrap();
        let mut step = Step::request(method, target);
        if let Some((name, value)) = header.split_once(": ") {
            step.headers.push((name.to_owned(), value.to_owned()));
        }
        step.body = Some(Data::Text(body.to_owned()));
        self.served.exchange(&step).await
    }

    fn take_changes(&self) -> Vec<Value> {
        std::mem::take(&mut self.tree.0.lock())
    }
}

fn header<'a>(response: &'a Answer, name: &str) -> &'a str {
    let mut headers = response.headers.iter();
    let found = headers.find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or("", |(_, value)| value)
}

fn put_into(to: &str) -> Value {
    json!({ "op": "put", "from": "", "to": to })
}

#[tokio::test]
async fn put_stores_the_body_under_exactly_its_name() {
    let server = Server::start().await;

    for (path, body, status, parent, file) in [
        ("papers/old", "text", 200, "papers/", &b"old=text"[..]),
        ("a%20b/c/d+e%2520", "", 201, "a b/c/", b"d+e%20="),
        ("papers/M%FC", "x", 201, "papers/", b"M\xfc=x"),
    ] {
        let response = server.send(&format!("PUT /folders/{path}"), "", body).await;

        assert_eq!(response.status, status, "{path}");
        assert_eq!(header(&response, "etag"), format!("\"{NEW}\""));
        let file = json!(byte_text::from_bytes(file));
        assert_eq!(server.take_changes(), [put_into(parent), file]);
    }

    let response = server.send("PUT /folders/papers/new/", "", "").await;
    assert_eq!(response.status, 201);
    let mkdir = json!({ "op": "mkdir", "path": "papers/new", "may_exist": true });
    assert_eq!(server.take_changes(), [mkdir]);
}

#[tokio::test]
async fn preconditions_are_part_of_the_change() {
    let server = Server::start().await;

    for (line, condition, cids) in [
        (
            "PUT",
            format!("If-Match: W/\"{NEW}\", \"{OLD}\""),
            vec![OLD],
        ),
        ("PUT", "If-None-Match: *".to_owned(), vec![]),
        ("DELETE", "If-Match: *".to_owned(), vec!["*"]),
    ] {
        let line = format!("{line} /folders/papers/old");
        server.send(&line, &condition, "").await;

        let require = json!({ "op": "require", "path": "papers/old", "cids": cids });
        assert_eq!(server.take_changes()[0], require);
    }
}

#[tokio::test]
async fn bad_write_is_refused_and_changes_nothing() {
    let server = Server::start().await;
    let weak = format!("If-Match: W/\"{OLD}\"");

    for (line, condition, status) in [
        ("PUT /folders/", "", 400),
        ("PUT /folders/papers", "", 400),
        ("PUT /folders/papers/2027/", "", 400),
        ("PUT /folders/papers//a", "", 400),
        ("PUT /folders/papers/../site/a", "", 400),
        ("PUT /folders/papers/%2e", "", 400),
        ("PUT /folders/papers/a%2Fb", "", 400),
        ("PUT /folders%2Fpapers/site/a", "", 400),
        ("PUT /folders/papers/a?at=1", "", 400),
        ("PUT /folders/papers/a", "Content-Range: bytes 1-1/2", 400),
        ("PUT /folders/papers/a", "If-None-Match: \"a\"", 400),
        ("PUT /folders/papers/a", "If-Match: \"*\"", 412),
        ("PUT /folders/papers/old", &weak, 412),
        ("PUT /folders/papers/a", "Origin: http://evil.example", 403),
        ("DELETE /folders/papers", "", 400),
        ("DELETE /folders/papers//?recursive=true", "", 400),
        ("DELETE /folders/papers/old/", "", 404),
        ("DELETE /tree/versions?folder=100%", "", 400),
    ] {
        let response = server.send(line, condition, "x").await;

        assert_eq!(response.status, status, "{line} {condition}");
        assert_eq!(server.take_changes(), Vec::<Value>::new(), "{line}");
    }
}

#[tokio::test]
async fn body_that_is_cut_off_stores_nothing() {
    let server = Server::start().await;

    for rest in [
        "Content-Length: 9\r\n\r\nhalf",
        "Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n",
    ] {
        let mut stream = TcpStream::connect(server.served.addr).await.unwrap();
        let request = format!("PUT /folders/papers/a HTTP/1.1\r\nHost: 127.0.0.1\r\n{rest}");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();

        let mut response = Vec::new();
        let _may_be_reset = stream.read_to_end(&mut response).await;
        assert!(!response.starts_with(b"HTTP/1.1 2"), "{rest}");
        assert_eq!(server.take_changes(), Vec::<Value>::new(), "{rest}");
    }
}

#[tokio::test]
async fn read_compares_the_cid_and_is_never_cached_or_run() {
    let server = Server::start().await;

    for (path, condition, status) in [
        ("", String::new(), 200),
        ("papers/", format!("If-None-Match: \"{NEW}\""), 200),
        ("papers/old", format!("If-None-Match: W/\"{OLD}\""), 304),
        ("papers/old", format!("If-Match: \"{NEW}\""), 412),
        ("papers/none", String::new(), 404),
    ] {
        let line = format!("GET /folders/{path}");
        let response = server.send(&line, &condition, "").await;

        assert_eq!(response.status, status, "{path} {condition}");
        assert_eq!(header(&response, "cache-control"), "no-store");
        assert!(header(&response, "content-security-policy").contains("sandbox"));
    }
}

#[tokio::test]
async fn names_in_a_form_are_literal_unless_the_client_escapes_them() {
    let server = Server::start().await;
    let form =
        "--b\r\nContent-Disposition: form-data; filename=\"C++%201%22\"\r\n\r\n\r\n--b--\r\n";
    let changes = "changes=[%7B%22op%22:%22put%22,%22to%22:%22p/%22%7D]";

    for (query, file) in [
        ("to=p/".to_owned(), "C++%201\"="),
        (changes.to_owned(), "C++%201\"="),
        ("to=p/&escaped-names=true".to_owned(), "C   1\"="),
        (format!("{changes}&shard-size=0"), "C   1\"="),
    ] {
        let line = format!("POST /tree/changes?{query}");
        let form_type = "Content-Type: multipart/form-data; boundary=b";
        server.send(&line, form_type, form).await;

        assert_eq!(server.take_changes(), [put_into("p/"), json!(file)]);
    }
}

#[tokio::test]
async fn list_of_changes_has_room_for_100_000_and_no_more() {
    let server = Server::start().await;
    let client = server.served.client().await;
    let removal = TreeChange::Remove {
        path: "papers/2027/report.pdf".to_owned(),
        recursive: false,
        all_versions: false,
    };
    let mut request = TreeRequest::new(vec![removal; 100_001]);

    let refusal = client.change_tree(&request, None).await.unwrap_err();
    assert!(refusal.message.contains("more than 100000"), "{refusal}");

    request.changes.pop();
    client.change_tree(&request, None).await.unwrap();
    assert_eq!(server.take_changes().len(), 100_000);

    let response = server.send("POST /tree/changes?forse=true", "", "[]").await;
    assert!(response.body.text().contains("unknown parameter"));
}

#[tokio::test]
async fn listing_keeps_the_bytes_of_its_path_and_reports_a_late_error() {
    let server = Server::start().await;
    let client = server.served.client().await;
    let path = byte_text::from_bytes(b"a+b;c/M\xfc 100%");
    let mut query = TreeQuery::default();
    query.is_recursive = true;

    let mut items = client.tree_list(&path, &query);

    assert_eq!(items.try_next().await.unwrap().unwrap().path, path + "/");
    let late = items.try_next().await.unwrap_err();
    assert_eq!(late.message, "a block is missing");
}

#[tokio::test]
async fn peer_without_folders_lacks_the_routes() {
    let served = Served::rest(&HttpApi::rest()).await;
    let client = served.client().await;

    let tree = client.tree_item("papers", None).await.unwrap_err();
    let trash = client.trash_list("").try_next().await.unwrap_err();

    assert!(tree.is_missing_route() && trash.is_missing_route());
}
