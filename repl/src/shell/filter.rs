//! Parses and evaluates `where` expressions such as
//! `name~backup and (status=error or age>7d) and not peer=a`.
//!
//! This module performs no I/O. A filter also reports which data it needs (statuses, pins or both),
//! so that the caller can avoid unnecessary requests.
//!
//! Conditions have three values, as in SQL, and only a true one selects a pin. The parser turns
//! `a!=b` into `not a=b`, so the two cannot differ.

mod ambiguity;
mod certainty;
mod pushdown;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use cluster_types::api::failure::FAILED;
use cluster_types::go::time::Time;
use cluster_types::values::{find_peer, parse_size};
use cluster_types::{
    Cid, FileInfo, GlobalPinInfo, PeerId, Pin, PinInfoShort, PinMode, TrackerStatus, parse_span,
};
use ctl::lookup::labels::every_name;
use ctl::render::view::{Names, excerpt};
use regex::Regex;

pub(crate) use self::certainty::Responses;
use self::certainty::Truth;
use crate::shell::parse::Word;
use crate::shell::pipe::{InvalidPattern, expression};

/// Maximum nesting depth of parentheses and `not`.
const MAX_DEPTH: usize = 64;

/// The statuses that count as a copy.
const HELD: TrackerStatus = TrackerStatus::PINNED.union(TrackerStatus::SHARDED);

/// The name and description of each field that a condition can use.
pub(crate) const FIELDS: [(&str, &str); 15] = [
    (
        "name",
        "the name of the pin or, if it has none, of its file",
    ),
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
    /// It is never a negated operator.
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
    /// The refusal to remove the first pin whose match may not be meant.
    ambiguity: OnceLock<String>,
}

/// The names that the field `name` compares. Only `Pin` selects pins; see [`ambiguity`] for the
/// others.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NameOf<'a> {
    Pin,
    PinAndFile,
    /// Like `PinAndFile`, with `*` as a wildcard.
    Wildcards,
    /// One of the files that share a pin.
    Only(&'a str),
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
    pub(crate) fn parse(words: &[Word]) -> Result<Self, ParseError> {
        let mut tokens = tokens(words)?;
        tokens.reverse();
        let mut parser = Parser { tokens, depth: 0 };
        let node = parser.any()?;

        match parser.tokens.pop() {
            None => Ok(Self {
                node,
                ambiguity: OnceLock::new(),
            }),
            Some(token) => Err(token.unexpected("join conditions with and or with or")),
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
            if names.is_empty() {
                return false;
            }

            error = match find_peer(text, names) {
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

    /// Returns the statuses to request from the peer. `UNDEFINED` means all. The peer leaves out
    /// the rows with other statuses, so the set covers every row that a comparison reads.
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
                    .try_fold(TrackerStatus::UNDEFINED, |all, node| {
                        Some(all.union(walk(node)?))
                    }),
            }
        }

        let Some(mut wanted) = walk(&self.node) else {
            return TrackerStatus::UNDEFINED;
        };

        self.any(&mut |comparison| {
            wanted = match (&comparison.field, &comparison.value) {
                (Field::Status, Value::Status(status)) => wanted.union(*status),
                (Field::Error, _) => wanted.union(FAILED),
                (Field::Copies, _) => wanted.union(HELD),
                _ => wanted,
            };
            false
        });
        wanted
    }

    /// Returns whether a pin matches the filter.
    pub(crate) fn matches(&self, subject: &Subject<'_>) -> bool {
        if !evaluate(&self.node, subject, NameOf::Pin) {
            return false;
        }

        if self.ambiguity.get().is_none()
            && let Some(ambiguity) = self.ambiguity_of(subject)
        {
            self.ambiguity.get_or_init(|| ambiguity);
        }
        true
    }

    /// Returns why the pins that have matched so far must not be removed.
    pub(crate) fn ambiguity(&self) -> Option<&str> {
        self.ambiguity.get().map(String::as_str)
    }
}

/// Returns whether an expression is true of the statuses as they were reported.
fn evaluate(node: &Node, subject: &Subject<'_>, name_of: NameOf<'_>) -> bool {
    node.truth(&|comparison| comparison.evaluate(subject, name_of)) == Truth::True
}

impl Comparison {
    /// Compares one field. A size or a date that the pin lacks is unknown.
    fn evaluate(&self, subject: &Subject<'_>, name_of: NameOf<'_>) -> Truth {
        let Subject {
            pin,
            file,
            info,
            now,
            ..
        } = subject;
        let options = pin.map(|pin| &pin.options);
        let created = pin
            .map(|pin| pin.timestamp)
            .or(info.map(|info| info.created))
            .unwrap_or(Time::ZERO);

        let is_true = match &self.field {
            Field::Name => self.any_name(subject, name_of),
            Field::Size => match file.and_then(|file| file.size) {
                Some(size) => self.number(i64::try_from(size).unwrap_or(i64::MAX)),
                None => return Truth::Unknown,
            },
            Field::Cid => self.text(&subject.cid.to_string()),
            Field::Status | Field::Error => {
                info.is_some_and(|info| info.peer_map.values().any(|row| self.row(row)))
            }
            Field::Peer => self.any_allocation(subject),
            Field::Created | Field::Age if created.is_zero() => return Truth::Unknown,
            Field::Created => self.number(created.unix_nanos()),
            Field::Age => self.number(now.unix_nanos() - created.unix_nanos()),
            Field::Expires => self.expiry(options.map_or(Time::ZERO, |options| options.expire_at)),
            Field::Copies => {
                info.is_some_and(|info| self.number(n_replicas(info.peer_map.values())))
            }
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
                let value = metadata.and_then(|metadata| metadata.get(key));
                self.text(value.map_or("", String::as_str))
            }
        };
        is_true.into()
    }

    /// Compares the name of a pin. If it has none, one of the names that stand for it must match.
    fn any_name(&self, subject: &Subject<'_>, name_of: NameOf<'_>) -> bool {
        if let NameOf::Only(name) = name_of {
            return self.text(name);
        }

        let mut names = match subject.pin {
            Some(pin) if pin.options.name.is_empty() || name_of != NameOf::Pin => {
                every_name(pin, subject.file)
            }
            Some(pin) => vec![pin.options.name.clone()],
            None => Vec::new(),
        };
        if names.is_empty() {
            names.push(
                subject
                    .info
                    .map(|info| info.name.clone())
                    .unwrap_or_default(),
            );
        }

        let matches = |name: &String| {
            self.text(name) || name_of == NameOf::Wildcards && self.value.matches_as_glob(name)
        };
        names.iter().any(matches)
    }

    /// Compares the status or the error of one peer.
    fn row(&self, row: &PinInfoShort) -> bool {
        match self.value {
            Value::Status(wanted) => row.status.0 & wanted.0 != 0,
            _ => !row.error.is_empty() && self.text(&row.error),
        }
    }

    /// Compares the names and IDs of the allocated peers. One must match.
    fn any_allocation(&self, subject: &Subject<'_>) -> bool {
        let Subject {
            pin, info, names, ..
        } = subject;
        let is_wanted = |peer: &PeerId| {
            names.get(peer).is_some_and(|name| self.text(name)) || self.text(&peer.to_string())
        };

        let allocations = pin
            .map(|pin| &pin.allocations)
            .or(info.map(|info| &info.allocations));
        match allocations.and_then(Option::as_deref) {
            // A pin without allocations is pinned on every peer.
            None | Some([]) => names.keys().any(is_wanted),
            Some(peers) => peers.iter().any(is_wanted),
        }
    }

    /// Compares an expiry time, which is zero if the pin never expires.
    fn expiry(&self, at: Time) -> bool {
        match self.value {
            // The only text value that `expires` accepts is "never".
            Value::Text(_) => at.is_zero(),
            _ => !at.is_zero() && self.number(at.unix_nanos()),
        }
    }

    /// Returns whether `text` equals the comparison's value or matches its regular expression.
    fn text(&self, text: &str) -> bool {
        match &self.value {
            Value::Text(value) => text == value,
            Value::Pattern(value) => value.is_match(text),
            _ => false,
        }
    }

    fn number(&self, number: i64) -> bool {
        let (Value::Number(value) | Value::Nanos(value)) = self.value else {
            return false;
        };

        match self.op {
            Op::Is => number == value,
            Op::Less => number < value,
            Op::Greater => number > value,
            Op::AtMost => number <= value,
            Op::AtLeast => number >= value,
            Op::IsNot | Op::Matches | Op::MatchesNot => false,
        }
    }
}

/// Counts the peers that have pinned the content.
fn n_replicas<'a>(rows: impl Iterator<Item = &'a PinInfoShort>) -> i64 {
    rows.map(|row| i64::from(row.status.0 & HELD.0 != 0)).sum()
}

/// Why the words after `where` are no condition. `name` is a field as the user has typed it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseError {
    #[error("nothing follows where: try where status=error")]
    Empty,
    #[error("{token} is not expected here; {advice}")]
    Unexpected { token: String, advice: &'static str },
    #[error("the expression ends where a condition is expected")]
    Unfinished,
    #[error("the expression is nested more than {MAX_DEPTH} deep")]
    TooDeep,
    #[error("a parenthesis is not closed")]
    Unclosed,
    #[error("{name} needs an operator and a value; try {name}=… or {name}~…")]
    NoOperator { name: String },
    #[error("{name} needs a value after the operator")]
    NoValue { name: String },
    #[error("there is no {what} \"{shown}\"; choose from {}", .known.join(", "))]
    Unknown {
        what: &'static str,
        shown: String,
        known: Vec<&'static str>,
    },
    #[error("\"{shown}\" is not {kind}: {name} takes {examples}")]
    InvalidValue {
        name: String,
        shown: String,
        kind: &'static str,
        examples: &'static str,
    },
    #[error("{name} is a text field; compare it with =, !=, ~ or !~")]
    UnorderedText { name: String },
    #[error("{name} cannot be compared by {sign}")]
    WrongOperator { name: String, sign: String },
    #[error(transparent)]
    Pattern(#[from] InvalidPattern),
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
    fn unexpected(&self, advice: &'static str) -> ParseError {
        let token = self.shown();
        ParseError::Unexpected { token, advice }
    }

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
fn tokens(words: &[Word]) -> Result<Vec<Token>, ParseError> {
    let mut found = Vec::new();
    for word in words {
        split_word(word, &mut found);
    }

    if found.is_empty() {
        Err(ParseError::Empty)
    } else {
        Ok(found)
    }
}

/// Appends the tokens of one word to those that were `found` before it.
fn split_word(word: &Word, found: &mut Vec<Token>) {
    // The text token that is being read, and whether a part of it was quoted.
    let mut text: Option<(String, bool)> = None;
    // After a comparison operator, the value may contain any character except an unbalanced
    // closing parenthesis.
    let mut is_value = matches!(found.last(), Some(Token::Op(_)));
    let mut n_open = 0;

    let mut at = 0;
    loop {
        if text.is_none() && word.empty_quotes.contains(&at) {
            text = Some((String::new(), true));
        }
        let Some(&(c, is_quoted)) = word.chars.get(at) else {
            break;
        };

        let sign = match c {
            _ if is_quoted => None,
            ')' if n_open == 0 => Some((Token::Close, 1)),
            _ if is_value => None,
            '(' => Some((Token::Open, 1)),
            _ => operator(&word.chars[at..]),
        };
        if let Some((token, n_chars)) = sign {
            found.extend(text.take().map(|(text, quoted)| Token::Text(text, quoted)));
            is_value = matches!(token, Token::Op(_));
            found.push(token);
            at += n_chars;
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

    found.extend(text.map(|(text, quoted)| Token::Text(text, quoted)));
}

/// Returns the unquoted operator with which `chars` start, and its length.
fn operator(chars: &[(char, bool)]) -> Option<(Token, usize)> {
    let bare: String = chars
        .iter()
        .take(2)
        .take_while(|(_, quoted)| !quoted)
        .map(|(c, _)| c)
        .collect();
    let (sign, op) = OPS.iter().find(|(sign, _)| bare.starts_with(sign))?;
    Some((Token::Op(*op), sign.len()))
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
    /// Consumes the next token if it is the unquoted keyword `word`.
    fn word(&mut self, word: &str) -> bool {
        let is_wanted = match self.tokens.last() {
            Some(Token::Text(text, false)) => text.eq_ignore_ascii_case(word),
            _ => false,
        };
        if is_wanted {
            self.tokens.pop();
        }
        is_wanted
    }

    fn any(&mut self) -> Result<Node, ParseError> {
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

    fn all(&mut self) -> Result<Node, ParseError> {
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

    fn one(&mut self) -> Result<Node, ParseError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(ParseError::TooDeep);
        }

        let node = if self.word("not") {
            Node::Not(Box::new(self.one()?))
        } else if self.tokens.last() == Some(&Token::Open) {
            self.tokens.pop();
            let node = self.any()?;
            if self.tokens.pop() != Some(Token::Close) {
                return Err(ParseError::Unclosed);
            }
            node
        } else {
            self.comparison()?
        };

        self.depth -= 1;
        Ok(node)
    }

    fn comparison(&mut self) -> Result<Node, ParseError> {
        let name = match self.tokens.pop() {
            Some(Token::Text(name, _)) => name,
            Some(token) => {
                return Err(token.unexpected("expected a field name"));
            }
            None => return Err(ParseError::Unfinished),
        };
        let field = field(&name)?;

        let Some(Token::Op(op)) = self.tokens.pop() else {
            return Err(ParseError::NoOperator { name });
        };

        let Some(Token::Text(text, _)) = self.tokens.pop() else {
            return Err(ParseError::NoValue { name });
        };

        let value = value(&field, &name, op, text)?;
        let compare = |op| Node::Comparison(Comparison { field, op, value });
        Ok(match op {
            Op::IsNot => Node::Not(Box::new(compare(Op::Is))),
            Op::MatchesNot => Node::Not(Box::new(compare(Op::Matches))),
            op => compare(op),
        })
    }
}

fn field(name: &str) -> Result<Field, ParseError> {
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
            return Err(ParseError::Unknown {
                what: "field",
                shown: excerpt(name, 40),
                known: FIELDS.map(|(name, _)| name).into(),
            });
        }
    })
}

/// Parses the value of a comparison, and checks that the field, typed as `name`, supports the
/// operator.
fn value(field: &Field, name: &str, op: Op, text: String) -> Result<Value, ParseError> {
    let is_order = matches!(op, Op::Less | Op::Greater | Op::AtMost | Op::AtLeast);
    let is_match = matches!(op, Op::Matches | Op::MatchesNot);
    let invalid = |kind, examples| ParseError::InvalidValue {
        name: name.into(),
        shown: excerpt(&text, 60),
        kind,
        examples,
    };

    let value = match field {
        Field::Created | Field::Expires if text != "never" => {
            let time = parse_date(&text)
                .ok_or_else(|| invalid("a date", "2026-01-31 or 2026-01-31T10:00:00Z"))?;
            Value::Nanos(time.unix_nanos())
        }
        Field::Age => {
            let nanos = parse_span(&text)
                .map(|span| span.0)
                .filter(|nanos| *nanos >= 0);
            Value::Nanos(nanos.ok_or_else(|| invalid("a duration", "30m, 12h, 7d"))?)
        }
        Field::Copies | Field::Min | Field::Max => Value::Number(
            text.parse()
                .map_err(|_| invalid("a number", "an integer"))?,
        ),
        Field::Size => {
            let size = parse_size(&text)
                .ok()
                .and_then(|size| i64::try_from(size).ok());
            Value::Number(size.ok_or_else(|| invalid("a size", "4096, 10MB, 1.5GiB"))?)
        }
        Field::Status => Value::Status(parse_status(&text)?),
        _ if is_match => return Ok(Value::Pattern(Box::new(expression(&text)?))),
        _ if is_order => {
            return Err(ParseError::UnorderedText { name: name.into() });
        }
        _ => Value::Text(text),
    };

    if is_match || (is_order && matches!(value, Value::Status(_) | Value::Text(_))) {
        return Err(ParseError::WrongOperator {
            name: name.into(),
            sign: Token::Op(op).shown(),
        });
    }
    Ok(value)
}

fn parse_status(text: &str) -> Result<TrackerStatus, ParseError> {
    let name = text.to_ascii_lowercase();
    let status = TrackerStatus::all().find(|status| status.0 != 0 && status.name() == Some(&name));

    status.ok_or_else(|| ParseError::Unknown {
        what: "status",
        shown: excerpt(text, 60),
        known: TrackerStatus::all()
            .skip(1)
            .filter_map(TrackerStatus::name)
            .collect(),
    })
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
mod property;
#[cfg(test)]
mod tests;
