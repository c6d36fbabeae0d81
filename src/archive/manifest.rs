//! Manifests. Each lists the pins of one run in the format of [`cluster_types::backup`], and is
//! stored twice.

use std::collections::BTreeMap;
use std::io;

use cluster_types::backup::{Encoder, Verifier};
use cluster_types::{ClusterSettings, Pin};
use jiff::Timestamp;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

use crate::scratch::Scratch;
use crate::storage::{Archive, DAMAGE_MARK, Found, INDEX, Kind, LOCK, MANIFEST, MANIFEST_COPY};
use crate::{Error, Result};

/// Version of the archive's format.
const FORMAT: u64 = 1;

/// Memory for one list of pins. The rest is in a temporary file.
pub(crate) const MAX_MEMORY_BYTES: u64 = 4 << 20;

pub(crate) const MAX_LINE_BYTES: u64 = 32 << 20;

/// Upper bound of the size of the first line.
const MAX_HEADER_BYTES: u64 = 16 << 10;

/// How much of the first line the names of the settings may take.
const MAX_SETTINGS_BYTES: usize = 8 << 10;

/// The two places of a manifest, in the order in which they are written.
pub(crate) const COPIES: [Kind; 2] = [MANIFEST, MANIFEST_COPY];

/// The start of a run's ID: its time in UTC. Milliseconds, a random number and the run's line
/// follow.
const ID_TIME: &str = "%Y%m%d-%H%M%S";

/// The summary of a run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Run {
    /// The run's name. Names sort by time.
    pub id: String,
    /// The number of pins, including the parts of sharded pins.
    pub pins: u64,
    /// The number of pins whose content could not be read completely.
    pub failed_pins: u64,
    /// The size of the blocks that the run has added.
    pub added_bytes: u64,
    /// The number of pins whose content the cluster has never had.
    #[serde(default)]
    pub never_stored_pins: u64,
    /// Whether the run may lack pins, because no majority of the cluster has confirmed the pinset.
    #[serde(default)]
    pub unconfirmed: bool,
}

impl Run {
    /// Returns when the run began, which its ID tells.
    pub fn started_at(&self) -> Option<cluster_types::go::time::Time> {
        let seconds = time_of(&self.id)?.as_second();
        Some(cluster_types::go::time::Time::from_unix(seconds, 0))
    }

    /// Returns whether the run has left out nothing that the cluster had.
    pub const fn is_good(&self) -> bool {
        self.failed_pins == 0 && !self.unconfirmed
    }
}

/// The first line: that of the backup, with more keys.
#[derive(Serialize, Deserialize)]
pub(crate) struct Header {
    ipfs_cluster_backup: u64,
    pub(crate) peer: String,
    pub(crate) created_at: String,
    pub(crate) warning: String,
    /// See [`cluster_types::backup::Summary::note`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) note: String,
    #[serde(default)]
    archive_format: u64,
    #[serde(default)]
    pub(crate) run: Run,
    /// Whether the cluster has the run in its record.
    #[serde(default)]
    pub(crate) recorded: bool,
    /// The last runs of other lines that the cluster had made or restored too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) includes: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) settings: Option<ClusterSettings>,
}

impl Header {
    fn parse(line: &[u8]) -> serde_json::Result<Self> {
        let mut header: Self = serde_json::from_slice(line)?;
        // A backup, and a run of an earlier release, has only the warning.
        header.run.unconfirmed |= !header.warning.is_empty();
        Ok(header)
    }
}

/// The keys that a manifest adds to the JSON of a pin.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Notes {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) file_name: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) other_file_names: Vec<String>,
    /// Why the content is incomplete. Empty if it is complete.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) archive_error: String,
    /// Whether that is because the cluster has never had the content.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) never_stored: bool,
}

impl Notes {
    /// Returns the name by which a user knows a pin.
    pub(crate) fn label<'a>(&'a self, pin: &'a Pin) -> &'a str {
        if pin.options.name.is_empty() {
            &self.file_name
        } else {
            &pin.options.name
        }
    }

    /// Returns the file names, the oldest first.
    pub(crate) fn file_names(&self) -> Vec<&str> {
        let names = std::iter::once(&self.file_name).chain(&self.other_file_names);
        names
            .map(String::as_str)
            .filter(|name| !name.is_empty())
            .collect()
    }

    /// Adds the notes to a JSON object that is not empty.
    pub(crate) fn add_to(&self, line: &mut Vec<u8>) {
        let json = serde_json::to_vec(self).unwrap_or_default();
        if let [b'{', rest @ ..] = json.as_slice()
            && json.len() > "{}".len()
        {
            line.pop();
            line.push(b',');
            line.extend_from_slice(rest);
        }
    }
}

/// A verified manifest or backup.
pub(crate) struct Manifest {
    pub(crate) header: Header,
    pub(crate) n_pins: u64,
    pub(crate) text: Scratch,
}

/// Returns the ID of a run that begins now, without its line. It sorts after `newest` even if a
/// clock is wrong, because `restore` and `prune` take the last ID for the latest run.
pub(crate) fn new_id(newest: &str) -> String {
    let next = time_of(newest)
        .and_then(|time| Timestamp::from_millisecond(time.as_millisecond() + 1).ok());
    let now = Timestamp::now().max(next.unwrap_or(Timestamp::MIN));

    format!(
        "{}.{:03}-{:04x}",
        now.strftime(ID_TIME),
        now.subsec_millisecond(),
        rand::random::<u16>()
    )
}

/// Returns when a run began, or `None` if the text is no run's ID.
pub(crate) fn time_of(id: &str) -> Option<Timestamp> {
    let (time, rest) = id.split_once('.')?;
    if !crate::aws::is_plain(rest, "-") {
        return None;
    }

    let civil = jiff::civil::DateTime::strptime(ID_TIME, time).ok()?;
    let second = Offset::UTC.to_timestamp(civil).ok()?;
    let millis: i64 = rest.get(..3)?.parse().ok()?;
    Timestamp::from_millisecond(second.as_millisecond() + millis).ok()
}

pub(crate) fn is_id(text: &str) -> bool {
    time_of(text).is_some()
}

/// Returns the IDs of all runs, oldest first, with the sizes of those of their [`COPIES`] that
/// exist.
pub(crate) async fn list(archive: &Archive) -> Result<BTreeMap<String, [Option<u64>; 2]>> {
    let mut runs = BTreeMap::<String, [Option<u64>; 2]>::new();
    for (n, kind) in COPIES.into_iter().enumerate() {
        for (id, file) in archive.list(kind, is_id).await? {
            runs.entry(id).or_default()[n] = Some(file.n_bytes);
        }
    }
    Ok(runs)
}

/// Returns the IDs of all runs, oldest first. Fails if there is none.
pub(crate) async fn ids(archive: &Archive) -> Result<Vec<String>> {
    let ids: Vec<String> = list(archive).await?.into_keys().collect();
    if ids.is_empty() {
        Err(no_run(archive).await)
    } else {
        Ok(ids)
    }
}

/// Returns the error for an archive without a manifest.
pub(crate) async fn no_run(archive: &Archive) -> Error {
    for kind in [LOCK, INDEX] {
        match archive.list(kind, |_| true).await {
            Ok(files) if files.is_empty() => {}
            Ok(_) => return Error::Unfinished(archive.location().to_owned()),
            Err(error) => return error,
        }
    }
    Error::NoArchive(archive.location().to_owned())
}

/// Lists the runs, oldest first, from the first lines of their manifests. A run whose manifest
/// cannot be read is an error with its ID. A manifest that is marked as damaged is read completely.
pub async fn ls(archive: &Archive) -> Result<Vec<Result<Run, String>>> {
    let mut runs = Vec::new();
    let marks = archive.list(DAMAGE_MARK, is_id).await?;
    for (id, sizes) in list(archive).await? {
        let mut is_intact = !marks.contains_key(&id);
        for kind in COPIES {
            is_intact = is_intact || Manifest::read_copy(archive, kind, &id).await?.is_ok();
        }

        match read_header(archive, &id, sizes).await? {
            Some(header) if is_intact => runs.push(Ok(header.run)),
            _ => runs.push(Err(id)),
        }
    }

    if runs.is_empty() {
        Err(no_run(archive).await)
    } else {
        Ok(runs)
    }
}

/// Reads the first line of a manifest, without checking the rest.
pub(crate) async fn read_header(
    archive: &Archive,
    id: &str,
    sizes: [Option<u64>; 2],
) -> Result<Option<Header>> {
    for (kind, size) in COPIES.into_iter().zip(sizes) {
        let Some(size) = size.filter(|size| *size > 0) else {
            continue;
        };

        let start = archive
            .get_range(kind, id, 0..size.min(MAX_HEADER_BYTES))
            .await?
            .present()
            .unwrap_or_default();
        let line = start
            .split(|byte| *byte == b'\n')
            .next()
            .unwrap_or_default();

        if let Ok(header) = Header::parse(line)
            && header.run.id == id
        {
            return Ok(Some(header));
        }
    }
    Ok(None)
}

/// Leaves out the names that do not fit into the first line.
fn shortened(mut settings: ClusterSettings) -> ClusterSettings {
    let mut n_bytes = 0;
    for (_, names) in settings.lists() {
        names.retain(|name| {
            n_bytes += serde_json::to_string(name).map_or(0, |json| json.len() + 1);
            n_bytes <= MAX_SETTINGS_BYTES
        });
    }

    settings.partial |= n_bytes > MAX_SETTINGS_BYTES;
    settings
}

impl Manifest {
    /// Checks the text of a manifest or a backup. The inner error says what is wrong with it.
    pub(crate) fn verify(text: Scratch) -> Result<Result<Self, String>> {
        let mut verifier = Verifier::default();
        let mut header = None;
        for line in text.lines(MAX_LINE_BYTES) {
            let line = match line {
                Err(cause) if cause.kind() == io::ErrorKind::InvalidData => {
                    return Ok(Err(cause.to_string()));
                }
                line => line?,
            };
            if let Err(cause) = verifier.check(&line) {
                return Ok(Err(cause.to_string()));
            }
            header.get_or_insert_with(|| Header::parse(&line));
        }

        Ok(match (verifier.finish(), header) {
            (Ok(summary), Some(Ok(header))) => Ok(Self {
                header,
                n_pins: summary.n_pins,
                text,
            }),
            (Err(cause), _) => Err(cause.to_string()),
            _ => Err("its first line cannot be read".into()),
        })
    }

    /// Reads one copy of a manifest. The inner error says what is wrong with the file.
    pub(crate) async fn read_copy(
        archive: &Archive,
        kind: Kind,
        id: &str,
    ) -> Result<Result<Self, String>> {
        let text = match archive.download(kind, id, MAX_MEMORY_BYTES).await? {
            Found::Present(text) => text,
            Found::Missing => return Ok(Err("is missing".into())),
            Found::Unreadable(fault) => return Ok(Err(fault)),
        };

        match Self::verify(text)? {
            Ok(Self {
                header: Header { archive_format, .. },
                ..
            }) if archive_format != FORMAT => Err(Error::Invalid(format!(
                "run {id} has format {archive_format}, and this program reads format {FORMAT}; \
                 use a newer release"
            ))),
            verified => Ok(verified.map_err(|cause| format!("has changed ({cause})"))),
        }
    }

    /// Reads the first copy of a manifest that is intact.
    pub(crate) async fn read(archive: &Archive, id: &str) -> Result<Self> {
        let mut faults = Vec::new();
        for kind in COPIES {
            match Self::read_copy(archive, kind, id).await? {
                Ok(manifest) => return Ok(manifest),
                Err(fault) => faults.push(format!("{} {fault}", kind.file(id))),
            }
        }

        Err(Error::Invalid(format!(
            "run {id} cannot be read: {}",
            faults.join(", and ")
        )))
    }

    /// Returns the JSON of each pin.
    pub(crate) fn lines(&self) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        self.text
            .lines(MAX_LINE_BYTES)
            .skip(1)
            .take(self.n_pins as usize)
    }

    pub(crate) fn pins(&self) -> impl Iterator<Item = Result<(Pin, Notes)>> {
        self.lines().map(|line| {
            let line = line?;
            Ok((parse(&line)?, parse(&line)?))
        })
    }

    /// Returns the text of a manifest. `pins` has one line for each pin.
    pub(crate) fn encode(mut header: Header, run: Run, pins: &Scratch) -> Result<Scratch> {
        let warning = header.warning.chars().take(1000).collect();
        let settings = header.settings.map(shortened);
        header = Header {
            archive_format: FORMAT,
            run,
            warning,
            settings,
            ..header
        };

        let first = serde_json::to_vec(&header).map_err(io::Error::other)?;
        let mut encoder = Encoder::after_header(&first);
        let mut text = Scratch::new(MAX_MEMORY_BYTES);
        text.append(&[&first[..], b"\n"].concat())?;

        for line in pins.lines(MAX_LINE_BYTES) {
            encoder.count_pin(&line?);
        }
        for chunk in pins.chunks() {
            text.append(&chunk?)?;
        }

        let last = encoder.finish().map_err(io::Error::other)?;
        text.append(&[last.as_bytes(), b"\n"].concat())?;
        Ok(text)
    }
}

pub(crate) fn parse<T: serde::de::DeserializeOwned>(line: &[u8]) -> Result<T> {
    serde_json::from_slice(line)
        .map_err(|cause| Error::Invalid(format!("a pin cannot be read: {cause}")))
}
