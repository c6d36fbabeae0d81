//! Replays shell transcripts. A transcript has a header, then input lines (`> `), each followed by
//! its output.
//!
//! The tests of the root package include this file too, and replay against real peers.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::LazyLock;

use cluster_compat::client::RestClient;
use cluster_compat::go::time::Time;
use cluster_repl::{Connector, Screen, Session, SessionArgs, contents};
use regex::Regex;

/// The settings in a transcript's header.
pub(crate) struct Head {
    /// Name of the test cluster that the shell connects to.
    pub(crate) cluster: String,
    /// Width of the terminal; `None` means that the output is a pipe.
    pub(crate) columns: Option<usize>,
    /// Whether confirmation prompts are answered with yes.
    pub(crate) yes: bool,
}

impl Head {
    /// Parses the lines before the first input line.
    pub(crate) fn of(transcript: &str) -> Self {
        let mut head = Self {
            cluster: "three".into(),
            columns: Some(80),
            yes: false,
        };
        for line in transcript
            .lines()
            .take_while(|line| !line.starts_with("> "))
        {
            match line.split_once(": ") {
                _ if line.starts_with('#') || line.is_empty() => {}
                Some(("cluster", name)) => head.cluster = name.into(),
                Some(("columns", n)) => head.columns = n.parse().ok(),
                Some(("yes", _)) => head.yes = true,
                _ => panic!("{line}"),
            }
        }
        head
    }
}

/// Patterns for output that varies between runs, with the placeholders that replace it.
static MASKS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let masks = [
        (r"\b\d{1,2} s ago", "now"),
        (
            r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)?",
            "{time}",
        ),
        (r"\d{4}-\d\d-\d\dT\d\d%3A\d\d%3A[^&\s]*", "{time}"),
        (r"\b1[78]\d{17}\b", "{nanos}"),
        (r"took [\d.]+ m?s", "took {span}"),
    ];
    masks
        .map(|(pattern, with)| (Regex::new(pattern).unwrap(), with))
        .into()
});

fn masked(text: &str, dir: &Path) -> String {
    let text = text.replace(dir.to_str().unwrap(), "{folder}");
    MASKS.iter().fold(text, |text, (pattern, with)| {
        pattern.replace_all(&text, *with).into_owned()
    })
}

/// Runs the input lines of a transcript and returns a new transcript with the actual output.
pub(crate) async fn replay(
    transcript: &str,
    head: &Head,
    client: RestClient,
    connector: Connector,
) -> String {
    let mut out = String::new();
    for line in transcript
        .lines()
        .take_while(|line| !line.starts_with("> "))
    {
        out.push_str(line);
        out.push('\n');
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("hello.txt"), "hello\n").unwrap();
    std::fs::write(
        dir.path().join("two.script"),
        "# two lines\nstatus $1 | count\nset seen $1\n",
    )
    .unwrap();
    std::fs::write(dir.path().join("bad.script"), "version\npins 'open\n").unwrap();
    let (screen, memory) = Screen::memory(head.columns);
    let mut session = Session::new(SessionArgs {
        client,
        address: "memory".into(),
        connector,
        screen,
        asks: Some(head.yes),
        clock: Time::now,
    });
    for line in transcript
        .lines()
        .filter_map(|line| line.strip_prefix("> "))
    {
        memory.lock().clear();
        let code = session
            .run(&line.replace("{folder}", dir.path().to_str().unwrap()))
            .await;
        writeln!(out, "> {line}").unwrap();
        let shown = contents(&memory);
        assert!(
            !shown.contains('\x1b') && !shown.contains('\u{202e}'),
            "{line}: {shown:?}"
        );
        out.push_str(&masked(&shown.replace("\r\n", "\n"), dir.path()));
        match code {
            None => out.push_str("(left)\n"),
            Some(0) => {}
            Some(code) => writeln!(out, "(exit code {code})").unwrap(),
        }
    }
    out
}

/// Formats the first line at which two transcripts differ, with six lines of each from that point.
pub(crate) fn difference(expected: &str, actual: &str) -> String {
    let first = expected
        .lines()
        .zip(actual.lines())
        .position(|(old, new)| old != new);
    let at = first.unwrap_or_else(|| expected.lines().count().min(actual.lines().count()));
    let of = |text: &str| text.lines().skip(at).take(6).collect::<Vec<_>>().join("\n");
    format!(":{}\nwas:\n{}\nis:\n{}", at + 1, of(expected), of(actual))
}
