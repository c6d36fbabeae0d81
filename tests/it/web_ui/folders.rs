//! Tests in Chromium how the file browser changes folders, and checks the results with ctl.

use std::time::Duration;

use serde_json::json;

use crate::web_ui::files::check_view;
use crate::web_ui::session::{ROW_NAMES, Session, confirm, download, paths_in_zip};

#[tokio::test(flavor = "multi_thread")]
async fn folders_are_filled_rearranged_and_restored() {
    let Some(mut session) = Session::start().await else {
        return;
    };
    check_view(&mut session.browser, "no files");

    create_folders(&mut session);
    drop_where_it_lands(&mut session);
    replace_and_restore_a_version(&mut session);
    rename_without_overwriting(&mut session);
    move_by_dragging(&mut session);
    search_inside(&mut session);
    download_a_selection(&mut session).await;
    move_with_the_keyboard(&mut session);
    remove_and_restore_an_entry(&mut session);
    rename_remove_and_restore_the_folder(&mut session);
    session.stop().await;
}

fn create_folders(session: &mut Session) {
    session.browser.press("New folder");
    confirm(&mut session.browser, &[("name", "Tax Papers ü")]);
    session.browser.press("Tax Papers ü");
    session.browser.wait_for("This folder is empty.");

    session.browser.press("New folder");
    confirm(&mut session.browser, &[("name", "a/b")]);
    session.browser.wait_for("“a/b” cannot be a name.");
    confirm(&mut session.browser, &[("name", "Büro")]);
    session.wait_for_rows(&["Büro"]);
}

fn drop_where_it_lands(session: &mut Session) {
    let receipt = session.write("領収書 #1.txt", "paid");
    session.drop_file("tr[data-key]", &receipt);
    assert_eq!(
        session.ctl(&["cat", "Tax Papers ü/Büro/領収書 #1.txt"]),
        "paid"
    );

    let letter = session.write("letter.txt", "first");
    session.drop_file(".files", &letter);
    session.wait_for_rows(&["Büro", "letter.txt"]);
}

fn replace_and_restore_a_version(session: &mut Session) {
    session.upload("letter.txt", "the second");
    session.browser.wait_for("10 B");
    session.wait_for_rows(&["Büro", "letter.txt"]);

    session.browser.press_labelled("Details letter.txt");
    session.browser.wait_for("Version 2");
    check_view(&mut session.browser, "panel");
    session.browser.press_labelled("Restore Version 1");
    session.browser.wait_for("Restored.");
    assert_eq!(session.ctl(&["cat", "Tax Papers ü/letter.txt"]), "first");
    session.browser.press_labelled("Close details");
}

fn rename_without_overwriting(session: &mut Session) {
    session.browser.tab_to("Rename letter.txt");
    session.browser.key("Enter");
    confirm(&mut session.browser, &[("name", "Büro")]);
    session.browser.wait_for("“Büro” exists here already.");
    confirm(&mut session.browser, &[("name", "a+b & c.txt")]);
    session.wait_for_rows(&["Büro", "a+b & c.txt"]);
    session
        .browser
        .wait("document.activeElement.textContent === 'a+b & c.txt'");
}

fn move_by_dragging(session: &mut Session) {
    session.drag("tbody tr:last-child", "tbody tr:first-child");
    session.wait_for_rows(&["Büro"]);
    assert_eq!(
        session.ctl(&["cat", "Tax Papers ü/Büro/a+b & c.txt"]),
        "first"
    );
}

fn search_inside(session: &mut Session) {
    session.browser.go("#/files");
    session.wait_for_rows(&["Tax Papers ü"]);
    session.browser.fill("input[type=search]", "領収");
    session.wait_for_rows(&["領収書 #1.txt"]);
    session.browser.wait_for("in Tax Papers ü / Büro");

    // A Mac writes the umlaut as two characters.
    session.browser.go("#/files?text=BU%CC%88RO");
    session.wait_for_rows(&["Büro"]);
    session.browser.press("Büro");
    session.wait_for_rows(&["a+b & c.txt", "領収書 #1.txt"]);
}

async fn download_a_selection(session: &mut Session) {
    session.browser.press("Name");
    session.wait_for_rows(&["領収書 #1.txt", "a+b & c.txt"]);
    session.browser.press_labelled("Select all");
    check_view(&mut session.browser, "selection");

    let zip = download(&mut session.browser, "Büro.zip", |browser| {
        browser.press("Download ZIP");
    });
    assert_eq!(paths_in_zip(&zip.await), ["a+b & c.txt", "領収書 #1.txt"]);
    session.browser.press_labelled("Clear selection");
}

fn move_with_the_keyboard(session: &mut Session) {
    let browser = &mut session.browser;
    browser.set_screen(360, 640, true);
    browser.tab_to("Select a+b");
    browser.key("Space");
    browser.tab_to("Move");
    browser.key("Enter");
    browser.wait_for("There are no folders here.");
    check_view(browser, "move");

    browser.tab_to("Files");
    browser.key("Enter");
    browser.wait("document.querySelector('.chooser').innerText.includes('Tax Papers ü')");
    browser.tab_to("Move here");
    browser.key("Enter");
    browser.wait_for("Open the folder that it should go into.");

    browser.tab_to("Tax Papers ü");
    browser.key("Enter");
    browser.wait("document.querySelector('.chooser').innerText.includes('Büro')");
    browser.tab_to("Move here");
    browser.key("Enter");
    browser.wait_for("Moved “a+b & c.txt” to “Tax Papers ü”.");
    session.wait_for_rows(&["領収書 #1.txt"]);
    assert_eq!(session.ctl(&["cat", "Tax Papers ü/a+b & c.txt"]), "first");
}

fn remove_and_restore_an_entry(session: &mut Session) {
    for _ in 0..2 {
        session.wait_for_rows(&["領収書 #1.txt"]);
        session.browser.press_labelled("Remove 領収書 #1.txt");
        confirm(&mut session.browser, &[]);
        session.browser.wait_for("This folder is empty.");
        session.browser.press("Undo");
    }

    session.wait_for_rows(&["領収書 #1.txt"]);
    session.ctl(&["rm", "Tax Papers ü/Büro/領収書 #1.txt"]);
    session.browser.press("Trash");
    session.browser.wait_for("in Tax Papers ü / Büro");
    check_view(&mut session.browser, "trash");
    session.browser.press_labelled("Restore 領収書 #1.txt");
    session.browser.wait_for("Restored “領収書 #1.txt”.");
    assert_eq!(
        session.ctl(&["cat", "Tax Papers ü/Büro/領収書 #1.txt"]),
        "paid"
    );
}

fn rename_remove_and_restore_the_folder(session: &mut Session) {
    session.browser.press("Files");
    session.browser.press_labelled("Rename Tax Papers ü");
    confirm(&mut session.browser, &[("name", "taxes")]);
    session.wait_for_rows(&["taxes"]);

    session.browser.press_labelled("Remove taxes");
    confirm(&mut session.browser, &[]);
    session.browser.wait_for("Nothing is stored yet.");

    session.browser.press("Trash");
    session.browser.press_labelled("Restore taxes");
    session.browser.wait_for("Restored “taxes”.");
    session.browser.press("Files");
    for name in ["taxes", "Büro", "領収書 #1.txt"] {
        session.browser.press(name);
    }
    let shown = "document.querySelector('.stage pre').textContent";
    session.browser.wait(&format!("{shown} === 'paid'"));
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_at_the_top_have_versions_and_become_folders() {
    let Some(mut session) = Session::start().await else {
        return;
    };
    session.write("report.txt", "one");
    let first = session.ctl(&["add", "-Q", "--metadata", "year=2026", "report.txt"]);

    // The time of a pin has whole seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    session.upload("report.txt", "the second");
    session.browser.wait_for("2 versions");
    session.wait_for_rows(&["report.txt"]);

    tokio::time::sleep(Duration::from_secs(1)).await;
    session.browser.press_labelled("Details report.txt");
    session.browser.press_labelled("Restore Version 1");
    let row = format!("document.querySelector('tr[data-key={first}]')");
    session.browser.wait(&row);
    assert!(
        session
            .ctl(&["--enc", "json", "pin", "ls", &first])
            .contains("2026")
    );

    session.write("My Letters/first.txt", "Dear all");
    let directory = session.ctl(&["add", "-r", "-Q", "--wait", "My Letters"]);
    session.browser.press("My Letters");
    session.wait_for_rows(&["first.txt"]);
    session.upload("second.txt", "Dear Eva");
    session.wait_for_rows(&["first.txt", "second.txt"]);
    assert_eq!(session.ctl(&["cat", "My Letters/second.txt"]), "Dear Eva");
    assert_eq!(
        session.ctl(&["cat", &format!("{directory}/first.txt")]),
        "Dear all"
    );

    session.browser.go("#/files");
    session.wait_for_rows(&["My Letters", "report.txt"]);
    session.drag("tbody tr:last-child", "tbody tr:first-child");
    session
        .browser
        .wait_for("Earlier versions go to the trash.");
    confirm(&mut session.browser, &[]);
    session.wait_for_rows(&["My Letters"]);
    assert_eq!(session.ctl(&["cat", "My Letters/report.txt"]), "one");
    session.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_folder_is_read_as_it_is_scrolled() {
    const N_ENTRIES: usize = 2100;

    let Some(mut session) = Session::start().await else {
        return;
    };
    for n in 0..N_ENTRIES {
        session.write(&format!("many/{n}.txt"), "same");
    }
    session.ctl(&["add", "-r", "-Q", "--wait", "many"]);

    let browser = &mut session.browser;
    browser.press("many");
    browser.wait_for("More than 2,000 items.");
    assert_eq!(browser.eval(&format!("{ROW_NAMES}.length")), 100);
    assert!(
        !browser
            .requests
            .iter()
            .any(|url| url.contains("offset=2000"))
    );

    for n_rows in (200..=N_ENTRIES).step_by(100) {
        let rows = "document.querySelector('tbody').children";
        browser.wait(&format!("(scrollTo(0, 1e7), {rows}.length >= {n_rows})"));
    }
    assert_eq!(
        browser.eval(&format!("new Set({ROW_NAMES}).size")),
        N_ENTRIES
    );

    browser.press("Name");
    let first_two = format!("{ROW_NAMES}.slice(0, 2)");
    assert_eq!(browser.eval(&first_two), json!(["2099.txt", "2098.txt"]));
    session.stop().await;
}
