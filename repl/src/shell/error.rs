//! Errors of shell commands, and the conversion of API errors to messages that suggest a next step.

use cluster_api::Code;
use cluster_client::{self as client, ErrorKind, TransportFailure};
use ctl::answer::essence;
use ctl::lookup::names::NameError;
use ctl::lookup::peer_names::Unresolved;
use ctl::output::Failure;

/// The exit codes with which ctl reports the result of a check.
const FINDING_CODES: std::ops::RangeInclusive<u8> = 4..=9;

/// The reason why a shell command ended early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CommandError {
    /// The command failed with this message for the user (exit code 1).
    Message(String),
    /// A check such as `audit` ran to its end and found a problem (exit code 1). Its output is
    /// complete.
    Finding(String),
    /// The command has a syntax error or names something that does not exist (exit code 2).
    Usage(String),
    /// The consumer of the output accepts no more, as with `| head` or a broken pipe.
    OutputClosed,
    /// The user asked to exit the shell.
    Exit,
}

impl From<client::Error> for CommandError {
    fn from(error: client::Error) -> Self {
        Self::Message(describe_call_error(&error))
    }
}

impl From<Unresolved> for CommandError {
    fn from(error: Unresolved) -> Self {
        match error {
            Unresolved::Name(error) => Self::Usage(error.to_string()),
            Unresolved::Lookup(error) => error.into(),
        }
    }
}

impl From<NameError> for CommandError {
    fn from(error: NameError) -> Self {
        match error {
            NameError::Ambiguous(failure) => match failure.into() {
                Self::Message(text) => Self::Usage(text),
                error => error,
            },
            NameError::Other(failure) => failure.into(),
        }
    }
}

impl From<Failure> for CommandError {
    fn from(failure: Failure) -> Self {
        let (failure, kind) = match failure {
            Failure::Gone => return Self::OutputClosed,
            Failure::Call(error) => return error.into(),
            Failure::Line(failure) => (failure, None),
            Failure::CallAsLine(failure, kind) => (failure, Some(kind)),
        };

        let line = failure.line.strip_prefix("error ").unwrap_or(&failure.line);
        let text = with_suggestion(line.strip_prefix(": ").unwrap_or(line), kind.as_ref());
        if FINDING_CODES.contains(&failure.code) {
            Self::Finding(text)
        } else {
            Self::Message(text)
        }
    }
}

/// The result of a shell command.
pub(crate) type CommandResult = Result<(), CommandError>;

/// Formats the error of a failed API call, with a suggestion for what to try next.
pub(crate) fn describe_call_error(error: &client::Error) -> String {
    let is_dial = matches!(
        error.kind,
        ErrorKind::Transport(TransportFailure::Dial { .. })
    );
    match error.code {
        401 => "the peer requires valid credentials; use --basic-auth USER:PASSWORD or --token"
            .to_owned(),
        0 if !is_dial => {
            format!(
                "the peer cannot be reached: {}; is it running?",
                essence(&error.message)
            )
        }
        _ => with_suggestion(&error.message, Some(&error.kind)),
    }
}

/// Appends a suggestion for what to try next to an error message. `kind` is that of the failed
/// call, if there was one.
pub(crate) fn with_suggestion(message: &str, kind: Option<&ErrorKind>) -> String {
    let next = match kind {
        Some(ErrorKind::Transport(TransportFailure::Dial { target, reason })) => {
            let reason = reason.strip_prefix("connect: ").unwrap_or(reason);
            return format!("the peer cannot be reached at {target}: {reason}; is it running?");
        }
        Some(ErrorKind::Refusal(Code::PinNotFound)) => "; use find TEXT to search by name",
        Some(ErrorKind::Refusal(Code::Follower)) => "; connect to a peer that is not a follower",
        Some(ErrorKind::Refusal(Code::NotEnoughPeers)) => "; run peers to list the peers",
        // The Go implementation fixes the words of the remaining errors.
        _ if message.ends_with("Recursive option is not set") => "; use add -r for directories",
        _ if message.ends_with("EOF") => "; the peer closed the connection",
        _ => "",
    };

    match message.strip_suffix('.') {
        Some(message) if !next.is_empty() => format!("{message}{next}"),
        _ => format!("{message}{next}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ambiguous_name_is_a_usage_error() {
        let failure = || Failure::new("finding the pin", "no");
        let text = || "finding the pin: no".to_owned();
        assert_eq!(
            CommandError::from(NameError::Ambiguous(failure())),
            CommandError::Usage(text())
        );
        assert_eq!(
            CommandError::from(NameError::Other(failure())),
            CommandError::Message(text())
        );
    }

    #[test]
    fn failures_suggest_what_to_try() {
        let mut refused = client::Error::unanswered("any words");
        refused.kind = ErrorKind::Transport(TransportFailure::Dial {
            target: "127.0.0.1:9094".into(),
            reason: "connect: connection refused".into(),
        });
        assert_eq!(
            describe_call_error(&refused),
            "the peer cannot be reached at 127.0.0.1:9094: connection refused; is it running?"
        );

        let of_daemon =
            "Post \"http://127.0.0.1:5001/api/v0/id\": dial tcp 127.0.0.1:5001: refused";
        assert_eq!(
            describe_call_error(&client::Error::refusal(500, of_daemon)),
            of_daemon
        );

        let reset = "Get \"http://127.0.0.1:1/id\": connection reset by peer";
        assert_eq!(
            describe_call_error(&client::Error::unanswered(reset)),
            "the peer cannot be reached: connection reset by peer; is it running?"
        );
    }
}
