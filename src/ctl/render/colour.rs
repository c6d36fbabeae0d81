//! The colours of ctl and the shell. No other module names one.

use cluster_types::TrackerStatus;
use crossterm::style::{Color, Stylize as _};
use ratatui::style::Style;

/// The category that determines the colour of a piece of text, such as good, waiting or bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Plain,
    Good,
    Waiting,
    Bad,
    Faint,
}

impl Tone {
    /// Returns the colour in which a pin status is displayed.
    pub fn of(status: TrackerStatus) -> Self {
        let is = |other: TrackerStatus| status.0 & other.0 != 0;
        if is(TrackerStatus::ERROR) || is(TrackerStatus::UNEXPECTEDLY_UNPINNED) {
            Self::Bad
        } else if is(TrackerStatus::PINNED) || is(TrackerStatus::SHARDED) {
            Self::Good
        } else if is(TrackerStatus::REMOTE) || is(TrackerStatus::UNPINNED) {
            Self::Faint
        } else if status == TrackerStatus::UNDEFINED {
            Self::Plain
        } else {
            Self::Waiting
        }
    }

    /// Returns `text` wrapped in this colour's escape codes, or unchanged if `colour` is `false`.
    pub fn paint(self, text: &str, colour: bool) -> String {
        let colour = match self {
            _ if !colour => return text.to_owned(),
            Self::Plain => return text.to_owned(),
            Self::Good => Color::DarkGreen,
            Self::Waiting => Color::DarkYellow,
            Self::Bad => Color::DarkRed,
            Self::Faint => Color::DarkGrey,
        };
        text.with(colour).to_string()
    }

    /// Returns the style of this tone on the dashboard, or the plain style if `colour` is `false`.
    pub fn style(self, colour: bool) -> Style {
        use ratatui::style::Color::{DarkGray, Green, Red, Yellow};

        let style = Style::default();
        match self {
            _ if !colour => style,
            Self::Plain => style,
            Self::Good => style.fg(Green),
            Self::Waiting => style.fg(Yellow),
            Self::Bad => style.fg(Red),
            Self::Faint => style.fg(DarkGray),
        }
    }
}
