//! The `share` command, which gives one file or directory a public URL.

use args::declare::command;
use args::table::{Argument, Command, Flag};
use cluster_types::go::time::Time;
use cluster_types::{CreatedShare, ShareRequest, parse_cid, parse_lifetime, text};

use super::source;
use crate::cluster::tokens::withdraw;
use crate::lookup::located::Located;
use crate::output::format::{Lines, Text};
use crate::output::{Failure, Output};
use crate::request::Request;

pub(crate) fn share_command() -> Command {
    command(
        "share",
        "<CID|name>[/path]",
        "Print a link to a stored file or directory",
        "
Whoever has the link can open that file or directory in a browser, and nothing else.
The link ends when it expires, or when its file, its folder or its pin is removed. It is
a token, so \"token ls\" shows it and \"token revoke\" ends it. The names are those that
\"ls\" accepts.

The link starts with the peer's public domain, the address in --host, or that of
api.remote, whichever is the first that other machines can reach.
",
        vec![
            Flag::string("expire-in", "Lifetime, for example 12h or 30d", "7d"),
            Flag::string(
                "address",
                "Start the link with this `URL`, such as that of a reverse proxy",
                "",
            ),
            Flag::bool(
                "latest",
                "Always show the current version of a published name, and not today's",
            ),
        ],
    )
    .taking(&[Argument::Content])
}

/// Runs the `share` command.
pub(crate) async fn share(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let lifetime = parse_lifetime(request.flags.string("expire-in"));
    let lifetime = lifetime.map_err(|cause| Failure::new("", cause))?;
    let found = source(request, 1, |path, _| format!("share {path}"), output).await?;
    let Located {
        path, name, folder, ..
    } = found;

    let is_top = path.segments.is_empty();
    let mut wanted = ShareRequest::new(path);
    wanted.expire_in = lifetime.unwrap_or(wanted.expire_in);
    wanted.address = request.flags.string("address").to_owned();
    wanted.is_latest = request.flags.bool("latest");
    wanted.published_name = folder.unwrap_or_default();
    let name = String::from_utf8_lossy(&name);
    if is_top && parse_cid(&name).is_err() {
        wanted.file_name = name.into_owned();
    }

    let created = request.client.create_share(&wanted).await;
    // On standard output, the error would pass for the link.
    let created = created.map_err(|error| super::local_failure("sharing", &error, ""))?;
    if let Err(failure) = output.show(&created) {
        if !output.is_shell() {
            withdraw(request, &created.details, output).await;
        }
        return Err(failure);
    }

    output.inform(&text::one_line(&describe(&created)));
    Ok(())
}

fn describe(created: &CreatedShare) -> String {
    let token = &created.details;
    let until = token.expires_at.unwrap_or_default().truncate_to_secs();
    let warning = match created.warning.as_str() {
        "" => String::new(),
        warning => format!(" Note that {warning}."),
    };
    format!(
        "The link works until {until}, or until you run \"token revoke {}\".{warning}",
        token.name
    )
}

/// Prints only the link, so that a script can capture it. A table might truncate it.
impl Text for CreatedShare {
    fn text(&self, _: Time, out: &mut Lines) {
        out.line(&self.link);
    }
}
