//! Writes to an MFS file. The upload is stored first, and is then applied to the file as it is at
//! that time. A slow client thus delays no other edit, and concurrent writes to one file take
//! effect one after the other.

use blockstore::gc;
use bytes::Bytes;
use futures::Stream;
use ipld::RAW;
use ipld::read::unixfs::{self, EntryKind};

use super::super::source::Source;
use super::splice::{Splice, Target};
use super::trickle::FileFormat;
use super::upload::{BlockWriter, OnStored, Upload};
use super::{CidFormat, Edit, Mfs, lookup, parent_dir};
use crate::blocking;
use crate::error::Error;

/// Size of the largest file that is converted to the trickle layout while other edits wait.
const MAX_LOCKED_CONVERSION_BYTES: u64 = 1 << 20;

/// The arguments of `files/write`.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteArgs {
    pub(crate) path: String,
    pub(crate) offset: u64,
    pub(crate) create: bool,
    pub(crate) parents: bool,
    pub(crate) truncate: bool,
    pub(crate) raw_leaves: Option<bool>,
    /// The format of a new file and of new parent directories.
    pub(crate) cid_format: Option<CidFormat>,
}

impl Mfs {
    /// Writes `data` to a file. If the path is invalid, it fails before it reads `data`.
    pub(crate) async fn write(
        &self,
        source: &Source,
        args: &WriteArgs,
        data: impl Stream<Item = Result<Bytes, Error>>,
        on_stored: OnStored<'_>,
    ) -> Result<(), Error> {
        let repo = source.repo().clone();
        let _upload_lease = repo.leases().acquire(None);
        let mut writer = BlockWriter::new(repo.clone(), on_stored);

        let edit = self.edit(source.clone(), None).await?;
        let format = edit.prepare_write(args).await?.format;
        drop(edit);
        let upload = Upload::read(data, args.offset, format, &mut writer).await?;

        let edit = self.edit(source.clone(), None).await?;
        let target = edit.prepare_write(args).await?;
        let splice = Splice::new(source, &target, &upload).await?;
        let is_long_conversion = splice.n_bytes_to_convert() > MAX_LOCKED_CONVERSION_BYTES;
        let old = match target.old {
            Some((old, _)) if is_long_conversion => old,
            _ => {
                let item = splice.build(&mut writer).await?;
                return edit.set(&args.path, Some(item)).await;
            }
        };

        // The conversion runs without the lock. It is repeated with the lock if the file has
        // changed meanwhile.
        let _old_file_lease = repo.leases().acquire(Some(old));
        blocking(move || Ok(gc::protect(&repo, old)?)).await?;
        drop(edit);
        let mut item = splice.build(&mut writer).await?;

        let edit = self.edit(source.clone(), None).await?;
        let current = edit.prepare_write(args).await?;
        if current != target {
            let splice = Splice::new(source, &current, &upload).await?;
            item = splice.build(&mut writer).await?;
        }
        edit.set(&args.path, Some(item)).await
    }
}

impl Edit {
    /// Creates the parent directories if that was requested, and looks up the file.
    async fn prepare_write(&self, args: &WriteArgs) -> Result<Target, Error> {
        let source = self.source();
        let path = &args.path;
        if args.parents && parent_dir(path) != "/" {
            self.mkdir(parent_dir(path), true, args.cid_format.clone())
                .await?;
        }

        let (old, cids) = match lookup(source, path).await {
            Ok(cid) => match unixfs::stat(source, cid).await? {
                entry if entry.kind == EntryKind::File => {
                    (Some((cid, entry.size)), CidFormat::of(&cid))
                }
                _ => return Err(Error::message(format!("{path} was not a file"))),
            },
            Err(Error::NoSuchFile) if args.create && !path.ends_with('/') => {
                lookup(source, parent_dir(path)).await?;
                // As in Kubo, a new file defaults to CIDv0 regardless of its directory's CID
                // format.
                let default = || CidFormat {
                    version: 0,
                    hash: "sha2-256".to_owned(),
                };
                (None, args.cid_format.clone().unwrap_or_else(default))
            }
            Err(cause) => return Err(cause),
        };

        Ok(Target {
            format: FileFormat {
                raw_leaves: args.raw_leaves.unwrap_or(cids.version > 0),
                cids,
            },
            is_raw: old.is_some_and(|(cid, _)| cid.codec() == RAW),
            old: old.filter(|_| !args.truncate),
        })
    }
}
