//! Tests the report in Chromium through the DevTools protocol: JSON messages, each followed by a zero byte.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};

use insta::{Comparator, Settings, Snapshot};
use regent_testing::skipped;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::tests::{html, snapshot};
use crate::fixture::evidence;

/// DevTools uses descriptors 3 and 4. The browser runs at low priority, because other tests measure time, and is killed
/// if it hangs.
const START: &str = "exec nice timeout 120 chromium \"$@\" 3<&0 4>&1 </dev/null >&2";

/// The window size, which fits one drawing.
const WIDTH: u32 = 1160;
const HEIGHT: u32 = 600;

/// Reduces the page to one drawing without text, because fonts differ between hosts.
const BARE: &str = include_str!("browser/bare.js");

/// Converts a screenshot to the mean colours of its tiles, row by row.
const COLOURS: &str = include_str!("browser/colours.js");

/// Lists the elements that are wider than the window and have no scroll container.
const TOO_WIDE: &str = include_str!("browser/too-wide.js");

/// Lists the visible probe lanes and the axis labels.
const SHOWN: &str = "[
    [...document.querySelectorAll('#run [data-client]')].filter(lane => lane.getBoundingClientRect().height).map(lane => lane.dataset.client),
    [...document.querySelectorAll('#run .axis text')].map(mark => mark.textContent),
]";

/// Lists the indexes of the API servers whose samples are visible.
const SERVERS: &str = "{
    const shown = [...document.querySelectorAll('#run [data-server]')].filter(part => part.getBoundingClientRect().width);
    [...new Set(shown.map(part => part.dataset.server))]
}";

struct Browser {
    process: Child,
    answers: BufReader<ChildStdout>,
    /// The DevTools session of the page; null for the browser itself.
    session: Value,
    last_id: u64,
    files: TempDir,
}

impl Browser {
    /// Starts a browser for the good run's report. Without Chromium the test is skipped.
    fn start() -> Option<Self> {
        if regent_model::program::find("chromium").is_none() {
            skipped::because("needs Chromium, which `sudo ./setup` installs");
            return None;
        }
        let files = tempfile::tempdir().unwrap();
        fs::write(files.path().join("report.html"), html(&evidence())).unwrap();
        let mut process = Command::new("sh")
            .args(["-c", START, "sh", "--headless", "--no-sandbox"])
            .args(["--disable-gpu", "--disable-dev-shm-usage", "--no-first-run"])
            .args(["--hide-scrollbars", "--remote-debugging-pipe"])
            .arg(format!("--user-data-dir={}", files.path().display()))
            .arg("about:blank")
            .env("HOME", files.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(files.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        let mut browser = Self {
            answers: BufReader::new(process.stdout.take().unwrap()),
            process,
            session: Value::Null,
            last_id: 0,
            files,
        };
        let page = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let page = json!({"targetId": page["targetId"], "flatten": true});
        browser.session = browser.call("Target.attachToTarget", page)["sessionId"].take();
        let focused = json!({"enabled": true});
        browser.call("Emulation.setFocusEmulationEnabled", focused);
        browser.call("Page.enable", json!({}));
        browser.call("Page.setLifecycleEventsEnabled", json!({"enabled": true}));
        Some(browser)
    }

    /// Reads the next message.
    fn receive(&mut self) -> Value {
        let mut message = Vec::new();
        self.answers.read_until(0, &mut message).unwrap();
        if message.pop() != Some(0) {
            let log = fs::read_to_string(self.files.path().join("log"));
            panic!("the browser is gone: {}", log.unwrap_or_default());
        }
        serde_json::from_slice(&message).unwrap()
    }

    /// Calls a DevTools method, and returns its result.
    fn call(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut message = json!({"id": self.last_id, "method": method, "params": params});
        if !self.session.is_null() {
            message["sessionId"] = self.session.clone();
        }
        let pipe = self.process.stdin.as_mut().unwrap();
        // If the browser has exited, reading the response fails.
        let _ = pipe.write_all(format!("{message}\0").as_bytes());
        loop {
            let mut answer = self.receive();
            if answer["id"] == self.last_id {
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].take();
            }
        }
    }

    /// Loads the report at this width, in a light or dark `scheme`, with `view` as the URL fragment.
    fn show(&mut self, width: u32, scheme: &str, view: &str) {
        let window =
            json!({"width": width, "height": HEIGHT, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", window);
        let scheme = json!({"name": "prefers-color-scheme", "value": scheme});
        self.call("Emulation.setEmulatedMedia", json!({"features": [scheme]}));
        // A unique query makes the browser reload the page.
        let (files, turn) = (self.files.path().display(), self.last_id);
        let address = format!("file://{files}/report.html?{turn}#{view}");
        let page = self.call("Page.navigate", json!({"url": address}))["loaderId"].take();
        loop {
            let event = &self.receive()["params"];
            if event["name"] == "load" && event["loaderId"] == page {
                return;
            }
        }
    }

    /// Evaluates a script, and returns its value.
    fn evaluate(&mut self, script: &str) -> Value {
        let script = json!({"expression": script, "awaitPromise": true, "returnByValue": true});
        let mut answer = self.call("Runtime.evaluate", script);
        assert!(answer["exceptionDetails"].is_null(), "{answer}");
        answer["result"]["value"].take()
    }

    fn press(&mut self, key: &str) {
        for event in ["rawKeyDown", "keyUp"] {
            self.call("Input.dispatchKeyEvent", json!({"type": event, "key": key}));
        }
    }
}

impl Drop for Browser {
    /// The browser exits when its input is closed.
    fn drop(&mut self) {
        let _ = self.process.wait();
    }
}

/// Accepts the small colour differences that browser versions cause at edges.
struct Alike;

impl Comparator for Alike {
    fn matches(&self, reference: &Snapshot, test: &Snapshot) -> bool {
        let [one, other] = [reference, test].map(|picture| {
            let text = picture.as_text().map(ToString::to_string);
            let text = text.unwrap_or_default();
            let colours = text.split([',', ' ', '\n']).flat_map(str::parse::<u8>);
            colours.collect::<Vec<_>>()
        });
        let mut pairs = one.iter().zip(&other);
        one.len() == other.len() && pairs.all(|(one, other)| one.abs_diff(*other) <= 4)
    }

    fn dyn_clone(&self) -> Box<dyn Comparator> {
        Box::new(Self)
    }
}

#[test]
fn clients_and_time_are_chosen_without_a_mouse() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let view = "client=reads&client=new+connections&run=0..10";
    browser.show(WIDTH, "light", view);
    let seconds: Vec<_> = (0..=10).map(|second| format!("{second} s")).collect();
    let chosen = json!([["new connections", "reads"], seconds]);
    assert_eq!(browser.evaluate(SHOWN), chosen);

    browser.evaluate("document.querySelector('[value=reads]').click()");
    browser.evaluate("document.querySelector('#run .scroll').focus()");
    for key in ["-", "ArrowRight", "+"] {
        browser.press(key);
    }
    let view = browser.evaluate("location.hash");
    assert_eq!(view, "#client=new+connections&run=5.00..15.00");
    browser.press("0");
    assert_eq!(browser.evaluate("location.hash"), "#client=new+connections");

    browser.show(WIDTH, "light", "server=1");
    assert_eq!(browser.evaluate(SERVERS), json!(["1"]));
}

#[test]
fn nothing_is_wider_than_a_phone() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    browser.show(360, "light", "");
    assert_eq!(browser.evaluate(TOO_WIDE), json!([]));
}

/// `just bless` updates the snapshots.
#[test]
fn the_drawing_looks_as_it_did() {
    let Some(mut browser) = Browser::start() else {
        return;
    };
    let mut settings = Settings::clone_current();
    settings.set_comparator(Box::new(Alike));
    for (name, scheme, view) in [
        ("light", "light", ""),
        ("dark", "dark", ""),
        ("chosen", "light", "client=reads&closeup=0..2"),
    ] {
        browser.show(WIDTH, scheme, view);
        browser.evaluate(BARE);
        let picture = browser.call("Page.captureScreenshot", json!({}));
        let colours = browser.evaluate(&format!("({COLOURS})({}, 58, 30)", picture["data"]));
        let colours = colours.as_str().unwrap();
        settings.bind(|| snapshot(&format!("colours-{name}.txt"), colours));
    }
}
