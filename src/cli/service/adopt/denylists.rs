//! Copies the denylists that Kubo has applied.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use cluster_compat::config::{Env, make_folder, read_text, write_private};

use super::{Error, advise};
use crate::cli::paths;

/// The directory of the copies, in the configuration directory.
pub(super) const DIRECTORY: &str = "kubo-denylists";

const VARIABLE: &str = "CLUSTER_NETWORK_DENYLISTS";

/// The lists of a Kubo.
#[derive(Default)]
pub(super) struct Denylists {
    /// The name of the copy and the text of each list.
    pub(super) lists: Vec<(String, String)>,
    /// Why a directory in the home of the repository's owner could not be searched.
    pub(super) unsearched: Vec<String>,
}

impl Denylists {
    /// Reads the lists from the directories in which the Kubo of `repository` may have found them.
    pub(super) fn read(repository: &Path) -> Result<Self, Error> {
        let user = std::env::var_os("XDG_CONFIG_HOME")
            .map_or_else(|| paths::home(".config"), PathBuf::from);
        let mut found = Self::default();
        found.add("0-system", Path::new("/etc/ipfs"))?;
        found.add("1-user", &user.join("ipfs"))?;

        // Kubo often runs as another user than this command.
        let mut searched = vec![user];
        for home in homes_of_owner(repository) {
            let config = home.join(".config");
            if searched.contains(&config) {
                continue;
            }

            let prefix = format!("1-user{}", searched.len() + 1);
            let added = found.add(&prefix, &config.join("ipfs"));
            found
                .unsearched
                .extend(added.err().map(|cause| cause.to_string()));
            searched.push(config);
        }

        found.add("2-repository", repository)?;
        Ok(found)
    }

    fn add(&mut self, prefix: &str, parent: &Path) -> Result<(), Error> {
        let dir = parent.join("denylists");
        for path in ::node::denylists_in(&dir)? {
            let relative = path.strip_prefix(&dir).unwrap_or(&path).to_string_lossy();
            let name = format!("{prefix}-{}", relative.replace('/', "%2F"));
            self.lists.push((name, read_text(&path)?));
        }
        Ok(())
    }

    /// Says so if an environment variable would keep the node from reading the copies.
    pub(super) fn override_by(&self, env: &Env) -> Option<String> {
        let paths = env.get(VARIABLE)?;
        let is_read = paths.split(',').any(|path| path.ends_with(DIRECTORY));
        if is_read || self.lists.is_empty() {
            return None;
        }
        Some(format!(
            "Kubo's denylists: the node reads only {VARIABLE}; add {DIRECTORY} to it"
        ))
    }

    /// Writes the copies into a configuration directory, and checks them.
    pub(super) async fn copy_to(&self, folder: &Path) -> Result<(), Error> {
        if self.lists.is_empty() {
            return Ok(());
        }

        let copies = folder.join(DIRECTORY);
        let is_new = !copies.exists();
        make_folder(&copies)?;
        for (name, text) in &self.lists {
            write_private(&copies.join(name), text)?;
        }

        let checked = ::node::check_denylists(folder, &[DIRECTORY.to_owned()]).await;
        if checked.is_err() && is_new {
            // Nothing reads these copies, so they do no harm if they stay.
            let _ = fs::remove_dir_all(&copies);
        }
        checked.map_err(advise("correct Kubo's list"))
    }
}

/// Returns the home directory of a repository's owner, and the directory that has it as `.ipfs`.
fn homes_of_owner(repository: &Path) -> Vec<PathBuf> {
    let uid = fs::metadata(repository)
        .map(|meta| meta.uid().to_string())
        .unwrap_or_default();
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let listed = users
        .lines()
        .find_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
            [_, _, id, _, _, home, _] if id == uid => Some(PathBuf::from(home)),
            _ => None,
        });

    let parent = repository
        .parent()
        .filter(|_| repository.ends_with(".ipfs"));
    let homes = listed.into_iter().chain(parent.map(Path::to_owned));
    homes.filter(|home| home.is_dir()).collect()
}
