//! Resolution of directory paths given on the command line.

use std::path::{Component, Path, PathBuf};

/// Returns the path `name` under the user's home directory, for use as the default configuration
/// directory.
pub(super) fn home(name: &str) -> PathBuf {
    let home = std::env::var_os("HOME")
        .filter(|home| !home.is_empty())
        .map(PathBuf::from);
    home.or_else(std::env::home_dir)
        .unwrap_or_default()
        .join(name)
}

/// Converts `text` to an absolute path without `.` and `..`. An empty `text` yields the working
/// directory.
pub(super) fn absolute(text: &str) -> std::io::Result<PathBuf> {
    Ok(clean(&std::env::current_dir()?.join(text)))
}

/// Removes `.` and `..` from a path lexically, without accessing the file system.
pub(super) fn clean(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => {
                clean.pop();
            }
            part => clean.push(part),
        }
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_become_absolute_without_dots() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(absolute("").unwrap(), here);
        assert_eq!(absolute("a/./b/../c").unwrap(), here.join("a/c"));
        assert_eq!(absolute("/x/../../y/").unwrap(), Path::new("/y"));
    }
}
