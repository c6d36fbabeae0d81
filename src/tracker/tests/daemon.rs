//! A daemon that knows `pin/ls`, `pin/add` and `pin/rm`, fails and stalls on request, and records its requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use base::task::Tasks;
use cluster_compat::types::Cid;
use kubo::{Client, Options};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// What the daemon holds and how it behaves; tests change it at will.
#[derive(Default)]
pub(super) struct State {
    /// CID text and pin type.
    pub(super) held: BTreeMap<String, &'static str>,
    /// CIDs whose `pin/add` or `pin/rm` does not end before [`Daemon::release`].
    pub(super) stalled: BTreeSet<String>,
    /// CIDs whose `pin/add` and `pin/rm` fail, with this message.
    pub(super) failing: BTreeMap<String, String>,
    /// Message with which every `pin/ls` fails.
    pub(super) no_list: Option<String>,
    /// CIDs that are held without all of their blocks, until `refs` has fetched them.
    pub(super) damaged: BTreeSet<String>,
    /// Where another cluster stands in the daemon's place: how far its pins are, and why they failed.
    pub(super) below: Option<BTreeMap<String, (&'static str, &'static str)>>,
    /// After this many lines `pin/ls` waits for [`Daemon::release`].
    pub(super) list_stalls_after: Option<usize>,
    /// Everything after `/api/v0/`, in order.
    pub(super) requests: Vec<String>,
    /// CIDs of requests whose client left while they stalled.
    pub(super) aborted: Vec<String>,
    /// Requests that stall now, and the most there ever were, by command.
    pub(super) n_running: BTreeMap<String, (usize, usize)>,
}

#[derive(Clone)]
pub(super) struct Daemon {
    state: Arc<Mutex<State>>,
    released: Arc<Notify>,
    port: u16,
}

impl Daemon {
    pub(super) async fn start(tasks: &Tasks) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let daemon = Self { state: Arc::default(), released: Arc::default(), port };
        daemon.listen(listener, tasks);
        daemon
    }

    /// Is back at its old address, after the tasks it ran on have ended.
    pub(super) async fn serve_again(&self, tasks: &Tasks) {
        let listener = TcpListener::bind(("127.0.0.1", self.port)).await.unwrap();
        self.listen(listener, tasks);
    }

    fn listen(&self, listener: TcpListener, tasks: &Tasks) {
        let (serving, connections, stop) = (self.clone(), tasks.clone(), tasks.token());
        tasks.spawn("fake daemon", async move {
            while let Some(Ok((stream, _))) = stop.run_until_cancelled(listener.accept()).await {
                let (daemon, stop) = (serving.clone(), stop.clone());
                connections.spawn("fake daemon connection", async move {
                    stop.run_until_cancelled(daemon.serve(stream)).await;
                });
            }
        });
    }

    pub(super) fn client(&self, unpin_disable: bool) -> Client {
        let limit = std::time::Duration::from_secs(60);
        Client::with_options(Options {
            node_multiaddress: format!("/ip4/127.0.0.1/tcp/{}", self.port),
            ipfs_request_timeout: limit,
            pin_timeout: limit,
            unpin_timeout: limit,
            repogc_timeout: limit,
            informer_trigger_interval: 0,
            unpin_disable,
            api_auth: Default::default(),
        })
        .unwrap()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn hold(&self, cids: impl IntoIterator<Item = Cid>, kind: &'static str) {
        self.lock().held.extend(cids.into_iter().map(|cid| (cid.to_string(), kind)));
    }

    pub(super) fn holds(&self, cid: &Cid) -> bool {
        self.lock().held.contains_key(&cid.to_string())
    }

    pub(super) fn n_requests(&self, prefix: &str) -> usize {
        self.lock().requests.iter().filter(|request| request.starts_with(prefix)).count()
    }

    /// Ends every stall, now and later.
    pub(super) fn release(&self) {
        let mut state = self.lock();
        state.stalled.clear();
        state.list_stalls_after = None;
        drop(state);
        self.released.notify_waiters();
    }

    /// One request; the connection ends with it.
    async fn serve(&self, mut stream: TcpStream) {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            match stream.read_u8().await {
                Ok(byte) => head.push(byte),
                Err(_) => return,
            }
        }
        let head = String::from_utf8(head).unwrap();
        let target = head.split(' ').nth(1).unwrap().strip_prefix("/api/v0/").unwrap().to_owned();
        self.lock().requests.push(target.clone());
        let (command, query) = target.split_once('?').unwrap_or((&target, ""));
        let argument = |name: &str| {
            let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            pairs.find(|(key, _)| *key == name).map(|(_, value)| value.to_owned())
        };
        // from here on no release is missed
        let released = self.released.notified();
        let result = match (command, argument("arg")) {
            ("pin/ls", None) => return self.list(stream, query, released).await,
            ("pin/ls", Some(_)) => {
                let cids = query.split('&').filter_map(|pair| pair.strip_prefix("arg="));
                let mut lines = String::new();
                match cids
                    .map(|cid| self.look(cid, query))
                    .try_for_each(|line| line.map(|line| lines += &line))
                {
                    Err(message) if !lines.is_empty() => {
                        return self.fail_late(stream, &lines, &message).await;
                    }
                    looked => looked.map(|()| lines),
                }
            }
            ("dag/stat", Some(cid)) if self.lock().damaged.contains(&cid) => {
                Err("block was not found locally (offline): ipld: could not find QmX".into())
            }
            ("dag/stat", Some(_)) => Ok("{}\n".into()),
            ("refs", Some(cid)) => {
                self.lock().damaged.remove(&cid);
                Ok("{\"Ref\":\"QmX\",\"Err\":\"\"}\n".into())
            }
            (_, Some(cid)) => {
                let is_stalled = self.lock().stalled.contains(&cid);
                if is_stalled && !self.stall(&mut stream, command, &cid, released).await {
                    return;
                }
                self.change(command, &cid)
            }
            ("id", None) => Ok("{}\n".into()),
            _ => Err(format!("unexpected {target}")),
        };
        self.answer(&mut stream, result).await;
    }

    /// Whether it was released before the client left.
    async fn stall(&self, stream: &mut TcpStream, command: &str, cid: &str, released: Notified<'_>) -> bool {
        let count = |by: isize| {
            let mut state = self.lock();
            let (now, most) = state.n_running.entry(command.to_owned()).or_default();
            *now = now.checked_add_signed(by).unwrap();
            *most = (*most).max(*now);
        };
        count(1);
        let is_released = tokio::select! {
            () = released => true,
            _ = stream.read_u8() => false,
        };
        count(-1);
        if !is_released {
            self.lock().aborted.push(cid.to_owned());
        }
        is_released
    }

    fn change(&self, command: &str, cid: &str) -> Result<String, String> {
        let mut state = self.lock();
        if let Some(message) = state.failing.get(cid) {
            return Err(message.clone());
        }
        if command == "pin/add" {
            state.held.insert(cid.to_owned(), "recursive");
        } else if state.held.remove(cid).is_none() {
            return Err("not pinned or pinned indirectly".into());
        }
        Ok(format!("{{\"Pins\":[\"{cid}\"]}}\n"))
    }

    fn look(&self, cid: &str, query: &str) -> Result<String, String> {
        let (state, kind) = (self.lock(), kind_of(query));
        if let Some(message) = &state.no_list {
            return Err(message.clone());
        }
        match state.held.get(cid) {
            Some(held) if *held == kind || !["recursive", "direct"].contains(held) => {
                Ok(state.line(cid, held, query))
            }
            _ => Err(format!("path '{cid}' is not pinned")),
        }
    }

    async fn list(&self, mut stream: TcpStream, query: &str, released: Notified<'_>) {
        let kind = kind_of(query);
        let failure = self.lock().no_list.clone();
        if let Some(message) = failure {
            return self.answer(&mut stream, Err(message)).await;
        }
        let (lines, stalls_after) = {
            let state = self.lock();
            let lines = state.held.iter().filter(|(_, held)| **held == kind);
            let lines = lines.map(|(cid, held)| state.line(cid, held, query));
            (lines.collect::<Vec<_>>(), state.list_stalls_after)
        };
        let n_first = stalls_after.unwrap_or(lines.len()).min(lines.len());
        let server = self.lock().server();
        let head =
            format!("HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n{server}Connection: close\r\n\r\n");
        let _ = stream.write_all(format!("{head}{}", lines[..n_first].concat()).as_bytes()).await;
        if stalls_after.is_none() || self.stall(&mut stream, "pin/ls", kind, released).await {
            let _ = stream.write_all(lines[n_first..].concat().as_bytes()).await;
        }
    }

    /// As Kubo 0.42.0 reports a failure after the first line.
    async fn fail_late(&self, mut stream: TcpStream, lines: &str, message: &str) {
        let head = format!(
            "HTTP/1.1 200 OK\r\n{}Connection: close\r\nTransfer-Encoding: chunked",
            self.lock().server()
        );
        let text =
            format!("{head}\r\n\r\n{:x}\r\n{lines}\r\n0\r\nX-Stream-Error: {message}\r\n\r\n", lines.len());
        let _ = stream.write_all(text.as_bytes()).await;
    }

    async fn answer(&self, stream: &mut TcpStream, result: Result<String, String>) {
        let (status, body) = match result {
            Ok(body) => ("200 OK", body),
            Err(message) => {
                let body = format!("{{\"Message\":\"{message}\",\"Code\":0,\"Type\":\"error\"}}\n");
                ("500 Internal Server Error", body)
            }
        };
        let head = format!("Content-Type: application/json\r\n{}Connection: close", self.lock().server());
        let text = format!("HTTP/1.1 {status}\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        // a client that left is no failure of the daemon
        let _ = stream.write_all(text.as_bytes()).await;
    }
}

impl State {
    /// A line of `pin/ls`.
    fn line(&self, cid: &str, kind: &str, query: &str) -> String {
        let states = self.below.as_ref().filter(|_| query.contains("cluster-status=true"));
        let state = states.map(|states| {
            let (status, error) = states.get(cid).copied().unwrap_or(("pinned", ""));
            format!(",\"Status\":\"{status}\",\"Error\":\"{error}\"")
        });
        format!("{{\"Cid\":\"{cid}\",\"Type\":\"{kind}\"{}}}\n", state.unwrap_or_default())
    }

    /// The header by which a cluster's proxy is known.
    fn server(&self) -> &'static str {
        if self.below.is_some() { "Server: ipfs-cluster/ipfsproxy/1.1.6\r\n" } else { "" }
    }
}

/// The option `type`.
fn kind_of(query: &str) -> &str {
    query.split('&').find_map(|pair| pair.strip_prefix("type=")).unwrap()
}
