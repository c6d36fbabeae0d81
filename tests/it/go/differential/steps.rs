//! Draws the steps. They depend on the seed alone, and never on a response.

use std::fmt;

use cluster_compat::testing::chance::Chance;
use serde_json::{Value, json};

use super::Baseline;
use super::content::{SHARD_BYTES, UPLOADS};
use crate::drivers::multipart::escape;

/// The names of pins. The last is also the name of an uploaded file.
const NAMES: [&str; 5] = ["alpha", "beta", "two words", "tmp-notes", "a.txt"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Api {
    Rest,
    Proxy,
    Pinsvc,
    Ctl,
    Shell,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Pin,
    Update,
    Add,
    Unpin,
    List,
    Status,
}

impl Verb {
    pub(super) fn is_write(self) -> bool {
        !matches!(self, Self::List | Self::Status)
    }
}

pub(super) enum Body {
    Empty,
    Json(Value),
    /// The name of one of the [`UPLOADS`].
    Upload(&'static str),
}

pub(super) enum Request {
    Http {
        method: &'static str,
        target: String,
        body: Body,
    },
    /// The arguments of ctl or of the shell.
    Program(Vec<String>),
}

pub(super) struct Step {
    pub(super) api: Api,
    pub(super) verb: Verb,
    pub(super) request: Request,
    /// The CID that the step pins, uploads, unpins or asks about, unless it names none.
    pub(super) cid: String,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}: ", self.api, self.verb)?;
        match &self.request {
            Request::Program(args) => f.write_str(&args.join(" ")),
            Request::Http {
                method,
                target,
                body,
            } => match body {
                Body::Empty => write!(f, "{method} {target}"),
                Body::Json(document) => write!(f, "{method} {target} {document}"),
                Body::Upload(name) => write!(f, "{method} {target} {name}"),
            },
        }
    }
}

/// What the steps can name in both clusters.
pub(super) struct Vocabulary {
    /// The CID of each of the [`UPLOADS`].
    pub(super) cids: Vec<String>,
    pub(super) peers: Vec<String>,
}

/// The content that one step is about.
struct Subject {
    upload: &'static str,
    cid: String,
    /// The old pin of an update.
    other: String,
}

type Options = Vec<(&'static str, String)>;

pub(super) struct Generator {
    chance: Chance,
    baseline: Baseline,
    vocabulary: Vocabulary,
}

impl Generator {
    pub(super) fn new(seed: u64, baseline: Baseline, vocabulary: Vocabulary) -> Self {
        Self {
            chance: Chance::new(seed),
            baseline,
            vocabulary,
        }
    }

    pub(super) fn next_step(&mut self) -> Step {
        let verb = match self.chance.below(20) {
            0..5 => Verb::Pin,
            5..7 => Verb::Update,
            7..11 => Verb::Add,
            11..14 => Verb::Unpin,
            14..17 => Verb::List,
            _ => Verb::Status,
        };

        let at = self.chance.below(UPLOADS.len());
        let other_at = (at + 1 + self.chance.below(UPLOADS.len() - 1)) % UPLOADS.len();
        let subject = Subject {
            upload: UPLOADS[at],
            cid: self.vocabulary.cids[at].clone(),
            other: self.vocabulary.cids[other_at].clone(),
        };

        // Only a release of ours has the commands beyond Go's.
        let n_choices = if self.baseline == Baseline::Go { 4 } else { 8 };
        let (api, request) = match self.chance.below(n_choices) {
            0 => (Api::Rest, self.rest(verb, &subject)),
            1 => (Api::Proxy, self.proxy(verb, &subject)),
            2 if verb == Verb::Add => return self.next_step(),
            2 => (Api::Pinsvc, self.pinsvc(verb, &subject)),
            3 => (Api::Ctl, self.ctl(verb, &subject)),
            4 | 5 => (Api::Ctl, self.own_ctl(verb, &subject)),
            _ => (Api::Shell, self.shell(verb, &subject)),
        };
        Step {
            api,
            verb,
            request,
            cid: subject.cid,
        }
    }

    /// Returns about a third of the options, each with one of its values.
    fn some(&mut self, choices: &[(&'static str, &[&str])]) -> Options {
        let mut options = Options::new();
        for (name, values) in choices {
            if self.chance.one_in(3) {
                options.push((name, self.chance.pick(values).to_owned()));
            }
        }
        options
    }

    fn pin_options(&mut self, verb: Verb) -> Options {
        let mut options = self.some(&[
            ("name", &NAMES),
            ("expire-in", &["24h", "720h"]),
            ("meta-team", &["red", "blue"]),
        ]);
        if self.chance.one_in(3) {
            options.push(("user-allocations", self.chance.pick(&self.vocabulary.peers)));
        }
        if verb == Verb::Pin {
            options.extend(self.some(&[("mode", &["recursive", "direct"])]));
        }

        if self.chance.one_in(3) {
            let n = i64::try_from(self.vocabulary.peers.len()).unwrap();
            let (min, max) = if self.chance.one_in(12) {
                (9, 9)
            } else {
                self.chance.pick(&[(-1, -1), (1, 1), (1, n), (n, n)])
            };
            options.push(("replication-min", min.to_string()));
            options.push(("replication-max", max.to_string()));
        }
        options
    }

    /// Sometimes returns the options of a sharded upload.
    fn sharding(&mut self, subject: &Subject) -> Options {
        if subject.upload != "large.bin" || self.chance.one_in(2) {
            return Options::new();
        }
        vec![
            ("shard", "true".to_owned()),
            ("shard-size", SHARD_BYTES.to_string()),
        ]
    }

    fn rest(&mut self, verb: Verb, subject: &Subject) -> Request {
        let Subject { cid, other, .. } = subject;
        let by_cid = format!("/pins/{cid}");
        let path = self
            .chance
            .pick(&[by_cid.clone(), format!("/pins/ipfs/{cid}")]);
        let local = self.some(&[("local", &["true"])]);

        match verb {
            Verb::Pin => http("POST", &path, &self.pin_options(verb)),
            Verb::Update => {
                let mut options = self.some(&[("name", &["next"]), ("expire-in", &["48h"])]);
                options.push(("pin-update", other.clone()));
                http("POST", &path, &options)
            }
            Verb::Add => {
                let mut options = self.pin_options(verb);
                options.extend(local);
                options.extend(self.some(&[("stream-channels", &["false"])]));
                options.extend(self.sharding(subject));
                upload("/add", &options, subject)
            }
            Verb::Unpin => http("DELETE", &path, &[]),
            Verb::List if self.chance.one_in(2) => http("GET", &format!("/allocations/{cid}"), &[]),
            Verb::List => {
                let filter = self.some(&[("filter", &["pin", "all", "meta-pin"])]);
                http("GET", "/allocations", &filter)
            }
            Verb::Status => match self.chance.below(4) {
                0 => http("GET", &by_cid, &local),
                1 => http("GET", "/pins", &[("cids", format!("{cid},{other}"))]),
                2 => http("POST", &format!("{by_cid}/recover"), &local),
                _ => {
                    let filters = ["pinned", "error", "remote", "pinned,queued"];
                    http(
                        "GET",
                        "/pins",
                        &[local, self.some(&[("filter", &filters)])].concat(),
                    )
                }
            },
        }
    }

    fn proxy(&mut self, verb: Verb, subject: &Subject) -> Request {
        let Subject { cid, other, .. } = subject;
        let arg = self
            .chance
            .pick(&[cid.clone(), cid.clone(), format!("/ipfs/{cid}")]);

        let (command, args, choices): (_, _, &[(_, &[&str])]) = match verb {
            Verb::Pin => (
                "pin/add",
                vec![arg],
                &[
                    ("recursive", &["true", "true", "false"]),
                    ("progress", &["false"]),
                ],
            ),
            Verb::Update => (
                "pin/update",
                vec![other.clone(), cid.clone()],
                &[("unpin", &["true", "false"])],
            ),
            Verb::Add => (
                "add",
                Vec::new(),
                &[
                    ("pin", &["true", "true", "false"]),
                    ("progress", &["true"]),
                    ("name", &["gamma"]),
                ],
            ),
            Verb::Unpin => ("pin/rm", vec![arg], &[("recursive", &["true"])]),
            Verb::List => (
                "pin/ls",
                Vec::new(),
                &[
                    ("type", &["recursive", "all", "direct"]),
                    ("stream", &["true"]),
                ],
            ),
            Verb::Status => ("pin/ls", vec![arg], &[("type", &["recursive", "all"])]),
        };

        let mut options = Options::from_iter(args.into_iter().map(|arg| ("arg", arg)));
        options.extend(self.some(choices));
        let path = format!("/api/v0/{command}");
        if verb == Verb::Add {
            return upload(&path, &options, subject);
        }
        http("POST", &path, &options)
    }

    fn pinsvc(&mut self, verb: Verb, subject: &Subject) -> Request {
        let Subject { cid, other, .. } = subject;
        let target = match verb {
            Verb::Pin | Verb::Add => "/pins".to_owned(),
            Verb::Update => format!("/pins/{other}"),
            Verb::Unpin => return http("DELETE", &format!("/pins/{cid}"), &[]),
            Verb::Status => return http("GET", &format!("/pins/{cid}"), &[]),
            Verb::List => {
                let filters = self.some(&[
                    ("cid", &[cid]),
                    ("name", &["alpha"]),
                    ("status", &["pinned", "queued,pinning,pinned,failed"]),
                ]);
                return http("GET", "/pins", &filters);
            }
        };

        let mut pin = json!({ "cid": cid });
        if self.chance.one_in(3) {
            pin["name"] = json!(self.chance.pick(&NAMES));
        }
        if self.chance.one_in(3) {
            pin["meta"] = self
                .chance
                .pick(&[json!({ "team": "red" }), json!({ "app": "one" })]);
        }
        Request::Http {
            method: "POST",
            target,
            body: Body::Json(pin),
        }
    }

    /// Draws a command that Go's ctl has too.
    fn ctl(&mut self, verb: Verb, subject: &Subject) -> Request {
        let Subject { upload, cid, other } = subject;

        // Without one of these flags, the output depends on the speed of the machine.
        let waiting = "--wait --wait-timeout=20s";
        let ending = self
            .chance
            .pick(&["--no-status", "--no-status", "--no-status", waiting]);
        let line = match verb {
            Verb::Pin => format!("pin add {ending} FLAGS {cid}"),
            Verb::Update => format!("pin update {ending} {other} {cid}"),
            Verb::Add => format!("add {} FLAGS {upload}", self.chance.pick(&["-r", "-r -Q"])),
            Verb::Unpin => format!("pin rm {ending} {cid}"),
            Verb::List => self
                .chance
                .pick(&["pin ls".to_owned(), format!("pin ls {cid}")]),
            Verb::Status => self.chance.pick(&[
                "status".to_owned(),
                format!("status {cid}"),
                "status --local".to_owned(),
                "status --filter pinned".to_owned(),
                format!("recover {cid}"),
            ]),
        };
        self.ctl_request(verb, &line)
    }

    /// Draws a command that only our ctl has, or one with a name in place of a CID.
    fn own_ctl(&mut self, verb: Verb, subject: &Subject) -> Request {
        let Subject { upload, cid, .. } = subject;
        let lines = match verb {
            Verb::Pin => vec![
                format!("pin edit --name NAME {cid}"),
                format!("pin edit --replication 1 {cid}"),
                format!("pin edit --replication 2 --expire-in never {cid}"),
                "pin edit --metadata team=green NAME".to_owned(),
            ],
            Verb::Update => vec![format!("pin update --no-status NAME {cid}")],
            Verb::Add => vec![
                format!("add -r --name NAME {upload}"),
                format!("add -r -Q --shard --shard-size {SHARD_BYTES} {upload}"),
            ],
            Verb::Unpin => vec![
                "pin rm --no-status NAME".to_owned(),
                format!("pin rm --no-status {upload}"),
            ],
            Verb::List => vec![
                "ls".to_owned(),
                "pin ls --long".to_owned(),
                "pin ls NAME".to_owned(),
                format!("ls {cid}"),
                "cat NAME".to_owned(),
            ],
            Verb::Status => vec!["status NAME".to_owned(), format!("status {upload}")],
        };

        let line = self.chance.pick(&lines);
        self.ctl_request(verb, &line)
    }

    /// Splits a command line, and draws the words `FLAGS` and `NAME` and the encoding.
    fn ctl_request(&mut self, verb: Verb, line: &str) -> Request {
        let mut args = Vec::new();
        if self.chance.one_in(2) {
            args.push("--enc=json".to_owned());
        }

        for word in line.split(' ') {
            match word {
                "FLAGS" => args.extend(self.pin_options(verb).iter().map(to_flag)),
                "NAME" => args.push(self.chance.pick(&NAMES).to_owned()),
                _ => args.push(word.to_owned()),
            }
        }
        Request::Program(args)
    }

    fn shell(&mut self, verb: Verb, subject: &Subject) -> Request {
        let Subject { upload, cid, other } = subject;
        let name = self.chance.pick(&NAMES);
        let selection = self.chance.pick(&[
            "pins".to_owned(),
            "pins where name~^tmp-".to_owned(),
            "pins where name!~txt$".to_owned(),
            format!("pins where name='{name}'"),
            "pins where meta.team=red".to_owned(),
            format!("find '{name}'"),
        ]);

        let lines = match verb {
            Verb::Pin => vec![
                format!("pin add --no-status --name '{name}' {cid}"),
                format!("{selection} | each pin edit --replication 2"),
            ],
            Verb::Update => vec![format!("pin update --no-status {other} {cid}")],
            Verb::Add => vec![
                format!("add -r --name '{name}' {upload}"),
                format!("add -r {upload}"),
            ],
            Verb::Unpin => vec![
                format!("{selection} | each pin rm --no-status"),
                format!("{selection} | head 1 | each pin rm --no-status"),
                format!("{selection} | each pin rm --no-status | head 1"),
            ],
            Verb::List => Vec::from_iter(
                ["", " | csv", " | json", " | count", " | head 2"]
                    .map(|ending| format!("{selection}{ending}")),
            ),
            Verb::Status => vec![
                format!("status '{name}'"),
                format!("status {cid}"),
                "errors".to_owned(),
            ],
        };

        let line = self.chance.pick(&lines);
        Request::Program(vec!["--yes".to_owned(), "-c".to_owned(), line])
    }
}

fn to_flag((name, value): &(&'static str, String)) -> String {
    match *name {
        "meta-team" => format!("--metadata=team={value}"),
        "user-allocations" => format!("--allocations={value}"),
        _ => format!("--{name}={value}"),
    }
}

fn to_target(path: &str, options: &[(&str, String)]) -> String {
    if options.is_empty() {
        return path.to_owned();
    }

    let pairs = options
        .iter()
        .map(|(name, value)| format!("{name}={}", escape(value)));
    format!("{path}?{}", Vec::from_iter(pairs).join("&"))
}

fn http(method: &'static str, path: &str, options: &[(&str, String)]) -> Request {
    Request::Http {
        method,
        target: to_target(path, options),
        body: Body::Empty,
    }
}

fn upload(path: &str, options: &[(&str, String)], subject: &Subject) -> Request {
    Request::Http {
        method: "POST",
        target: to_target(path, options),
        body: Body::Upload(subject.upload),
    }
}
