//! Parses and evaluates `where` expressions such as
//! `name~backup and (status=error or age>7d) and not peer=a`.
//!
//! This module performs no I/O. A filter also reports which data it needs (statuses, pins or both),
//! so that the caller can avoid unnecessary requests.

mod pushdown;

use std::collections::BTreeMap;

use cluster_compat::go::time::Time;
use cluster_compat::types::{
    Cid, FileInfo, GlobalPinInfo, PeerId, Pin, PinMode, TrackerStatus, parse_span,
};
use cluster_compat::values::{find_peer, parse_size};
use regex::Regex;

use crate::cli::ctl::lookup::labels::every_name;
use crate::render::view::{Names, excerpt};
use crate::shell::parse::Word;
use crate::shell::pipe::expression;

/// Maximum nesting depth of parentheses and `not`.
const MAX_DEPTH: usize = 64;

/// The name and description of each field that a condition can use.
pub(crate) const FIELDS: [(&str, &str); 15] = [
    ("name", "any name of the pin or of its file"),
    ("size", "the size of the content: 10MB, 1.5GiB"),
    ("cid", "the CID of the content"),
    (
        "status",
        "the status on any peer: pinned, pin_error, error, queued, …",
    ),
    ("error", "the error message on any peer"),
    ("peer", "a peer that the pin is allocated to, by name or ID"),
    (
        "created",
        "the time of pinning: 2026-01-31, 2026-01-31T10:00:00Z",
    ),
    ("age", "the time since pinning: 30m, 12h, 7d"),
    ("expires", "the expiry time, or never"),
    ("copies", "the number of peers that have pinned it now"),
    ("min", "the minimum replication factor; -1 means every peer"),
    ("max", "the maximum replication factor"),
    ("mode", "recursive or direct"),
    ("type", "pin, meta-pin, clusterdag-pin, shard-pin"),
    ("meta.KEY", "a metadata value"),
];

/// The pin attribute that a condition compares.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Field {
    Name,
    Size,
    Cid,
    Status,
    Error,
    Peer,
    Created,
    Age,
    Expires,
    Copies,
    Min,
    Max,
    Mode,
    Type,
    Meta(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Op {
    Is,
    IsNot,
    Matches,
    MatchesNot,
    Less,
    Greater,
    AtMost,
    AtLeast,
}

const OPS: [(&str, Op); 9] = [
    ("!=", Op::IsNot),
    ("!~", Op::MatchesNot),
    ("<=", Op::AtMost),
    (">=", Op::AtLeast),
    ("==", Op::Is),
    ("=", Op::Is),
    ("~", Op::Matches),
    ("<", Op::Less),
    (">", Op::Greater),
];

enum Value {
    Text(String),
    Pattern(Box<Regex>),
    Number(i64),
    /// A Unix timestamp or a duration, in nanoseconds.
    Nanos(i64),
    Status(TrackerStatus),
}

struct Comparison {
    field: Field,
    op: Op,
    value: Value,
}

enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    Comparison(Comparison),
}

/// A parsed `where` expression.
pub(crate) struct Filter {
    node: Node,
}

/// The data about one pin against which a filter is evaluated.
pub(crate) struct Subject<'a> {
    pub(crate) cid: Cid,
    pub(crate) pin: Option<&'a Pin>,
    pub(crate) file: Option<&'a FileInfo>,
    pub(crate) info: Option<&'a GlobalPinInfo>,
    pub(crate) names: &'a Names,
    pub(crate) now: Time,
}

impl Filter {
    /// Parses the words after `where`.
    pub(crate) fn parse(words: &[Word]) -> Result<Self, String> {
        let mut tokens = tokens(words)?;
        tokens.reverse();
        let mut parser = Parser { tokens, depth: 0 };
        let node = parser.any()?;
        match parser.tokens.pop() {
            None => Ok(Self { node }),
            Some(token) => Err(format!(
                "{} is not expected here; join conditions with and or with or",
                token.shown()
            )),
        }
    }

    /// Returns whether evaluating the filter requires the status of each pin.
    pub(crate) fn needs_status(&self) -> bool {
        self.uses(&|field| matches!(field, Field::Status | Field::Error | Field::Copies))
    }

    /// Returns whether the filter tests the status or the error of individual peers.
    pub(crate) fn tests_peer_status(&self) -> bool {
        self.uses(&|field| matches!(field, Field::Status | Field::Error))
    }

    /// Returns whether the filter uses pin fields that a status response does not include.
    pub(crate) fn needs_pin(&self) -> bool {
        let is_of_pin = |field: &Field| {
            matches!(
                field,
                Field::Expires | Field::Min | Field::Max | Field::Mode | Field::Type
            )
        };
        self.uses(&is_of_pin)
    }

    /// Returns whether the filter uses the file names or the size of a pin.
    pub(crate) fn needs_file(&self) -> bool {
        self.uses(&|field| matches!(field, Field::Name | Field::Size))
    }

    /// Returns whether the filter uses the size of a pin.
    pub(crate) fn needs_size(&self) -> bool {
        self.uses(&|field| *field == Field::Size)
    }

    fn uses(&self, wanted: &dyn Fn(&Field) -> bool) -> bool {
        self.any(&mut |comparison| wanted(&comparison.field))
    }

    /// Returns whether any comparison in the expression satisfies the predicate.
    fn any(&self, wanted: &mut dyn FnMut(&Comparison) -> bool) -> bool {
        fn walk(node: &Node, wanted: &mut dyn FnMut(&Comparison) -> bool) -> bool {
            match node {
                Node::All(nodes) | Node::Any(nodes) => nodes.iter().any(|node| walk(node, wanted)),
                Node::Not(node) => walk(node, wanted),
                Node::Comparison(comparison) => wanted(comparison),
            }
        }
        walk(&self.node, wanted)
    }

    /// Returns an error for the first peer in the expression that is unknown or ambiguous.
    pub(crate) fn peer_error(&self, names: &Names) -> Option<String> {
        let mut error = None;
        self.any(&mut |comparison| {
            let (Field::Peer, Value::Text(text)) = (&comparison.field, &comparison.value) else {
                return false;
            };
            error = match find_peer(text, names) {
                _ if names.is_empty() => None,
                Err(error) => Some(error.to_string()),
                Ok(peer) if names.get(&peer) == Some(text) || peer.to_string() == *text => None,
                Ok(peer) => Some(format!(
                    "in a condition, write the peer {} as {peer}",
                    excerpt(text, 60)
                )),
            };
            error.is_some()
        });
        error
    }

    /// Returns the set of statuses that a pin can have if it matches the expression. `UNDEFINED`
    /// means any status.
    pub(crate) fn statuses(&self) -> TrackerStatus {
        fn walk(node: &Node) -> Option<TrackerStatus> {
            match node {
                Node::Comparison(Comparison {
                    field: Field::Status,
                    op: Op::Is,
                    value: Value::Status(status),
                }) => Some(*status),
                // A pin of any status can match the remaining kinds of comparison, or a negation.
                Node::Comparison(_) | Node::Not(_) => None,
                Node::All(nodes) => nodes
                    .iter()
                    .filter_map(walk)
                    .min_by_key(|status| status.0.count_ones()),
                Node::Any(nodes) => nodes
                    .iter()
                    .map(walk)
                    .collect::<Option<Vec<_>>>()
                    .map(|all| {
                        all.into_iter()
                            .fold(TrackerStatus::UNDEFINED, TrackerStatus::union)
                    }),
            }
        }
        walk(&self.node).unwrap_or(TrackerStatus::UNDEFINED)
    }

    /// Returns whether a pin matches the filter.
    pub(crate) fn matches(&self, subject: &Subject<'_>) -> bool {
        evaluate(&self.node, subject)
    }
}

fn evaluate(node: &Node, subject: &Subject<'_>) -> bool {
    match node {
        Node::All(nodes) => nodes.iter().all(|node| evaluate(node, subject)),
        Node::Any(nodes) => nodes.iter().any(|node| evaluate(node, subject)),
        Node::Not(node) => !evaluate(node, subject),
        Node::Comparison(comparison) => comparison.evaluate(subject),
    }
}

impl Comparison {
    fn evaluate(&self, subject: &Subject<'_>) -> bool {
        let Subject {
            pin,
            file,
            info,
            names,
            now,
            ..
        } = subject;
        let options = pin.map(|pin| &pin.options);
        let created = pin
            .map(|pin| pin.timestamp)
            .or(info.map(|info| info.created))
            .unwrap_or(Time::ZERO);
        match &self.field {
            Field::Name => {
                let mut all = pin.map(|pin| every_name(pin, *file)).unwrap_or_default();
                if all.is_empty() {
                    all.push(info.map(|info| info.name.clone()).unwrap_or_default());
                }
                all.iter().any(|name| self.matches_text(name))
                    == matches!(self.op, Op::Is | Op::Matches)
            }
            Field::Size => {
                let size = file.and_then(|file| file.size);
                size.is_some_and(|size| self.number(i64::try_from(size).unwrap_or(i64::MAX)))
            }
            Field::Cid => self.text(&subject.cid.to_string()),
            Field::Status => info.is_some_and(|info| {
                let mut rows = info.peer_map.values().map(|short| short.status);
                let Value::Status(wanted) = self.value else {
                    return false;
                };
                match self.op {
                    Op::Is => rows.any(|status| status.0 & wanted.0 != 0),
                    // `status!=X` ignores `remote` peers, because the pin is not allocated to them.
                    _ => rows
                        .any(|status| status != TrackerStatus::REMOTE && status.0 & wanted.0 == 0),
                }
            }),
            Field::Error => info.is_some_and(|info| {
                let mut errors = info
                    .peer_map
                    .values()
                    .map(|short| short.error.as_str())
                    .filter(|error| !error.is_empty());
                match self.op {
                    Op::IsNot | Op::MatchesNot => errors.all(|error| self.text(error)),
                    _ => errors.any(|error| self.text(error)),
                }
            }),
            Field::Peer => {
                let is_wanted = |peer: &PeerId| {
                    names.get(peer).is_some_and(|name| self.matches_text(name))
                        || self.matches_text(&peer.to_string())
                };
                let peers = pin
                    .map(|pin| &pin.allocations)
                    .or(info.map(|info| &info.allocations));
                let mut peers = peers.into_iter().flatten().flatten().peekable();
                let is_allocated = match peers.peek() {
                    // A pin without allocations is pinned on every peer.
                    None => names.keys().any(is_wanted),
                    Some(_) => peers.any(is_wanted),
                };
                is_allocated == matches!(self.op, Op::Is | Op::Matches)
            }
            Field::Created => !created.is_zero() && self.number(created.unix_nanos()),
            Field::Age => {
                !created.is_zero() && self.number(now.unix_nanos() - created.unix_nanos())
            }
            Field::Expires => {
                let at = options.map_or(Time::ZERO, |options| options.expire_at);
                match (&self.value, at.is_zero()) {
                    // The only text value that `expires` accepts is "never".
                    (Value::Text(_), is_never) => is_never == (self.op == Op::Is),
                    (_, true) => false,
                    (_, false) => self.number(at.unix_nanos()),
                }
            }
            Field::Copies => info.is_some_and(|info| {
                let held = TrackerStatus::PINNED.0 | TrackerStatus::SHARDED.0;
                self.number(
                    info.peer_map
                        .values()
                        .map(|short| i64::from(short.status.0 & held != 0))
                        .sum(),
                )
            }),
            Field::Min => {
                options.is_some_and(|options| self.number(options.replication_factor_min))
            }
            Field::Max => {
                options.is_some_and(|options| self.number(options.replication_factor_max))
            }
            Field::Mode => self.text(match pin {
                Some(pin) if pin.options.mode == PinMode::Direct => "direct",
                _ => "recursive",
            }),
            Field::Type => self.text(pin.map_or("pin", |pin| pin.pin_type.as_str())),
            Field::Meta(key) => {
                let metadata: Option<&BTreeMap<String, String>> = options
                    .and_then(|options| options.metadata.as_ref())
                    .or(info.and_then(|info| info.metadata.as_ref()));
                self.text(
                    metadata
                        .and_then(|metadata| metadata.get(key))
                        .map_or("", String::as_str),
                )
            }
        }
    }

    /// Returns whether `text` equals the comparison's value or matches its regular expression. The
    /// caller applies any negation in the operator.
    fn matches_text(&self, text: &str) -> bool {
        match &self.value {
            Value::Text(value) => text == value,
            Value::Pattern(value) => value.is_match(text),
            _ => false,
        }
    }

    fn text(&self, text: &str) -> bool {
        self.matches_text(text) == matches!(self.op, Op::Is | Op::Matches)
    }

    fn number(&self, number: i64) -> bool {
        let (Value::Number(value) | Value::Nanos(value)) = self.value else {
            return false;
        };
        match self.op {
            Op::Is => number == value,
            Op::IsNot => number != value,
            Op::Less => number < value,
            Op::Greater => number > value,
            Op::AtMost => number <= value,
            Op::AtLeast => number >= value,
            Op::Matches | Op::MatchesNot => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Open,
    Close,
    Op(Op),
    /// A field name, value or keyword, and whether any part of it was quoted.
    Text(String, bool),
}

impl Token {
    fn shown(&self) -> String {
        match self {
            Self::Open => "(".into(),
            Self::Close => ")".into(),
            Self::Op(op) => OPS
                .iter()
                .rfind(|(_, known)| known == op)
                .map_or("", |(text, _)| text)
                .into(),
            Self::Text(text, _) => format!("\"{}\"", excerpt(text, 60)),
        }
    }
}

/// Splits words into text, operator and parenthesis tokens. Quoted characters are always text.
fn tokens(words: &[Word]) -> Result<Vec<Token>, String> {
    let mut found = Vec::new();
    for word in words {
        let chars = &word.chars;
        let mut text: Option<(String, bool)> = None;
        // After a comparison operator, the value may contain any character except an unbalanced
        // closing parenthesis.
        let mut at = 0;
        let mut is_value = matches!(found.last(), Some(Token::Op(_)));
        let mut n_open = 0;
        while let Some(&(c, is_quoted)) = chars.get(at) {
            if text.is_none() && word.empty_quotes.contains(&at) {
                text = Some((String::new(), true));
            }
            let bare: String = chars[at..]
                .iter()
                .take(2)
                .take_while(|(_, quoted)| !quoted)
                .map(|(c, _)| c)
                .collect();
            let op = OPS
                .iter()
                .find(|(sign, _)| !is_value && bare.starts_with(sign));
            let token = match c {
                _ if is_quoted => None,
                '(' if !is_value => Some(Token::Open),
                ')' if n_open == 0 => Some(Token::Close),
                _ => op.map(|(_, op)| Token::Op(*op)),
            };
            if let Some(token) = token {
                found.extend(text.take().map(|(text, quoted)| Token::Text(text, quoted)));
                at += op.map_or(1, |(sign, _)| sign.len());
                is_value = matches!(token, Token::Op(_));
                found.push(token);
                continue;
            }
            match c {
                '(' if !is_quoted => n_open += 1,
                ')' if !is_quoted => n_open -= 1,
                _ => {}
            }
            let (known, quoted) = text.get_or_insert_with(Default::default);
            known.push(c);
            *quoted |= is_quoted;
            at += 1;
        }
        if text.is_none() && word.empty_quotes.contains(&at) {
            text = Some((String::new(), true));
        }
        found.extend(text.map(|(text, quoted)| Token::Text(text, quoted)));
    }
    if found.is_empty() {
        Err("nothing follows where: try where status=error".into())
    } else {
        Ok(found)
    }
}

/// Returns whether the last two words of an unfinished condition end in a field name, so that an
/// operator must follow.
pub(crate) fn ends_in_field(words: &[Word]) -> bool {
    match tokens(words).as_deref() {
        Ok([.., Token::Open, Token::Text(..)]) => true,
        Ok([.., Token::Text(before, false), Token::Text(..)]) => ["where", "and", "or", "not"]
            .iter()
            .any(|keyword| before.eq_ignore_ascii_case(keyword)),
        _ => false,
    }
}

struct Parser {
    /// The remaining tokens in reverse order, so that `pop` returns the next token.
    tokens: Vec<Token>,
    depth: usize,
}

impl Parser {
    fn word(&mut self, word: &str) -> bool {
        let is_wanted = matches!(self.tokens.last(), Some(Token::Text(text, false)) if text.eq_ignore_ascii_case(word));
        if is_wanted {
            self.tokens.pop();
        }
        is_wanted
    }

    fn any(&mut self) -> Result<Node, String> {
        let mut nodes = vec![self.all()?];
        while self.word("or") {
            nodes.push(self.all()?);
        }
        Ok(if nodes.len() == 1 {
            nodes.remove(0)
        } else {
            Node::Any(nodes)
        })
    }

    fn all(&mut self) -> Result<Node, String> {
        let mut nodes = vec![self.one()?];
        while self.word("and") {
            nodes.push(self.one()?);
        }
        Ok(if nodes.len() == 1 {
            nodes.remove(0)
        } else {
            Node::All(nodes)
        })
    }

    fn one(&mut self) -> Result<Node, String> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(format!(
                "the expression is nested more than {MAX_DEPTH} deep"
            ));
        }
        let node = if self.word("not") {
            Node::Not(Box::new(self.one()?))
        } else if self.tokens.last() == Some(&Token::Open) {
            self.tokens.pop();
            let node = self.any()?;
            if self.tokens.pop() != Some(Token::Close) {
                return Err("a parenthesis is not closed".into());
            }
            node
        } else {
            Node::Comparison(self.comparison()?)
        };
        self.depth -= 1;
        Ok(node)
    }

    fn comparison(&mut self) -> Result<Comparison, String> {
        let name = match self.tokens.pop() {
            Some(Token::Text(name, _)) => name,
            Some(token) => {
                return Err(format!(
                    "{} is not expected here; expected a field name",
                    token.shown()
                ));
            }
            None => return Err("the expression ends where a condition is expected".into()),
        };
        let field = field(&name)?;
        let op = match self.tokens.pop() {
            Some(Token::Op(op)) => op,
            _ => {
                return Err(format!(
                    "{name} needs an operator and a value; try {name}=… or {name}~…"
                ));
            }
        };
        let text = match self.tokens.pop() {
            Some(Token::Text(text, _)) => text,
            _ => return Err(format!("{name} needs a value after the operator")),
        };
        let value = value(&field, &name, op, text)?;
        Ok(Comparison { field, op, value })
    }
}

fn field(name: &str) -> Result<Field, String> {
    Ok(match name.to_ascii_lowercase().as_str() {
        "name" => Field::Name,
        "cid" => Field::Cid,
        "status" | "state" => Field::Status,
        "error" => Field::Error,
        "peer" => Field::Peer,
        "created" | "added" => Field::Created,
        "age" => Field::Age,
        "expires" => Field::Expires,
        "copies" | "replicas" => Field::Copies,
        "min" => Field::Min,
        "max" => Field::Max,
        "mode" => Field::Mode,
        "type" => Field::Type,
        "size" => Field::Size,
        lower if lower.starts_with("meta.") => Field::Meta(name["meta.".len()..].to_owned()),
        _ => {
            let known = FIELDS.map(|(name, _)| name).join(", ");
            return Err(format!(
                "there is no field \"{}\"; choose from {known}",
                excerpt(name, 40)
            ));
        }
    })
}

fn value(field: &Field, name: &str, op: Op, text: String) -> Result<Value, String> {
    let is_order = matches!(op, Op::Less | Op::Greater | Op::AtMost | Op::AtLeast);
    let is_match = matches!(op, Op::Matches | Op::MatchesNot);
    let shown = excerpt(&text, 60);
    let value = match field {
        Field::Created | Field::Expires if text != "never" => {
            let time = parse_date(&text).ok_or_else(|| {
                format!(
                    "\"{shown}\" is not a date: {name} takes 2026-01-31 or 2026-01-31T10:00:00Z"
                )
            })?;
            Value::Nanos(time.unix_nanos())
        }
        Field::Age => Value::Nanos(
            parse_span(&text)
                .map(|span| span.0)
                .filter(|nanos| *nanos >= 0)
                .ok_or_else(|| {
                    format!("\"{shown}\" is not a duration: {name} takes 30m, 12h, 7d")
                })?,
        ),
        Field::Copies | Field::Min | Field::Max => Value::Number(
            text.parse()
                .map_err(|_| format!("\"{shown}\" is not a number: {name} takes an integer"))?,
        ),
        Field::Size => Value::Number(
            parse_size(&text)
                .ok()
                .and_then(|size| i64::try_from(size).ok())
                .ok_or_else(|| {
                    format!("\"{shown}\" is not a size: {name} takes 4096, 10MB, 1.5GiB")
                })?,
        ),
        Field::Status => {
            let status = TrackerStatus::all()
                .find(|status| status.0 != 0 && status.name() == Some(&text.to_ascii_lowercase()));
            Value::Status(status.ok_or_else(|| {
                let known: Vec<_> = TrackerStatus::all()
                    .skip(1)
                    .filter_map(TrackerStatus::name)
                    .collect();
                format!(
                    "there is no status \"{shown}\"; choose from {}",
                    known.join(", ")
                )
            })?)
        }
        _ if is_match => return Ok(Value::Pattern(Box::new(expression(&text)?))),
        _ if is_order => {
            return Err(format!(
                "{name} is a text field; compare it with =, !=, ~ or !~"
            ));
        }
        _ => Value::Text(text),
    };
    if is_match || (is_order && matches!(value, Value::Status(_) | Value::Text(_))) {
        return Err(format!(
            "{name} cannot be compared by {}",
            Token::Op(op).shown()
        ));
    }
    Ok(value)
}

/// Parses a date with an optional time. The time zone defaults to UTC.
fn parse_date(text: &str) -> Option<Time> {
    let timestamp = match text.len() {
        10 => format!("{text}T00:00:00Z"),
        16 => format!("{}:00Z", text.replace(' ', "T")),
        19 => format!("{}Z", text.replace(' ', "T")),
        _ => text.to_owned(),
    };
    Time::parse_rfc3339(&timestamp).ok()
}

#[cfg(test)]
mod tests;
