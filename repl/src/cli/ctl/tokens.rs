//! Scoped API tokens: `token create`, `token ls` and `token revoke`.

use cluster_compat::go::time::Time;
use cluster_compat::types::{CreatedToken, Token, TokenRequest, token_id_of};

use super::format::{Lines, Text, put_line};
use super::output::{Failure, Output};
use super::request::Request;
use crate::answer::{Cell, Rows};
use crate::cli::declare::{command, group};
use crate::cli::table::{Command, Flag};

/// Declares the `token` command and its subcommands.
pub(super) fn command_group() -> Command {
    let create = command(
        "create",
        " ",
        "Create a token and print its secret",
        "
The token works on the REST API, the IPFS proxy and the pinning service of every Rust
peer that trusts the contacted one. Its secret is printed once and cannot be shown again.

Each scope includes those above it:
  read   read pins, content and the state of the cluster
  add    add content and create pins, but never remove or shorten a pin
  write  change and remove pins
  admin  manage peers, tokens and the IPFS daemons
",
        vec![
            Flag::string("name, n", "Name of the token in logs and events (required)", ""),
            Flag::string("scope", "read, add, write or admin (required)", ""),
            Flag::string("expire-in", "Lifetime, for example 12h or 30d. Default: until it is revoked", ""),
        ],
    );
    let ls = command(
        "ls",
        " ",
        "List the tokens",
        "\nLists all tokens with their scopes and states, without their secrets.\n",
        vec![],
    );
    let revoke = command(
        "revoke",
        "<name, id or secret>",
        "Revoke a token",
        "\nThe token stops working on running peers within seconds, and on offline peers when they return.\n",
        vec![],
    );
    group("token", "Manage scoped API tokens", vec![create, ls, revoke])
}

/// Runs the `token create` command.
pub(super) async fn create(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let flag = |name: &str| request.flags.string(name);
    if !request.args.is_empty() || flag("name").is_empty() || flag("scope").is_empty() {
        return Err(Failure::new(
            "",
            "usage: token create --name NAME --scope read|add|write|admin [--expire-in 30d]",
        ));
    }
    let wanted = TokenRequest::parse(flag("name"), flag("scope"), flag("expire-in"));
    let created = request.client.create_token(&wanted.map_err(|cause| Failure::new("", cause))?).await?;
    output.show(&created)?;
    warn(output, &created.warning);
    Ok(())
}

/// Runs the `token ls` command.
pub(super) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    if !request.args.is_empty() {
        return Err(Failure::new("", "token ls takes no argument"));
    }
    output.list(Some(&request.client.tokens().await?))
}

/// Runs the `token revoke` command.
pub(super) async fn revoke(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let given = request.arg(0);
    if request.args.len() != 1 || given.is_empty() {
        return Err(Failure::new("", "token revoke takes the name, the id or the secret of one token"));
    }
    // If the user gave a secret, send only the token ID in it, because a reverse proxy may log the URL path.
    let revocation = request.client.revoke_token(token_id_of(&given).unwrap_or(&given)).await?;
    output.list(Some(&revocation.revoked))?;
    warn(output, &revocation.warning);
    Ok(())
}

fn warn(output: &mut Output<'_>, warning: &str) {
    if !warning.is_empty() {
        output.note(&format!("Warning: {}", cluster_compat::text::one_line(warning)));
    }
}

fn expiry(token: &Token) -> String {
    token.expires_at.map_or("never".to_owned(), |at| at.truncate_to_secs().to_string())
}

impl Text for Token {
    fn text(&self, now: Time, out: &mut Lines) {
        let Self { id, name, scope, .. } = self;
        put_line!(out, "{id} | {name} | {scope} | {} | Expires: {}", self.state(now), expiry(self));
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let cells = [&self.name, self.scope.as_str(), self.state(Time::now()), &expiry(self), &self.id];
        Some(Rows::one(&["name", "scope", "state", "expires", "id"], cells.map(Cell::text).into()))
    }
}

/// Prints only the secret, so that a script can capture it. There is no table form, because a table might truncate the
/// secret.
impl Text for CreatedToken {
    fn text(&self, _: Time, out: &mut Lines) {
        put_line!(out, "{}", self.token);
    }
}
