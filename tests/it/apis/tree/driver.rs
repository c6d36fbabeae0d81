//! Applies the operations of a seeded history to real peers, through ctl and plain HTTP.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use test_support::tree::{Driver, Listing, Operation, PathRow, TrashRow};

const ADDRESS: &str = "http://peer";

/// A user of one peer.
pub(super) struct User {
    ctl: PathBuf,
    /// The peer's directory, which has its socket.
    directory: PathBuf,
    /// The files that have been read since the last operation, by their CIDs.
    contents: HashMap<String, String>,
    /// The CID of each content that has ever been read.
    cids: HashMap<String, String>,
}

fn escape(path: &str) -> String {
    let escape_byte = |byte: u8| match byte {
        b'/' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    path.bytes().map(escape_byte).collect()
}

fn documents(text: &str) -> Vec<Value> {
    let stream = serde_json::Deserializer::from_str(text).into_iter();
    stream.map(Result::unwrap).collect()
}

fn text_of(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns what a command has printed, as an error if it has failed.
fn finish(command: Child) -> Result<String, String> {
    let output = command.wait_with_output().unwrap();
    if output.status.success() {
        return Ok(String::from_utf8(output.stdout).unwrap());
    }
    Err(String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

impl User {
    pub(super) fn new(ctl: PathBuf, directory: PathBuf) -> Self {
        Self {
            ctl,
            directory,
            contents: HashMap::new(),
            cids: HashMap::new(),
        }
    }

    fn spawn(&self, args: &[&str]) -> Child {
        let mut command = Command::new(&self.ctl);
        command
            .arg("--host")
            .arg(format!("/unix{}/rest", self.directory.display()))
            .args(args)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.spawn().unwrap()
    }

    pub(super) fn ctl(&self, args: &[&str]) -> Result<String, String> {
        finish(self.spawn(args))
    }

    /// Sends a request with HTTP/1.0, whose response has no chunks.
    pub(super) fn http(&self, method: &str, target: &str, body: &str) -> Result<String, String> {
        let length = body.len();
        let request = format!(
            "{method} {target} HTTP/1.0\r\nHost: peer\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let mut socket = UnixStream::connect(self.directory.join("rest")).unwrap();
        socket.write_all(request.as_bytes()).unwrap();

        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        let (headers, body) = response.split_once("\r\n\r\n").unwrap();
        match headers.split(' ').nth(1) {
            Some("200" | "201" | "204") => Ok(body.to_owned()),
            status => Err(format!("{method} {target}: {status:?} {body}")),
        }
    }

    fn read(&mut self, cid: &str) -> Result<String, String> {
        if !self.contents.contains_key(cid) {
            let content = self.http("GET", &format!("/content/{cid}"), "")?;
            self.cids.insert(content.clone(), cid.to_owned());
            self.contents.insert(cid.to_owned(), content);
        }
        Ok(self.contents[cid].clone())
    }

    fn put(&self, path: &str, contents: &[String]) -> Result<String, String> {
        let mut commands = Vec::new();
        for (n, content) in contents.iter().enumerate() {
            let file = format!("upload-{n}");
            fs::write(self.directory.join(&file), content).unwrap();
            commands.push(self.spawn(&["put", &file, path]));
        }

        let results: Vec<_> = commands.into_iter().map(finish).collect();
        results.into_iter().collect()
    }

    fn remove(&self, path: &str, is_recursive: bool, is_for_good: bool) -> Result<String, String> {
        let mut args = vec!["rm"];
        args.extend(is_recursive.then_some("-r"));
        args.extend(is_for_good.then_some("--all-versions"));
        args.push(path);
        self.ctl(&args)
    }

    fn restore(&self, id: &str) -> Result<String, String> {
        let response = self.http("POST", "/trash/restore", &json!([id]).to_string())?;
        let restored = &documents(&response)[0][0];
        match restored["error"].as_str() {
            Some(cause) => Err(cause.to_owned()),
            None => Ok(text_of(&restored["path"])),
        }
    }

    fn share(&self, path: &str, is_latest: bool) -> Result<String, String> {
        let mut args = vec!["share", "--address", ADDRESS];
        args.extend(is_latest.then_some("--latest"));
        args.push(path);
        Ok(self.ctl(&args)?.trim().replace(ADDRESS, ""))
    }
}

impl Driver for User {
    async fn apply(&mut self, operation: &Operation) -> Result<String, String> {
        self.contents.clear();

        match operation {
            Operation::Put { path, contents } => self.put(path, contents),
            Operation::Mkdir(path) => self.ctl(&["mkdir", "-p", path]),
            Operation::Move {
                from,
                to,
                may_replace: false,
            } => self.ctl(&["mv", "--no-clobber", from, to]),
            Operation::Move { from, to, .. } | Operation::RenameFolder { from, to } => {
                self.ctl(&["mv", from, to])
            }
            Operation::MoveNamesakes { sources, directory } => {
                self.ctl(&["mv", &sources[0], &sources[1], &format!("{directory}/")])
            }
            Operation::Copy { from, to } => self.ctl(&["cp", "-r", from, to]),
            Operation::Remove {
                path,
                is_recursive,
                is_for_good,
            } => self.remove(path, *is_recursive, *is_for_good),
            Operation::Restore { id, .. } => self.restore(id),
            Operation::Delete { id, .. } => self.ctl(&["trash", "empty", id]),
            Operation::Rollback { folder, version } => {
                self.ctl(&["names", "rollback", folder, &version.to_string()])
            }
            Operation::DropOlder(folder) => self.ctl(&["versions", "--drop-older", folder]),
            Operation::Share { path, is_latest } => self.share(path, *is_latest),
            Operation::Collect => self.ctl(&["ipfs", "gc"]),
            Operation::Pass { .. } | Operation::Restart | Operation::RestoreArchive => {
                Err("only the simulated cluster can do that".to_owned())
            }
        }
    }

    async fn wait(&mut self) {
        std::thread::sleep(Duration::from_secs(1));
    }

    async fn folders(&mut self) -> Result<BTreeMap<String, u64>, String> {
        let mut folders = BTreeMap::new();
        for row in self.ctl(&["ls"])?.lines() {
            let name = row.rsplit(" | ").next().unwrap();
            let folder = self.http("GET", &format!("/names/{}", escape(name)), "")?;
            let number = documents(&folder)[0]["latest"]["version"].as_u64();
            folders.insert(name.to_owned(), number.ok_or(folder)?);
        }
        Ok(folders)
    }

    async fn list(&mut self, folder: &str, version: Option<u64>) -> Result<Listing, String> {
        let printed = match version {
            Some(number) => self.ctl(&["ls", "-r", "--at", &number.to_string(), folder])?,
            None => self.ctl(&["ls", "-r", folder])?,
        };

        let mut listing = Listing::new();
        for row in printed.lines() {
            let fields: Vec<&str> = row.split(" | ").collect();
            let (path, content) = match fields[..] {
                [cid, "file", _, path] => (path, Some(self.read(cid)?)),
                [_, "directory", _, path] => (path, None),
                _ => return Err(format!("ls has printed {row:?}")),
            };
            listing.insert(path.to_owned(), content);
        }
        Ok(listing)
    }

    async fn versions(&mut self, path: &str) -> Result<Vec<PathRow>, String> {
        let mut rows = Vec::new();
        for row in self.ctl(&["versions", path])?.lines() {
            let fields: Vec<&str> = row.split(" | ").collect();
            let [_, _, state, "file", _, cid, ..] = fields[..] else {
                return Err(format!("versions has printed {row:?}"));
            };

            rows.push(PathRow {
                content: self.read(cid)?,
                is_current: state == "current",
            });
        }
        Ok(rows)
    }

    async fn trash(&mut self) -> Result<Vec<TrashRow>, String> {
        let row_of = |item: &Value| TrashRow {
            id: text_of(&item["id"]),
            kind: text_of(&item["kind"]),
            path: text_of(&item["path"]),
        };
        let listed = self.http("GET", "/trash", "")?;
        Ok(documents(&listed).iter().map(row_of).collect())
    }

    async fn open(&mut self, link: &str) -> Option<String> {
        self.http("GET", link, "").ok()
    }

    async fn is_stored(&mut self, content: &str) -> bool {
        let Some(cid) = self.cids.get(content) else {
            return false;
        };
        self.http("GET", &format!("/content/{cid}"), "").is_ok()
    }
}
