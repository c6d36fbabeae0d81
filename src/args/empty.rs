//! Refuses empty arguments and flag values.
//!
//! An unset variable of a script gives an empty word. It must not stand for a default, such as the
//! working directory or a token without an expiry. The declarations name the exceptions.

use std::ffi::OsString;

/// Returns the error for an empty word. `what` names its place in the command line.
pub fn refusal(what: &str) -> String {
    format!("{what} is empty, so nothing was done; check that its variable is set")
}

/// Fails if one of the positional arguments of `command` is empty.
pub fn check(command: &str, args: &[OsString]) -> Result<(), String> {
    match args.iter().position(|arg| arg.is_empty()) {
        Some(at) => Err(refusal(&format!("argument {} of {command}", at + 1))),
        None => Ok(()),
    }
}
