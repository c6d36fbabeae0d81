//! Tests that ctl and the shell agree on the names of stored content, on real peers.

use std::fs;
use std::path::Path;
use std::process::Output;

use ipfs_cluster::daemon::demo::Demo;
use test_support::eventually;

use crate::apis::content::{assert_refused, ctl_at, stdout};

/// A peer, and a working directory that contains the directory `photos`.
struct Desk {
    demo: Demo,
    dir: tempfile::TempDir,
}

impl Desk {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("photos")).unwrap();
        Self {
            demo: Demo::start(dir.path().join("demo"), 1).await.unwrap(),
            dir,
        }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn ctl(&self, args: &[&str]) -> Output {
        ctl_at(&self.demo.peers()[0].rest.to_string(), self.path(), args)
    }

    fn shell(&self, line: &str) -> Output {
        self.ctl(&["shell", "-c", line])
    }

    fn complete(&self, line: &str) -> String {
        let line = format!("ctl --host {} {line}", self.demo.peers()[0].rest);
        stdout(self.ctl(&["completion", "values", &line]))
    }

    /// Runs a line of a script that confirms every question.
    fn script(&self, line: &str) -> Output {
        self.ctl(&["shell", "--yes", "-c", line])
    }

    /// Stores a file, and returns its CID.
    fn add(&self, name: &str, content: &str, flags: &[&str]) -> String {
        fs::write(self.path().join(name), content).unwrap();
        let args = [&["add", "-Q", "--wait"], flags, &[name]].concat();
        stdout(self.ctl(&args)).trim().to_owned()
    }

    /// Adds a file to `photos`, stores the directory and returns its CID.
    async fn add_photo(&self, name: &str) -> String {
        fs::write(self.path().join("photos").join(name), name).unwrap();
        let cid = stdout(self.ctl(&["add", "-Q", "-r", "--wait", "photos"]))
            .trim()
            .to_owned();
        let is_known = async || {
            stdout(self.ctl(&["ls"]))
                .lines()
                .any(|line| line.starts_with(&cid) && line.ends_with("| photos"))
        };
        eventually("the file name is listed", is_known)
            .await
            .unwrap();
        cid
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn folder_is_known_by_its_name_in_lists_filters_prompts_and_completion() {
    let desk = Desk::new().await;
    let cid = desk.add_photo("beach.txt").await;
    for line in [
        "find photos",
        "pins",
        "status",
        "why photos",
        "pins where name=photos and size>1",
        "pins where status=pinned",
    ] {
        assert!(stdout(desk.shell(line)).contains("photos"), "{line}");
    }
    assert!(stdout(desk.ctl(&["status", "photos"])).starts_with(&format!("{cid} | photos:")));
    assert!(!stdout(desk.ctl(&["status", &cid])).contains("photos"));
    assert!(!stdout(desk.ctl(&["--enc", "json", "status", "photos"])).contains("photos"));

    for condition in ["name!~photos", "name!=photos and status=pinned", "size>1MB"] {
        assert_eq!(
            stdout(desk.shell(&format!("pins where {condition} | count"))),
            "0\n",
            "{condition}"
        );
    }
    assert_refused(&desk.shell("pins | each pin rm"), "for 1 pin: \"photos\"?");

    assert_eq!(desk.complete("get pho"), "photos\n");
    assert_eq!(desk.complete("cat photos/b"), "photos/beach.txt\n");
    stdout(desk.ctl(&["pin", "rm", "--no-status", "photos"]));
    eventually("the pin can be restored", async || {
        desk.complete("pin restore pho") == "photos\n"
    })
    .await
    .unwrap();
    assert_refused(&desk.shell(&format!("pin forget {cid}")), "\"photos\"?");
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_by_pin_name_say_that_they_leave_out_file_names() {
    let desk = Desk::new().await;
    desk.add_photo("beach.txt").await;
    for (line, hint) in [
        ("pin ls --name photos", "--text also finds"),
        ("status --name photos", "--text also finds"),
        ("pin ls --sort name", "only a file name"),
        ("status --sort -name", "only a file name"),
    ] {
        let shown = desk.shell(line);
        assert!(
            String::from_utf8_lossy(&shown.stderr).contains(hint),
            "{line}: {shown:?}"
        );
        let piped = desk.ctl(&line.split(' ').collect::<Vec<_>>());
        assert!(
            piped.status.success() && piped.stderr.is_empty(),
            "{line}: {piped:?}"
        );
    }
    assert!(stdout(desk.shell("pin ls --text photos")).contains("photos"));
}

#[tokio::test(flavor = "multi_thread")]
async fn ties_list_their_candidates_and_published_names_win() {
    let desk = Desk::new().await;
    let first = desk.add_photo("beach.txt").await;
    fs::write(desk.path().join("other"), "other").unwrap();
    stdout(desk.ctl(&["add", "--wait", "--name", "photos/beach.txt", "other"]));
    assert_refused(
        &desk.ctl(&["cat", "photos/beach.txt"]),
        "matches several pins",
    );

    let second = desk.add_photo("wedding.txt").await;
    for refusal in [
        desk.ctl(&["ls", "photos"]),
        desk.ctl(&["status", "photos"]),
        desk.shell("why photos"),
    ] {
        assert_refused(&refusal, "last pinned or restored");
        for part in [
            first.as_str(),
            second.as_str(),
            " B | photos | for the cluster's users",
            "give the CID of one",
        ] {
            assert_refused(&refusal, part);
        }
    }

    stdout(desk.ctl(&["publish", "photos", "photos"]));
    assert_eq!(stdout(desk.ctl(&["cat", "photos/beach.txt"])), "beach.txt");
    assert_eq!(desk.complete("names rollback p"), "photos\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn shell_runs_archive_and_expands_local_paths() {
    let desk = Desk::new().await;
    fs::write(desk.path().join("photos/beach.txt"), "sand").unwrap();
    assert!(stdout(desk.shell("add --wait photos/*.txt")).contains("beach.txt"));
    assert!(stdout(desk.shell("archive create vault")).starts_with("Saved run "));
    let run: serde_json::Value =
        serde_json::from_str(&stdout(desk.shell("archive ls vault | json"))).unwrap();
    assert_eq!(run["pins"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn age_in_minutes_prunes_recent_runs_with_a_warning() {
    let desk = Desk::new().await;
    desk.add("thesis.txt", "thesis", &[]);
    for _ in 0..2 {
        stdout(desk.ctl(&["archive", "create", "vault"]));
    }
    let prune = |age: &str| desk.ctl(&["archive", "prune", "--keep-within", age, "vault"]);

    assert!(stdout(prune("6m")).contains("kept 2 runs"));
    let pruned = prune("0.00001m");
    assert!(String::from_utf8_lossy(&pruned.stderr).contains("not months"));
    assert!(stdout(pruned).contains("kept 1 run"));
}

#[tokio::test(flavor = "multi_thread")]
async fn script_removes_nothing_that_its_selection_may_not_mean() {
    let desk = Desk::new().await;
    let photos = desk.add_photo("beach.txt").await;
    desk.add("tmp-copy.pdf", "lease", &[]);
    desk.add("lease.pdf", "lease", &[]);

    let by_chance = format!("ls | grep {}", &photos[10..14]);
    for (selection, reason) in [
        ("pins where name~^tmp-", "share one pin"),
        ("find tmp-", "share one pin"),
        ("ls | grep tmp-", "share one pin"),
        ("pins | tail -n +4", "does not skip"),
        ("pins | head -n -3", "does not skip"),
        (r"pins | grep -v 'lease\|db'", "grep -E"),
        ("ls | grep -v lease", "share one pin"),
        ("pin ls --file-name tmp-copy.pdf", "share one pin"),
        (by_chance.as_str(), "only in the letters"),
        ("pins where name!=*.pdf", "no wildcard"),
        ("ls photos", "not pins"),
        ("ls | grep ''", "empty search"),
        ("status --filter ''", "empty search"),
        ("pin ls --filter pin_error", "selects every pin"),
        ("pin ls --filter meta-pin,", "selects every pin"),
    ] {
        stdout(desk.script(&format!("{selection} | each status")));
        for removal in ["pin rm", "pin edit --expire-in 1s"] {
            assert_refused(
                &desk.script(&format!("{selection} | each {removal}")),
                reason,
            );
        }
    }
    assert_eq!(stdout(desk.shell("pins | count")), "2\n");

    stdout(desk.script("pins where name~^tmp- or name=lease.pdf | each pin rm --ns"));
    stdout(desk.script(&format!("ls | grep {photos} | each pin rm --ns")));
    assert_eq!(stdout(desk.shell("pins | count")), "0\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_stays_until_the_name_of_each_upload_is_removed() {
    let desk = Desk::new().await;
    desk.add("dump.sql", "rows", &["--name", "before-upgrade"]);
    desk.add("dump.sql", "rows", &[]);
    desk.add("copy.sql", "rows", &["--name", "scratch"]);

    assert!(stdout(desk.ctl(&["find", "upgrade"])).contains("before-upgrade"));
    let selection = "pins where name=scratch | each pin rm";
    assert_refused(&desk.script(selection), "share one pin");

    stdout(desk.script("rm scratch dump.sql"));
    assert_refused(&desk.ctl(&["rm", "scratch"]), "no pin has the name");
    assert_eq!(stdout(desk.ctl(&["cat", "before-upgrade"])), "rows");

    stdout(desk.ctl(&["rm", "before-upgrade"]));
    assert_eq!(stdout(desk.shell("pins | count")), "0\n");
    stdout(desk.ctl(&["pin", "restore", "before-upgrade"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_that_is_named_after_its_file_hides_no_other_version() {
    let desk = Desk::new().await;
    desk.add("report.txt", "old", &["--name", "report.txt"]);
    let new = desk.add("report.txt", "new", &[]);

    assert_refused(&desk.ctl(&["pin", "rm", "report.txt"]), "several pins");

    assert_refused(&desk.ctl(&["cat", "report.txt"]), &new);

    desk.add("notes.txt", "first", &[]);
    let renamed = desk.add("notes.txt", "second", &["--name", "final"]);
    assert_refused(&desk.ctl(&["get", "notes.txt", "out"]), &renamed);

    // The name of a pin still wins over the name of an unrelated file.
    desk.add("final", "unrelated", &[]);
    assert_eq!(stdout(desk.ctl(&["cat", "final"])), "second");
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_can_wait_for_a_sharded_upload() {
    let desk = Desk::new().await;
    let token = stdout(desk.ctl(&["token", "create", "eva", "--scope", "own"]));
    let add = ["--force-http", "--token", token.trim(), "add", "--wait"];
    fs::write(desk.path().join("thesis.pdf"), "thesis").unwrap();

    let added = desk.ctl(&[&add[..], &["--shard", "thesis.pdf"]].concat());
    assert!(added.status.success(), "{added:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn guests_copy_does_not_make_her_original_expire() {
    let desk = Desk::new().await;
    let token = stdout(desk.ctl(&["token", "create", "eva", "--scope", "own"]));
    let add = ["--force-http", "--token", token.trim(), "add", "--wait"];
    for name in ["thesis.pdf", "copy.pdf"] {
        fs::write(desk.path().join(name), "thesis").unwrap();
    }

    stdout(desk.ctl(&[&add[..], &["thesis.pdf"]].concat()));
    stdout(desk.ctl(&[&add[..], &["--expire-in", "1h", "copy.pdf"]].concat()));

    let pins = stdout(desk.ctl(&["--enc=json", "pin", "ls"]));
    assert!(pins.contains("0001-01-01T00:00:00Z"), "{pins}");
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_argument_is_refused_unless_it_is_harmless() {
    let desk = Desk::new().await;
    for line in [
        "add -r ''",
        "put -r photos '' papers/",
        "publish docs photos ''",
        "add -r --exclude '' photos",
        "names rm docs ''",
        "token create ci --scope add --expire-in ''",
        "token create ci --scope add --expire-in=",
        "pin ls --before ''",
        "get bafkqaaa ''",
    ] {
        let words: Vec<&str> = line
            .split(' ')
            .map(|word| word.trim_matches('\''))
            .collect();
        assert_refused(&desk.ctl(&words), "is empty");
        assert_refused(&desk.script(line), "is empty");
    }
    assert_refused(&desk.ctl(&["--token", "", "id"]), "is empty");
    assert_refused(&desk.ctl(&["shell", "-c", "version", ""]), "is empty");
    assert_eq!(stdout(desk.ctl(&["pin", "ls", ""])), "");
    assert_eq!(stdout(desk.ctl(&["token", "ls"])), "");

    let harmless = ["--name", "", "--expire-in", "", "--allocations", ""];
    let cid = desk.add("a.txt", "a", &harmless);
    stdout(desk.ctl(&["--basic-auth", "", "pin", "add", "--ns", &cid, ""]));
    stdout(desk.ctl(&["pin", "edit", "--file-name", "", &cid]));
    stdout(desk.script(&format!("pin edit --name '' {cid}")));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_commands_of_go_print_errors_on_standard_output() {
    let desk = Desk::new().await;
    for (line, is_from_go) in [
        ("names rm absent", false),
        ("--json names rm absent", false),
        ("--host 127.0.0.1:0 put -r photos papers/", false),
        ("put --nosuch photos papers/", false),
        ("put --timeout soon photos papers/", false),
        ("pin ls bafkqaaa", true),
        ("pin ls --nosuch", true),
    ] {
        let output = desk.ctl(&Vec::from_iter(line.split(' ')));
        assert!(!output.status.success(), "{line}");
        assert_eq!(!output.stdout.is_empty(), is_from_go, "{line}: {output:?}");
        assert!(is_from_go || !output.stderr.is_empty(), "{line}");
    }
}
