//! The pager, which pauses long output on a terminal after each screenful.

use crossterm::event::{self, Event, KeyCode, KeyEventKind};
use crossterm::terminal::{disable_raw_mode, enable_raw_mode};

use crate::render::view::{truncate, width};
use crate::shell::screen::Screen;

const PROMPT: &str = "-- More -- Space: next page, Enter: next line, a: all, q: stop";

/// The paging state of one command's output.
#[derive(Default)]
pub(crate) struct Pager {
    /// Number of terminal rows that were printed since the user last asked for a page.
    n_rows: usize,
    shows_all: bool,
    is_stopped: bool,
}

impl Pager {
    /// Prints whole lines, and blocks until a key is pressed whenever the screen is full. Returns
    /// `false` if the user has stopped the output.
    pub(crate) fn print(&mut self, screen: &Screen, text: &str) -> bool {
        if self.is_stopped {
            return false;
        }

        let columns = screen.columns().unwrap_or(80);
        let page = screen.lines().saturating_sub(1).max(1);
        let n_rows: usize = text.lines().map(|line| height(line, columns)).sum();
        // Raw mode starts before the page is printed, so that every key pressed in response reaches
        // the pager.
        if self.shows_all || self.n_rows + n_rows <= page || enable_raw_mode().is_err() {
            self.n_rows += n_rows;
            return screen.print(text);
        }

        for line in text.lines() {
            let n_rows = height(line, columns);
            if !self.shows_all && self.n_rows > 0 && self.n_rows + n_rows > page {
                self.pause(screen, columns);
            }

            if self.is_stopped {
                screen.print("stopped\r\n");
                break;
            }
            self.n_rows += n_rows;
            screen.print(&format!("{line}\r\n"));
        }

        // Restoring the mode fails only if the terminal was closed.
        let _ = disable_raw_mode();
        !self.is_stopped
    }

    /// Shows the prompt until a key is pressed, and follows that key.
    fn pause(&mut self, screen: &Screen, columns: usize) {
        screen.print(&truncate(PROMPT, columns.saturating_sub(1)));
        match read_key() {
            Some(KeyCode::Char(' ') | KeyCode::PageDown) => self.n_rows = 0,
            Some(KeyCode::Enter | KeyCode::Down) => {}
            Some(KeyCode::Char('a')) => self.shows_all = true,
            _ => self.is_stopped = true,
        }

        // Erase the prompt.
        screen.print("\r\x1b[K");
    }
}

/// Waits for a key press. Returns `None` if the terminal cannot be read.
fn read_key() -> Option<KeyCode> {
    loop {
        if let Event::Key(key) = event::read().ok()?
            && key.kind != KeyEventKind::Release
        {
            return Some(key.code);
        }
    }
}

/// Returns the number of terminal rows that a line takes. Colour codes take no space.
fn height(line: &str, columns: usize) -> usize {
    let mut parts = line.split('\x1b');
    let first = parts.next().map_or(0, width);
    let rest: usize = parts
        .map(|part| width(part.split_once('m').map_or(part, |(_, text)| text)))
        .sum();
    (first + rest).div_ceil(columns.max(1)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_lines_take_several_rows_and_colours_take_none() {
        assert_eq!(
            ["", "abcd", "abcde", "a\x1b[31mbcd\x1b[39m"].map(|line| height(line, 4)),
            [1, 1, 2, 1]
        );
    }
}
