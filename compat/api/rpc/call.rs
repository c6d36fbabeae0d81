//! Parses the arguments, options and body of an RPC request. Error messages match `go-ipfs-cmds`.

use std::time::Duration;

use bytes::Bytes;
use cluster_http::admission;
use cluster_http::conn::{Request, RequestBody};
use cluster_http::long_query;
use cluster_http::multipart::{Multipart, is_multipart};
use cluster_types::byte_text;
use cluster_types::go::query::{Query, parse_switch};
use cluster_types::go::quote::quote;
use cluster_types::go::time::Duration as GoDuration;
use cluster_types::rpc::Failure;
use cluster_types::rpc::encoder::Encoder;
use http::header::{CONTENT_TYPE, HeaderMap};
use tokio::time::Instant;

use super::signature::{ArgKind, GLOBAL, Kind, Opt, Signature, Treatment};
use crate::{self as api, EntryKind, Upload as _};

/// Maximum total size of the arguments in a request body, which is about 250,000 CIDs.
pub const MAX_BODY_ARG_BYTES: usize = 16 << 20;

/// The only option whose value is a path, and therefore has the form of [`byte_text`].
const PATH_OPTION: &str = "to-files";

/// A parsed RPC request.
pub struct Call {
    /// The positional arguments, in the form of [`byte_text`], because they can be paths.
    pub args: Vec<String>,
    options: Vec<(&'static str, String)>,
    /// The request headers.
    pub headers: HeaderMap,
    /// The request body, which has not been read yet.
    pub body: RequestBody,
    /// Deadline of the call, derived from its `timeout` option.
    pub deadline: Option<Instant>,
}

/// The files in the multipart body of a request.
pub type Files = Multipart<RequestBody>;

/// Why a request does not match the signature of its command. It is reported with status 400.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The body lacks the file argument with this name.
    #[error("file argument '{0}' is required")]
    MissingFile(&'static str),
    /// The argument with this name is missing.
    #[error("argument {} is required", quote(.0))]
    MissingArgument(&'static str),
    /// An option that is no list has several values.
    #[error("expected key {} to have only a single value, received [{}]", .0, .1.join(" "))]
    Repeated(&'static str, Vec<String>),
    /// An option is given under two of its names.
    #[error("duplicate command options were provided ({} and {})", quote(.0), quote(.1))]
    Duplicate(String, String),
    /// An option that is not implemented has another value than its default.
    #[error("option {} is not supported with the value {}; leave it out", quote(.0), quote(.1))]
    Unsupported(&'static str, String),
    /// A value does not have the type of its option.
    #[error("could not convert {} to type \"{kind}\" (for option \"-{key}\")", describe(.value))]
    WrongType {
        /// The name by which the request gives the option.
        key: String,
        /// The value in the request.
        value: String,
        /// Go's name of the type.
        kind: &'static str,
    },
}

fn describe(value: &str) -> String {
    if value.is_empty() {
        "empty value".to_owned()
    } else {
        format!("value {}", quote(value))
    }
}

impl Call {
    /// Parses a request for a command.
    pub fn parse(
        signature: &Signature,
        arg: Option<&str>,
        request: Request,
    ) -> Result<Self, ParseError> {
        let raw_query = long_query::of(&request);
        let mut query = Query::parse(&raw_query);
        let paths = Query::parse_paths(&raw_query);
        query.remove(PATH_OPTION);
        for path in paths.get_all(PATH_OPTION) {
            query.add(PATH_OPTION, path);
        }
        let options = options(signature, &query)?;

        let (head, body) = request.into_parts();
        let mut args: Vec<String> = arg.map(str::to_owned).into_iter().collect();
        args.extend(paths.get_all("arg").map(str::to_owned));
        check_required_args(signature, args.len(), &head.headers)?;

        Ok(Self {
            args,
            options,
            headers: head.headers,
            body,
            deadline: None,
        })
    }

    /// Returns the value of an option, its default, or an empty string if it has neither.
    pub fn text(&self, name: &str) -> &str {
        self.options
            .iter()
            .find(|(known, _)| *known == name)
            .map_or("", |(_, value)| value.as_str())
    }

    /// Returns whether an option was given or has a default.
    pub fn has(&self, name: &str) -> bool {
        self.options.iter().any(|(known, _)| *known == name)
    }

    /// Returns a boolean option, or `None` if it was not given and has no default.
    pub fn optional_flag(&self, name: &str) -> Option<bool> {
        self.options
            .iter()
            .find(|(known, _)| *known == name)
            .and_then(|(_, value)| parse_switch(value))
    }

    /// Returns a boolean option, or false if it was not given and has no default.
    pub fn flag(&self, name: &str) -> bool {
        self.optional_flag(name).unwrap_or(false)
    }

    /// Returns the value of the request option `name` as an integer.
    pub fn number(&self, name: &str) -> Option<i64> {
        self.options
            .iter()
            .find(|(known, _)| *known == name)
            .and_then(|(_, value)| parse_int(value))
    }

    /// Returns whether the client waits for `100 Continue` before it sends the body.
    pub fn expects_continue(&self) -> bool {
        self.headers.contains_key(http::header::EXPECT)
    }

    /// Returns whether the call must use only local data.
    pub fn is_offline(&self) -> bool {
        self.flag("offline") || self.flag("local")
    }

    /// Refuses a call whose `encoding` option asks for anything but JSON.
    pub fn require_json(&self) -> Result<(), Failure> {
        match self.text("encoding") {
            "" | "json" => Ok(()),
            name @ ("text" | "textnl" | "xml") => Err(Failure::request(format!(
                "option \"encoding\" is not supported with the value \"{name}\" for this \
                 command; use json"
            ))),
            name => Err(Failure::request(format!("invalid encoding: {name}"))),
        }
    }

    /// Returns the `timeout` option, or an error if it is not a valid duration.
    pub fn timeout(&self) -> Result<Option<Duration>, Failure> {
        if !self.has("timeout") {
            return Ok(None);
        }

        let limit = GoDuration::parse(self.text("timeout"))
            .map_err(|cause| Failure::request(cause.to_string()))?;
        Ok(Some(limit.to_std()))
    }

    /// Returns the CID encoder that the `cid-base` and `upgrade-cidv0-in-output` options select.
    pub fn encoder(&self) -> Result<Encoder, Failure> {
        Encoder::new(
            self.text("cid-base"),
            self.optional_flag("upgrade-cidv0-in-output"),
        )
    }

    /// Opens the multipart body of the request.
    pub fn files(self) -> Result<Files, Failure> {
        let (files, _) = Multipart::new(&self.headers, self.body).map_err(Failure::request)?;
        Ok(files.charged())
    }

    /// Reads the first file of the body, or no bytes if it has none. `what` names the file in the
    /// error for exceeding `limit`.
    pub async fn file(self, what: &str, limit: usize) -> Result<Bytes, Failure> {
        let mut files = self.files()?;
        while let Some(entry) = files.next_entry().await.map_err(failed)? {
            if entry.kind == EntryKind::File {
                let error_message = || format!("{what} has at most {limit} bytes");
                return content(&mut files, limit, error_message).await;
            }
        }
        Ok(Bytes::new())
    }

    /// Takes the positional arguments: those of the URL, and then those of the body.
    pub async fn take_args(&mut self) -> Result<Vec<String>, Failure> {
        let mut args = std::mem::take(&mut self.args);
        let body = std::mem::replace(&mut self.body, RequestBody::from(Bytes::new()));
        args.extend(body_args(&self.headers, body).await?);
        Ok(args)
    }
}

/// Returns the lines of the first file in a multipart body, without blank ones. Kubo's command line
/// sends the first line of its standard input in the URL, and the others this way.
pub async fn body_args(headers: &HeaderMap, body: RequestBody) -> Result<Vec<String>, Failure> {
    if !is_multipart(headers) || body.is_empty() {
        return Ok(Vec::new());
    }

    let (mut files, _) = Multipart::new(headers, body).map_err(Failure::new)?;
    let Some(entry) = files.next_entry().await.map_err(failed)? else {
        return Ok(Vec::new());
    };
    if entry.kind != EntryKind::File {
        let path = String::from_utf8_lossy(&entry.path);
        return Err(Failure::new(format!("{path} is no file")));
    }

    let error_message = || format!("more than {MAX_BODY_ARG_BYTES} bytes of arguments");
    let text = content(&mut files, MAX_BODY_ARG_BYTES, error_message).await?;

    let text = byte_text::from_bytes(&text);
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    Ok(lines.map(str::to_owned).collect())
}

/// Checks that each required argument is among the `n_args` of the URL, or can be in the body.
fn check_required_args(
    signature: &Signature,
    n_args: usize,
    headers: &HeaderMap,
) -> Result<(), ParseError> {
    let is_form = headers
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"multipart/form-data"));
    let required = signature.args.iter().filter(|arg| arg.required);
    let n_texts = required
        .clone()
        .filter(|arg| arg.kind != ArgKind::File)
        .count();

    for (at, wanted) in required.enumerate() {
        match wanted.kind {
            ArgKind::File if !is_form => {
                return Err(ParseError::MissingFile(wanted.name));
            }
            ArgKind::File => {}
            ArgKind::TextOrBody if is_form && at < n_texts => {}
            ArgKind::Text | ArgKind::TextOrBody => {
                if n_args <= at {
                    return Err(ParseError::MissingArgument(wanted.name));
                }
            }
        }
    }
    Ok(())
}

/// Reads the current part of a multipart body. If it exceeds `limit` bytes, the callback supplies
/// the error message.
pub async fn content(
    files: &mut Files,
    limit: usize,
    error_message: impl FnOnce() -> String,
) -> Result<Bytes, Failure> {
    let data = admission::read_part(files, limit).await.map_err(failed)?;
    data.ok_or_else(|| Failure::new(error_message()))
}

/// Converts an error from reading a multipart body to an RPC failure.
pub fn failed(cause: api::Error) -> Failure {
    Failure::new(cause.message)
}

/// Parses an integer whose prefix selects the base, as in Go: `0x`, `0b`, and `0o` or `0` for
/// octal.
pub(super) fn parse_int(text: &str) -> Option<i64> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text),
    };

    let digits = digits.to_ascii_lowercase();
    let (digits, radix) = split_radix(&digits);
    let magnitude = u64::from_str_radix(digits, radix).ok()?;
    i64::try_from(sign * i128::from(magnitude)).ok()
}

/// Returns the digits after the prefix of a lower-case number, and the base that it selects.
fn split_radix(number: &str) -> (&str, u32) {
    for (prefix, radix) in [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)] {
        if let Some(digits) = number.strip_prefix(prefix)
            && !digits.is_empty()
        {
            return (digits, radix);
        }
    }
    (number, 10)
}

/// Validates the options in a query, keys them by canonical name, and adds the defaults of absent
/// options.
pub(super) fn options(
    signature: &Signature,
    query: &Query,
) -> Result<Vec<(&'static str, String)>, ParseError> {
    let mut found: Vec<(&'static str, String)> = Vec::new();
    for (key, _) in query.iter() {
        let mut declared = signature.options.iter().chain(GLOBAL);
        let Some(option) = declared.find(|option| option.names.contains(&key)) else {
            continue;
        };
        let name = option.names[0];
        if found.iter().any(|(known, _)| *known == name) {
            continue;
        }

        let values: Vec<&str> = query.get_all(key).collect();
        if values.len() > 1 && option.kind != Kind::Texts {
            let values = values.into_iter().map(str::to_owned).collect();
            return Err(ParseError::Repeated(name, values));
        }

        let value = values.first().copied().unwrap_or_default();
        check(option, key, value)?;
        if option.treatment == Treatment::Unsupported && !is_default(option, value) {
            return Err(ParseError::Unsupported(name, value.to_owned()));
        }

        found.push((name, values.join(",")));
    }

    for option in signature.options {
        let name = option.names[0];
        if !option.default.is_empty() && !found.iter().any(|(known, _)| *known == name) {
            found.push((name, option.default.to_owned()));
        }
    }
    Ok(found)
}

fn is_default(option: &Opt, value: &str) -> bool {
    match option.kind {
        Kind::Bool => parse_switch(value) == Some(option.default == "true"),
        _ => value == option.default,
    }
}

/// Checks that `value` has the type of `option`. `key` is the name that the request used.
fn check(option: &Opt, key: &str, value: &str) -> Result<(), ParseError> {
    let (kind, is_valid) = match option.kind {
        Kind::Bool => ("bool", parse_switch(value).is_some()),
        Kind::Int => (
            "int",
            parse_int(value).is_some_and(|number| i32::try_from(number).is_ok()),
        ),
        Kind::Int64 => ("int64", parse_int(value).is_some()),
        Kind::Uint => (
            "uint",
            parse_int(value).is_some_and(|number| u32::try_from(number).is_ok()),
        ),
        Kind::Text | Kind::Texts => ("string", true),
    };
    if is_valid {
        return Ok(());
    }

    Err(ParseError::WrongType {
        key: key.to_owned(),
        value: value.to_owned(),
        kind,
    })
}
