//! Reads the location of an archive. A remote location in the spelling of another tool must not
//! become a local directory, because the user would believe in an off-site copy.

use std::path::Path;

use object_store::path::Path as Prefix;

use crate::{Error, Result, aws};

pub(crate) enum Location<'a> {
    Directory,
    Bucket { bucket: &'a str, prefix: Prefix },
}

impl<'a> Location<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self> {
        let has_scheme = text
            .split_once(':')
            .is_some_and(|(scheme, rest)| !scheme.contains('/') || rest.starts_with("//"));
        if !has_scheme {
            return Ok(Self::Directory);
        }

        let bucket = text.strip_prefix("s3://").and_then(Self::bucket);
        bucket.ok_or_else(|| Error::Invalid(spelling_advice(text)))
    }

    /// Parses `BUCKET/PREFIX`.
    fn bucket(address: &'a str) -> Option<Self> {
        let (bucket, prefix) = address.split_once('/').unwrap_or((address, ""));
        if !aws::is_plain(bucket, "-_.") || prefix.contains(['@', '?']) {
            return None;
        }

        let prefix = Prefix::parse(prefix).ok()?;
        Some(Self::Bucket { bucket, prefix })
    }
}

/// Says how to write a location with a colon, both as a bucket and as a directory.
fn spelling_advice(text: &str) -> String {
    if let Some((endpoint, address)) = split_endpoint(text) {
        return format!(
            "for a bucket, write s3://{address} and set AWS_ENDPOINT_URL={endpoint}; for a local \
             directory, write ./{}",
            text.replace("//", "/")
        );
    }

    // The location is not quoted, because it may contain credentials.
    "the archive must be a directory or s3://BUCKET/PREFIX; give the server in AWS_ENDPOINT_URL, \
     and credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; mount other storage, such as \
     SFTP or rclone, as a directory; put ./ before a directory with a colon"
        .into()
}

/// Splits a URL or one of restic's S3 locations into the server's URL and `BUCKET/PREFIX`. Returns
/// `None` if it may contain credentials.
fn split_endpoint(text: &str) -> Option<(String, &str)> {
    let url = text.strip_prefix("s3:").unwrap_or(text);
    let (scheme, rest) = match url.split_once("://") {
        Some((scheme @ ("http" | "https"), rest)) => (scheme, rest),
        None if text.starts_with("s3:") => ("https", url.trim_start_matches('/')),
        _ => return None,
    };

    let (host, address) = rest.split_once('/')?;
    if !aws::is_plain(host, "-_.:[]") || Location::bucket(address).is_none() {
        return None;
    }
    Some((format!("{scheme}://{host}"), address))
}

/// Returns the bucket of a path that MinIO's `mc` would read as `ALIAS/BUCKET`.
fn bucket_after_alias(text: &str) -> Option<&str> {
    let (alias, address) = text.trim_end_matches('/').split_once('/')?;
    let is_alias = alias.starts_with(char::is_alphanumeric) && !text.contains("://");
    is_alias.then_some(address)
}

/// Returns a note if a new archive at `location` may not be what the user means: the directory has
/// other files, or the path also reads as `ALIAS/BUCKET`. Performs blocking I/O.
pub fn new_directory_note(location: &str) -> Option<String> {
    if has_only_other_files(Path::new(location)) {
        return Some(format!(
            "the whole cluster is archived into {location}, beside the files that are there; to \
             store those files in the cluster, run \"add -r {location}\""
        ));
    }

    let address = bucket_after_alias(location)?;
    if Path::new(location).exists() {
        return None;
    }

    Some(format!(
        "the new archive is the local directory ./{location}; for a bucket, write s3://{address}"
    ))
}

fn has_only_other_files(directory: &Path) -> bool {
    let mut entries = directory.read_dir().into_iter().flatten().flatten();
    let is_archive = ["runs", "cars", "locks"]
        .iter()
        .any(|name| directory.join(name).is_dir());
    !is_archive && entries.any(|entry| entry.file_name() != "lost+found")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_with_a_server_gets_both_spellings() {
        for (text, endpoint) in [
            ("s3:http://nas:9000/b/p", "=http://nas:9000;"),
            ("s3:nas/b/p", "=https://nas;"),
            ("s3://nas:9000/b/p", "=https://nas:9000;"),
            ("https://nas/b/p", "=https://nas;"),
        ] {
            let advice = Location::parse(text).err().unwrap().to_string();
            assert!(
                advice.contains("s3://b/p ") && advice.contains(endpoint),
                "{advice}"
            );

            let directory = advice.rsplit(' ').next().unwrap();
            assert!(matches!(
                Location::parse(directory),
                Ok(Location::Directory)
            ));
        }
    }

    #[test]
    fn alias_does_not_silently_become_a_directory() {
        let note = new_directory_note("minio/backups").unwrap();
        assert!(note.contains("./minio/backups") && note.ends_with("s3://backups"));
    }

    #[test]
    fn directory_of_other_files_gets_a_note() {
        assert!(new_directory_note("tests").unwrap().contains("add -r"));
    }

    #[test]
    fn plain_paths_are_accepted_without_a_note() {
        for path in ["offsite", "offsite/", "./a/b", "../a/b", "/a/b"] {
            assert_eq!(new_directory_note(path), None);
        }
    }
}
