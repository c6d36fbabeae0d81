//! Errors of the operating system, worded as Go prints them.

use std::io;
use std::path::Path;

/// The errors of files and sockets that musl words in its own way, with the words of Go and glibc.
const MUSL_WORDINGS: [(&str, &str); 16] = [
    ("Address in use", "address already in use"),
    ("Address not available", "cannot assign requested address"),
    ("Connection aborted", "software caused connection abort"),
    ("Cross-device link", "invalid cross-device link"),
    ("Filename too long", "file name too long"),
    ("Host is unreachable", "no route to host"),
    ("I/O error", "input/output error"),
    ("Network unreachable", "network is unreachable"),
    ("No file descriptors available", "too many open files"),
    ("Not supported", "operation not supported"),
    ("Operation timed out", "connection timed out"),
    ("Out of memory", "cannot allocate memory"),
    ("Quota exceeded", "disk quota exceeded"),
    ("Resource busy", "device or resource busy"),
    (
        "Socket not connected",
        "transport endpoint is not connected",
    ),
    ("Symbolic link loop", "too many levels of symbolic links"),
];

/// Returns an I/O error's message as Go words it: without the error number, and with a lower-case
/// first letter unless the message starts with an abbreviation.
pub fn error_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();

    if cfg!(target_env = "musl")
        && let Some((_, of_go)) = MUSL_WORDINGS.iter().find(|(of_musl, _)| *of_musl == text)
    {
        return (*of_go).to_owned();
    }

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
    #[cfg(target_os = "linux")]
    fn wording_does_not_depend_on_the_c_library() {
        let numbers = [
            98, 99, 103, 18, 36, 113, 5, 101, 24, 95, 110, 12, 122, 16, 107, 40,
        ];
        let texts = numbers.map(|number| error_text(&io::Error::from_raw_os_error(number)));
        assert_eq!(texts, MUSL_WORDINGS.map(|(_, of_go)| of_go));
    }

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
