//! Refuses a line such as `… | each pin rm` if it selects pins that its author may not have meant.
//!
//! The checks never change a selection, so a line removes what it would list, or nothing. `--yes`
//! does not skip them. The conditions of `pins where` are checked in `filter::ambiguity`, and
//! `filter::certainty` leaves out the pins for which they are unknown.

use args::table::Run;
use cluster_client::RestClient;
use cluster_types::{
    CLAIM_PREFIX, Cid, FileInfo, FilePin, Party, Pin, PinQuery, PinTypes, parse_cid,
};
use ctl::answer::{Cell, Rows};
use ctl::escape::quote;
use ctl::folders::search;
use ctl::lookup::labels;
use ctl::pinset::owners;
use ctl::render::view::View;
use regex::Regex;

use crate::shell::directory::Directory;
use crate::shell::error::{CommandError, CommandResult};
use crate::shell::parse::Word;
use crate::shell::pipe::expression;

/// A shorter word can occur in a CID or a peer ID by chance.
const MIN_ID_CHARS: usize = 8;

/// Number of selected pins that are held in memory at once.
const MAX_BATCH: usize = 1000;

pub(super) const EMPTY_SEARCH: &str = "an empty search selects every pin, so nothing was removed. \
    Check that its variable is set, or leave the search out";

/// A part of a line that selects pins by their names.
enum Search {
    Whole(String),
    Part(String),
    Pattern(Regex),
}

impl Search {
    /// Returns the searches of a command and of the stages that follow it.
    fn all(run: &Run, stages: &[Vec<Word>]) -> Result<Vec<Self>, String> {
        let flag = |name: &str| {
            run.flags
                .is_set(name)
                .then(|| run.flags.string(name).to_owned())
        };

        let mut searches = Vec::new();
        searches.extend(flag("file-name").map(Self::Whole));
        searches.extend(flag("name").map(Self::Part));
        searches.extend(flag("text").map(Self::Part));
        if run.path == ["find"] {
            let words: Vec<_> = run.args.iter().map(|arg| arg.to_string_lossy()).collect();
            searches.push(Self::Part(words.join(" ")));
        }

        for stage in stages {
            if let [name, .., pattern] = &stage[..]
                && name.to_string() == "grep"
            {
                let pattern = expression(&pattern.to_string());
                searches.push(Self::Pattern(pattern.map_err(|error| error.to_string())?));
            }
        }
        Ok(searches)
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Whole(text) | Self::Part(text) => text.is_empty(),
            Self::Pattern(pattern) => pattern.as_str().is_empty(),
        }
    }

    fn matches(&self, name: &str) -> bool {
        match self {
            Self::Whole(text) => name == text,
            Self::Part(text) => PinQuery::has_part(name, text),
            Self::Pattern(pattern) => pattern.is_match(name),
        }
    }
}

/// A selection of pins by their owners.
struct OwnerSelection<'a> {
    /// The conditions, in which the marks of claims may occur.
    conditions: String,
    /// The searches in rows that show the owners.
    searches: &'a [Search],
}

impl<'a> OwnerSelection<'a> {
    fn of(run: &Run, searches: &'a [Search]) -> Option<Self> {
        let mut words: Vec<String> = run.flags.list("metadata").to_vec();
        words.extend(run.args.iter().map(|arg| arg.to_string_lossy().into()));
        if run.flags.is_set("owner") {
            let owner = owners::parse(run.flags.string("owner"));
            words.push(format!("{CLAIM_PREFIX}{owner}"));
        }

        let selection = Self {
            conditions: words.join(" "),
            searches: if run.flags.bool("owners") {
                searches
            } else {
                &[]
            },
        };
        let names_owner = selection.conditions.contains(CLAIM_PREFIX);
        (names_owner || !selection.searches.is_empty()).then_some(selection)
    }

    fn selects(&self, owner: &Party) -> bool {
        let name = owner.to_string();
        self.conditions.contains(&format!("{CLAIM_PREFIX}{name}"))
            || self.searches.iter().any(|search| search.matches(&name))
    }

    /// Fails if a pin of a selected owner also belongs to somebody else.
    fn check(&self, pin: &Pin) -> Result<(), String> {
        let is_selected = |owner: &Party| self.selects(owner);
        let (selected, mut others): (Vec<_>, Vec<_>) =
            owners::of(pin).into_iter().partition(is_selected);

        // A removal of the users' pin leaves those of guests.
        if selected.contains(&Party::users()) {
            for guest in pin.claims().iter().filter(|claim| claim.is_guest) {
                others.retain(|other| *other != guest.party);
            }
        }
        let ([owner, ..], [other, ..]) = (&selected[..], &others[..]) else {
            return Ok(());
        };

        let remedy = if owner.can_leave() {
            let owner = quote(&owner.to_string());
            format!("\"pin release {owner}\" ends the pins of that owner alone")
        } else {
            "To remove it for both, give its CID".to_owned()
        };
        Err(format!(
            "{} is pinned for {owner} and for {other}, so nothing was removed. {remedy}",
            pin.cid
        ))
    }
}

/// Fails if a command lists files. Their CIDs may be those of unrelated pins.
pub(crate) fn check_lists_pins(run: &Run, directory: &Directory) -> CommandResult {
    let name = run.path.join(" ");
    let listing = match (&run.path[..], run.args.first()) {
        (["ls" | "du"], Some(path)) => format!("{name} {path:?}"),
        (["ls"], None) if run.flags.bool("recursive") || !directory.as_str().is_empty() => name,
        (["find"], _) if search::is_requested(&run.flags) => name,
        (["versions"] | ["trash", _], _) => name,
        _ => return Ok(()),
    };

    Err(CommandError::Usage(format!(
        "{listing} lists content and not pins, so nothing was removed. A pin is removed as a \
         whole, with \"pin rm NAME\""
    )))
}

/// Checks the `cids` that a command and its stages have selected for a removal.
pub(crate) async fn check_selection(
    client: &RestClient,
    run: &Run,
    stages: &[Vec<Word>],
    cids: &[String],
) -> CommandResult {
    check_filters(run).map_err(CommandError::Usage)?;
    for stage in stages {
        check_habits(stage).map_err(CommandError::Usage)?;
    }

    let searches = Search::all(run, stages).map_err(CommandError::Usage)?;
    let owners = OwnerSelection::of(run, &searches);
    if searches.is_empty() && owners.is_none() || cids.is_empty() {
        return Ok(());
    }
    if searches.iter().any(Search::is_empty) {
        return Err(CommandError::Usage(EMPTY_SEARCH.into()));
    }

    for batch in cids.chunks(MAX_BATCH) {
        let batch: Vec<Cid> = batch.iter().filter_map(|cid| parse_cid(cid).ok()).collect();
        for FilePin { pin, file } in labels::pins_of(client, &batch).await? {
            if let Some(owners) = &owners {
                owners.check(&pin).map_err(CommandError::Usage)?;
            }
            for search in &searches {
                check_shared(&pin, &file, |name| search.matches(name))
                    .map_err(CommandError::Usage)?;
            }
        }
    }
    Ok(())
}

/// Fails if the silence of a member may have changed what a command and its stages have selected.
pub(crate) fn check_independent_of_statuses(run: &Run, stages: &[Vec<Word>]) -> CommandResult {
    let has_stage = |names: &[&str]| {
        stages
            .iter()
            .any(|stage| names.contains(&stage[0].to_string().as_str()))
    };
    let may_depend = match run.path[..] {
        // Another pin would take the place of one for which the condition is unknown.
        ["pins"] => has_stage(&["grep", "head", "tail"]),
        ["status"] => run.flags.is_set("filter") || has_stage(&["grep", "sort"]),
        _ => true,
    };
    if !may_depend {
        return Ok(());
    }

    Err(CommandError::Message(
        "the selection may depend on a member that did not respond, so nothing was removed. Try \
         again later, or select with \"pins where CONDITION\" alone, which keeps the pins in doubt"
            .to_owned(),
    ))
}

/// Fails for a flag that looks like a restriction, but that the list ignores.
fn check_filters(run: &Run) -> Result<(), String> {
    let filter = run.flags.string("filter");
    if run.flags.is_set("filter") && filter.trim().is_empty() {
        return Err(format!("--filter: {EMPTY_SEARCH}"));
    }

    let is_ignored = PinTypes::parse(filter).is_none() || filter.split(',').any(str::is_empty);
    if run.path == ["pin", "ls"] && run.flags.is_set("filter") && is_ignored {
        return Err(format!(
            "pin ls --filter {filter:?} selects every pin, so nothing was removed. Give types \
             such as pin or meta-pin, or select by status with \"status --filter\""
        ));
    }
    Ok(())
}

/// Fails for a stage that selects something else than the Unix program of the same name.
fn check_habits(stage: &[Word]) -> Result<(), String> {
    let words: Vec<String> = stage.iter().map(Word::to_string).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let advice = match words[..] {
        ["tail", .., n] if n.starts_with('+') => "keeps the last rows, and does not skip the first",
        ["head", "-n", n] if n.starts_with('-') => {
            "keeps the first rows, and does not skip the last"
        }
        ["grep", "-v", text] if text.contains(r"\|") => {
            "works like grep -E: write a|b for a choice, and [|] for the character itself"
        }
        _ => return Ok(()),
    };

    Err(format!(
        "nothing was removed, because \"{}\" {advice}",
        words.join(" ")
    ))
}

/// Fails if only some of the names that share a pin match.
pub(super) fn check_shared(
    pin: &Pin,
    file: &FileInfo,
    matches: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let names = pin.names(file);
    let matched = names.iter().find(|name| matches(name));
    let unmatched = names.iter().find(|name| !matches(name));
    let (Some(matched), Some(unmatched)) = (matched, unmatched) else {
        return Ok(());
    };

    let cid = pin.cid;
    Err(format!(
        "{matched:?} and {unmatched:?} have the same content and share one pin, but only the first \
         matches, so nothing was removed. To keep both, select with \"pins where … and \
         cid!={cid}\". To remove both, give that CID"
    ))
}

/// Fails if `grep` has matched rows only by chance, in the letters of a CID or a peer ID.
pub(super) fn check_grep(rows: &Rows, pattern: &Regex, view: &View) -> Result<(), String> {
    let quotes_id = |cell: &Cell| {
        let id = cell.plain();
        let mut words = pattern.as_str().split(|c: char| !c.is_alphanumeric());
        words.any(|word| word.len() >= MIN_ID_CHARS && PinQuery::has_part(&id, word))
    };
    let is_meant = |cell: &Cell| match cell {
        Cell::Cid(_) | Cell::Id(_) => quotes_id(cell),
        Cell::Peer(_) | Cell::Peers(_) => quotes_id(cell) || pattern.is_match(&view.cell(cell)),
        _ => pattern.is_match(&cell.plain()),
    };
    if rows.rows.iter().flatten().any(is_meant) {
        return Ok(());
    }

    let mut texts = rows.rows.iter().flatten().map(Cell::plain);
    let id = texts
        .find(|text| pattern.is_match(text))
        .unwrap_or_default();
    Err(format!(
        "grep {:?} matches a row only in the letters of {id}, so nothing was removed. Select with \
         \"pins where name~…\" or \"pins where cid~…\"",
        pattern.as_str()
    ))
}
