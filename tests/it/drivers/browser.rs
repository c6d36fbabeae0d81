//! Drives headless Chromium through the DevTools protocol over a pipe, which needs neither a port
//! nor a client library.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use base64::Engine as _;
use cluster_compat::testing::{program_of, skip};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Timeout for a DevTools command and for a condition on the page.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Time after which a drag-and-drop counts as lost and is repeated.
const DROP_TIMEOUT_MS: u32 = 10_000;

/// Names of the Chromium executable in common distributions.
const NAMES: [&str; 5] = [
    "chromium",
    "chromium-browser",
    "google-chrome",
    "google-chrome-stable",
    "chrome",
];

/// Returns the executable named by `CHROMIUM_BIN`, or else the first Chromium on `PATH`.
pub(crate) fn program() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os("CHROMIUM_BIN") {
        return Some(path.into());
    }
    let dirs = std::env::var_os("PATH")?;
    std::env::split_paths(&dirs)
        .flat_map(|dir| NAMES.map(|name| dir.join(name)))
        .find(|path| path.is_file())
}

/// A Chromium process with one open page.
pub(crate) struct Browser {
    child: Child,
    commands: File,
    messages: Receiver<Value>,
    session: Option<String>,
    n_commands: u64,
    /// URLs that the page has requested.
    pub(crate) requests: Vec<String>,
    /// Script errors, and violations of the page's Content Security Policy.
    pub(crate) errors: Vec<String>,
    _dir: TempDir,
}

impl Browser {
    /// Starts Chromium. If it is not installed, records the test as skipped and returns `None`.
    pub(crate) fn start() -> Option<Self> {
        let Some(program) = program() else {
            skip("there is no Chromium; CHROMIUM_BIN names one");
            return None;
        };
        let dir = tempfile::tempdir().unwrap();
        let pipes = ["commands", "messages"].map(|name| dir.path().join(name));
        assert!(
            Command::new("mkfifo")
                .args(&pipes)
                .status()
                .unwrap()
                .success()
        );
        // Chromium reads DevTools commands from descriptor 3 and writes messages to descriptor 4.
        let child = Command::new("sh")
            .args(["-c", "exec \"$0\" \"$@\" 3<commands 4>messages"])
            .arg(program)
            .args([
                "--headless=new",
                "--remote-debugging-pipe",
                "--no-first-run",
                "--no-sandbox",
            ])
            .args([
                "--disable-gpu",
                "--disable-dev-shm-usage",
                "--disable-background-networking",
            ])
            .args([
                "--disable-component-update",
                "--disable-sync",
                "--hide-scrollbars",
            ])
            // These resolver rules keep every request of a page on this machine.
            .arg("--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
            .arg(format!(
                "--user-data-dir={}",
                dir.path().join("profile").display()
            ))
            .current_dir(dir.path())
            .env("HOME", dir.path())
            // Without a UTF-8 locale, Chromium cannot read files with non-ASCII names.
            .env("LC_ALL", "C.UTF-8")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let commands = File::options().write(true).open(&pipes[0]).unwrap();
        let mut reader = BufReader::new(File::open(&pipes[1]).unwrap());
        let (tx, messages) = channel();
        std::thread::spawn(move || {
            let mut message = Vec::new();
            while reader.read_until(0, &mut message).is_ok_and(|n| n > 0) {
                message.pop();
                if let Ok(value) = serde_json::from_slice(&message)
                    && tx.send(value).is_err()
                {
                    return;
                }
                message.clear();
            }
        });
        let requests = Vec::new();
        let errors = Vec::new();
        let mut browser = Self {
            child,
            commands,
            messages,
            session: None,
            n_commands: 0,
            requests,
            errors,
            _dir: dir,
        };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attached = browser.call(
            "Target.attachToTarget",
            json!({ "targetId": target["targetId"], "flatten": true }),
        );
        browser.session = Some(attached["sessionId"].as_str().unwrap().to_owned());
        for domain in ["Page", "Runtime", "Network", "Log", "DOM", "Performance"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        Some(browser)
    }

    /// Sends a DevTools command and returns its result.
    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        self.n_commands += 1;
        let id = self.n_commands;
        let mut command = json!({ "id": id, "method": method, "params": params });
        if let Some(session) = &self.session {
            command["sessionId"] = session.as_str().into();
        }
        self.commands
            .write_all(command.to_string().as_bytes())
            .unwrap();
        self.commands.write_all(&[0]).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let message = self
                .message(deadline)
                .unwrap_or_else(|| panic!("no response to {command}"));
            if message["id"] == id {
                assert!(message["error"].is_null(), "{method}: {}", message["error"]);
                return message["result"].clone();
            }
        }
    }

    fn message(&mut self, deadline: Instant) -> Option<Value> {
        let left = deadline.saturating_duration_since(Instant::now());
        let message = match self.messages.recv_timeout(left) {
            Ok(message) => message,
            Err(RecvTimeoutError::Timeout) => return None,
            Err(RecvTimeoutError::Disconnected) => panic!("the browser has ended"),
        };
        let params = &message["params"];
        match message["method"].as_str() {
            Some("Network.requestWillBeSent") => {
                self.requests.push(
                    params["request"]["url"]
                        .as_str()
                        .unwrap_or_default()
                        .to_owned(),
                );
            }
            Some("Runtime.exceptionThrown") => {
                self.errors.push(params["exceptionDetails"].to_string());
            }
            Some("Log.entryAdded") if params["entry"]["source"] != "network" => {
                self.errors.push(params["entry"]["text"].to_string());
            }
            // The page responds to no command after either of these.
            Some("Inspector.targetCrashed") => panic!("the page has crashed"),
            Some("Page.javascriptDialogOpening") => {
                panic!("the page has opened a dialog: {params}")
            }
            _ => {}
        }
        Some(message)
    }

    /// Navigates to a URL.
    pub(crate) fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    /// Navigates within the page by setting the URL fragment, and waits until the page has replaced
    /// its view.
    pub(crate) fn go(&mut self, hash: &str) {
        let hash = json!(hash);
        self.eval(&format!(
            "location.hash === {hash} || new Promise((done) => {{ \
             addEventListener('hashchange', () => done(), {{ once: true }}); location.hash = {hash}; }})"
        ));
    }

    /// Evaluates a JavaScript expression and returns its value, awaiting it if it is a promise.
    pub(crate) fn eval(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "awaitPromise": true, "returnByValue": true, "userGesture": true });
        let result = self.call("Runtime.evaluate", params);
        assert!(
            result["exceptionDetails"].is_null(),
            "{expression}: {}",
            result["exceptionDetails"]
        );
        result["result"]["value"].clone()
    }

    /// Returns the visible text of the page.
    pub(crate) fn text(&mut self) -> String {
        self.eval("document.body?.innerText ?? ''")
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Waits until a JavaScript expression is truthy.
    pub(crate) fn wait(&mut self, expression: &str) {
        let deadline = Instant::now() + TIMEOUT;
        let poll = format!(
            "new Promise((found) => {{ const look = () => {{ let is = false; try {{ is = Boolean({expression}); }} catch {{}} \
             if (is || performance.now() > end) found(is); else setTimeout(look, 30); }}; \
             const end = performance.now() + 1000; look(); }})"
        );
        while self.eval(&poll) != true {
            if Instant::now() > deadline {
                let text = self.text();
                let errors = &self.errors;
                panic!("never within {TIMEOUT:?}: {expression}\n{errors:?}\n{text}");
            }
        }
    }

    /// Waits until the page has reloaded itself for the first time, and then until an expression is
    /// truthy.
    pub(crate) fn wait_after_reload(&mut self, expression: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while self
            .requests
            .iter()
            .filter(|url| url.ends_with("/ui/app.js"))
            .count()
            < 2
        {
            self.message(deadline).expect("the page reloads");
        }
        self.wait(expression);
    }

    /// Lets [`Self::wait_after_reload`] wait for a further reload.
    pub(crate) fn forget_reloads(&mut self) {
        self.requests.retain(|url| url.ends_with("/ui/app.js"));
        self.requests.truncate(1);
    }

    /// Waits until the page shows `text`.
    pub(crate) fn wait_for(&mut self, text: &str) {
        self.wait(&format!(
            "document.body.innerText.includes({})",
            json!(text)
        ));
    }

    /// Waits until the expression `find` yields an element, and calls its `method`. Both happen in
    /// one step, so the page cannot replace the element in between.
    fn call_on(&mut self, find: &str, method: &str) {
        self.wait(&format!("({find}).{method}() === undefined"));
    }

    /// Clicks the visible and enabled button or link whose label is `text`. A button ignores clicks
    /// while it is busy, which lasts until the close event of its dialog has arrived.
    pub(crate) fn press(&mut self, text: &str) {
        let find = format!(
            "[...document.querySelectorAll('button, a')]\
             .find((one) => one.innerText.trim() === {} && one.checkVisibility() \
             && !one.disabled && !one.hasAttribute('aria-busy') && !one.closest('[inert]') \
             && (one.closest('dialog') || !document.querySelector('dialog[open]')))",
            json!(text)
        );
        self.call_on(&find, "click");
    }

    /// Clicks the control whose `aria-label` is `label`, once it is not busy.
    pub(crate) fn press_labelled(&mut self, label: &str) {
        let find = format!(
            "[...document.querySelectorAll('[aria-label]:not([aria-busy])')]\
             .find((one) => one.ariaLabel === {} && !one.closest('[inert]'))",
            json!(label)
        );
        self.call_on(&find, "click");
    }

    /// Types `text` into the input field that matches `selector`.
    pub(crate) fn fill(&mut self, selector: &str, text: &str) {
        self.call_on(
            &format!("document.querySelector({})", json!(selector)),
            "focus",
        );
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Selects files in the file input that matches `selector`.
    pub(crate) fn choose(&mut self, selector: &str, files: &[PathBuf]) {
        let document = self.call("DOM.getDocument", json!({}));
        let root = &document["root"]["nodeId"];
        let field = self.call(
            "DOM.querySelector",
            json!({ "nodeId": root, "selector": selector }),
        );
        self.call(
            "DOM.setFileInputFiles",
            json!({ "nodeId": field["nodeId"], "files": files }),
        );
    }

    /// Drags files or directories onto the element that matches `selector`, and repeats until the
    /// expression `is_accepted` is true. Chromium can lose a drag event, and loses a drop that
    /// arrives before it has learnt that the page accepts the drag.
    pub(crate) fn drop_on(&mut self, selector: &str, paths: &[PathBuf], is_accepted: &str) {
        let place = format!("document.querySelector({})", json!(selector));
        self.wait(&place);
        let middle = self.eval(&format!(
            "(() => {{ const box = {place}.getBoundingClientRect(); \
             return {{ x: box.x + box.width / 2, y: box.y + box.height / 2 }}; }})()"
        ));
        let drag = |browser: &mut Self, kind: &str| {
            let data = json!({ "items": [], "files": paths, "dragOperationsMask": 1 });
            let event = json!({ "type": kind, "x": middle["x"], "y": middle["y"], "data": data });
            browser.call("Input.dispatchDragEvent", event);
        };
        let happens = |browser: &mut Self, condition: &str| {
            browser.eval(&format!(
                "(async () => {{ const end = performance.now() + {DROP_TIMEOUT_MS}; \
                 while (performance.now() < end && !({condition})) \
                 await new Promise((seen) => setTimeout(seen, 50)); return Boolean({condition}); }})()"
            )) == true
        };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // Chromium opens a lost drop in a new tab, and then slows the timers of this page down.
            self.call("Page.bringToFront", json!({}));
            drag(self, "dragEnter");
            drag(self, "dragOver");
            if happens(self, &format!("{place}.classList.contains('over')")) {
                drag(self, "dragOver");
                drag(self, "drop");
            }
            if happens(self, is_accepted) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "the page does not accept the drop on {selector}"
            );
        }
    }

    /// Presses a key: `Tab`, `Enter`, `Space`, `ArrowLeft`, `ArrowRight` or `Escape`.
    pub(crate) fn key(&mut self, key: &str) {
        let (code, text) = match key {
            "Tab" => (9, None),
            "Enter" => (13, Some("\r")),
            "Space" => (32, Some(" ")),
            "ArrowLeft" => (37, None),
            "ArrowRight" => (39, None),
            _ => (27, None),
        };
        let name = if key == "Space" { " " } else { key };
        let mut event =
            json!({ "type": "keyDown", "key": name, "code": key, "windowsVirtualKeyCode": code });
        if let Some(text) = text {
            event["text"] = text.into();
        }
        self.call("Input.dispatchKeyEvent", event.clone());
        event["type"] = "keyUp".into();
        self.call("Input.dispatchKeyEvent", event);
    }

    /// Presses Tab until the focused element's text or label starts with `name`, and asserts that
    /// the focus is visible.
    pub(crate) fn tab_to(&mut self, name: &str) {
        let mut passed = Vec::new();
        for _ in 0..100 {
            self.key("Tab");
            let focused = self.eval(
                "(() => { const one = document.activeElement; \
                 const name = one.ariaLabel ?? (one.labels?.[0] ?? one).innerText.trim(); \
                 return [name, one.matches(':focus-visible')]; })()",
            );
            let text = focused[0].as_str().unwrap_or_default().to_owned();
            if text.starts_with(name) {
                assert_eq!(focused[1], true, "the focus on {text} cannot be seen");
                return;
            }
            passed.push(text);
        }
        panic!("the tab key never comes to {name}, only to {passed:?}");
    }

    /// Returns what axe-core finds wrong with the page. Without `AXE_JS`, records the test as
    /// skipped.
    pub(crate) fn accessibility_violations(&mut self) -> Vec<String> {
        let Some(path) = program_of("AXE_JS") else {
            return Vec::new();
        };
        if self.eval("'axe' in window") == false {
            self.eval(&format!("{};0", std::fs::read_to_string(path).unwrap()));
        }
        // Colours are measured only after their transitions.
        self.wait("document.getAnimations().length === 0");
        let found = "axe.run({ preload: false }).then(({ violations }) => \
                     violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`)))";
        serde_json::from_value(self.eval(found)).unwrap()
    }

    /// Returns the size of the page's JavaScript heap in bytes, after a garbage collection.
    pub(crate) fn heap(&mut self) -> f64 {
        self.call("HeapProfiler.collectGarbage", json!({}));
        let metrics = self.call("Performance.getMetrics", json!({}));
        let metrics = metrics["metrics"].as_array().unwrap();
        metrics
            .iter()
            .find(|metric| metric["name"] == "JSHeapUsedSize")
            .unwrap()["value"]
            .as_f64()
            .unwrap()
    }

    /// Sets the window size and the preferred colour scheme.
    pub(crate) fn set_screen(&mut self, width: u32, height: u32, is_dark: bool) {
        let metrics =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", metrics);
        let scheme = if is_dark { "dark" } else { "light" };
        let feature = json!({ "name": "prefers-color-scheme", "value": scheme });
        self.call(
            "Emulation.setEmulatedMedia",
            json!({ "features": [feature] }),
        );
    }

    /// Saves a screenshot as a PNG file.
    pub(crate) fn screenshot(&mut self, path: &Path) {
        let shot = self.call("Page.captureScreenshot", json!({ "format": "png" }));
        let data = base64::engine::general_purpose::STANDARD
            .decode(shot["data"].as_str().unwrap())
            .unwrap();
        std::fs::write(path, data).unwrap();
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium's helper processes exit with the main process.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
