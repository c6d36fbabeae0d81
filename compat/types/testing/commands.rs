//! Kubo's command tree with the options of each command, as recorded in
//! `fixtures/kubo/commands.txt`.

/// One command of Kubo.
#[derive(Debug, Clone)]
pub struct KuboCommand {
    /// URL path of the command, relative to `/api/v0/`.
    pub path: &'static str,
    /// The names of each option, with the canonical name first. Inherited and global options are
    /// included.
    pub options: Vec<Vec<&'static str>>,
}

/// Returns all commands of Kubo, including those that only group subcommands.
pub fn kubo_commands() -> Vec<KuboCommand> {
    let lines = || {
        let lines = include_str!("../../../fixtures/kubo/commands.txt").lines();
        lines.map(|line| line.split_once(' ').unwrap_or((line, "")))
    };
    let command = |path: &'static str| {
        let is_inherited =
            |from: &str| from == "/" || format!("{path}/").starts_with(&format!("{from}/"));
        let options = lines().rev().filter(|(from, _)| is_inherited(from));
        let options = options.flat_map(|(_, options)| options.split_whitespace());
        KuboCommand {
            path,
            options: options.map(|names| names.split(',').collect()).collect(),
        }
    };
    lines()
        .filter(|(path, _)| *path != "/")
        .map(|(path, _)| command(path))
        .collect()
}
