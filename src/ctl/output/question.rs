//! Asks the user of a terminal before a command does what cannot be undone.

use std::io::IsTerminal as _;

use cluster_types::text::one_line;

use super::{Failure, Output};

impl Output<'_> {
    /// Returns whether ctl can ask a question. The shell asks its own.
    pub(crate) fn can_ask(&self) -> bool {
        !self.is_shell() && std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
    }

    /// Fails unless the user agrees to what the command is `doing`. A script is not asked.
    pub(crate) fn confirm(&mut self, question: &str, doing: &str) -> Result<(), Failure> {
        if !self.can_ask() {
            return Ok(());
        }

        self.print_table()?;
        eprint!("{}? [y/N] ", one_line(question));
        let mut reply = String::new();
        std::io::stdin()
            .read_line(&mut reply)
            .map_err(|cause| Failure::new("reading the reply", cause))?;

        if matches!(reply.trim().to_lowercase().as_str(), "y" | "yes") {
            Ok(())
        } else {
            Err(Failure::new(doing, "cancelled; nothing was changed"))
        }
    }
}
