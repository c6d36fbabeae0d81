//! The pager, which pauses long output on a terminal after each screenful.

use std::collections::VecDeque;

use crossterm::event::{self, Event, KeyCode, KeyEventKind};
use crossterm::terminal::{disable_raw_mode, enable_raw_mode};
use ctl::render::view::{truncate, width};

use crate::shell::screen::Screen;

const PROMPT: &str = "-- More -- Space: next page, Enter: next line, b: back, a: all, q: stop";

/// Maximum number of printed lines to which the user can go back.
const MAX_REMEMBERED: usize = 10_000;

/// The paging state of one command's output.
#[derive(Default)]
pub(crate) struct Pager {
    /// Number of terminal rows that were printed since the user last asked for a page.
    n_rows: usize,
    shows_all: bool,
    is_stopped: bool,
    printed: VecDeque<String>,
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
            self.remember(text);
            return screen.print(text);
        }

        for line in text.lines() {
            let n_rows = height(line, columns);
            if !self.shows_all && self.n_rows > 0 && self.n_rows + n_rows > page {
                self.pause(screen, columns, page);
            }

            if self.is_stopped {
                screen.print("stopped\r\n");
                break;
            }
            self.n_rows += n_rows;
            self.remember(line);
            screen.print(&format!("{line}\r\n"));
        }

        // Restoring the mode fails only if the terminal was closed.
        let _ = disable_raw_mode();
        !self.is_stopped
    }

    fn remember(&mut self, text: &str) {
        if self.shows_all {
            return;
        }

        self.printed.extend(
            text.split_inclusive('\n')
                .map(|line| line.trim_end().to_owned()),
        );
        self.printed
            .drain(..self.printed.len().saturating_sub(MAX_REMEMBERED));
    }

    /// Follows the user's keys until one asks for lines that have not been printed yet.
    fn pause(&mut self, screen: &Screen, columns: usize, page: usize) {
        let n_printed = self.printed.len();
        // The number of lines up to the bottom of the screen.
        let mut end = n_printed;

        loop {
            screen.print(&truncate(PROMPT, columns.saturating_sub(1)));
            let key = read_key();
            // Erase the prompt.
            screen.print("\r\x1b[K");

            let is_behind = end < n_printed;
            let first_end = self.n_fitting(0..n_printed, columns, page);
            end = match key {
                Some(KeyCode::Char('b') | KeyCode::PageUp) => {
                    first_end.max(end - self.n_fitting((0..end).rev(), columns, page))
                }
                Some(KeyCode::Up) => first_end.max(end.saturating_sub(1)),
                Some(KeyCode::Char(' ') | KeyCode::PageDown) if is_behind => {
                    end + self.n_fitting(end..n_printed, columns, page)
                }
                Some(KeyCode::Enter | KeyCode::Down) if is_behind => end + 1,
                _ => {
                    if is_behind && key == Some(KeyCode::Char('a')) {
                        self.show(screen, end..n_printed);
                    }
                    return self.resume(key);
                }
            };

            screen.clear();
            let n_shown = self.n_fitting((0..end).rev(), columns, page);
            self.show(screen, end - n_shown..end);
        }
    }

    fn resume(&mut self, key: Option<KeyCode>) {
        match key {
            Some(KeyCode::Char(' ') | KeyCode::PageDown) => self.n_rows = 0,
            Some(KeyCode::Enter | KeyCode::Down) => {}
            Some(KeyCode::Char('a')) => self.shows_all = true,
            _ => self.is_stopped = true,
        }
    }

    /// Returns how many of the printed lines at `indexes` fit a page. The first always counts.
    fn n_fitting(
        &self,
        indexes: impl Iterator<Item = usize>,
        columns: usize,
        page: usize,
    ) -> usize {
        let mut n_rows = 0;
        let fitting = indexes.enumerate().take_while(|(n, at)| {
            n_rows += height(&self.printed[*at], columns);
            *n == 0 || n_rows <= page
        });
        fitting.count()
    }

    fn show(&self, screen: &Screen, indexes: std::ops::Range<usize>) {
        for line in self.printed.range(indexes) {
            screen.print(&format!("{line}\r\n"));
        }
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
