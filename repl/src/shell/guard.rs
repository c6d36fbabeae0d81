//! Checks that precede a command: argument validation and confirmation of risky operations.

use args::table::{App, Run};
use cluster_client::RestClient;
use cluster_types::text::counted;
use cluster_types::{parse_cid, parse_peer_id};
use ctl::lookup::labels;
use ctl::render::view::{Names, excerpt};

use crate::shell::catalog::{self, Action};
use crate::shell::error::{CommandError, CommandResult};
use crate::shell::parse::Word;
use crate::shell::screen::Screen;

/// Maximum number of pins or folders that a question names.
const MAX_NAMED: usize = 20;

/// Checks that required arguments are present and that CID arguments are valid.
pub(crate) fn check_arguments(run: &Run) -> CommandResult {
    let args: Vec<String> = run
        .args
        .iter()
        .map(|arg| arg.to_string_lossy().into_owned())
        .collect();
    let name = run.path.join(" ");

    let check_cid = |text: &str| match parse_cid(text) {
        Ok(_) => Ok(()),
        Err(cause) => {
            let cause = cause.to_string();
            let cause = cause.trim_start_matches("invalid cid: ");
            Err(CommandError::Usage(format!(
                "{name}: \"{}\" is not a valid CID: {cause}",
                excerpt(text, 60)
            )))
        }
    };

    match run.path[..] {
        ["status" | "recover" | "repin"] | ["orphans", "rm"] => {
            args.iter().try_for_each(|text| check_cid(text))
        }
        ["pin", "edit"] if args.is_empty() => {
            Err(CommandError::Usage("pin edit: a CID is needed".into()))
        }
        ["pin", "ls" | "edit" | "move"] => args.iter().try_for_each(|text| check_cid(text)),
        ["pin", "restore"] if args.is_empty() != run.flags.is_set("since") => {
            Err(CommandError::Usage(
                "pin restore: give either CIDs or a duration such as --since 1h".into(),
            ))
        }
        ["pin", "forget"] if args.is_empty() => {
            Err(CommandError::Usage("pin forget: a CID is needed".into()))
        }
        ["pin", "add" | "rm"] if args.is_empty() => Err(CommandError::Usage(format!(
            "{name}: a CID or a path is needed"
        ))),
        ["pin", "update"] if args.len() < 2 => Err(CommandError::Usage(
            "pin update: the existing CID and the new one are needed".into(),
        )),
        ["pin", "update"] if !args[0].contains('/') => check_cid(&args[0]),
        ["pin", "add" | "rm"] => args.iter().try_for_each(|text| {
            let is_path = text.contains('/');
            if is_path { Ok(()) } else { check_cid(text) }
        }),
        ["peers", "rm" | "drain" | "undrain"] if args.is_empty() => {
            Err(CommandError::Usage(format!("{name}: a peer is needed")))
        }
        _ => Ok(()),
    }
}

/// Refuses `head` among the stages that follow a command which removes something. It could mean
/// that less is removed, or that less is printed.
pub(crate) fn check_stages(run: &Run, stages: &[Vec<Word>]) -> CommandResult {
    let head = stages.iter().find(|stage| stage[0].to_string() == "head");
    let Some(head) = head.filter(|_| catalog::removes(run)) else {
        return Ok(());
    };

    let name = run.path.join(" ");
    let n = head.get(1).map_or_else(|| "N".to_owned(), Word::to_string);
    Err(CommandError::Usage(format!(
        "head after {name} is ambiguous, so nothing was removed. To remove only the first, write \
         \"… | head {n} | each {name}\". To remove all and print less, write \"… | each {name} | \
         tail {n}\""
    )))
}

/// Returns the confirmation question for a command, or `None` if the command needs no confirmation.
fn question(run: &Run, names: &Names) -> Option<String> {
    if run.flags.bool(catalog::DRY_RUN) {
        return None;
    }

    let local = run.flags.bool("local");
    let whose = if local {
        "the contacted peer"
    } else {
        "every peer"
    };

    match run.path[..] {
        ["pin", "rm"] if run.args.len() > 1 => Some(format!(
            "Unpin {} and allow their content to be deleted",
            counted(run.args.len(), "item", "items")
        )),
        ["rm"] if run.flags.bool("all-versions") => Some(format!(
            "Remove {} from all versions, which cannot be undone",
            counted(run.args.len(), "path", "paths")
        )),
        ["versions"] if run.flags.bool("drop-older") => {
            let folder = run.args.first()?.to_string_lossy();
            Some(format!(
                "Delete all versions of {} but the latest, which cannot be undone",
                excerpt(folder.trim_end_matches('/'), 64)
            ))
        }
        ["pin", "restore"] if run.flags.is_set("since") => {
            let since = excerpt(run.flags.string("since"), 40);
            Some(format!(
                "Restore all pins that were removed in the last {since}"
            ))
        }
        ["pin", "forget"] => {
            let pins = counted(run.args.len(), "removed pin", "removed pins");
            Some(format!(
                "Forget {pins} on every peer, which cannot be undone"
            ))
        }
        ["pin", "release"] if run.args.len() == 1 => {
            let owner = run.args[0].to_string_lossy();
            Some(format!("End all pins of {}", excerpt(&owner, 64)))
        }
        ["names", "rm"] if run.args.len() == 1 => {
            Some(folder_question(&[run.args[0].to_string_lossy().into()]))
        }
        ["orphans", "rm"] if run.args.is_empty() => Some(format!("Unpin all orphans on {whose}")),
        ["recover" | "sync"] if run.args.is_empty() => {
            Some(format!("Retry all failed pins on {whose}"))
        }
        ["peers", "rm"] => {
            let peer = run
                .args
                .first()
                .map(|arg| arg.to_string_lossy())
                .unwrap_or_default();
            let name = parse_peer_id(&peer).ok().and_then(|id| names.get(&id));
            let name = name.map(|name| format!("{name}, ")).unwrap_or_default();
            Some(format!("Remove the peer {name}{peer} from the cluster"))
        }
        ["health", "assume-synced"] => {
            Some("Treat the pinset of the contacted peer as complete".to_owned())
        }
        ["ipfs", "gc"] if run.flags.is_shortcut && !local => {
            Some("Delete the removed folders, and all unpinned content on every peer".to_owned())
        }
        ["ipfs", "gc"] => Some(format!(
            "Delete all unpinned content from the IPFS repository of {whose}"
        )),
        _ => None,
    }
}

/// Returns the question before whole folders are removed.
pub(crate) fn folder_question(names: &[String]) -> String {
    let shown = names.iter().take(MAX_NAMED).map(|name| excerpt(name, 64));
    let mut list = shown.collect::<Vec<_>>().join(", ");
    if names.len() > MAX_NAMED {
        list.push_str(&format!(" and {} more", names.len() - MAX_NAMED));
    }

    let folders = counted(names.len(), "folder", "folders");
    format!("Move {folders} with all versions to the trash: {list}")
}

/// How confirmation questions are answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConfirmPolicy {
    /// The user replies on the terminal.
    Terminal,
    /// Every question gets this fixed reply, where `true` means yes.
    Automatic(bool),
}

/// Asks the user to confirm risky commands, or applies the fixed reply of a script.
#[derive(Clone, Copy)]
pub(crate) struct Confirmer<'a> {
    pub(crate) policy: ConfirmPolicy,
    pub(crate) screen: &'a Screen,
}

impl Confirmer<'_> {
    /// Asks for confirmation if the command is destructive or affects many pins.
    pub(crate) async fn confirm_command(
        self,
        client: &RestClient,
        run: &Run,
        names: &Names,
    ) -> CommandResult {
        self.confirm_tokens(client, run).await?;
        let Some(question) = question(run, names) else {
            return Ok(());
        };

        match run.path[..] {
            ["pin", "rm" | "forget"] => {
                let args: Vec<String> = run
                    .args
                    .iter()
                    .map(|arg| arg.to_string_lossy().into_owned())
                    .collect();
                self.confirm_pins(client, run, &question, &args).await
            }
            _ => self.confirm(&question),
        }
    }

    /// Asks on a terminal before `pin rm` ends the pins of tokens.
    async fn confirm_tokens(self, client: &RestClient, run: &Run) -> CommandResult {
        let is_removal = run.path == ["pin", "rm"] && !run.flags.bool(catalog::DRY_RUN);
        if !is_removal || self.policy != ConfirmPolicy::Terminal {
            return Ok(());
        }

        for cid in run
            .args
            .iter()
            .filter_map(|arg| parse_cid(&arg.to_string_lossy()).ok())
        {
            if let Some(question) = ctl::tokens_question(client, &run.flags, cid).await {
                self.confirm(&excerpt(&question, 400))?;
            }
        }
        Ok(())
    }

    /// Asks for confirmation before `| each` runs a write command on `cids`.
    pub(crate) async fn confirm_each(
        self,
        client: &RestClient,
        run: &Run,
        cids: &[String],
    ) -> CommandResult {
        if cids.is_empty() || !catalog::is_write(run) {
            return Ok(());
        }

        let question = format!(
            "Run {} for {}",
            run.path.join(" "),
            counted(cids.len(), "pin", "pins")
        );
        self.confirm_pins(client, run, &question, cids).await
    }

    /// Asks a question that ends with the names of the pins that the command is given.
    async fn confirm_pins(
        self,
        client: &RestClient,
        run: &Run,
        question: &str,
        args: &[String],
    ) -> CommandResult {
        if self.policy == ConfirmPolicy::Automatic(true) {
            return Ok(());
        }

        let shown = &args[..args.len().min(MAX_NAMED)];
        let cids: Vec<_> = shown.iter().filter_map(|arg| parse_cid(arg).ok()).collect();
        let are_removed = matches!(run.path[..], ["pin", "forget" | "restore"]);
        // If the names cannot be read, the question has the CIDs, and the command reports the
        // peer's error.
        let mut names = Box::pin(labels::describe(client, &cids, are_removed))
            .await
            .unwrap_or_default()
            .into_iter();

        let name = |arg: &String| {
            parse_cid(arg)
                .ok()
                .and_then(|_| names.next())
                .unwrap_or_else(|| arg.clone())
        };
        let mut list = shown
            .iter()
            .map(name)
            .map(|name| excerpt(&name, 200))
            .collect::<Vec<_>>()
            .join(", ");

        if args.len() > shown.len() {
            list.push_str(&format!(" and {} more", args.len() - shown.len()));
        }

        self.confirm(&format!("{question}: {list}"))
    }

    /// Asks for confirmation before `@all` runs a write command on every connected peer.
    pub(crate) fn confirm_all(self, app: &App, words: &[Word], n_hosts: usize) -> CommandResult {
        match catalog::resolve(app, words) {
            Ok(Action::Run(run)) if catalog::is_write(&run) => {
                let n = counted(n_hosts, "peer", "peers");
                self.confirm(&format!("Run {} through each of {n}", run.path.join(" ")))
            }
            _ => Ok(()),
        }
    }

    /// Asks the user a yes/no question and fails unless the reply is yes. In a script, `--yes`
    /// decides the reply.
    pub(crate) fn confirm(self, question: &str) -> CommandResult {
        let is_yes = match self.policy {
            ConfirmPolicy::Automatic(true) => true,
            ConfirmPolicy::Automatic(false) => {
                return Err(CommandError::Message(format!(
                    "{question}? A script cannot ask for confirmation. Run it with --yes to \
                     confirm."
                )));
            }
            ConfirmPolicy::Terminal => {
                self.screen.clear_progress();
                self.screen.restore_echo();
                crate::shell::editor::ask(&format!("{question}? [y/N] "))
            }
        };

        if is_yes {
            Ok(())
        } else {
            Err(CommandError::Message(
                "cancelled; nothing was changed".into(),
            ))
        }
    }
}
