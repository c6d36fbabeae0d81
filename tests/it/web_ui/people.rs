//! Tests in Chromium how people and programs get access, and what a guest sees.

use std::time::Duration;

use reqwest::StatusCode;

use crate::web_ui::files::{check_view, use_token};
use crate::web_ui::session::{Session, confirm, download};

/// Gives access for the purpose with this scope. The dialog with the result stays open.
fn give_access(session: &mut Session, scope: &str, fields: &[(&str, &str)]) {
    let browser = &mut session.browser;
    browser.go("#/people");
    browser.press("Give access");
    let choice = format!("document.querySelector('#question[open] [value={scope}]')");
    browser.wait(&format!("{choice}.click() === undefined"));
    confirm(browser, fields);
}

async fn status_with(session: &Session, token: &str, route: &str) -> StatusCode {
    let request = reqwest::Client::new().get(format!("{}{route}", session.url()));
    request.bearer_auth(token).send().await.unwrap().status()
}

#[tokio::test(flavor = "multi_thread")]
async fn friend_signs_in_by_link_and_sees_only_her_files() {
    let Some(mut session) = Session::start().await else {
        return;
    };
    session.write("budget.txt", "the operator's");
    session.ctl(&["add", "--wait", "budget.txt"]);

    give_access(&mut session, "own", &[("name", "eva"), ("quota", "1MB")]);
    let link = session.dialog_value("link");
    session
        .browser
        .wait("document.querySelector('#question .qr path')");
    check_view(&mut session.browser, "sign-in link");

    let (_, secret) = link.rsplit_once('/').unwrap();
    assert_eq!(status_with(&session, secret, "/files").await, 401);
    let device = sign_in(&mut session, &link);
    use_as_guest(&mut session).await;
    sign_in_again(&mut session, &link);

    check_as_operator(&mut session);
    assert_eq!(status_with(&session, &device, "/files").await, 401);
    session.stop().await;
}

/// Opens a sign-in link, and returns the token that the browser keeps.
fn sign_in(session: &mut Session, link: &str) -> String {
    let browser = &mut session.browser;
    browser.open(link);
    browser.wait_after_reload("document.querySelector('.sign-in')");
    check_view(browser, "sign-in");

    browser.forget_reloads();
    browser.press("Sign in");
    browser.wait_after_reload("document.body.innerText.includes('0 B of 1.0 MB used')");
    assert_eq!(browser.eval("document.cookie"), "");

    // A new tab starts with an empty session storage.
    browser.eval("sessionStorage.clear()");
    session.reload();
    session.browser.wait_for("Sign out");
    let kept = session.browser.eval("Object.values(localStorage)[0]");
    kept.as_str().unwrap().replace("Bearer ", "")
}

async fn use_as_guest(session: &mut Session) {
    session.browser.wait_for("Nothing is stored yet.");
    for absent in ["People", "Machines", "New folder", "budget.txt"] {
        assert!(!session.browser.text().contains(absent), "{absent}");
    }

    for (text, size) in [("hers", "4 B"), ("her second", "10 B"), ("hers", "4 B")] {
        // The time of a pin has whole seconds.
        tokio::time::sleep(Duration::from_secs(1)).await;
        session.upload("budget.txt", text);
        let cell = "document.querySelector('tbody td').innerText";
        session.browser.wait(&format!("{cell} === '{size}'"));
    }
    session.wait_for_rows(&["budget.txt"]);
    check_view(&mut session.browser, "guest");

    let saved = download(&mut session.browser, "budget.txt", |browser| {
        browser.press_labelled("Download budget.txt");
    });
    assert_eq!(saved.await, b"hers");

    session.browser.press_labelled("Remove budget.txt");
    session.browser.wait_for("while there is room");
    confirm(&mut session.browser, &[]);
    session.browser.wait_for("Nothing is stored yet.");
    session.browser.press("Undo");
    session.browser.wait_for("2 versions");
}

fn sign_in_again(session: &mut Session, link: &str) {
    let address = format!("{}/ui/#/files", session.url());
    let browser = &mut session.browser;
    browser.forget_reloads();
    browser.press("Sign out");
    browser.wait_after_reload("document.body.innerText.includes('Machines')");
    assert_eq!(browser.eval("localStorage.length"), 0);

    browser.forget_reloads();
    browser.open(link);
    browser.wait_after_reload("document.querySelector('.sign-in')");
    browser.press("Sign in");
    browser.wait_for("This link has been used or has expired.");

    browser.forget_reloads();
    browser.open(&address);
    browser.wait_after_reload("document.querySelector('.items')");
}

fn check_as_operator(session: &mut Session) {
    session.wait_for_rows(&["budget.txt", "budget.txt"]);
    session.browser.wait_for("from eva");
    let renames = "document.querySelectorAll('tbody [title=Rename]').length";
    assert_eq!(session.browser.eval(renames), 1);

    let browser = &mut session.browser;
    browser.press("People");
    browser.wait_for("signed in on 1 device");
    browser.press_labelled("Set quota for eva");
    confirm(browser, &[("quota", "20GB")]);
    browser.wait_for("14 B of 20 GB used");
    check_view(browser, "people");

    browser.press_labelled("End access for eva");
    confirm(browser, &[]);
    browser.wait_for("Ended");
    browser.press("eva");
    session.wait_for_rows(&["budget.txt"]);

    // The operator stores the same content, and removes his copy.
    session.write("mine.txt", "hers");
    session.ctl(&[
        "add",
        "--cid-version",
        "1",
        "--name",
        "mine.txt",
        "mine.txt",
    ]);
    session.browser.press_labelled("Remove mine.txt");
    session.browser.wait_for("Friends keep their copies");
    confirm(&mut session.browser, &[]);
    session
        .browser
        .wait_for("A friend, a folder or the MFS keeps its content.");
    session.wait_for_rows(&["budget.txt"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_program_gets_the_token_for_its_purpose() {
    let Some(mut session) = Session::start().await else {
        return;
    };

    for (scope, title) in [("add", "Backup job"), ("read", "Monitoring")] {
        give_access(&mut session, scope, &[("name", scope), ("lifetime", "30d")]);
        let token = session.dialog_value("token");
        session.browser.press("Done");
        session.browser.wait_for(title);

        let about = reqwest::Client::new().get(format!("{}/about", session.url()));
        let about = about.bearer_auth(token).send().await.unwrap();
        let text = about.text().await.unwrap();
        assert!(text.contains(&format!(r#""scope":"{scope}""#)), "{text}");
    }

    for text in ["one", "second"] {
        session.write("index.html", text);
        session.ctl(&["publish", "docs", "index.html"]);
    }
    session.ctl(&["publish", "other", "index.html"]);
    give_access(
        &mut session,
        "publish",
        &[("name", "ci"), ("publish", "docs")],
    );
    let token = session.dialog_value("token");
    use_token(&mut session.browser, &token);
    session.reload();

    session.wait_for_rows(&["docs"]);
    session.browser.press("docs");
    session.browser.press_labelled("Restore Version 1");
    confirm(&mut session.browser, &[]);
    session
        .browser
        .wait("/Version 1\\s+current/.test(document.body.innerText)");
    assert_eq!(session.ctl(&["cat", "docs"]), "one");
    assert!(!session.browser.text().contains("does not respond"));
    session.stop().await;
}
