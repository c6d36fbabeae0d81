//! The removals from folders and from the trash, which the shell confirms after it has looked up
//! what they would remove.

use std::ffi::OsString;

use args::table::Run;
use ctl::answer::Sink as _;
use ctl::folders::remove::Targets;
use ctl::folders::trash::Emptying;
use ctl::output::Output;

use crate::shell::catalog;
use crate::shell::error::{CommandError, CommandResult};
use crate::shell::guard::{self, Confirmer};
use crate::shell::host::Host;
use crate::shell::pipe::Pipe;

/// Removes the arguments of `rm` that are folders or paths in them, and returns the others.
pub(crate) async fn remove(
    host: &mut Host,
    confirmer: Confirmer<'_>,
    run: &Run,
    pipe: &mut Pipe,
) -> Result<Vec<OsString>, CommandError> {
    let targets = Box::pin(Targets::of(&host.client, run)).await?;
    if targets.paths.is_empty() {
        return Ok(targets.pins);
    }

    let run = Run {
        path: vec!["rm"],
        globals: Default::default(),
        flags: run.flags.clone(),
        args: targets.paths,
        kinds: run.kinds,
    };
    if run.flags.bool("all-versions") {
        let names = host.cache.snapshot().names;
        confirmer
            .confirm_command(&host.client, &run, &names)
            .await?;
    } else if !targets.folders.is_empty() && catalog::is_write(&run) {
        confirmer.confirm(&guard::folder_question(&targets.folders))?;
    }

    Box::pin(super::ctl::run(host, confirmer.screen, &run, pipe)).await?;
    Ok(targets.pins)
}

/// Runs `trash empty`, which deletes the items that it has shown and no later ones.
pub(crate) async fn empty_trash(
    host: &mut Host,
    confirmer: Confirmer<'_>,
    run: &Run,
    pipe: &mut Pipe,
) -> CommandResult {
    if pipe.has_stages() || pipe.collected.is_some() {
        return Err(CommandError::Usage(
            "a stage after trash empty would hide what it deletes, so nothing was deleted. To \
             delete less, give the IDs that \"trash ls\" shows"
                .to_owned(),
        ));
    }

    let emptying = Emptying::select(&host.client, &run.args).await?;
    emptying.show(&mut Output::to(pipe))?;
    pipe.idle();
    if let Some(question) = emptying.question() {
        confirmer.confirm(&question)?;
    }

    host.cache.invalidate();
    Ok(emptying.delete(&host.client, &mut Output::to(pipe)).await?)
}
