//! Tests of log levels, line formats and log destinations.

use std::sync::Mutex;

use super::*;

fn service(text: &str) -> Result<(Levels, Vec<String>), Error> {
    let mut levels = Levels::from_env("", &mut Vec::new());
    let notes = levels.apply(Program::Service, text, false)?;
    Ok((levels, notes))
}

#[test]
fn level_without_facility_applies_only_to_cluster_facilities() {
    let (levels, notes) = service("debug,crdt:warn").unwrap();
    assert!(notes.is_empty());
    assert_eq!(levels.facilities["cluster"], LevelFilter::DEBUG);
    assert_eq!(levels.facilities["service"], LevelFilter::DEBUG);
    assert_eq!(levels.facilities["crdt"], LevelFilter::WARN);
    assert_eq!(levels.facilities["swarm2"], LevelFilter::ERROR);
    assert_eq!(levels.default, LevelFilter::ERROR);
}

#[test]
fn malformed_level_lists_are_handled_as_in_go() {
    assert!(matches!(service("a:b:c"), Err(Error::LevelFormat)));
    let (levels, notes) = service("crdt:debug,crdt:FATAL,monitor:critical").unwrap();
    assert_eq!(notes, ["overwriting existing crdt log level"]);
    assert_eq!(levels.facilities["crdt"], LevelFilter::OFF);
    assert_eq!(levels.facilities.get("monitor"), None);
    assert_eq!(levels.facilities["cluster"], LevelFilter::INFO);
}

#[test]
fn environment_sets_levels_of_other_facilities() {
    let mut warnings = Vec::new();
    let mut levels = Levels::from_env("warn,pubsub=debug,x=loud", &mut warnings);
    levels.apply(Program::Service, "", false).unwrap();
    assert_eq!(levels.default, LevelFilter::WARN);
    assert_eq!(levels.facilities["pubsub"], LevelFilter::DEBUG);
    assert_eq!(
        warnings,
        ["error setting log level \"x=loud\": unrecognized level: \"loud\""]
    );
    assert_eq!(
        Filter::<Registry>::max_level_hint(&levels),
        Some(LevelFilter::DEBUG)
    );
}

#[test]
fn module_paths_map_to_go_facilities() {
    assert_eq!(facility("pintracker"), "pintracker");
    assert_eq!(facility("libp2p_gossipsub::behaviour"), "pubsub");
    assert_eq!(facility("ipfs_cluster::net"), "cluster");
    assert_eq!(facility("hyper::proto"), "hyper");
}

#[test]
fn times_are_iso_8601_with_milliseconds() {
    let time = Time::from_unix(1_778_494_830, 123_456_789);
    assert_eq!(iso8601(time), "2026-05-11T10:20:30.123Z");
    assert_eq!(
        iso8601(time.with_offset(7200)),
        "2026-05-11T12:20:30.123+0200"
    );
    assert_eq!(
        iso8601(time.with_offset(-12_600)),
        "2026-05-11T06:50:30.123-0330"
    );
    assert_eq!(
        iso8601(Time::from_unix(951_782_400, 0)),
        "2000-02-29T00:00:00.000Z"
    );
}

/// A writer that captures log output in memory.
#[derive(Clone, Default)]
struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl Write for &CapturedLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for CapturedLog {
    type Writer = &'a Self;

    fn make_writer(&'a self) -> Self::Writer {
        self
    }
}

/// Runs `log` and returns the log output that it produces.
fn logged(format: Format, labels: Vec<(String, String)>, log: impl FnOnce()) -> String {
    let captured = CapturedLog::default();
    let (levels, _) = service("").unwrap();
    let layer = tracing_subscriber::fmt::layer()
        .fmt_fields(DefaultFields::new())
        .event_format(LineFormatter { format, labels })
        .with_writer(captured.clone())
        .with_filter(levels);
    tracing::subscriber::with_default(Registry::default().with(layer), log);
    let bytes = captured.0.lock().unwrap().clone();
    String::from_utf8(bytes).unwrap()
}

fn printed(format: Format, labels: Vec<(String, String)>) -> String {
    let text = logged(format, labels, || {
        tracing::info!(target: "cluster", "IPFS Cluster is ready");
        tracing::debug!(target: "cluster", "not shown");
        tracing::warn!(target: "pintracker", attempt = 2, share = 0.5, none = f64::NAN, cid = "Qm\"", "a\x1b[2Jb");
    });
    // Mask timestamps and source line numbers, which are not stable.
    text.lines()
        .map(|line| {
            let line = match format {
                Format::Json => line.replacen(
                    &line[line.find("\"ts\":").unwrap()..line.find(",\"logger").unwrap()],
                    "TS",
                    1,
                ),
                _ => line.split_once('\t').unwrap().1.to_owned(),
            };
            let at = line.find("log/tests.rs:").unwrap() + "log/tests.rs:".len();
            let digits = line[at..].chars().take_while(char::is_ascii_digit).count();
            format!("{}L{}\n", &line[..at], &line[at + digits..])
        })
        .collect()
}

#[test]
fn text_format_has_five_columns_followed_by_fields() {
    assert_eq!(
        printed(Format::Plain, vec![]),
        "INFO\tcluster\tlog/tests.rs:L\tIPFS Cluster is ready\n\
         WARN\tpintracker\tlog/tests.rs:L\ta\\u{1b}[2Jb\t{\"attempt\": 2, \"share\": 0.5, \"none\": \"NaN\", \"cid\": \"Qm\\\"\"}\n"
    );
    assert!(printed(Format::Colour, vec![]).starts_with("\x1b[34mINFO\x1b[0m\tcluster\t"));
}

#[test]
fn json_format_uses_the_keys_of_zap() {
    assert_eq!(
        printed(Format::Json, vec![("dc".into(), "sjc".into())]),
        "{\"level\":\"info\",TS,\"logger\":\"cluster\",\"caller\":\"log/tests.rs:L\",\"msg\":\"IPFS Cluster is ready\",\"dc\":\"sjc\"}\n\
         {\"level\":\"warn\",TS,\"logger\":\"pintracker\",\"caller\":\"log/tests.rs:L\",\"msg\":\"a\\u001b[2Jb\",\"dc\":\"sjc\",\"attempt\":2,\"share\":0.5,\"none\":\"NaN\",\"cid\":\"Qm\\\"\"}\n"
    );
}

#[test]
fn log_file_replaces_stderr() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log").to_string_lossy().into_owned();
    let env = |name: &str| (name == "GOLOG_FILE").then(|| path.clone());
    let output = Output::from_env(&env, &mut Vec::new()).unwrap();
    assert!(!output.is_stderr && !output.is_stdout);
    (&output).write_all(b"line\n").unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), b"line\n");
    let missing = |name: &str| (name == "GOLOG_FILE").then(|| format!("{path}/no"));
    let error = Output::from_env(&missing, &mut Vec::new())
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with(&format!("unable to open logging output: {path}/no: ")),
        "{error}"
    );
}

#[test]
fn untrusted_text_cannot_forge_a_line_or_a_column() {
    let name = "beta\n2026-05-11T10:20:30.123Z\tERROR\r\u{85}\u{9b}2J\u{2028}\u{202e}";
    let log = || tracing::info!(target: "cluster", name, "{name} is offline");
    let text = logged(Format::Plain, vec![], log);
    let columns: Vec<&str> = text.strip_suffix('\n').unwrap().split('\t').collect();
    assert_eq!(columns.len(), 6, "{text:?}");
    assert!(!columns.concat().contains(is_control), "{text:?}");

    let json = logged(Format::Json, vec![], log);
    assert!(
        !json.strip_suffix('\n').unwrap().contains(is_control),
        "{json:?}"
    );
    let event: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(event["name"], name);
    assert_eq!(event["msg"], format!("{name} is offline"));
}

#[test]
fn a_multiline_event_keeps_its_line_feeds() {
    let log = || tracing::info!(target: "cluster", multiline = true, "listening on:\n  a\x1b");
    assert!(logged(Format::Plain, vec![], log).ends_with("\tlistening on:\n  a\\u{1b}\n"));
    assert!(!logged(Format::Json, vec![], log).contains("multiline"));
}
