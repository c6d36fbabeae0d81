//! Commands that show or change the settings of the session.

use std::collections::BTreeMap;

use ctl::render::view::excerpt;

use crate::shell::error::{CommandError, CommandResult};
use crate::shell::host::Host;
use crate::shell::pipe::{Format, Pipe};

/// Parses the argument of the `format` command.
pub(crate) fn parse_format(name: &str) -> Result<Format, CommandError> {
    Format::parse(name).ok_or_else(|| {
        let known = Format::ALL.map(|(name, _)| name).join(", ");
        CommandError::Usage(format!(
            "there is no format \"{}\"; choose from {known}",
            excerpt(name, 40)
        ))
    })
}

/// Validates the name of a variable and sets the variable.
pub(crate) fn set_variable(
    variables: &mut BTreeMap<String, String>,
    name: &str,
    value: &str,
) -> CommandResult {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let is_valid = !name.is_empty()
        && name.chars().all(is_name)
        && !name.starts_with(|c: char| c.is_ascii_digit());
    if !is_valid {
        let name = excerpt(name, 40);
        return Err(CommandError::Usage(format!(
            "\"{name}\" is not a valid variable name; use letters, digits and _, and do not \
             start with a digit"
        )));
    }

    variables.insert(name.to_owned(), value.to_owned());
    Ok(())
}

/// Prints or changes the on/off setting called `name`.
pub(crate) fn switch(
    name: &str,
    args: &[&str],
    value: &mut bool,
    pipe: &mut Pipe,
) -> CommandResult {
    match args {
        [] => _ = pipe.print_line(if *value { "on" } else { "off" }),
        ["on"] => *value = true,
        ["off"] => *value = false,
        other => {
            let other = excerpt(&other.join(" "), 40);
            return Err(CommandError::Usage(format!(
                "{name} is on or off, not \"{other}\""
            )));
        }
    }
    Ok(())
}

/// Lists the connections and marks the selected one.
pub(crate) fn hosts(hosts: &[Host], current: usize, pipe: &mut Pipe) {
    for (at, host) in hosts.iter().enumerate() {
        let mark = if at == current { "*" } else { " " };
        let state = if host.is_reachable { "" } else { "  offline" };
        pipe.print_line(&format!("{mark} {:12}  {}{state}", host.name, host.address));
    }
}
