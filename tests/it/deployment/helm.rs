//! Runs the command lines and environment variables that the Helm chart renders, with a network
//! namespace as each pod.
//!
//! The test plays the kubelet: it resolves the variables, publishes the pods' names, and restarts
//! peers that exit.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_compat::testing::skip;
use serde_json::Value;
use test_support::eventually;
use test_support::hosts::{Host, Lab};

/// The name of the release, and so of the StatefulSet.
const NAME: &str = "ipfs-cluster";

fn helm() -> OsString {
    std::env::var_os("HELM_BIN").unwrap_or_else(|| "helm".into())
}

/// Renders the chart and returns its objects.
fn render(values: &str) -> Vec<Value> {
    let output = Command::new(helm())
        .args([
            "template",
            NAME,
            concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/helm/ipfs-cluster"),
        ])
        .args(["--namespace", "test", "--set", values])
        .args([
            "--set",
            "image.repository=unused,env.CLUSTER_MONITORPINGINTERVAL=5s",
        ])
        .args(["--set", "preStop.delaySeconds=0"])
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = String::from_utf8(output.stdout).unwrap();
    text.split("\n---\n")
        .map(|document| serde_norway::from_str(document).unwrap())
        .collect()
}

fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    objects
        .iter()
        .find(|object| object["kind"] == kind && object["metadata"]["name"] == name)
        .unwrap()
}

fn first_container(workload: &Value) -> &Value {
    &workload["spec"]["template"]["spec"]["containers"][0]
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// A container's process. It is killed when this value is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An installed chart and its running pods.
struct Release {
    pods: BTreeMap<usize, (Host, Process)>,
    objects: Vec<Value>,
    last_address: u8,
    lab: Lab,
}

impl Release {
    /// Starts three pods, or records the test as skipped.
    fn install(consensus: &str) -> Option<Self> {
        if [helm(), "curl".into()]
            .iter()
            .any(|program| Command::new(program).arg("--help").output().is_err())
        {
            skip("the chart's tests need curl, and helm on PATH or in HELM_BIN");
            return None;
        }
        let lab = Lab::new()?;
        lab.bridge("lan");
        let objects = render(&format!("consensus={consensus}"));
        let mut release = Self {
            pods: BTreeMap::new(),
            objects,
            last_address: 0,
            lab,
        };
        (0..3).for_each(|ordinal| release.create_pod(ordinal));
        Some(release)
    }

    fn peer_container(&self) -> &Value {
        first_container(find(&self.objects, "StatefulSet", NAME))
    }

    fn volume(&self, ordinal: usize) -> PathBuf {
        self.lab.dir().join(format!("volume-{ordinal}"))
    }

    /// Returns the value of an entry in a container's `env`.
    fn resolve(&self, variable: &Value, ordinal: usize) -> String {
        let source = &variable["valueFrom"];
        let data = |kind: &str, reference: &Value| {
            text(
                &find(&self.objects, kind, text(&reference["name"]))["data"]
                    [text(&reference["key"])],
            )
            .to_owned()
        };
        if let Some(reference) = source.get("secretKeyRef") {
            String::from_utf8(STANDARD.decode(data("Secret", reference)).unwrap()).unwrap()
        } else if let Some(reference) = source.get("configMapKeyRef") {
            data("ConfigMap", reference)
        } else if source["fieldRef"]["fieldPath"] == "metadata.name" {
            format!("{NAME}-{ordinal}")
        } else if variable["value"] == self.peer_container()["volumeMounts"][0]["mountPath"] {
            self.volume(ordinal).display().to_string()
        } else {
            text(&variable["value"]).to_owned()
        }
    }

    /// Builds a command that runs in a container's environment.
    fn command(&self, host: &Host, ordinal: usize, container: &Value, words: &[&str]) -> Command {
        let programs = Path::new(env!("CARGO_BIN_EXE_ipfs-cluster-service"))
            .parent()
            .unwrap();
        let mut command = host.command(words[0]);
        command.args(&words[1..]).stdin(Stdio::null()).env_clear();
        command.env(
            "PATH",
            format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()),
        );
        for variable in container["env"].as_array().unwrap() {
            command.env(text(&variable["name"]), self.resolve(variable, ordinal));
        }
        command
    }

    fn start(&self, host: &Host, ordinal: usize, container: &Value) -> Process {
        let words: Vec<&str> = container["command"]
            .as_array()
            .unwrap()
            .iter()
            .map(text)
            .collect();
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.lab.dir().join("log"))
            .unwrap();
        let mut command = self.command(host, ordinal, container, &words);
        Process(
            command
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap(),
        )
    }

    fn start_pre_stop_hook(&self, ordinal: usize) -> Process {
        let mut container = self.peer_container().clone();
        container["command"] = container["lifecycle"]["preStop"]["exec"]["command"].clone();
        self.start(&self.pods[&ordinal].0, ordinal, &container)
    }

    fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.lab.dir().join("log")).unwrap()).into_owned()
    }

    /// Starts a pod at an address that no pod has had before.
    fn create_pod(&mut self, ordinal: usize) {
        self.last_address += 1;
        let host = self
            .lab
            .host("lan", &format!("10.1.0.{}/24", self.last_address));
        let process = self.start(&host, ordinal, self.peer_container());
        self.pods.insert(ordinal, (host, process));
        let service = text(&find(&self.objects, "StatefulSet", NAME)["spec"]["serviceName"]);
        let names: Vec<String> = self
            .pods
            .keys()
            .map(|n| format!("{NAME}-{n}.{service}.test.svc.cluster.local"))
            .collect();
        let records: Vec<(&str, &str)> = names
            .iter()
            .zip(self.pods.values())
            .map(|(name, (host, _))| (name.as_str(), host.ip()))
            .collect();
        self.lab.set_names(&records);
    }

    /// Removes a pod without closing its connections. Its volume stays.
    fn delete_pod(&mut self, ordinal: usize) {
        let (host, _process) = self.pods.remove(&ordinal).unwrap();
        host.unplug();
    }

    fn exec(&self, ordinal: usize, words: &[&str]) -> Output {
        self.command(
            &self.pods[&ordinal].0,
            ordinal,
            self.peer_container(),
            words,
        )
        .output()
        .unwrap()
    }

    fn ctl(&self, ordinal: usize, args: &[&str]) -> String {
        let words = [
            &["ipfs-cluster-ctl", "--force-http", "--timeout", "30"][..],
            args,
        ]
        .concat();
        String::from_utf8(self.exec(ordinal, &words).stdout).unwrap()
    }

    /// Sends a request without credentials to a named port of a pod, and returns the status code,
    /// or 0 without one.
    fn http_status(&self, ordinal: usize, port: &str, path: &str) -> u16 {
        let ports = self.peer_container()["ports"].as_array().unwrap();
        let number = &ports.iter().find(|entry| entry["name"] == port).unwrap()["containerPort"];
        let url = format!("http://{}:{number}{path}", self.pods[&ordinal].0.ip());
        let output = self.exec(
            ordinal,
            &[
                "curl",
                "-q",
                "-sm10",
                "-o/dev/null",
                "-w%{http_code}",
                url.as_str(),
            ],
        );
        String::from_utf8(output.stdout).unwrap().parse().unwrap()
    }

    fn passes_probes(&self, ordinal: usize) -> bool {
        ["startupProbe", "livenessProbe", "readinessProbe"]
            .into_iter()
            .all(|probe| {
                let request = &self.peer_container()[probe]["httpGet"];
                (200..300).contains(&self.http_status(
                    ordinal,
                    text(&request["port"]),
                    text(&request["path"]),
                ))
            })
    }

    /// Waits for a condition, and meanwhile restarts the peers that exit.
    async fn wait_until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) {
        let result = eventually(what, async || {
            for ordinal in self.pods.keys().copied().collect::<Vec<_>>() {
                let (host, mut process) = self.pods.remove(&ordinal).unwrap();
                if process.0.try_wait().unwrap().is_some() {
                    process = self.start(&host, ordinal, self.peer_container());
                }
                self.pods.insert(ordinal, (host, process));
            }
            holds(self)
        })
        .await;
        if let Err(cause) = result {
            panic!("{cause}\n{}", self.log());
        }
    }

    /// Waits until each pod is ready and can allocate pins to all pods.
    async fn wait_until_ready(&mut self) {
        self.wait_until("all pods are ready", |release| {
            release.pods.keys().all(|&n| {
                release.passes_probes(n)
                    && release
                        .ctl(n, &["health", "metrics", "freespace"])
                        .lines()
                        .count()
                        == release.pods.len()
            })
        })
        .await;
    }

    /// Waits until each pod reports that all pods have pinned `cid`.
    async fn wait_until_replicated(&mut self, cid: &str) {
        self.wait_until("all pods have the file", |release| {
            let replicas = |n: usize| release.ctl(n, &["status", cid]).matches(": PINNED").count();
            release
                .pods
                .keys()
                .all(|&n| replicas(n) == release.pods.len())
        })
        .await;
    }

    /// Runs one of the Jobs of an upgrade to completion.
    async fn run_job(&mut self, upgrade: &[Value], step: &str) {
        let job = first_container(find(upgrade, "Job", &format!("{NAME}-{step}")));
        let process = self.start(&self.pods[&1].0, 1, job);
        self.wait_for_success(step, process).await;
    }

    async fn wait_for_success(&mut self, step: &str, mut process: Process) {
        self.wait_until(step, |_| process.0.try_wait().unwrap().is_some())
            .await;
        assert!(process.0.wait().unwrap().success(), "{step} failed");
    }
}

async fn survives_restarts_and_scales_down(consensus: &str) {
    let Some(mut release) = Release::install(consensus) else {
        return;
    };
    release.wait_until_ready().await;
    for (port, path) in [
        ("api", "/pins"),
        ("proxy", "/api/v0/id"),
        ("pinning", "/pins"),
    ] {
        assert_eq!(release.http_status(0, port, path), 401, "{port}");
    }

    let file = release.lab.dir().join("file");
    fs::write(&file, "replicated").unwrap();
    let added = release.ctl(1, &["add", "-Q", file.to_str().unwrap()]);
    let cid = added.trim();
    assert!(cid.starts_with("Qm"), "the add failed");
    release.wait_until_replicated(cid).await;

    // One pod returns at a new address.
    release.delete_pod(2);
    release.create_pod(2);
    release.wait_until_ready().await;
    release.wait_until_replicated(cid).await;

    // All pods return at new addresses. Pod 0 has lost its volume and starts first.
    (0..3).for_each(|ordinal| release.delete_pod(ordinal));
    fs::remove_dir_all(release.volume(0)).unwrap();
    (0..3).for_each(|ordinal| release.create_pod(ordinal));
    release.wait_until_ready().await;
    release.wait_until_replicated(cid).await;

    let upgrade = render(&format!(
        "consensus={consensus},replicas=2,scaleDown.from=3"
    ));
    release.run_job(&upgrade, "drain").await;
    release.delete_pod(2);
    release.run_job(&upgrade, "remove").await;
    release.wait_until_replicated(cid).await;
    let removed = format!("{NAME}-2");
    release
        .wait_until("pod 2 is no member", |release| {
            !release.ctl(0, &["peers", "ls"]).contains(&removed)
        })
        .await;
}

async fn scales_back_after_a_pod_never_started(consensus: &str) {
    let Some(mut release) = Release::install(consensus) else {
        return;
    };
    release.wait_until_ready().await;

    let upgrade = render(&format!("consensus={consensus},scaleDown.from=4"));
    release.run_job(&upgrade, "drain").await;
    release.run_job(&upgrade, "remove").await;
    release
        .wait_until("no drain is left for a later pod 3", |release| {
            let output = release.exec(0, &["ipfs-cluster-ctl", "--force-http", "peers", "ls"]);
            output.status.success() && !String::from_utf8_lossy(&output.stderr).contains("drained")
        })
        .await;
}

#[tokio::test]
async fn crdt_release_scales_back_after_a_pod_never_started() {
    scales_back_after_a_pod_never_started("crdt").await;
}

#[tokio::test]
async fn raft_release_scales_back_after_a_pod_never_started() {
    scales_back_after_a_pod_never_started("raft").await;
}

#[tokio::test]
async fn raft_pod_does_not_stop_until_the_others_are_a_quorum() {
    let Some(mut release) = Release::install("raft") else {
        return;
    };
    release.wait_until_ready().await;
    release
        .wait_until("all pods vote", |release| {
            release
                .ctl(2, &["health", "raft"])
                .matches("| follower | Behind")
                .count()
                == 2
        })
        .await;

    release.delete_pod(1);
    // The hook does not wait without a leader, and an election can be slow on a busy machine. So it
    // may need another try.
    let mut hook = release.start_pre_stop_hook(2);
    release
        .wait_until("the hook waits", |release| {
            if hook.0.try_wait().unwrap().is_some() {
                hook = release.start_pre_stop_hook(2);
            }
            release.log().contains("Waiting for another Raft member")
        })
        .await;
    release.create_pod(1);
    release.wait_for_success("the preStop hook", hook).await;
}

#[tokio::test]
async fn crdt_release_survives_restarts_and_scales_down() {
    survives_restarts_and_scales_down("crdt").await;
}

#[tokio::test]
async fn raft_release_survives_restarts_and_scales_down() {
    survives_restarts_and_scales_down("raft").await;
}
