//! Tests where credentials and their owners appear: in the list of tokens, in logs, in files and at
//! the daemon.

use std::os::unix::fs::PermissionsExt as _;

use super::*;

/// Runs ctl in the peer's directory, and returns whether it succeeded and all that it printed.
fn ctl(peer: &Peer, env: &[(&str, &str)], args: &[&str]) -> (bool, String) {
    let mut ctl = std::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    ctl.env_clear()
        .envs(env.iter().copied())
        .current_dir(peer.path(""));
    ctl.args([
        "--force-http",
        "--host",
        &format!("/unix{}", peer.path("rest").display()),
    ]);
    let output = ctl.args(args).output().unwrap();
    (
        output.status.success(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[tokio::test]
async fn ctl_reads_a_token_file_and_lists_who_created_each_token() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |_| ());
    start(&mut peer).await;
    let secret = bearer(&peer, "name=ops&scope=admin")
        .await
        .replace("Bearer ", "");
    std::fs::write(peer.path("ops"), format!("{secret}\r\n")).unwrap();
    std::fs::write(peer.path("empty"), "\n").unwrap();
    std::fs::write(peer.path("two"), format!("{secret}\n{secret}\n")).unwrap();
    let create = [
        "--token-file",
        "ops",
        "token",
        "create",
        "--name",
        "ci",
        "--scope",
        "add",
    ];
    let (is_created, text) = ctl(&peer, &[("CLUSTER_TOKEN", "stale")], &create);
    assert!(is_created, "{text}");
    let listed = ctl(&peer, &[("CLUSTER_TOKEN_FILE", "ops")], &["token", "ls"]).1;
    assert!(
        listed.contains("| ops | admin | active | Expires: never | Created by: user:admin\n"),
        "{listed}"
    );
    assert!(
        listed.contains("| ci | add | active | Expires: never | Created by: token:ops\n"),
        "{listed}"
    );
    assert!(
        ctl(
            &peer,
            &[("CLUSTER_TOKEN_FILE", "missing")],
            &["--token", &secret, "version"]
        )
        .0
    );

    for (flags, expected) in [
        (
            &["--token-file", "missing"][..],
            "cannot read the token file \"missing\"",
        ),
        (&["--token-file", "empty"], "must hold one token"),
        (&["--token-file", "two"], "must hold one token"),
        (&["--token-file", &secret], "in place of a file name"),
        (
            &["--token-file", "ops", "--token", &secret],
            "use one of them",
        ),
    ] {
        let (is_success, text) = ctl(&peer, &[], &[flags, &["version"]].concat());
        assert!(
            !is_success && text.contains(expected) && !text.contains(&secret),
            "{text}"
        );
    }

    let (is_revoked, text) = ctl(
        &peer,
        &[("CLUSTER_TOKEN_FILE", "ops")],
        &["token", "revoke", "ops"],
    );
    assert!(
        is_revoked && text.contains("stay active until you revoke them: \"ci\""),
        "{text}"
    );
}

#[tokio::test]
async fn doctor_uses_the_token_file_of_the_environment() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |_| ());
    start(&mut peer).await;
    std::fs::write(
        peer.path("token"),
        bearer(&peer, "name=ops&scope=read")
            .await
            .replace("Bearer ", ""),
    )
    .unwrap();
    let cases = [
        ("token", "it is ready for requests"),
        ("missing", "cannot read the token file"),
    ];
    for (file, expected) in cases {
        let mut doctor = tokio::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-service"));
        doctor
            .env_clear()
            .env("CLUSTER_TOKEN_FILE", peer.path(file))
            .arg("-c")
            .arg(peer.path(""))
            .arg("doctor");
        let text = String::from_utf8(doctor.output().await.unwrap().stdout).unwrap();
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test]
async fn access_log_names_the_password_user_and_is_as_private_as_backups() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["api"]["restapi"]["http_log_file"] = "access.log".into();
    });
    start(&mut peer).await;
    let (is_saved, text) = ctl(
        &peer,
        &[],
        &["--basic-auth", "admin:secret", "backup", "pins.backup"],
    );
    assert!(is_saved, "{text}");
    peer.stop().await;
    assert!(
        peer.service(&[
            "state",
            "export",
            "-f",
            peer.path("pins.json").to_str().unwrap()
        ])
        .status
        .success()
    );
    for name in ["access.log", "pins.backup", "pins.json"] {
        assert_eq!(
            std::fs::metadata(peer.path(name))
                .unwrap()
                .permissions()
                .mode()
                & 0o777,
            0o600,
            "{name}"
        );
    }
    let log = std::fs::read_to_string(peer.path("access.log")).unwrap();
    assert!(
        log.lines()
            .any(|line| line.contains(" - admin [") && line.contains("\"GET /backup")),
        "{log}"
    );
}

#[tokio::test]
async fn api_auth_does_not_reach_the_daemon() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |_| ());
    start(&mut peer).await;
    for command in ["cat", "swarm/peers"] {
        let line =
            format!("POST /api/v0/{command}?api-auth=basic%3Aadmin%3Asesame&arg=bafkqaaa&marked=1");
        call(&peer, "proxy", &line, ADMIN).await;
    }
    let received = format!("{:?}", daemon.requests());
    assert!(
        received.contains("marked") && !received.contains("sesame"),
        "{received}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_sends_a_token_only_to_the_address_for_which_it_was_given() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |_| ());
    start(&mut peer).await;
    let secret = bearer(&peer, "name=ops&scope=admin")
        .await
        .replace("Bearer ", "");
    std::fs::write(peer.path("ops"), &secret).unwrap();

    // The second address leads to the same peer, which would accept the token.
    std::os::unix::fs::symlink(peer.path("rest"), peer.path("other")).unwrap();
    for (flags, socket, is_admitted) in [
        ("", "rest", true),
        ("", "other", false),
        ("--token-file ops", "other", true),
    ] {
        let line = format!("connect {flags} /unix{}", peer.path(socket).display());
        let env = [("CLUSTER_TOKEN", secret.as_str())];

        let (is_success, text) = ctl(&peer, &env, &["shell", "-c", &line]);
        assert_eq!(is_success, is_admitted, "{line}: {text}");
        assert_eq!(text.contains("--token-file"), !is_admitted, "{text}");
    }
}
