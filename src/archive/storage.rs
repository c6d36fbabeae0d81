//! The files of an archive, in a directory or an S3 bucket. A file appears completely or not at
//! all.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use cluster_outbound::ProxyRules;
use cluster_types::file::{close_to_others, sync_directory};
use futures::TryStreamExt as _;
use object_store::client::HttpConnector;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{GetOptions, ObjectStoreExt as _, PutPayload};

use crate::aws::{self, Env};
use crate::location::Location;
use crate::multipart::{PART_BYTES, Uploads};
use crate::requests::{self, Failed, Requests};
use crate::scratch::Scratch;
use crate::{Error, Progress, Result, manifest, pack, signer};

/// Number of pieces in which the rest of an unreadable file is read.
const SALVAGED_PIECES: u64 = 32;

/// A kind of file: its directory and the end of its name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Kind {
    directory: &'static str,
    suffix: &'static str,
}

pub(crate) const CAR: Kind = Kind {
    directory: "cars",
    suffix: ".car",
};
pub(crate) const INDEX: Kind = Kind {
    directory: "index",
    suffix: ".index",
};
pub(crate) const MANIFEST: Kind = Kind {
    directory: "runs",
    suffix: ".jsonl",
};
pub(crate) const MANIFEST_COPY: Kind = Kind {
    directory: "copies",
    suffix: ".jsonl",
};
/// An empty file with the name of a pack or a run in which damage was found.
pub(crate) const DAMAGE_MARK: Kind = Kind {
    directory: "damaged",
    suffix: "",
};
/// The names of the packs that a prune is about to delete, one in each line.
pub(crate) const DELETION_LIST: Kind = Kind {
    directory: "deleting",
    suffix: ".txt",
};
pub(crate) const LOCK: Kind = Kind {
    directory: "locks",
    suffix: "",
};

type Warn = Rc<dyn Fn(&str)>;

impl Kind {
    pub(crate) fn file(self, name: &str) -> String {
        format!("{}/{name}{}", self.directory, self.suffix)
    }

    fn path(self, name: &str) -> Path {
        Path::from(self.file(name))
    }
}

/// The facts about a file that a listing has.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Listed {
    pub(crate) n_bytes: u64,
    /// Unix time in seconds, by the clock of the storage.
    pub(crate) modified_at: i64,
}

/// The result of reading a file.
pub(crate) enum Found<T> {
    Present(T),
    Missing,
    /// The storage works, but cannot read this file. The text says so with the cause, and follows
    /// the file's name.
    Unreadable(String),
}

impl<T> Found<T> {
    /// Returns the content, for a caller that has another source for a file that is missing or
    /// unreadable.
    pub(crate) fn present(self) -> Option<T> {
        match self {
            Self::Present(content) => Some(content),
            Self::Missing | Self::Unreadable(_) => None,
        }
    }
}

/// The location of an archive.
pub struct Archive {
    requests: Requests,
    uploads: Uploads,
    location: String,
    dir: Option<PathBuf>,
    /// Tells the user that other users can read the archive. It is called at most once.
    warn_of_modes: Cell<Option<Warn>>,
    secrets: Vec<String>,
}

impl Archive {
    /// Opens a directory or `s3://BUCKET/PREFIX`. A missing directory is created if `creates` is
    /// set. Performs blocking I/O.
    pub fn open(location: &str, creates: bool, env: Env<'_>) -> Result<Self> {
        let http = crate::proxy::Connector(ProxyRules::from_env(env));
        Self::open_with(location, creates, env, http)
    }

    pub(crate) fn open_with(
        location: &str,
        creates: bool,
        env: Env<'_>,
        http: impl HttpConnector,
    ) -> Result<Self> {
        let Location::Bucket { bucket, prefix } = Location::parse(location)? else {
            return Self::open_dir(location, creates);
        };

        let (builder, secrets) =
            aws::configure(bucket, env).map_err(|cause| Error::Invalid(cause.to_string()))?;
        let bucket = signer::build_client(builder, http)
            .map_err(|cause| Error::Storage(redact(&cause.to_string(), &secrets)))?;

        Ok(Self {
            requests: Requests::new(Arc::new(PrefixStore::new(bucket, prefix))),
            uploads: Uploads::default(),
            location: location.to_owned(),
            dir: None,
            warn_of_modes: Cell::default(),
            secrets,
        })
    }

    fn open_dir(location: &str, creates: bool) -> Result<Self> {
        let failed = |cause: &dyn std::fmt::Display| {
            Error::Storage(format!("cannot open {location}: {cause}"))
        };
        let dir = PathBuf::from(location);
        if creates {
            std::fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&dir)
                .map_err(|cause| failed(&cause))?;
        } else if !dir.try_exists().map_err(|cause| failed(&cause))? {
            return Err(Error::NoArchive(location.to_owned()));
        }

        let store = LocalFileSystem::new_with_prefix(&dir)
            .map_err(|cause| failed(&cause))?
            .with_fsync(true);
        Ok(Self {
            requests: Requests::new(Arc::new(store)),
            uploads: Uploads::default(),
            location: location.to_owned(),
            dir: Some(dir),
            warn_of_modes: Cell::default(),
            secrets: Vec::new(),
        })
    }

    /// Sets the function that tells the user why a command waits for the storage.
    #[must_use]
    pub fn warn_with(mut self, warn: impl Fn(&str) + 'static) -> Self {
        let warn: Warn = Rc::new(warn);
        self.warn_of_modes.set(Some(Rc::clone(&warn)));

        let secrets = self.secrets.clone();
        self.requests.warn =
            Box::new(move |cause| warn(&requests::waiting(&redact(&cause.to_string(), &secrets))));
        self
    }

    pub(crate) fn location(&self) -> &str {
        &self.location
    }

    fn describe(&self, doing: &str, file: &str, cause: &dyn std::fmt::Display) -> String {
        format!(
            "cannot {doing} {file} {} {}",
            crate::error::place(&self.location),
            redact(&cause.to_string(), &self.secrets)
        )
    }

    fn failed(&self, doing: &str, file: &str, failure: Failed) -> Error {
        match failure {
            Failed::Outage(cause) => Error::Outage(self.describe(doing, file, &cause)),
            Failed::Missing(cause) | Failed::Unreadable(cause) | Failed::Refused(cause) => {
                Error::Storage(self.describe(doing, file, &cause))
            }
        }
    }

    /// Lists the files of one kind whose names are valid. Other files are never touched.
    pub(crate) async fn list(
        &self,
        kind: Kind,
        is_valid: fn(&str) -> bool,
    ) -> Result<BTreeMap<String, Listed>> {
        let listing = self.requests.run(None, async |_| {
            let mut files = self.requests.store.list(Some(&Path::from(kind.directory)));
            let mut found = BTreeMap::new();
            while let Some(file) = files.try_next().await? {
                let name = file
                    .location
                    .filename()
                    .and_then(|name| name.strip_suffix(kind.suffix));
                if let Some(name) = name
                    && is_valid(name)
                    && kind.path(name) == file.location
                {
                    let listed = Listed {
                        n_bytes: file.size,
                        modified_at: file.last_modified.timestamp(),
                    };
                    found.insert(name.to_owned(), listed);
                }
            }
            Ok(found)
        });

        let found = listing
            .await
            .map_err(|failure| self.failed("list", kind.directory, failure))?;

        if let Some((name, _)) = found.iter().rfind(|(_, file)| file.n_bytes > 0) {
            self.requests.add_probe(kind.path(name));
        }
        Ok(found)
    }

    /// Starts to read a file or a part of it, and lets `receive` take the content.
    async fn read<T>(
        &self,
        (kind, name): (Kind, &str),
        range: Option<Range<u64>>,
        receive: impl AsyncFn(object_store::GetResult) -> object_store::Result<T>,
    ) -> Result<Found<T>> {
        let path = kind.path(name);
        let read = self.requests.run(Some(&path), async |has_begun| {
            let options = GetOptions {
                range: range.clone().map(Into::into),
                ..GetOptions::default()
            };
            let file = self.requests.store.get_opts(&path, options).await?;
            has_begun.set(true);
            receive(file).await
        });

        match read.await {
            Ok(content) => Ok(Found::Present(content)),
            Err(Failed::Missing(_)) => Ok(Found::Missing),
            Err(Failed::Unreadable(cause)) => Ok(Found::Unreadable(format!(
                "cannot be read ({})",
                redact(&cause.to_string(), &self.secrets)
            ))),
            Err(failure) => Err(self.failed("read", &kind.file(name), failure)),
        }
    }

    /// Reads a file. One with more than `max_bytes` counts as empty.
    pub(crate) async fn get(&self, kind: Kind, name: &str, max_bytes: u64) -> Result<Found<Bytes>> {
        self.read((kind, name), None, async |file| {
            if file.meta.size > max_bytes {
                Ok(Bytes::new())
            } else {
                file.bytes().await
            }
        })
        .await
    }

    /// Reads a part of a file. The range must start within the file.
    pub(crate) async fn get_range(
        &self,
        kind: Kind,
        name: &str,
        range: Range<u64>,
    ) -> Result<Found<Bytes>> {
        self.read((kind, name), Some(range), async |file| file.bytes().await)
            .await
    }

    /// Reads a part of an unreadable file in pieces, because a bad sector spares the rest. A piece
    /// that fails is zeros.
    pub(crate) async fn salvage(&self, kind: Kind, name: &str, range: Range<u64>) -> Result<Bytes> {
        let step = (range.end - range.start).div_ceil(SALVAGED_PIECES).max(1);
        let pieces = range
            .clone()
            .step_by(step as usize)
            .map(|start| async move {
                let end = range.end.min(start + step);
                let found = self.get_range(kind, name, start..end).await?;
                let mut piece = found.present().unwrap_or_default().to_vec();
                piece.resize((end - start) as usize, 0);
                Ok::<_, Error>(piece)
            });

        let pieces = futures::StreamExt::buffered(futures::stream::iter(pieces), 8);
        let bytes: Vec<u8> = pieces.try_concat().await?;
        Ok(bytes.into())
    }

    /// Reads a file of any size, of which at most `max_memory_bytes` stay in memory.
    pub(crate) async fn download(
        &self,
        kind: Kind,
        name: &str,
        max_memory_bytes: u64,
    ) -> Result<Found<Scratch>> {
        let read = self.read((kind, name), None, async |file| {
            let mut chunks = file.into_stream();
            let mut out = Scratch::new(max_memory_bytes);
            while let Some(chunk) = chunks.try_next().await? {
                if let Err(cause) = out.append(&chunk) {
                    return Ok(Err(cause));
                }
            }
            Ok(Ok(out))
        });

        Ok(match read.await? {
            Found::Present(content) => Found::Present(content?),
            Found::Missing => Found::Missing,
            Found::Unreadable(fault) => Found::Unreadable(fault),
        })
    }

    pub(crate) async fn put(
        &self,
        kind: Kind,
        name: &str,
        content: impl Into<PutPayload>,
    ) -> Result<()> {
        let path = kind.path(name);
        let content = content.into();
        self.prepare_directory(kind)?;

        let written = self.requests.run(None, async |_| {
            self.requests.store.put(&path, content.clone()).await
        });
        written
            .await
            .map_err(|failure| self.failed("write", &kind.file(name), failure))?;
        self.close_to_others(&kind.file(name));
        Ok(())
    }

    /// Writes a file of any size. [`Self::abort_uploads`] removes what a failure leaves behind.
    pub(crate) async fn upload(&self, kind: Kind, name: &str, content: &Scratch) -> Result<()> {
        if content.len() <= PART_BYTES {
            let mut bytes = vec![0; content.len() as usize];
            content.read_at(0, &mut bytes)?;
            return self.put(kind, name, bytes).await;
        }

        let path = kind.path(name);
        self.prepare_directory(kind)?;

        let written = self.requests.run(None, async |_| {
            self.uploads.write(&self.requests, &path, content).await
        });
        written
            .await
            .map_err(|failure| self.failed("write", &kind.file(name), failure))?
            .map_err(Error::Scratch)?;
        self.close_to_others(&kind.file(name));
        Ok(())
    }

    /// Aborts the uploads that have failed or were interrupted, and warns of each one that stays.
    pub(crate) async fn abort_uploads(&self, progress: &dyn Progress) {
        let advice = if self.dir.is_some() {
            "\"archive prune\" deletes what is left of it"
        } else {
            "add a lifecycle rule that aborts incomplete multipart uploads"
        };

        for (path, cause) in self.uploads.abort_all(&self.requests).await {
            let failure = self.describe("abort an upload of", path.as_ref(), &cause);
            progress.warn(&format!("{failure}; {advice}"));
        }
    }

    /// Closes the directory of a kind of file to other users before anything is written there.
    /// Performs blocking I/O.
    fn prepare_directory(&self, kind: Kind) -> Result<()> {
        let Some(dir) = &self.dir else { return Ok(()) };

        let subdir = dir.join(kind.directory);
        if !subdir.is_dir() {
            let created = std::fs::DirBuilder::new().recursive(true).create(&subdir);
            created
                .and_then(|()| sync_directory(dir))
                .map_err(|cause| Error::Storage(self.describe("create", kind.directory, &cause)))?;
        }
        self.close_to_others(kind.directory);
        Ok(())
    }

    /// Makes a local file or directory private if all users can open it. One that is shared only
    /// with a group stays so. Performs blocking I/O.
    fn close_to_others(&self, file: &str) {
        let Some(dir) = &self.dir else { return };

        if let Err(cause) = close_to_others(&dir.join(file))
            && let Some(warn) = self.warn_of_modes.take()
        {
            warn(&self.describe("keep other users out of", file, &cause));
        }
    }

    /// Deletes a file if it exists.
    pub(crate) async fn delete(&self, kind: Kind, name: &str) -> Result<()> {
        let deleted = self.requests.run(None, async |_| {
            self.requests.store.delete(&kind.path(name)).await
        });
        match deleted.await {
            Ok(()) | Err(Failed::Missing(_)) => Ok(()),
            Err(failure) => Err(self.failed("delete", &kind.file(name), failure)),
        }
    }

    /// Deletes the half-written files, named `FILE#NUMBER`, that killed commands have left in a
    /// directory. Listings omit them. Performs blocking I/O.
    pub(crate) fn delete_unfinished(&self) -> Result<()> {
        let Some(dir) = &self.dir else { return Ok(()) };

        for Kind {
            directory: subdir,
            suffix,
        } in [CAR, INDEX, MANIFEST, MANIFEST_COPY, DELETION_LIST]
        {
            let Ok(files) = std::fs::read_dir(dir.join(subdir)) else {
                continue;
            };
            for file in files.flatten() {
                let name = file.file_name().to_string_lossy().into_owned();
                let is_unfinished = name
                    .rsplit_once('#')
                    .filter(|(_, n)| n.parse::<u64>().is_ok())
                    .and_then(|(name, _)| name.strip_suffix(suffix))
                    .is_some_and(|name| pack::is_name(name) || manifest::is_id(name));
                if is_unfinished {
                    std::fs::remove_file(file.path())
                        .map_err(|cause| Error::Storage(self.describe("delete", &name, &cause)))?;
                }
            }
        }
        Ok(())
    }
}

/// Removes credentials from an error. S3 repeats the request's headers in its error documents, so
/// only their code and message are kept.
fn redact(text: &str, secrets: &[String]) -> String {
    let field = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let fields: Vec<&str> = ["Code", "Message"].into_iter().filter_map(field).collect();
    let before_document = text.split('<').next().unwrap_or_default();
    let text = format!("{before_document}{}", fields.join(": "));

    secrets
        .iter()
        .fold(text, |text, secret| text.replace(secret, "***"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_do_not_repeat_credentials() {
        let text = "403 Forbidden: <?xml?><Error><Code>Denied</Code><Message>key KEYID is bad</Message>\
                    <CanonicalRequest>x-amz-security-token:TOKEN</CanonicalRequest></Error>";
        assert_eq!(
            redact(text, &["KEYID".into()]),
            "403 Forbidden: Denied: key *** is bad"
        );
        for location in [
            "s3://me:hunter2@bucket",
            "s3:https://me:hunter2@host/b",
            "gs://hunter2",
            "s3://a/hunter2@b",
        ] {
            let message = Archive::open(location, true, &|_| None)
                .err()
                .unwrap()
                .to_string();
            assert!(
                message.contains("s3://BUCKET/PREFIX") && !message.contains("hunter2"),
                "{message}"
            );
        }
    }

    #[test]
    fn only_unfinished_files_of_the_archive_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let ours = dir.path().join(format!("cars/{}.car#1", pack::new_name()));
        let foreign = dir.path().join("cars/mine.car#1");
        std::fs::create_dir(dir.path().join("cars")).unwrap();
        std::fs::write(&ours, "").unwrap();
        std::fs::write(&foreign, "").unwrap();

        let archive = Archive::open_dir(dir.path().to_str().unwrap(), false).unwrap();
        archive.delete_unfinished().unwrap();

        assert!(foreign.exists() && !ours.exists());
    }

    #[test]
    fn remote_location_of_another_tool_is_not_taken_for_a_directory() {
        for location in ["sftp:ann@host:/srv", "ann@host:archive", "b2:bucket"] {
            assert!(
                matches!(
                    Archive::open(location, false, &|_| None),
                    Err(Error::Invalid(_))
                ),
                "{location}"
            );
        }
        assert!(matches!(
            Archive::open("./b2:bucket", false, &|_| None),
            Err(Error::NoArchive(_))
        ));
    }
}
