//! The shell's `why` command, which prints ctl's report for several CIDs, in colour and fitted to
//! the terminal.

use cluster_client::{ErrorKind, TransportFailure};
use cluster_types::parse_cid;
use ctl::pinset::private;
use ctl::pinset::why::{Report, lines, page, progress, with_labels};
use ctl::render::view::{View, excerpt};

use super::pins::show;
use crate::shell::error::{CommandError, CommandResult, with_suggestion};
use crate::shell::host::Host;
use crate::shell::pipe::{Format, Pipe};

/// Runs the `why` command.
pub(crate) async fn run(host: &mut Host, args: &[&str], pipe: &mut Pipe) -> CommandResult {
    if args.is_empty() {
        return Err(CommandError::Usage("usage: why CID".into()));
    }

    for text in args {
        explain(host, text, pipe).await?;
    }
    Ok(())
}

async fn explain(host: &mut Host, text: &str, pipe: &mut Pipe) -> CommandResult {
    let cid = parse_cid(text).map_err(|cause| {
        let cause = cause.to_string();
        let cause = cause.trim_start_matches("invalid cid: ");
        CommandError::Usage(format!(
            "why: \"{}\" is not a valid CID: {cause}; use find to search by name",
            excerpt(text, 60)
        ))
    })?;

    let client = host.client.clone();
    let why = client.explain(cid).await;
    host.is_reachable = !matches!(
        why.as_ref().map_err(|error| &error.kind),
        Err(ErrorKind::Transport(
            TransportFailure::Dial { .. } | TransportFailure::Libp2pDial
        ))
    );
    let why = why.map_err(|error| {
        CommandError::Message(with_suggestion(&error.message, Some(&error.kind)))
    })?;

    let why = if matches!(pipe.format(), Format::Json | Format::Csv) {
        why
    } else {
        with_labels(&client, why).await
    };
    let progress = progress(&client, &why).await;

    if !pipe.accepts_reports() {
        let view = Some(pipe.view().clone());
        return show(
            &Report {
                why,
                progress,
                view,
            },
            pipe,
        );
    }

    let page = if pipe.has_stages() {
        let plain = View {
            colour: false,
            ..pipe.view().clone()
        };
        lines(&why, &progress, &plain, usize::MAX)
    } else {
        page(&why, &progress, pipe.view())
    };
    if !pipe.page(&page, why.cid) {
        return Err(CommandError::OutputClosed);
    }

    if pipe.is_terminal_table() && private::is_out_of_reach(&client, cid).await {
        pipe.warn(private::ADVICE);
    }
    Ok(())
}
