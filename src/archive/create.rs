//! `archive create`: adds a run.

use std::cell::RefCell;

use cluster_compat::client::RestClient;
use cluster_compat::types::{Cid, Pin, PinType};
use futures::{TryStreamExt as _, stream};
use tokio::sync::Semaphore;

use crate::fetch::Fetcher;
use crate::load::{Purpose, load};
use crate::lock::{Access, Context, Lock};
use crate::manifest::{self, COPIES, MAX_MEMORY_BYTES, Manifest, Notes, Run};
use crate::scratch::Scratch;
use crate::source::Source;
use crate::storage::Archive;
use crate::table::Table;
use crate::walk::find_gap;
use crate::{Error, Result, heal, writer};

/// The options of [`create`].
#[derive(Debug, Clone, Copy)]
pub struct CreateOptions {
    /// The number of concurrent requests to the peer.
    pub parallel: usize,
    /// Whether an empty pinset may follow a run with pins.
    pub allows_empty: bool,
}

/// Archives the pins of a cluster. A pin that cannot be read is reported, and counted in the result.
pub async fn create(context: &Context<'_>, client: &RestClient, options: CreateOptions) -> Result<Run> {
    create_from(context, client, options).await
}

pub(crate) async fn create_from(
    context: &Context<'_>,
    source: &impl Source,
    options: CreateOptions,
) -> Result<Run> {
    context.locked(Access::Add, async |lock| run(context, lock, source, options).await).await
}

async fn run(
    context: &Context<'_>,
    lock: &Lock<'_>,
    source: &impl Source,
    options: CreateOptions,
) -> Result<Run> {
    let Context { archive, progress, .. } = *context;
    let catalog = load(context, Purpose::Add).await?;
    let newest = manifest::list(archive).await?.into_keys().next_back().unwrap_or_default();
    if manifest::time_of(&newest).is_some_and(|time| time > jiff::Timestamp::now()) {
        progress.warn(&format!("run {newest} is dated in the future, so this run is too; check the clock"));
    }
    let id = manifest::new_id(&newest);
    let backup = read_pinset(source).await?;
    if !backup.header.warning.is_empty() {
        progress.warn(&backup.header.warning);
    }
    if backup.n_pins == 0 && !options.allows_empty {
        refuse_after_pins(archive).await?;
    }
    let (mut file_names, mut files) = (Texts::new(), source.file_names());
    while let Some((cid, file)) = files.try_next().await? {
        let notes = Notes { file_name: file.name, other_file_names: file.other_names, ..Notes::default() };
        if !notes.file_name.is_empty() {
            file_names.insert(&cid, &cluster_compat::go::json::to_string(&notes))?;
        }
    }

    progress.begin("Archiving pins", backup.n_pins);
    let failures = RefCell::new(Texts::new());
    let ((), added_bytes) = writer::write(archive, &catalog, async |writer| {
        let requests = Semaphore::new(options.parallel);
        let fetcher = Fetcher { source, catalog: &catalog, writer, progress, requests };
        let fetch = async |pin: Pin| {
            if find_gap(&catalog, &pin).await?.is_some()
                && let Err(cause) = fetcher.fetch(&pin).await?
            {
                failures.borrow_mut().insert(&pin.cid, &cause)?;
            }
            progress.advance(1, 0);
            Ok::<_, Error>(())
        };
        // The shards of a sharded pin have its content, so its other pins need little once they are archived.
        let mut sharded = Vec::new();
        let pins = backup.lines().filter_map(|line| {
            match line.map_err(Error::from).and_then(|line| manifest::parse::<Pin>(&line)) {
                Ok(pin) if matches!(pin.pin_type, PinType::Meta | PinType::ClusterDag) => {
                    sharded.push(Ok(pin));
                    None
                }
                pin => Some(pin),
            }
        });
        stream::iter(pins).try_for_each_concurrent(options.parallel * 2, &fetch).await?;
        stream::iter(sharded).try_for_each_concurrent(options.parallel, &fetch).await
    })
    .await?;

    // Only this check decides whether a pin is complete, whatever the transfers have reported.
    let (mut lines, failures) = (Scratch::new(MAX_MEMORY_BYTES), failures.into_inner());
    let mut run = Run { id, pins: backup.n_pins, failed_pins: 0, added_bytes };
    for line in backup.lines() {
        let mut line = line?;
        let pin: Pin = manifest::parse(&line)?;
        let named = file_names.get(&pin.cid)?.map(|text| manifest::parse(text.as_bytes()));
        let mut notes: Notes = named.transpose()?.unwrap_or_default();
        if let Some(gap) = find_gap(&catalog, &pin).await? {
            notes.archive_error = failures.get(&pin.cid)?.unwrap_or(gap);
            progress.on_failed_pin(&pin, notes.label(&pin), &notes.archive_error);
            run.failed_pins += 1;
        }
        notes.add_to(&mut line);
        line.push(b'\n');
        lines.append(&line)?;
    }
    match heal::heal(context, lock, &catalog).await {
        // The credentials may not allow deleting, and the run does not depend on it.
        Err(Error::Storage(cause)) => progress.warn(&format!("damaged files were not replaced: {cause}")),
        healed => healed?,
    }
    commit(archive, lock, &run.id, &Manifest::encode(backup.header, run.clone(), &lines)?).await?;
    Ok(run)
}

async fn read_pinset(source: &impl Source) -> Result<Manifest> {
    let (mut text, mut lines) = (Scratch::new(MAX_MEMORY_BYTES), source.pinset());
    while let Some(line) = lines.try_next().await? {
        text.append(&[line.as_bytes(), b"\n"].concat())?;
    }
    Manifest::verify(text)?.map_err(Error::Cluster)
}

/// Keeps a cluster that has lost its pinset from hiding the last good run, which a prune would then remove.
async fn refuse_after_pins(archive: &Archive) -> Result<()> {
    let Some((id, sizes)) = manifest::list(archive).await?.pop_last() else { return Ok(()) };
    if manifest::summary(archive, &id, sizes).await?.is_some_and(|run| run.pins == 0) {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "the pinset is empty, but run {id} has pins; restore them, or use --allow-empty"
    )))
}

/// Writes the manifest, and takes it back if a prune may have run since the catalog was read.
async fn commit(archive: &Archive, lock: &Lock<'_>, id: &str, text: &Scratch) -> Result<()> {
    lock.check().await?;
    for kind in COPIES {
        archive.upload(kind, id, text).await?;
    }
    let checked = lock.check().await;
    if checked.is_err() {
        for kind in COPIES {
            archive.delete(kind, id).await?;
        }
    }
    checked
}

/// A text for some pins.
struct Texts {
    places: Table<16>,
    texts: Scratch,
}

impl Texts {
    fn new() -> Self {
        Self { places: Table::new(MAX_MEMORY_BYTES), texts: Scratch::new(MAX_MEMORY_BYTES) }
    }

    fn insert(&mut self, cid: &Cid, text: &str) -> Result<()> {
        if !text.is_empty() {
            let place = (u128::from(self.texts.append(text.as_bytes())?) << 64) | text.len() as u128;
            self.places.insert(cid, place.to_be_bytes())?;
        }
        Ok(())
    }

    fn get(&self, cid: &Cid) -> Result<Option<String>> {
        let Some(place) = self.places.get(cid)?.map(u128::from_be_bytes) else { return Ok(None) };
        let mut text = vec![0; place as u64 as usize];
        self.texts.read_at((place >> 64) as u64, &mut text)?;
        Ok(Some(String::from_utf8_lossy(&text).into_owned()))
    }
}
