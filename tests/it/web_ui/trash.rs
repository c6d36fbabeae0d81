//! Tests Undo and the Trash page in Chromium, and checks the results with ctl.

use crate::web_ui::session::{Session, confirm};

fn put(session: &Session, name: &str, content: &str) {
    session.write(name, content);
    session.ctl(&["put", name, "Urlaub München/"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_brings_back_a_folder_with_its_history() {
    let Some(mut session) = Session::start().await else {
        return;
    };
    put(&session, "notes.txt", "one");
    put(&session, "tax.txt", "nothing to declare");
    session.ctl(&["rm", "Urlaub München/tax.txt"]);
    put(&session, "notes.txt", "two");

    // Neither its versions nor its journal are rows, also while it is in the trash.
    session.wait_for_rows(&["Urlaub München"]);
    session.browser.press_labelled("Remove Urlaub München");
    confirm(&mut session.browser, &[]);
    session.browser.wait_for("Nothing is stored yet.");

    session.browser.press("Undo");
    session.browser.wait_for("Restored.");
    session.wait_for_rows(&["Urlaub München"]);
    assert_eq!(session.ctl(&["cat", "Urlaub München/notes.txt"]), "two");
    assert_eq!(
        session.ctl(&["cat", "--at", "2", "Urlaub München/tax.txt"]),
        "nothing to declare"
    );

    session.browser.press("Trash");
    session.browser.wait_for("tax.txt");
    session.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn emptying_deletes_only_what_was_shown() {
    let Some(mut session) = Session::start().await else {
        return;
    };
    put(&session, "shown.txt", "one");
    put(&session, "later.txt", "two");
    session.ctl(&["rm", "Urlaub München/shown.txt"]);

    session.browser.press("Trash");
    session.browser.wait_for("in Urlaub München");
    session.browser.press("Empty trash");
    session.browser.wait_for("This deletes 1 item for good.");

    session.ctl(&["rm", "Urlaub München/later.txt"]);
    confirm(&mut session.browser, &[]);
    session.browser.wait_for("Deleted “shown.txt”.");
    let trash = session.ctl(&["trash", "ls"]);
    assert!(!trash.contains("shown.txt"), "{trash}");

    session.browser.press_labelled("Restore later.txt");
    session.browser.wait_for("Restored “later.txt”.");
    assert_eq!(session.ctl(&["cat", "Urlaub München/later.txt"]), "two");
    session.stop().await;
}
