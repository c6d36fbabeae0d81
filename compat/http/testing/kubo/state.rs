//! In-memory state of the fake Kubo daemon, and its implementation of the RPC commands.

use std::collections::BTreeMap;

use cluster_types::{Cid, parse_cid};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::faults::{Faults, Stall};
use super::{CHUNKED_HEADERS, PEER_ID, Part, Rule, Seen, find};

#[derive(Debug, Default)]
pub(super) struct State {
    /// Scripted responses for the recorded step that is being replayed. They have priority over
    /// `rules`.
    pub(super) recorded: Vec<Rule>,
    pub(super) rules: Vec<Rule>,
    pub(super) faults: Faults,
    pub(super) seen: Vec<Seen>,
    /// Pin type (`recursive` or `direct`) of each pinned CID.
    pub(super) pins: BTreeMap<String, &'static str>,
    pub(super) blocks: BTreeMap<String, Vec<u8>>,
    pub(super) paths: BTreeMap<String, String>,
    /// The ID of the daemon, unless that is [`PEER_ID`].
    pub(super) id: Option<String>,
    pub(super) repo_size: u64,
    pub(super) storage_max: u64,
}

/// How the fake daemon handles a request.
pub(super) enum Action {
    /// Send the scripted response of a matching rule, then close the connection.
    Script(Vec<Part>),
    /// Send the default response after an injected stall.
    Stall(Stall),
    /// Send the default response at once.
    Respond(Vec<u8>),
}

/// Builds a chunked HTTP response like Kubo's, with one chunk per non-empty string.
fn chunked_response(status: &str, is_stream: bool, chunks: &[String]) -> Vec<u8> {
    let stream = if is_stream {
        "X-Chunked-Output: 1\r\n"
    } else {
        ""
    };
    let mut response =
        format!("HTTP/1.1 {status}\r\n{CHUNKED_HEADERS}{stream}Transfer-Encoding: chunked\r\n\r\n");
    for chunk in chunks.iter().filter(|chunk| !chunk.is_empty()) {
        response.push_str(&format!("{:x}\r\n{chunk}\r\n", chunk.len()));
    }
    response.push_str("0\r\n\r\n");
    response.into_bytes()
}

pub(super) fn single_chunk_response(text: String) -> Vec<u8> {
    chunked_response("200 OK", false, &[text])
}

/// Builds a status 500 response with Kubo's JSON error body.
pub(super) fn error_response(message: &str) -> Vec<u8> {
    let message = Value::from(message);
    let text = format!("{{\"Message\":{message},\"Code\":0,\"Type\":\"error\"}}\n");
    chunked_response("500 Internal Server Error", false, &[text])
}

fn bad_request(text: &str) -> Vec<u8> {
    let length = text.len();
    let head = "Content-Type: text/plain; charset=utf-8\r\nVary: Origin\r\nX-Content-Type-Options: nosniff\r\n";
    format!("HTTP/1.1 400 Bad Request\r\n{head}Content-Length: {length}\r\n\r\n{text}").into_bytes()
}

impl State {
    /// Logs a request and decides how to respond to it. Scripted responses have priority over
    /// injected faults.
    pub(super) fn dispatch(&mut self, seen: &Seen) -> Action {
        self.seen.push(seen.clone());
        if let Some(rule) = self
            .recorded
            .iter_mut()
            .chain(&mut self.rules)
            .find(|rule| rule.is_match(&seen.line))
        {
            rule.times = rule.times.map(|times| times - 1);
            return Action::Script(rule.send.clone());
        }
        Stall::of(&self.faults, seen)
            .map_or_else(|| Action::Respond(self.execute(seen)), Action::Stall)
    }

    /// Executes an RPC request and returns the HTTP response that Kubo would send.
    pub(super) fn execute(&mut self, seen: &Seen) -> Vec<u8> {
        let target = seen.line.split_once(' ').map_or("", |(_, target)| target);
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let option = |name: &str| query_values(query, name).into_iter().next();
        let raw_arg = option("arg").unwrap_or_default();
        let arg = raw_arg.trim_start_matches("/ipfs/").to_owned();
        let not_found =
            || b"HTTP/1.1 404 Not Found\r\nContent-Length: 19\r\n\r\n404 page not found\n".to_vec();
        let Some(command) = path.strip_prefix("/api/v0/") else {
            return not_found();
        };
        if seen.line.starts_with("OPTIONS ") {
            return b"HTTP/1.1 204 No Content\r\n\r\n".to_vec();
        }
        if let Some(response) = self.faults.response(command, &arg) {
            return response;
        }
        let id = self.id.as_deref().unwrap_or(PEER_ID);
        match command {
            "id" => single_chunk_response(format!(
                "{{\"ID\":\"{id}\",\"PublicKey\":\"CAESIKKM/Jpp21KSg6FI0MpFsdCXhgHqdakjLxJLPAkNzrKi\",\
                 \"Addresses\":[\"/ip4/127.0.0.1/tcp/4001/p2p/{id}\"],\"AgentVersion\":\"kubo/0.42.0\",\
                 \"Protocols\":[\"/ipfs/bitswap/1.2.0\"]}}\n"
            )),
            "version" => single_chunk_response(
                "{\"Version\":\"0.42.0\",\"Commit\":\"\",\"Repo\":\"18\",\"System\":\"amd64/linux\",\
                              \"Golang\":\"go1.26.8\"}\n"
                    .into(),
            ),
            "swarm/peers" => single_chunk_response("{\"Peers\":null}\n".into()),
            "swarm/connect" => {
                let peer = arg.rsplit_once("/p2p/").map_or(arg.as_str(), |(_, peer)| peer);
                single_chunk_response(format!("{{\"Strings\":[\"connect {peer} success\"]}}\n"))
            }
            "config/show" => single_chunk_response(
                "{\"API\":{\"HTTPHeaders\":{}},\"Datastore\":{\"GCPeriod\":\"1h\",\
                                  \"StorageGCWatermark\":90,\"StorageMax\":\"10GB\"}}\n"
                    .into(),
            ),
            "repo/stat" => single_chunk_response(format!(
                "{{\"RepoSize\":{},\"StorageMax\":{},\"NumObjects\":0,\"RepoPath\":\"\",\"Version\":\"\"}}\n",
                self.repo_size, self.storage_max
            )),
            "repo/gc" => self.collect_garbage(),
            "dag/import" => self.import(&seen.body),
            "resolve" => match self.paths.get(&raw_arg) {
                Some(resolved) => single_chunk_response(format!("{{\"Path\":\"{resolved}\"}}\n")),
                None if parse_cid(&arg).is_ok() => {
                    single_chunk_response(format!("{{\"Path\":\"/ipfs/{arg}\"}}\n"))
                }
                None => error_response("could not resolve name"),
            },
            "pin/add" | "pin/rm" if arg.is_empty() => bad_request("argument \"ipfs-path\" is required\n"),
            "block/get" if arg.is_empty() => bad_request("argument \"cid\" is required\n"),
            "pin/ls" | "pin/add" | "pin/rm" if !arg.is_empty() && parse_cid(&arg).is_err() => {
                error_response(&format!("invalid path \"{arg}\": path does not have enough components"))
            }
            "pin/ls" => {
                let response = self.pin_ls(query);
                if self.faults.cluster_statuses.is_none() {
                    return response;
                }
                // Clients recognise a cluster's proxy by its `Server` header.
                String::from_utf8_lossy(&response)
                    .replacen("kubo/0.42.0", "ipfs-cluster/ipfsproxy/1.1.6", 1)
                    .into()
            }
            "pin/add" => match option("recursive").as_deref() {
                Some("false") => self.pin_directly(&arg),
                Some(text) if text != "true" => bad_request(&format!(
                    "could not convert value \"{text}\" to type \"bool\" (for option \"-recursive\")\n"
                )),
                _ => {
                    self.pins.insert(arg.clone(), "recursive");
                    let done = format!("{{\"Pins\":[\"{arg}\"]}}\n");
                    chunked_response("200 OK", true, &["{\"Progress\":1,\"Bytes\":14}\n".into(), done])
                }
            },
            "pin/rm" => match self.pins.remove(&arg) {
                Some(_) => single_chunk_response(format!("{{\"Pins\":[\"{arg}\"]}}\n")),
                None => error_response("not pinned or pinned indirectly"),
            },
            "pin/update" => self.pin_update(query),
            "block/put" => self.block_put(&seen.body, option("cid-codec").as_deref().unwrap_or("raw")),
            "block/get" => match self.blocks.get(&arg) {
                Some(block) => {
                    let head = CHUNKED_HEADERS.replace("application/json", "application/vnd.ipld.raw");
                    let framing = "X-Stream-Output: 1\r\nTransfer-Encoding: chunked\r\n\r\n";
                    let mut response =
                        format!("HTTP/1.1 200 OK\r\n{head}{framing}{:x}\r\n", block.len()).into_bytes();
                    response.extend_from_slice(block);
                    response.extend_from_slice(b"\r\n0\r\n\r\n");
                    response
                }
                None => error_response(&format!(
                    "block was not found locally (offline): ipld: could not find {arg}"
                )),
            },
            _ => not_found(),
        }
    }

    fn collect_garbage(&mut self) -> Vec<u8> {
        let pins = &self.pins;
        let removed: Vec<String> = self
            .blocks
            .keys()
            .filter(|cid| !pins.contains_key(*cid))
            .cloned()
            .collect();
        self.blocks.retain(|cid, _| pins.contains_key(cid));
        let lines: Vec<String> = removed
            .iter()
            .map(|cid| format!("{{\"Key\":{{\"/\":\"{cid}\"}}}}\n"))
            .collect();
        chunked_response("200 OK", true, &lines)
    }

    /// Pins the roots listed in a CAR header. Each root is a CBOR tag 42 followed by a CID of 34 or
    /// 36 bytes.
    fn import(&mut self, body: &[u8]) -> Vec<u8> {
        let mut lines = Vec::new();
        let mut rest = find(body, b"gversion\x01").map_or(body, |end| &body[..end]);
        while let Some(at) = find(rest, b"\xd8\x2a\x58") {
            let length = rest.get(at + 3).copied().map_or(0, usize::from);
            let cid = rest
                .get(at + 5..at + 4 + length)
                .and_then(|bytes| Cid::try_from(bytes).ok());
            let Some(cid) = cid else {
                return error_response("invalid CAR header");
            };
            self.pins.insert(cid.to_string(), "recursive");
            lines.push(format!(
                "{{\"Root\":{{\"Cid\":{{\"/\":\"{cid}\"}},\"PinErrorMsg\":\"\"}}}}\n"
            ));
            rest = &rest[at + 4 + length..];
        }
        chunked_response("200 OK", true, &lines)
    }

    fn pin_ls(&self, query: &str) -> Vec<u8> {
        let is_set = |name: &str| {
            query_values(query, name)
                .first()
                .is_some_and(|value| value == "true")
        };
        let kind = query_values(query, "type")
            .into_iter()
            .next()
            .unwrap_or_else(|| "all".into());
        if !["all", "direct", "indirect", "recursive"].contains(&kind.as_str()) {
            let known = "must be one of {direct, indirect, recursive, all}";
            return error_response(&format!("invalid type '{kind}', {known}"));
        }
        let is_selected = |pin_type: &str| kind == "all" || kind == pin_type;
        let args = query_values(query, "arg");
        let cids: Vec<_> = args
            .iter()
            .map(|arg| arg.trim_start_matches("/ipfs/"))
            .filter(|cid| !cid.is_empty())
            .collect();
        let selected: Vec<_> = if cids.is_empty() {
            self.pins
                .iter()
                .filter(|(_, pin_type)| is_selected(pin_type))
                .collect()
        } else {
            // Indirect and unknown pin types match every filter, so that tests can check how
            // clients treat them.
            let is_shown = |pin_type: &str| {
                is_selected(pin_type) || !["recursive", "direct"].contains(&pin_type)
            };
            cids.iter()
                .map_while(|cid| {
                    self.pins
                        .get_key_value(*cid)
                        .filter(|(_, kind)| is_shown(kind))
                })
                .collect()
        };
        // Kubo stops at the first CID that is not pinned. If it has already sent output, it reports
        // the error in a trailer.
        let error = cids
            .get(selected.len())
            .map(|cid| format!("path '{cid}' is not pinned"));
        if let Some(message) = error
            .as_ref()
            .filter(|_| selected.is_empty() || !is_set("stream"))
        {
            return error_response(message);
        }
        if is_set("stream") {
            let statuses = self
                .faults
                .cluster_statuses
                .as_ref()
                .filter(|_| is_set("cluster-status"));
            let line = |(cid, pin_type): &(&String, &&str)| match statuses {
                Some(statuses) => {
                    let (status, error) = statuses.get(*cid).unwrap_or(&("pinned", ""));
                    let fields = format!("\"Status\":\"{status}\",\"Error\":\"{error}\"");
                    format!("{{\"Cid\":\"{cid}\",\"Type\":\"{pin_type}\",{fields}}}\n")
                }
                None => format!("{{\"Cid\":\"{cid}\",\"Type\":\"{pin_type}\"}}\n"),
            };
            let lines: Vec<_> = selected.iter().map(line).collect();
            return Rule::stream(
                "",
                &lines.iter().map(String::as_str).collect::<Vec<_>>(),
                error.as_deref(),
            )
            .bytes();
        }
        let key = |(cid, pin_type): &(&String, &&str)| {
            format!("\"{cid}\":{{\"Type\":\"{pin_type}\",\"Name\":\"\"}}")
        };
        single_chunk_response(format!(
            "{{\"Keys\":{{{}}}}}\n",
            selected.iter().map(key).collect::<Vec<_>>().join(",")
        ))
    }

    fn pin_directly(&mut self, arg: &str) -> Vec<u8> {
        if self.pins.get(arg) == Some(&"recursive") {
            return error_response(&format!("pin: {arg} already pinned recursively"));
        }
        self.pins.insert(arg.to_owned(), "direct");
        chunked_response("200 OK", true, &[format!("{{\"Pins\":[\"{arg}\"]}}\n")])
    }

    fn pin_update(&mut self, query: &str) -> Vec<u8> {
        let mut args = query_values(query, "arg").into_iter();
        let Some(from) = args.next() else {
            return bad_request("argument \"from-path\" is required\n");
        };
        let Some(to) = args.next() else {
            return bad_request("argument \"to-path\" is required\n");
        };
        if self.pins.get(&from) != Some(&"recursive") {
            return error_response("'from' cid was not recursively pinned already");
        }
        if from != to && self.pins.get(&to) == Some(&"recursive") {
            return error_response("'to' cid was already recursively pinned");
        }
        self.pins.insert(to.clone(), "recursive");
        if !query.contains("unpin=false") && from != to {
            self.pins.remove(&from);
        }
        single_chunk_response(format!("{{\"Pins\":[\"{from}\",\"{to}\"]}}\n"))
    }

    /// Stores each multipart file as a block under the CID in its file name. Like Kubo, responds
    /// with CIDv1 keys that use the requested codec.
    fn block_put(&mut self, body: &[u8], codec: &str) -> Vec<u8> {
        let code = match codec {
            "dag-pb" => 0x70,
            "dag-cbor" => 0x71,
            "raw" => 0x55,
            _ => return error_response(&format!("unknown multicodec: \"{codec}\"")),
        };
        let mut lines = Vec::new();
        for (name, content) in multipart_files(body) {
            let Ok(cid) = parse_cid(&name) else {
                return error_response(&format!("invalid cid: {name}"));
            };
            let key = Cid::new_v1(code, *cid.hash());
            lines.push(format!(
                "{{\"Key\":\"{key}\",\"Size\":{}}}\n",
                content.len()
            ));
            self.blocks.insert(name, content);
        }
        if lines.is_empty() {
            return bad_request("file argument 'data' is required\n");
        }
        chunked_response("200 OK", true, &lines)
    }
}

/// Returns all percent-decoded values of a query parameter.
pub(super) fn query_values(query: &str, name: &str) -> Vec<String> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let found = pairs.filter(|(key, _)| *key == name);
    found
        .map(|(_, value)| {
            percent_decode_str(&value.replace('+', " "))
                .decode_utf8_lossy()
                .into_owned()
        })
        .collect()
}

/// Returns the file name and content of each part of a multipart body.
fn multipart_files(body: &[u8]) -> Vec<(String, Vec<u8>)> {
    let Some(end) = find(body, b"\r\n") else {
        return Vec::new();
    };
    let delimiter = [b"\r\n", &body[..end]].concat();
    let mut rest = &body[end..];
    let mut files = Vec::new();
    while let Some(head_end) = find(rest, b"\r\n\r\n") {
        let head = String::from_utf8_lossy(&rest[..head_end]).into_owned();
        let content = &rest[head_end + 4..];
        let Some(end) = find(content, &delimiter) else {
            break;
        };
        let name = head
            .split_once("filename=\"")
            .and_then(|(_, rest)| rest.split_once('"'));
        files.push((
            name.map_or("", |(name, _)| name).to_owned(),
            content[..end].to_vec(),
        ));
        rest = &content[end + delimiter.len()..];
    }
    files
}
