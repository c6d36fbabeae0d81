//! Scoped API tokens: the `token` commands, and the token that ctl itself sends.

use std::io::Read as _;

use args::declare::{command, group};
use args::table::{Argument, Command, Flag, Values};
use cluster_types::api::phrases::OPEN_API;
use cluster_types::go::time::Time;
use cluster_types::{
    CreatedToken, ListedToken, QuotaChange, TOKEN_PREFIX, Token, TokenRequest, check_token_name,
    parse_quota, text, token_id_of,
};
use serde::Serialize;

use super::space::usage_of;
use crate::answer::{Cell, Rows};
use crate::escape::quote;
use crate::output::format::{Lines, Text, put, put_line};
use crate::output::{Failure, Output};
use crate::request::Request;

/// Maximum size of a token file. The API refuses longer headers by default.
const MAX_FILE_BYTES: usize = 8192;

/// Declares the `token` command and its subcommands.
pub(crate) fn command_group() -> Command {
    let create = command(
        "create",
        "[name]",
        "Create a token and print its secret",
        "
The token works on the REST API, the IPFS proxy and the pinning service of every Rust
peer that trusts the contacted one. Its secret is printed once and cannot be shown again.

Each scope includes those above it:
  read   read pins, content and the state of the cluster
  add    add content and create pins, but never remove or shorten a pin
  write  change and remove pins
  admin  manage peers, tokens and the IPFS daemons

A token with the scope own adds pins, and sees and removes only its own. It can have
a quota, which belongs to its name.
A token with --publish can only publish, list and roll back the given names.
",
        vec![
            Flag::string(
                "name, n",
                "Name of the token in logs and events, in place of the argument",
                "",
            ),
            Flag::string(
                "scope",
                "own, read, add, write or admin (required without --publish)",
                "",
            ),
            Flag::list(
                "publish",
                "A name that the token may publish, in place of a scope. Can be repeated",
            ),
            Flag::string(
                "expire-in",
                "Lifetime, for example 12h or 30d. Default: until it is revoked",
                "",
            ),
            Flag::string(
                "quota",
                "How much a token with the scope own may store, for example 5GB",
                "",
            ),
        ],
    )
    .taking(&[Argument::Text]);

    let ls = command(
        "ls",
        " ",
        "List the tokens",
        "\nLists all tokens with their scopes, states and creators, without their secrets.\n",
        vec![],
    );
    let revoke = command(
        "revoke",
        "<name, id or secret>",
        "Revoke a token",
        "\nThe token stops working on running peers within seconds, and on offline peers when \
         they return.\nIts running requests end too. Its pins stay until \"pin release\" ends them.\n",
        vec![],
    ).taking(&[Argument::Token]);
    let quota = command(
        "quota",
        "<name> <size|none>",
        "Set or lift the quota of a token with the scope own",
        "
The quota limits the size of the token's pins, each counted once, on all peers and at
once. A lower quota removes nothing. \"du\" shows what each guest uses.
",
        vec![],
    )
    .taking(&[Argument::Token, Argument::Text]);

    group(
        "token",
        "Manage scoped API tokens",
        vec![create, ls, quota, revoke],
    )
}

/// Runs the `token create` command.
pub(crate) async fn create(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let name = new_name(request)?;
    let flag = |name: &str| request.flags.string(name);
    let names = request.flags.list("publish");
    if !names.is_empty() && !flag("scope").is_empty() {
        return Err(Failure::new(
            "",
            "a token has either --scope or --publish; give one of them",
        ));
    }

    let is_own = flag("scope") == cluster_types::OWN_SCOPE;
    let scope = if names.is_empty() && !is_own {
        flag("scope")
    } else {
        "read"
    };
    if scope.is_empty() {
        let cause = format!(
            "say what the token may do: \"token create {} --scope add\" (or own, read, write, \
             admin), or --publish SITE in place of --scope",
            quote(&name)
        );
        return Err(Failure::new("", cause));
    }

    let wanted = TokenRequest::parse(&name, scope, flag("expire-in"));
    let wanted = wanted.map_err(|cause| Failure::new("", cause))?;

    let has_quota = request.flags.is_set("quota");
    if has_quota && !is_own {
        return Err(Failure::new("", "--quota needs --scope own"));
    }

    let client = &request.client;
    let created = if !names.is_empty() {
        client
            .create_token_for_names(&wanted.name, names, wanted.expire_in)
            .await?
    } else if has_quota {
        let quota_bytes = parse_quota(flag("quota")).map_err(|cause| Failure::new("", cause))?;
        client
            .create_guest(&wanted.name, wanted.expire_in, quota_bytes)
            .await?
    } else if is_own {
        client
            .create_own_token(&wanted.name, wanted.expire_in)
            .await?
    } else {
        client.create_token(&wanted).await?
    };

    if let Err(failure) = output.show(&created) {
        // A stage of the shell, such as `head`, also stops after it has taken the secret.
        if !output.is_shell() {
            withdraw(request, &created.details, output).await;
        }
        return Err(failure);
    }
    if output.is_for_person() && created.warning == OPEN_API {
        output.note(
            "For other machines, open a port that asks for tokens, if you have not yet: \
             ipfs-cluster-service config set api.remote.listen_multiaddress /ip4/0.0.0.0/tcp/9093. \
             This port asks for none.",
        );
    } else {
        warn(output, &created.warning);
    }
    Ok(())
}

/// Revokes a new token whose secret could not be printed.
pub(crate) async fn withdraw(request: &Request<'_>, token: &Token, output: &mut Output<'_>) {
    let Token { id, name, .. } = token;
    let outcome = match request.client.revoke_token(id).await {
        Ok(_) => "so the token is revoked. Create it again".to_owned(),
        Err(cause) => format!(
            "and revoking it failed: {}. Run \"token revoke {id}\"",
            cause.message
        ),
    };
    output.note(&format!(
        "The secret of the token {name:?} could not be printed, {outcome}."
    ));
}

/// Returns the name of a new token, which is either the argument or the value of `--name`.
fn new_name(request: &Request<'_>) -> Result<String, Failure> {
    match (request.args, request.flags.string("name")) {
        ([_], "") => Ok(request.arg(0)),
        ([], name) if !name.is_empty() => Ok(name.to_owned()),
        _ => Err(Failure::new(
            "",
            "usage: token create NAME --scope own|read|add|write|admin [--expire-in 30d]",
        )),
    }
}

/// Runs the `token ls` command.
pub(crate) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.list(Some(&request.client.listed_tokens().await?))
}

/// Runs the `token quota` command.
pub(crate) async fn quota(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let name = request.arg(0);
    if request.args.len() != 2 || name.is_empty() {
        return Err(Failure::new(
            "",
            "usage: token quota NAME 5GB, or token quota NAME none; \"du\" shows the quotas",
        ));
    }

    check_token_name(&name).map_err(|cause| Failure::new("", cause))?;
    let quota_bytes = parse_quota(&request.arg(1)).map_err(|cause| Failure::new("", cause))?;
    let change = request.client.set_quota(&name, quota_bytes).await?;
    output.show(&change)?;
    warn(output, &change.warning);
    Ok(())
}

/// Runs the `token revoke` command.
pub(crate) async fn revoke(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let given = request.arg(0);
    if request.args.len() != 1 || given.is_empty() {
        return Err(Failure::new(
            "",
            "token revoke takes the name, the id or the secret of one token",
        ));
    }

    // Only the list has the full scopes. It is read first, because a token can revoke itself, and
    // its failure must not prevent the revocation.
    let listed = request.client.listed_tokens().await.unwrap_or_default();

    // If the user gave a secret or a link, send only the token ID in it, because a reverse proxy
    // may log the URL path.
    let id = given.split('/').find_map(token_id_of);
    let revocation = request.client.revoke_token(id.unwrap_or(&given)).await?;

    let revoked = revocation.revoked.into_iter().map(|details| {
        let token = listed.iter().find(|token| token.details.id == details.id);
        let scope = token.map_or_else(|| "unknown".to_owned(), scope);
        RevokedToken { details, scope }
    });
    output.list(Some(&revoked.collect::<Vec<_>>()))?;
    warn(output, &revocation.warning);
    Ok(())
}

/// Why no token could be read. No message quotes a token or the content of its file.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TokenError {
    #[error("both a token and a token file are given; use one of them")]
    Both,
    #[error("a token was given in place of a file name; use --token or CLUSTER_TOKEN")]
    TokenAsPath,
    #[error("cannot read the token file {0:?}: {1}")]
    Unreadable(String, std::io::Error),
    #[error("the token file {0:?}: {1}")]
    Encoding(String, &'static str),
    #[error("the token file {0:?} must hold one token and nothing else")]
    NotOneToken(String),
}

/// Returns the token that `--token` or `--token-file` gives, or an empty string. A flag takes
/// precedence over the environment variable of the other flag.
pub(crate) fn given(globals: &Values) -> Result<String, TokenError> {
    let [token, file] =
        ["token", "token-file"].map(|flag| (globals.string(flag), globals.is_argument(flag)));
    choose(token, file)
}

/// Returns the token that `CLUSTER_TOKEN` or `CLUSTER_TOKEN_FILE` gives, or an empty string.
/// Performs blocking I/O.
pub fn from_env() -> Result<String, TokenError> {
    let [token, path] =
        ["CLUSTER_TOKEN", "CLUSTER_TOKEN_FILE"].map(|name| std::env::var(name).unwrap_or_default());
    choose((&token, false), (&path, false))
}

/// Chooses between a token and the path of a token file. Each comes with whether it is from a flag,
/// which takes precedence over the environment.
fn choose(
    (token, has_token_flag): (&str, bool),
    (path, has_file_flag): (&str, bool),
) -> Result<String, TokenError> {
    if has_token_flag == has_file_flag && !token.is_empty() && !path.is_empty() {
        return Err(TokenError::Both);
    }

    if has_file_flag || (!has_token_flag && !path.is_empty()) {
        read_file(path)
    } else {
        Ok(token.to_owned())
    }
}

/// Reads a token from a file. Performs blocking I/O.
pub(crate) fn read_file(path: &str) -> Result<String, TokenError> {
    let mut bytes = Vec::new();
    let limit = MAX_FILE_BYTES as u64 + 1;
    let read = std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    if let Err(cause) = read {
        return Err(if path.starts_with(TOKEN_PREFIX) {
            TokenError::TokenAsPath
        } else {
            TokenError::Unreadable(path.into(), cause)
        });
    }

    let is_complete = bytes.len() <= MAX_FILE_BYTES;
    let bytes = text::to_utf8(bytes);
    text::check_start(&bytes).map_err(|cause| TokenError::Encoding(path.into(), cause))?;

    let token = bytes.trim_ascii();
    if !is_complete || token.is_empty() || !token.iter().all(u8::is_ascii_graphic) {
        return Err(TokenError::NotOneToken(path.into()));
    }

    Ok(String::from_utf8_lossy(token).into_owned())
}

fn warn(output: &mut Output<'_>, warning: &str) {
    if !warning.is_empty() {
        output.note(&format!("Warning: {}", text::one_line(warning)));
    }
}

fn expiry(token: &Token) -> String {
    token
        .expires_at
        .map_or("never".to_owned(), |at| at.truncate_to_secs().to_string())
}

fn line(token: &Token, scope: &str, state: &str) -> String {
    let Token { id, name, .. } = token;
    let expiry = expiry(token);
    format!("{id} | {name} | {scope} | {state} | Expires: {expiry}")
}

/// The table columns of a token. Only a [`ListedToken`] has the last one.
const COLUMNS: [&str; 6] = ["name", "scope", "state", "expires", "id", "creator"];

fn cells(token: &Token, scope: &str, state: &str) -> Vec<Cell> {
    [&token.name, scope, state, &expiry(token), &token.id]
        .map(Cell::text)
        .into()
}

fn scope(token: &ListedToken) -> String {
    match &token.publish[..] {
        [] if !token.share.is_empty() => format!("share {}", token.share),
        [] if token.own => cluster_types::OWN_SCOPE.to_owned(),
        [] => token.details.scope.to_string(),
        names => format!("publish {}", names.join(",")),
    }
}

fn creator(token: &ListedToken) -> &str {
    if token.created_by.is_empty() {
        "unknown"
    } else {
        &token.created_by
    }
}

/// A revoked token, with its scope as `token ls` shows it. Its JSON is the peer's response.
#[derive(Serialize)]
#[serde(transparent)]
struct RevokedToken {
    details: Token,
    #[serde(skip)]
    scope: String,
}

impl Text for RevokedToken {
    fn text(&self, now: Time, out: &mut Lines) {
        let state = self.details.state(now);
        put_line!(out, "{}", line(&self.details, &self.scope, state));
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let state = self.details.state(Time::now());
        let cells = cells(&self.details, &self.scope, state);
        Some(Rows::one(&COLUMNS[..5], cells))
    }
}

impl Text for ListedToken {
    fn text(&self, now: Time, out: &mut Lines) {
        put!(
            out,
            "{} | Created by: {}",
            line(&self.details, &scope(self), self.state(now)),
            creator(self)
        );
        if let Some(n_bytes) = self.quota_bytes {
            let quota = out.size(n_bytes);
            put!(out, " | Quota: {quota}");
        }
        out.end_line();
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let mut cells = cells(&self.details, &scope(self), self.state(Time::now()));
        cells.push(Cell::text(creator(self)));
        Some(Rows::one(&COLUMNS, cells))
    }

    fn table(&self, _: bool) -> Option<Rows> {
        let token = &self.details;
        let expires_at = token.expires_at.filter(|_| token.revoked_at.is_none());
        let scope = if self.share.is_empty() {
            scope(self)
        } else {
            "link".to_owned()
        };

        let cells = vec![
            Cell::text(&token.name),
            Cell::text(scope),
            Cell::text(self.state(Time::now())),
            expires_at.map_or(Cell::Empty, Cell::Time),
            match self.created_by.as_str() {
                "anonymous" => Cell::Empty,
                creator => Cell::text(creator),
            },
            self.quota_bytes.map_or(Cell::Empty, Cell::Bytes),
        ];
        Some(Rows::one(
            &["name", "scope", "state", "expires", "creator", "quota"],
            cells,
        ))
    }
}

impl Text for QuotaChange {
    fn text(&self, _: Time, out: &mut Lines) {
        let usage = usage_of(&self.guest, out);
        put_line!(out, "{} | {usage}", self.guest.name);
    }
}

/// Prints only the secret, so that a script can capture it. There is no table form, because a table
/// might truncate the secret.
impl Text for CreatedToken {
    fn text(&self, _: Time, out: &mut Lines) {
        put_line!(out, "{}", self.token);
    }
}
