//! Finds the directory and the environment variables of the systemd unit, for the commands that
//! manage its peer.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use cluster_compat::config::Env;

use super::Context;
use crate::cli::exit::{Failure, print_error};

/// The unit's `IPFS_CLUSTER_PATH`.
const DIRECTORY: &str = "/var/lib/ipfs-cluster";

/// The unit's `EnvironmentFile`.
const ENVIRONMENT_FILE: &str = "/etc/default/ipfs-cluster";

/// The commands that work on an existing peer. The others create or run one, so they never choose
/// the unit's directory.
const MANAGING: [&str; 7] = [
    "config",
    "doctor",
    "invite",
    "state",
    "key",
    "blockstore",
    "adopt",
];

/// Returns the context of `command`, and whether its directory is the unit's. `is_chosen` says that
/// the user has named `folder`.
pub(super) fn context(
    folder: PathBuf,
    is_chosen: bool,
    command: &[&str],
) -> Result<(Context, bool), Failure> {
    let unit = Unit {
        directory: Path::new(DIRECTORY),
        environment_file: Path::new(ENVIRONMENT_FILE),
    };
    unit.context(folder, is_chosen, command)
}

struct Unit<'a> {
    directory: &'a Path,
    environment_file: &'a Path,
}

impl Unit<'_> {
    fn context(
        &self,
        folder: PathBuf,
        is_chosen: bool,
        command: &[&str],
    ) -> Result<(Context, bool), Failure> {
        let text = std::fs::read_to_string(self.environment_file);
        let mut variables = text.as_deref().map(parse_variables).unwrap_or_default();
        let directory = match variables
            .iter()
            .rfind(|(name, _)| name == "IPFS_CLUSTER_PATH")
        {
            Some((_, path)) => PathBuf::from(path),
            None => self.directory.to_owned(),
        };

        let is_managing = command.first().is_some_and(|name| MANAGING.contains(name));
        let may_fall_back = is_managing && !is_chosen && !folder.join("service.json").exists();
        let is_service = if may_fall_back {
            fall_back_to(&directory, &folder)?
        } else {
            folder == directory
        };
        if !is_service || !is_managing {
            let env = Env::process();
            return Ok((Context { folder, env }, is_service));
        }

        if let Err(cause) = text
            && cause.kind() != ErrorKind::NotFound
        {
            let file = self.environment_file.display();
            print_error(&format!(
                "Warning: the settings in {file} are ignored: {cause}. Run this as root.\n"
            ));
        }

        // The caller's own variables come last, and so take precedence.
        let lossy = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        variables.extend(std::env::vars_os().map(|(name, value)| (lossy(name), lossy(value))));
        let context = Context {
            folder: directory,
            env: variables.into_iter().collect(),
        };
        Ok((context, true))
    }
}

/// Returns whether the unit's `directory` has a peer to use in place of `folder`, which has none.
/// If so, it tells the user.
fn fall_back_to(directory: &Path, folder: &Path) -> Result<bool, Failure> {
    let has_peer = directory.join("service.json").try_exists().map_err(|cause| {
let cause = format!(
            "{} has no peer, and the service's {} cannot be read: {cause}; use sudo or --config",
folder.display(),
directory.display()
);
Failure::new("finding the configuration folder", cause)
})?;

    if has_peer {
        print_error(&format!(
            "Using the service's directory {}.\n",
            directory.display()
        ));
    }
    Ok(has_peer)
}

/// Parses the assignments of an environment file, with the quotes and escapes of `systemd.exec(5)`.
fn parse_variables(text: &str) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (line, mut remaining) = rest.split_once('\n').unwrap_or((rest, ""));
        let is_comment = line.starts_with(['#', ';']);

        if !is_comment && let Some((name, _)) = line.split_once('=') {
            // The value may continue on the following lines.
            let after_name = rest[name.len() + 1..].trim_start_matches([' ', '\t']);
            let (value, after_value) = parse_value(after_name);
            variables.push((name.trim_end().to_owned(), value));
            remaining = after_value;
        }
        rest = remaining.trim_start();
    }
    variables
}

/// Splits `text` into the value at its start and the remaining lines.
fn parse_value(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut chars = text.chars();
    let quote = text
        .chars()
        .next()
        .filter(|first| matches!(first, '"' | '\''));
    if quote.is_some() {
        chars.next();
    }

    let end = quote.unwrap_or('\n');
    while let Some(next) = chars.next()
        && next != end
    {
        match next {
            '\\' if quote != Some('\'') => match chars.next() {
                None | Some('\n') => {}
                Some(other) if quote.is_some() && !"\"\\`$".contains(other) => {
                    value.extend(['\\', other]);
                }
                Some(escaped) => value.push(escaped),
            },
            _ => value.push(next),
        }
    }

    if quote.is_none() {
        value.truncate(value.trim_end().len());
    }
    (value, chars.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_file_is_read_as_systemd_reads_it() {
        let text = "# A=1\n; B=2\n\n C = x y \r\nD=\"a \\\"b\\n\"\nE='{\"a\":\n1}'\nF=one\\\ntwo\nG=\nnothing\nH=é";
        let found: Vec<String> = parse_variables(text)
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        assert_eq!(
            found,
            [
                "C=x y",
                "D=a \"b\\n",
                "E={\"a\":\n1}",
                "F=onetwo",
                "G=",
                "H=é"
            ]
        );
    }

    #[test]
    fn managing_commands_use_the_service_unless_the_user_has_a_peer() {
        let temp = tempfile::tempdir().unwrap();
        let [home, service, file] =
            ["home", "service", "default"].map(|name| temp.path().join(name));
        let unit = Unit {
            directory: &service,
            environment_file: &file,
        };
        let find = |is_chosen, command: &str| {
            unit.context(home.clone(), is_chosen, &[command])
                .ok()
                .unwrap()
                .0
        };
        let create_peer = |folder: &Path| {
            std::fs::create_dir(folder).unwrap();
            std::fs::write(folder.join("service.json"), "{}").unwrap();
        };
        std::fs::write(&file, "CLUSTER_OF_THE_UNIT=yes\n").unwrap();
        assert_eq!(find(false, "doctor").folder, home);
        create_peer(&service);
        for command in ["config", "doctor", "invite", "state"] {
            let context = find(false, command);
            assert_eq!(
                (&context.folder, context.env.get("CLUSTER_OF_THE_UNIT")),
                (&service, Some("yes"))
            );
        }
        assert_eq!(find(false, "up").folder, home);
        assert_eq!(find(true, "state").folder, home);
        create_peer(&home);
        let context = find(false, "state");
        assert_eq!(
            (&context.folder, context.env.get("CLUSTER_OF_THE_UNIT")),
            (&home, None)
        );
    }
}
