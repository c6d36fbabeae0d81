//! Errors of the operating system, worded as Go prints them.

use std::io;
use std::path::Path;

/// Alias of [`error_text`], kept for code that uses the former name.
#[doc(hidden)]
pub use self::error_text as words;

/// Returns an I/O error's message as Go words it: without the error number, and with a lower-case
/// first letter unless the message starts with an abbreviation.
pub fn error_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();

    let mut rest = text.chars();
    let Some(first) = rest.next() else {
        return String::new();
    };
    let rest = rest.as_str();

    let is_abbreviation = rest.starts_with(|next: char| next.is_ascii_uppercase());
    if is_abbreviation {
        text.to_owned()
    } else {
        format!("{}{rest}", first.to_ascii_lowercase())
    }
}

/// Formats a file system error like Go's `os.PathError`: `open <path>: no such file or directory`.
pub fn go_error(operation: &str, path: &Path, reason: &io::Error) -> String {
    format!("{operation} {}: {}", path.display(), error_text(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_letter_is_lowercased() {
        let message = |text: &str| error_text(&io::Error::other(text));
        assert_eq!(
            message("Connection refused (os error 111)"),
            "connection refused"
        );
        assert_eq!(
            message("Remote I/O error (os error 121)"),
            "remote I/O error"
        );
        assert_eq!(
            message("RFS specific error (os error 83)"),
            "RFS specific error"
        );
    }
}
