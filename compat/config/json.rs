//! A writer for the indented JSON of configuration files.

use cluster_types::go::json::to_string;
pub(crate) use cluster_types::go::syntax::{Json, Kind, parse};

/// A writer for indented JSON. The caller opens and closes objects and arrays, and the writer adds
/// commas and whitespace.
#[derive(Debug)]
pub(super) struct Writer {
    text: String,
    indent: &'static str,
    depth: usize,
    /// Whether the innermost open object or array already has an item.
    has_items: bool,
}

impl Writer {
    /// Creates a writer that indents each level by `indent`.
    pub(super) fn new(indent: &'static str) -> Self {
        Self {
            text: String::new(),
            indent,
            depth: 0,
            has_items: false,
        }
    }

    /// Returns the JSON written so far.
    pub(super) fn finish(self) -> String {
        self.text
    }

    /// Opens an object or an array.
    pub(super) fn open(&mut self, bracket: char) {
        self.text.push(bracket);
        self.depth += 1;
        self.has_items = false;
    }

    /// Closes the innermost object or array. An empty one stays on one line.
    pub(super) fn close(&mut self, bracket: char) {
        self.depth = self.depth.saturating_sub(1);
        if self.has_items {
            self.line();
        }
        self.text.push(bracket);
        self.has_items = true;
    }

    /// Starts the next item of an array.
    pub(super) fn item(&mut self) {
        if self.has_items {
            self.text.push(',');
        }
        self.line();
        self.has_items = true;
    }

    /// Starts the next entry of an object.
    pub(super) fn key(&mut self, key: &str) {
        self.item();
        self.text.push_str(&to_string(key));
        self.text.push_str(": ");
    }

    /// Writes a quoted and escaped string.
    pub(super) fn string(&mut self, text: &str) {
        self.text.push_str(&to_string(text));
    }

    /// Writes text that is already valid JSON, such as a number, a boolean or `null`.
    pub(super) fn plain(&mut self, text: &str) {
        self.text.push_str(text);
    }

    /// Writes a parsed value with new indentation. Numbers keep their exact spelling.
    pub(super) fn reindent(&mut self, json: &Json<'_>) {
        match &json.kind {
            Kind::Array(items) => {
                self.open('[');
                for item in items {
                    self.item();
                    self.reindent(item);
                }
                self.close(']');
            }
            Kind::Object(entries) => {
                self.open('{');
                for (key, value) in entries {
                    self.key(key);
                    self.reindent(value);
                }
                self.close('}');
            }
            Kind::String(text) => self.string(text),
            Kind::Null | Kind::Bool(_) | Kind::Number(_) => self.text.push_str(json.raw),
        }
    }

    fn line(&mut self) {
        self.text.push('\n');
        for _ in 0..self.depth {
            self.text.push_str(self.indent);
        }
    }
}
